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
use tenon_replica::replica::ChangedSubject;
use tenon_replica::wall_clock::now;
use tenon_schedule::{Overlap, Schedule, ScheduleAction};
use tenon_tekton::load::Source;
use tokio::time::Instant;

use super::Handle;
use super::membership::stopping_error;
use crate::object_keys::{SCHEDULE, schedule_key};
use crate::{blocking, stored};

/// The interval between checks for due schedules.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the leader keeps starting the scheduled runs of one namespace before it moves on to the
/// next namespace. The remaining runs start in the next check.
const NAMESPACE_TURN: Duration = Duration::from_secs(5);
/// Maximum length, in characters, of the stored reason why a run has not started.
const MAX_MESSAGE_CHARS: usize = 1000;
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

    /// Starts the runs that are due. The stored schedules are only read again if one has changed.
    async fn start_due(&self, known: &mut (u64, Vec<(u64, Schedule)>)) -> Result<()> {
        let changes = self.changes();
        let version = changes.version();
        let is_schedule = |(_, subject): &(u64, ChangedSubject)| matches!(subject, ChangedSubject::Object(key) if key.kind == SCHEDULE);
        if known.0 == 0 || changes.since(known.0).is_none_or(|all| all.iter().any(is_schedule)) {
            known.1 = self.all_schedules().await?;
        }
        known.0 = version;
        let now = self.query(Coordinator::time).await.ok_or_else(stopping_error)?;
        for schedules in known.1.chunk_by(|(_, one), (_, next)| one.namespace == next.namespace) {
            let mut until = None;
            for (version, schedule) in schedules {
                let action = schedule.due(now.0);
                if matches!(action, Ok(ScheduleAction::Wait(_))) {
                    continue;
                }
                if Instant::now() > *until.get_or_insert_with(|| Instant::now() + NAMESPACE_TURN) {
                    break;
                }
                if let Err(error) = self.apply_action(schedule.clone(), *version, action).await {
                    let (namespace, schedule) = (&schedule.namespace, &schedule.name);
                    tracing::warn!(namespace, schedule, %error, "cannot start a scheduled run; will retry");
                }
            }
        }
        Ok(())
    }

    /// Starts or skips the run of a schedule that is due, and stores the result in the schedule.
    async fn apply_action(
        &self,
        mut schedule: Schedule,
        version: u64,
        action: Result<ScheduleAction, String>,
    ) -> Result<()> {
        schedule.done_ms = match action.map_err(|why| Fault::new(codes::INVALID_CRON, why))? {
            ScheduleAction::Run(planned) => {
                self.start_planned(&mut schedule, planned).await?;
                planned
            }
            ScheduleAction::Missed(planned) => {
                let why = match schedule.done_ms > planned {
                    true => "the clock of the cluster was wrong",
                    false => "the cluster was down",
                };
                why.clone_into(&mut schedule.message);
                planned
            }
            ScheduleAction::Wait(_) => return Ok(()),
        };
        let key = schedule_key(&schedule.namespace, &schedule.name);
        let change = stored::change(key, &schedule, version)?;
        match self.change_object(change, Instant::now() + CHANGE_TIMEOUT).await {
            Err(fault) if !fault.code().starts_with("conflict/") => Err(fault),
            // After a conflict, a user or another leader has changed the schedule.
            _ => Ok(()),
        }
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
                _ => schedule.message = fault.0.message.chars().take(MAX_MESSAGE_CHARS).collect(),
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
