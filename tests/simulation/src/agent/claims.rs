//! The claims of simulated agents: homes, copies, snapshots and layers. Checks that no attempt starts
//! in a home without the files of earlier ones, and records all directories for `expected_files`.
//!
//! Like a real agent, a simulated one only uses an existing directory if the coordinator expects it
//! there. A snapshot is reported together with the end of the attempt.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tenon_engine::event::Status;
use tenon_engine::explain::TaskState;
use tenon_engine::{AttemptId, RunId};
use tenon_proto::agent::v1 as proto;
use tenon_proto::agent::v1::claim_use::{From, Kind};

use crate::expected_files::Observation;
use crate::files::{ACCESSES, Access, FilePath, Files, parse_accesses, short_name};
use crate::oracle::Violation;
use crate::queue::{Micros, SECOND};
use crate::shared::identity;
use crate::trace::hash_of;
use crate::world::{Phase, World};

/// The directory of a claim on an agent.
pub struct Directory {
    /// The version of the directory. An agent only uses it if the coordinator expects this version.
    moves: u64,
    pub(super) is_copy: bool,
    files: Files,
    /// The files with which the directory was created. A layer contains the changes since then.
    restored: Files,
}

/// A claim of an attempt.
#[derive(Clone)]
pub struct Mount {
    /// The coordinator's instructions for the directory.
    pub used: proto::ClaimUse,
    /// The way in which the steps use the directory.
    pub access: Access,
}

impl Mount {
    /// Combines the claims of an attempt with the annotation of its Pod.
    pub fn list(uses: Vec<proto::ClaimUse>, pod: &Value) -> Result<Vec<Mount>, Violation> {
        let accesses = parse_accesses(pod["annotations"][ACCESSES].as_str().unwrap_or_default());
        let to_mount = |used: proto::ClaimUse| match accesses.get(short_name(&used.name)) {
            Some(&access) => Ok(Mount { used, access }),
            None => Err(Violation::new("messages fit", format!("{pod} has no {}", used.name))),
        };
        uses.into_iter().map(to_mount).collect()
    }

    /// Returns whether the directory is a copy instead of the home of the claim.
    pub fn is_copy(&self) -> bool {
        self.used.kind() == Kind::Copy
    }

    pub(super) fn key(&self) -> (String, String) {
        (self.used.owner.clone(), self.used.name.clone())
    }
}

/// The interval after which the snapshot store can become available or unavailable.
const WINDOW: Micros = 3 * SECOND / 2;

impl World {
    /// Returns whether the snapshot store is available. This only depends on the time and the
    /// settings, so that simulations without claims are not affected.
    fn snapshots_are_there(&self) -> bool {
        let window = self.now() / WINDOW;
        self.phase != Phase::Chaos || !hash_of((window, self.settings.turn)).is_multiple_of(6)
    }

    /// Prepares the claims of an attempt. Returns the outcome of the attempt if this fails.
    pub(super) fn make_claims(
        &mut self,
        agent: usize,
        attempt: &AttemptId,
        mounts: &[Mount],
    ) -> Result<Option<proto::ended::Outcome>, Violation> {
        let infra = |reason: &str| {
            let (reason, message) = (format!("infra/{reason}"), "simulated".to_owned());
            Ok(Some(proto::ended::Outcome::Infra(proto::Infra { reason, message })))
        };
        for mount in mounts {
            let (used, key) = (&mount.used, mount.key());
            self.say(|| format!("{attempt} gets {used:?} for {:?}", mount.access));
            if mount.is_copy() && used.save && self.agents[agent].is_old {
                let what = format!("{attempt} writes to a copy on agent {agent}");
                return Err(Violation::new("old agents save no layers", what));
            }
            let there = self.agents[agent].claims.get(&key);
            if there.is_none_or(|directory| directory.moves != used.moves) {
                let files = match &used.from {
                    Some(From::Empty(_)) => Files::new(),
                    Some(From::Snapshot(_)) if !self.snapshots_are_there() => {
                        return infra("workspace-restore");
                    }
                    Some(From::Snapshot(snapshot)) => {
                        self.snapshots.restore(snapshot).ok_or_else(|| {
                            let what = format!("{attempt} is to begin with unknown {snapshot}");
                            Violation::new("snapshots are kept", what)
                        })?
                    }
                    Some(From::OnlyHere(_)) | None => return infra("workspace-lost"),
                };
                if !mount.is_copy() {
                    self.oracle.moved += u64::from(used.moves > 1);
                    self.oracle.returned += u64::from(there.is_some());
                    self.oracle.restored += u64::from(matches!(used.from, Some(From::Snapshot(_))));
                }
                let directory = Directory {
                    moves: used.moves,
                    is_copy: mount.is_copy(),
                    restored: files.clone(),
                    files,
                };
                self.agents[agent].claims.insert(key.clone(), directory);
            }
            self.observe_directory(agent, attempt, mount)?;
        }
        Ok(None)
    }

