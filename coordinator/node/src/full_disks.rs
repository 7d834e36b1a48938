//! Keeps the cluster operable when disks are full.
//!
//! A node tells the others when its disk is nearly full. If there is no majority of nodes with free
//! space, new runs are rejected and step output is discarded, but runs can still be cancelled and
//! deleted. Nodes with a full disk regularly try to free space.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tenon_consensus::{Role, Status};
use tenon_engine::Time;
use tenon_fault::{Fault, Result};
use tenon_replica::command::{Command, ReportDisk};
use tenon_replica::coordinator::Request;
use tenon_replica::replica::Configuration;
use tenon_replica::threads::apply_thread::ApplyInput;
use tenon_replica::threads::raft_thread::RaftInput;
use tenon_replica::threads::status::StateView;
use tenon_replica::threads::storage::DiskFigures;
use tenon_replica::wall_clock::now;
use tenon_service::blocking;
use tokio::time::Instant;

use super::membership::stopping_error;
use super::{Handle, MemberNode};
use crate::node::Shared;

/// The interval between checks of all members' disks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between checks of all members' disks while one of them may soon be full.
const FREQUENT_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between attempts to free space.
const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(3);
/// The delay before a failed disk report or a leadership transfer is tried again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a voter can be unresponsive before it is no longer counted as having free disk space.
const VOTER_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for storing or reading the reports about disks, in milliseconds.
const REPORT_TIMEOUT_MS: i64 = 2_000;
/// The minimum size in bytes for closing the newest file of the event log early. Only closed files
/// can be compacted.
const MIN_CLOSED_SEGMENT_BYTES: u64 = 256 << 10;

/// The state that is kept between two checks of the disks.
#[derive(Default)]
pub(crate) struct DiskWatch {
    /// The time when the leadership was last transferred because of a full disk.
    handed_over: Option<Instant>,
    /// On the leader, the time of the last response from each voter.
    heard: BTreeMap<u64, Instant>,
}

/// Regularly determines whether the cluster has enough disk space for new runs, and reports the
/// state of this node's disk, until the node stops.
pub(crate) async fn watch(node: Weak<Shared>) {
    tokio::join!(check_disks(&node), report_own_disk(&node));
}

/// Regularly compares the reports about all disks. This loop never waits for the apply thread,
/// where it would queue behind the step output that is filling the disks.
async fn check_disks(node: &Weak<Shared>) {
    while let Some((handle, member)) = Handle::if_running(node) {
        handle.disk_watch().check(&member);
        let pause = check_interval(&member.standing.storage.disk());
        drop((handle, member));
        tokio::time::sleep(pause).await;
    }
}

/// Refills the reserve of this node, and tells all members whenever its disk becomes nearly full or
/// has space again. A lost report is resent.
async fn report_own_disk(node: &Weak<Shared>) {
    while let Some((handle, member)) = Handle::if_running(node) {
        let figures = member.standing.storage.disk();
        handle.refill_reserve(figures).await;
        let (node, is_nearly_full) = (member.identity.node, figures.is_nearly_full);
        let mut pause = check_interval(&figures);
        if member.standing.state().full_disks.contains(&node) != is_nearly_full {
            let time = now();
            let report = Command::from(ReportDisk { time, node, is_nearly_full });
            let result = handle.request(report.into(), time.plus_millis(REPORT_TIMEOUT_MS)).await;
            if result.is_err() {
                pause = REPEAT_INTERVAL;
            }
        }
        drop((handle, member));
        tokio::time::sleep(pause).await;
    }
}

fn check_interval(disk: &DiskFigures) -> Duration {
    if disk.can_fill_soon() { FREQUENT_CHECK_INTERVAL } else { CHECK_INTERVAL }
}

/// Regularly frees disk space while a disk is nearly full, until the node stops.
pub(crate) async fn free_space(node: Weak<Shared>) {
    // The number of deleted runs when the output of deleted runs was last removed.
    let mut removed = None;
    loop {
        tokio::time::sleep(FREE_SPACE_INTERVAL).await;
        let Some((handle, member)) = Handle::if_running(&node) else { return };
        if let Err(error) = handle.free_disk_space(&member, &mut removed).await {
            tracing::warn!(%error, "cannot free disk space");
        }
    }
}

impl Handle {
    /// Returns whether new runs and data must be refused for lack of disk space.
    ///
    /// The result of the regular check can be outdated, so the newest reports must confirm it. After
    /// one coordinator has accepted a run, the others therefore do not refuse the next one.
    pub(crate) async fn must_refuse_data(&self, member: &MemberNode, deadline: Time) -> bool {
        if !member.standing.storage.is_short_of_disk() {
            return false;
        }
        let deadline = deadline.min(now().plus_millis(REPORT_TIMEOUT_MS));
        if self.send_request(member, Request::Read, deadline).await.is_err() {
            return true;
        }
        let reports = self.query(|coordinator| {
            let meta = coordinator.replica().meta();
            (meta.full_disks.clone(), meta.configuration.clone())
        });
        let Some((full_disks, configuration)) = reports.await else { return true };
        self.disk_watch().is_short(member, full_disks, &configuration)
    }

