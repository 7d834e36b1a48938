//! The status of a node and its cluster, for operators and monitoring.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tenon_consensus::Role;
use tenon_engine::{GENERATION, Time};
use tenon_proto::control::v1::{ClusterStatus, Member};
use tenon_replica::entry;
use tenon_replica::metrics::Gauges;

use super::Handle;
use super::agents::{connected_agents, disconnected_agents};
use crate::api_types;

/// The maximum number of Raft log entries that a follower may lag behind and still count as ready.
const MAX_READY_LAG: u64 = 1000;
/// The timeout for reading the agents and the lost files for the cluster status.
const AGENTS_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a coordinator can serve requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The coordinator knows the leader of the cluster and has applied all recent log entries.
    Ready,
    /// The coordinator cannot serve requests, for the given reason.
    NotReady(String),
}

impl Handle {
    /// Returns the status of the cluster from the perspective of this coordinator. May wait briefly
    /// for data about the agents.
    pub async fn status(&self) -> ClusterStatus {
        let software = env!("CARGO_PKG_VERSION").to_owned();
        let protocol = u32::from(entry::VERSION);
        let (ready, not_ready_because) = match self.readiness() {
            Readiness::Ready => (true, String::new()),
            Readiness::NotReady(why) => (false, why),
        };
        let Some(member) = self.member() else {
            return ClusterStatus {
                node: self.certificate_node_id().unwrap_or(0),
                node_name: self.options().name.clone(),
                role: "uninitialised".to_owned(),
                software,
                protocol,
                generation: GENERATION,
                ready,
                not_ready_because,
                ..ClusterStatus::default()
            };
        };
        let look = self.query(|coordinator| {
            (
                connected_agents(coordinator),
                disconnected_agents(coordinator),
                coordinator.executors(),
            )
        });
        let look = async { tokio::join!(look, self.count_lost_files()) };
        let (seen, lost) = tokio::time::timeout(AGENTS_TIMEOUT, look).await.unwrap_or_default();
        let (agents, disconnected_agents, executors) = seen.unwrap_or_default();
        let (raft, state) = (member.standing.raft(), member.standing.state());
        let members = member.members.borrow().clone();
        let mut members: Vec<Member> = members
            .into_iter()
            .map(|(id, known)| {
                api_types::to_api_member(id, known, &raft, member.is_unreachable(id))
            })
            .collect();
        self.add_member_files(&mut members, member.identity.node, raft.role == Role::Leader).await;
        ClusterStatus {
            cluster_id: member.identity.cluster.clone(),
            node: member.identity.node,
            node_name: member.identity.name.clone(),
            role: api_types::role_name(&raft).to_owned(),
            leader: raft.leader.unwrap_or(0),
            leader_url: self.leader_url().unwrap_or_default(),
            term: raft.term,
            commit: raft.commit,
            applied: state.applied,
            last_index: raft.last,
            first_index: raft.first,
            members,
            agents,
            active_runs: state.active_runs,
            first_seq: member.events.first_seq().unwrap_or(0),
            last_seq: state.last_seq,
            software,
            protocol,
            generation: GENERATION,
            executors,
            storage: Some(self.storage_status(&member, lost)),
            disconnected_agents,
            ready,
            not_ready_because,
        }
    }

    /// Returns whether this coordinator can serve requests. Does not block the thread.
    pub fn readiness(&self) -> Readiness {
        let not_ready = |why: &str| Readiness::NotReady(why.to_owned());
        let Some(member) = self.member() else {
            return not_ready("the node does not belong to a cluster yet");
        };
        if *member.ended.borrow() {
            return not_ready("the node has stopped because of an error; see its log");
        }
        let (raft, state) = (member.standing.raft(), member.standing.state());
        if member.standing.is_removed() {
            return not_ready("the node was removed from the cluster");
        }
        if raft.leader.is_none() {
            return not_ready("there is no leader; check that a majority of the nodes is running");
        }
        if raft.commit > state.applied + MAX_READY_LAG {
            return not_ready("the node has not caught up with the leader yet");
        }
        Readiness::Ready
    }

    /// Returns `true` if this node is a member of a cluster and knows no leader.
    pub fn lacks_leader(&self) -> bool {
        self.member().is_some_and(|member| member.standing.raft().leader.is_none())
    }

    /// Returns the current values of the gauge metrics. Does not block the thread.
    pub fn gauges(&self) -> Gauges {
        let Some(member) = self.member() else { return Gauges::default() };
        let (raft, state) = (member.standing.raft(), member.standing.state());
        let fleet = member.standing.fleet();
        let (blob_chunks, blob_bytes) = member.blobs.size();
        let (artifacts, artifact_bytes) = member.artifacts.totals();
        let tasks = [("running", fleet.placed), ("waiting", state.waiting)];
        Gauges {
            term: raft.term,
            is_leader: raft.role == Role::Leader,
            has_leader: raft.leader.is_some(),
            commit_index: raft.commit,
            applied_index: state.applied,
            last_index: raft.last,
            first_index: raft.first,
            members: u64::try_from(member.members.borrow().len()).unwrap_or(u64::MAX),
            proposals_pending: state.under_way,
            log_bytes: member.standing.log_bytes.load(Ordering::Relaxed),
            history_bytes: member.events.journal().disk_bytes(),
            store_bytes: member.index.disk_bytes(),
            active_runs: state.active_runs,
            runs: member.standing.runs.load(Ordering::Relaxed),
            tasks: tasks.into_iter().map(|(state, count)| (state.to_owned(), count)).collect(),
            last_seq: state.last_seq,
            agents: fleet.agents,
            known_agents: fleet.known_agents,
            closed_agents: fleet.closed_agents,
            not_ready_agents: fleet.not_ready_agents,
            slots: fleet.slots,
            queued_runs: state.queued_runs,
            artifacts,
            artifact_bytes,
            artifact_limit_percent: member.artifacts.used_percent(state.artifact_capacity),
            cached_directories: state.cached_directories.0,
            cached_directory_bytes: state.cached_directories.1,
            blob_chunks,
            blob_bytes,
            store_state: self.shared.store_health.current().state,
        }
    }

    /// Returns the time at which the cluster was created, or `None` if it is unknown. Does not
    /// block the thread.
    pub fn cluster_creation_time(&self) -> Option<Time> {
        let cluster = self.member()?.identity.cluster.parse::<ulid::Ulid>().ok()?;
        Some(Time(i64::try_from(cluster.timestamp_ms()).ok()?))
    }
}
