//! Starts scheduled runs if this node is the leader.
//!
//! The idempotency key of a run contains the planned time. If a new leader repeats a start, there
//! is no second run.

use std::ops::ControlFlow;
use std::time::Duration;

use serde::Deserialize;
use tenon_consensus::Role;
use tenon_engine::RunId;
use tenon_engine::command::CancelMode;
use tenon_engine::origin::{Starter, StarterKind, VerifiedOrigin};
use tenon_fault::{Fault, Result, codes};
use tenon_intake::RunRequest;
use tenon_replica::Coordinator;
use tenon_replica::command::{Cancel, IdempotencyKey};
use tenon_replica::wall_clock::now;
use tenon_schedule::{Overlap, Schedule, ScheduleAction};
use tenon_tekton::load::Source;
use tokio::time::Instant;

use super::membership::stopping_error;
use super::{Handle, ObjectChange};
use crate::blocking;
use crate::object_keys::{SCHEDULE, schedule_key};

/// The interval between checks for due schedules.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for storing a change in the cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The fixed string used instead of a request hash in the idempotency keys of scheduled runs. It
/// must never change, because reusing a key with a different request is an error.
const IDEMPOTENCY_REQUEST: &str = "started by a schedule";

impl Handle {
    /// Starts scheduled runs whenever this node is the leader, until the node stops.
    pub async fn start_scheduled_runs(self) {
        let mut became_member = self.became_member();
        // The sender exists as long as this handle.
        let _ = became_member.wait_for(|became| *became).await;
        let Some(member) = self.member() else { return };
        let mut known = (0, Vec::new());
        while !*member.ended.borrow() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if member.standing.raft().role != Role::Leader {
                continue;
            }
            if let Err(error) = self.start_due(&mut known).await {
                tracing::warn!(%error, "cannot start scheduled runs; will retry");
            }
        }
    }

    /// Starts all runs that are due. The stored schedules are only read again if an object has
    /// changed.
    async fn start_due(&self, known: &mut (u64, Vec<(u64, Schedule)>)) -> Result<()> {
        let changed = self.changes().version();
        if changed != known.0 {
            *known = (changed, self.all_schedules().await?);
        }
        let now = self.query(Coordinator::time).await.ok_or_else(stopping_error)?;
        for (version, schedule) in &known.1 {
            let mut schedule = schedule.clone();
            match schedule.due(now.0) {
                Ok(ScheduleAction::Run(planned)) => {
                    if let Err(error) = self.start_planned(&mut schedule, planned).await {
                        tracing::warn!(schedule = schedule.name, %error, "cannot start a scheduled run; will retry");
                        continue;
                    }
                    schedule.done_ms = planned;
                }
                Ok(ScheduleAction::Missed(planned)) => {
                    let why = match schedule.done_ms > planned {
                        true => "the clock of the cluster was wrong",
                        false => "the cluster was down",
                    };
                    why.clone_into(&mut schedule.message);
                    schedule.done_ms = planned;
                }
                Ok(ScheduleAction::Wait(_)) => continue,
                Err(error) => {
                    tracing::warn!(schedule = schedule.name, error, "the schedule is invalid");
                    continue;
                }
            }
            let key = schedule_key(&schedule.namespace, &schedule.name);
            let content = Some(serde_json::to_value(&schedule).map_err(Fault::internal)?);
            let change = ObjectChange { key, content, expected: Some(*version) };
            match self.change_object(change, Instant::now() + CHANGE_TIMEOUT).await {
                // The schedule was changed by a user or by another leader.
                Err(fault) if !fault.code().starts_with("conflict/") => return Err(fault),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns all schedules with their versions. Several schedules can have the same version if
    /// they were changed together.
    async fn all_schedules(&self) -> Result<Vec<(u64, Schedule)>> {
        let handle = self.clone();
        let visit = move || {
            let mut all = Vec::new();
            handle.visit_stored_objects(SCHEDULE, None, &mut |object| {
                // A schedule that cannot be parsed was written by a newer release.
                if let Ok(schedule) = Schedule::deserialize(&*object.content) {
                    all.push((object.version, schedule));
                }
                ControlFlow::Continue(())
            })?;
            Ok(all)
        };
        blocking(visit).await
    }

    async fn start_planned(&self, schedule: &mut Schedule, planned: i64) -> Result<()> {
        schedule.message.clear();
        let last = schedule.run.as_ref().and_then(|run| run.parse::<RunId>().ok());
        let goes_on = match last {
            Some(last) => self.live_runs()?.contains(&last),
            None => false,
        };
        match schedule.overlap {
            Overlap::Skip if goes_on => {
                "the previous run was still in progress".clone_into(&mut schedule.message);
                return Ok(());
            }
            Overlap::Replace if goes_on => self.replace(last.unwrap_or_default()).await?,
            _ => {}
        }
        let source = |(name, text): &(String, String)| Source {
            name: name.clone(),
            text: text.as_str().into(),
        };
        let sources = schedule.files.iter().map(source).collect();
        let started = async {
            let request =
                RunRequest { sources, params: schedule.params.clone(), ..RunRequest::default() };
            let run =
                self.prepare_single_run(request, &schedule.namespace, Default::default()).await?;
            let key = IdempotencyKey {
                key: schedule.key(planned),
                request: IDEMPOTENCY_REQUEST.to_owned(),
            };
            let starter = Starter::new(StarterKind::Schedule, &schedule.name);
            let origin = VerifiedOrigin::manual(&schedule.namespace, starter);
            let deadline = Instant::now() + CHANGE_TIMEOUT;
            self.submit_run(Box::new(run), origin, Some(key), false, deadline).await
        };
        match started.await {
            Ok(started) => schedule.run = Some(started.run.id),
            Err(fault) => match fault.code().split('/').next() {
                Some("unavailable" | "deadline" | "overloaded" | "internal") => return Err(fault),
                _ => schedule.message = fault.0.message.clone(),
            },
        }
        Ok(())
    }

    async fn replace(&self, run: RunId) -> Result<()> {
        let (mode, message) =
            (CancelMode::CancelledRunFinally, "the next scheduled run is due".to_owned());
        let cancel = Cancel { time: now(), run, mode, message, now: false, forget: false };
        match self.perform(cancel.into(), Instant::now() + CHANGE_TIMEOUT).await {
            Err(fault) if fault.code() != codes::CONFLICT_RUN_ENDED => Err(fault),
            _ => Ok(()),
        }
    }
}