    fn disk_watch(&self) -> MutexGuard<'_, DiskWatch> {
        self.shared.data_disk.watch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Preallocates the reserve again, if a part of it was used and the disk has space.
    async fn refill_reserve(&self, figures: DiskFigures) {
        if figures.reserve_left >= figures.reserve {
            return;
        }
        let shared = self.shared.clone();
        let refill = move || {
            shared.data_disk.refill(&figures);
            Ok(())
        };
        if let Err(error) = blocking(refill).await {
            tracing::debug!(%error, "cannot refill the disk reserve");
        }
    }

    /// Deletes the output of deleted runs from the event log. This is only possible after the node
    /// has saved its state, so it can take two calls.
    async fn free_disk_space(
        &self,
        member: &Arc<MemberNode>,
        freed_for: &mut Option<u64>,
    ) -> Result<()> {
        let look = |it: &tenon_replica::Coordinator| {
            let replica = it.replica();
            let meta = replica.meta();
            let is_persisted = !replica.index().has_unpersisted_removals();
            (!meta.full_disks.is_empty(), replica.removed_runs(), is_persisted)
        };
        let (is_any_full, removed, is_persisted) =
            self.query(look).await.ok_or_else(stopping_error)?;
        let disk = member.standing.storage.disk();
        // Removes the output even if the disk has free space again for another reason.
        let has_more = disk.is_scarce() && *freed_for != Some(removed);
        let leads = member.standing.raft().role == Role::Leader;
        let is_short_of_room = disk.is_nearly_full || is_any_full && leads;
        if !has_more && !is_short_of_room {
            return Ok(());
        }
        self.clean_up_history().await?;
        // An error means that the thread has stopped, because the node is stopping.
        let _ = member.users.send(ApplyInput::Persist).await;
        if !has_more {
            return Ok(());
        }
        let journal = member.events.journal();
        blocking(move || journal.end_segment(MIN_CLOSED_SEGMENT_BYTES).map_err(Fault::internal))
            .await?;
        if self.compact_events(member).await? && is_persisted {
            *freed_for = Some(removed);
        }
        Ok(())
    }
}

impl DiskWatch {
    /// Decides whether the cluster has too little disk space for new runs and step output.
    fn check(&mut self, member: &MemberNode) {
        let storage = &member.standing.storage;
        let StateView { full_disks, configuration, .. } = member.standing.state();
        let is_short = self.is_short(member, full_disks.clone(), &configuration);
        if is_short != storage.is_short_of_disk() {
            storage.set_short_of_disk(is_short);
            log_change(is_short);
        }
        if storage.disk().is_nearly_full && !is_short {
            self.transfer_leadership(member, &member.standing.raft(), &full_disks);
        }
    }

    /// Returns whether too few voters have disk space. `full` contains the nodes that have reported
    /// a nearly full disk.
    fn is_short(
        &mut self,
        member: &MemberNode,
        mut full: BTreeSet<u64>,
        configuration: &Configuration,
    ) -> bool {
        // This node's own shortage counts at once. Its end only counts when it was reported, so that
        // this node never accepts runs that the others would still refuse.
        let is_nearly_full = member.standing.storage.disk().is_nearly_full;
        if is_nearly_full {
            full.insert(member.identity.node);
        }
        !self.has_room(&member.standing.raft(), &full, configuration)
    }

    /// Returns whether a majority of the voters has disk space for new runs.
    fn has_room(
        &mut self,
        raft: &Status,
        full: &BTreeSet<u64>,
        configuration: &Configuration,
    ) -> bool {
        if full.is_empty() || raft.role != Role::Leader {
            self.heard.clear();
            return full.is_empty() || configuration.has_majority(|voter| !full.contains(&voter));
        }
        // If some voters are down, the others are needed for a majority. Their disks must not be
        // filled until they stop.
        let now = Instant::now();
        for peer in &raft.peers {
            let heard = self.heard.entry(peer.id).or_insert(now);
            if peer.recent_active || peer.id == raft.id {
                *heard = now;
            }
        }
        let is_up = |voter| self.heard.get(&voter).is_none_or(|heard| now - *heard < VOTER_TIMEOUT);
        configuration.has_majority(|voter| !full.contains(&voter) && is_up(voter))
    }

    /// If this node is the leader, transfers the leadership to a voter with free disk space. A
    /// leader with a full disk would slow down the others.
    fn transfer_leadership(&mut self, member: &MemberNode, raft: &Status, full: &BTreeSet<u64>) {
        let is_early = self.handed_over.is_some_and(|last| last.elapsed() < REPEAT_INTERVAL);
        if raft.role != Role::Leader || is_early {
            return;
        }
        let voters = &raft.conf_state.voters;
        let able = raft.peers.iter().filter(|peer| {
            let has_room = peer.id != raft.id && !full.contains(&peer.id);
            peer.recent_active && voters.contains(&peer.id) && has_room
        });
        if let Some(best) = able.max_by_key(|peer| peer.matched) {
            self.handed_over = Some(Instant::now());
            tracing::info!(
                to = best.id,
                "transferring the leadership, because the disk of this node is nearly full"
            );
            // An error means that the thread has stopped, because the node is stopping.
            let _ = member.raft.send(RaftInput::Transfer(best.id));
        }
    }
}

fn log_change(is_short: bool) {
    match is_short {
        true => tracing::warn!(
            "the disks of the coordinators are nearly full, so new runs are rejected and step output is discarded"
        ),
        false => tracing::info!("the coordinators have enough disk space for new runs again"),
    }
}