    /// Records the files with which an attempt starts, and checks them if the directory is a home.
    fn observe_directory(
        &mut self,
        agent: usize,
        attempt: &AttemptId,
        mount: &Mount,
    ) -> Result<(), Violation> {
        let used = &mount.used;
        let files = self.agents[agent].claims[&mount.key()].files.clone();
        self.oracle.restarts.check_start(attempt, &used.name, &files)?;
        let previous = AttemptId { placement: attempt.placement - 1, ..attempt.clone() };
        self.oracle.undone += u64::from(self.oracle.wrote.contains(&(previous, used.name.clone())));
        if mount.is_copy() {
            self.oracle.shared.owners.insert(used.owner.clone());
        } else {
            let writer_of = |path: &FilePath| match path {
                FilePath::Own(writer) => Some(writer.clone()),
                FilePath::Common(_) => None,
            };
            let written = files.keys().filter_map(writer_of).collect();
            self.sees_what_ended(agent, attempt, &used.name, &written)?;
            self.oracle.sees_what_runs_left(attempt, used, &written)?;
        }
        let observation = Observation {
            identity: identity(attempt, used),
            is_copy: mount.is_copy(),
            snapshot: match &used.from {
                Some(From::Snapshot(snapshot)) => Some(snapshot.clone()),
                _ => None,
            },
            files,
            saved: None,
            has_run: false,
            is_disturbed: false,
        };
        let claims = self.oracle.observations.entry(attempt.clone()).or_default();
        claims.insert(short_name(&used.name).to_owned(), observation);
        Ok(())
    }

    /// Checks that a claim contains the files of all attempts that have ended, according to the
    /// coordinator.
    fn sees_what_ended(
        &self,
        agent: usize,
        attempt: &AttemptId,
        claim: &str,
        written: &BTreeSet<AttemptId>,
    ) -> Result<(), Violation> {
        let remote = self.agents[agent].remote;
        let machine = remote.and_then(|(life, _)| self.machines.get(&life.0));
        let Some(running) = machine.and_then(|machine| machine.running.as_ref()) else {
            return Ok(());
        };
        let Some(explained) = running.coordinator.replica().engine().explain(attempt.run) else {
            return Ok(());
        };
        for it in explained.tasks.iter().flat_map(|task| &task.task_runs) {
            let ran = matches!(it.status, Some(Status::Succeeded | Status::Failed));
            let ended = AttemptId {
                run: attempt.run,
                task_run: it.task_run.clone(),
                attempt: it.attempt,
                placement: it.placement,
            };
            let wrote = self.oracle.wrote.contains(&(ended.clone(), claim.to_owned()));
            if it.state == TaskState::Ended && ran && wrote && !written.contains(&ended) {
                let what = format!(
                    "{attempt} begins on agent {agent} without what {ended} has written to {claim}"
                );
                return Err(Violation::new("a task sees what ended before it", what));
            }
        }
        Ok(())
    }

    /// Lets a step of an attempt change the files of its claims.
    pub(super) fn write_claims(&mut self, agent: usize, attempt: &AttemptId) {
        let state = &mut self.agents[agent];
        let Some(live) = state.live.get(attempt) else { return };
        for mount in &live.mounts {
            let Mount { used, access } = mount;
            if let Some(observed) = self.oracle.observation_mut(attempt, &used.name) {
                observed.has_run = true;
            }
            let directory = state.claims.get_mut(&mount.key());
            let Some(directory) = directory.filter(|directory| directory.moves == used.moves)
            else {
                continue;
            };
            access.apply(attempt, &mut directory.files);
            if access.writes() {
                self.oracle.writes(attempt, used);
                self.oracle.wrote.insert((attempt.clone(), used.name.clone()));
            }
        }
    }

    /// Saves the claims of an attempt that has ended: a home as a whole, and a copy as a layer.
    pub(super) fn save_claims(
        &mut self,
        agent: usize,
        attempt: &AttemptId,
        mounts: &[Mount],
        outcome: &proto::ended::Outcome,
    ) -> Vec<proto::WorkspaceUse> {
        use proto::ended::Outcome;
        let mut reports = Vec::new();
        let ran = matches!(outcome, Outcome::Ran(_) | Outcome::Stopped(_));
        for mount in mounts {
            let Mount { used, access } = mount;
            let directory = self.agents[agent].claims.get(&mount.key());
            let directory = directory.filter(|directory| directory.moves == used.moves);
            if let Some(observed) = self.oracle.observation_mut(attempt, &used.name) {
                let mut files = observed.files.clone();
                if observed.has_run {
                    access.apply(attempt, &mut files);
                }
                observed.is_disturbed =
                    directory.is_none_or(|directory| mount.is_copy() && directory.files != files);
            }
            if !ran || !used.save {
                continue;
            }
            let mut report = proto::WorkspaceUse { claim: used.name.clone(), ..Default::default() };
            match directory.filter(|_| self.snapshots_are_there()) {
                Some(directory) => {
                    let base = if mount.is_copy() { &directory.restored } else { &Files::new() };
                    let snapshot = self.snapshots.save(base, &directory.files);
                    if let Some(observed) = self.oracle.observation_mut(attempt, &used.name) {
                        observed.saved = Some(snapshot.clone());
                    }
                    report.saved = Some(proto::Transfer { snapshot, ..Default::default() });
                }
                None => report.message = "the store is away".to_owned(),
            }
            reports.push(report);
        }
        reports
    }

    /// Cancels all runs that wait for files that no suitable agent can get, after all faults were
    /// repaired.
    pub fn cancel_what_is_lost(&mut self) {
        use tenon_engine::command::CancelMode;
        use tenon_engine::work::Work;
        let leader = self.leader().and_then(|life| self.machines.get(&life.0)?.running.as_ref());
        let Some(leader) = leader else { return };
        let gone = |name: &str| self.agents.iter().any(|it| it.is_gone && it.name == name);
        let is_old =
            |name: &str| self.agents.iter().any(|agent| agent.is_old && agent.name == name);
        let engine = leader.coordinator.replica().engine();
        let unsaved = engine.claim_locations().filter_map(|(id, seat)| Some((id, seat?)));
        let unsaved = unsaved.filter(|(_, seat)| seat.unsaved && !seat.used);
        let unsaved: BTreeMap<RunId, String> = unsaved.map(|(id, it)| (id, it.agent)).collect();
        let work = engine.pending_work();
        let lost: BTreeSet<_> = work
            .into_iter()
            .filter_map(|work| match work {
                Work::Place { attempt, requirements, .. } => {
                    let own = requirements.home.iter().chain(&requirements.apart);
                    let own = own.filter(|_| requirements.unsaved);
                    let shared = requirements.shared.values().filter_map(|id| unsaved.get(id));
                    let homes: BTreeSet<&String> = own.chain(shared).collect();
                    let is_unusable =
                        |home: &&String| gone(home) || (requirements.saves_layers && is_old(home));
                    let is_lost = homes.len() > 1 || homes.iter().any(is_unusable);
                    is_lost.then_some(attempt.run)
                }
                _ => None,
            })
            .collect();
        for run in lost {
            if self.oracle.given_up.insert(run) {
                self.ask_for(crate::client::ClientRequest::Cancel {
                    run,
                    mode: CancelMode::Cancelled,
                    now: true,
                });
            }
        }
    }
}
