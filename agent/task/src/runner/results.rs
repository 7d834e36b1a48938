//! Converts the events of record files, and the exits of containers, to reports.

use tenon_entrypoint::frame::{Ended, Ending};
use tenon_proto::agent::v1::{SidecarStarted, StepStarted, report::What};

use super::event_loop::{ContainerLoop, ContainerState};
use super::{Containers, Signal, unexpected_exit};
use crate::clock::now_ms;
use crate::failure::Failure;
use crate::native::machine_errors;
use crate::record::{self, ContainerDetails, NEVER_STARTED, PendingMark, RecordEvent};

/// The exit code of a container that was killed by SIGKILL (128 + 9).
const KILLED_EXIT_CODE: i32 = 137;

fn is_death_by_signal(ended: &Ended) -> bool {
    ended.ending == Ending::Error && !(0..128).contains(&ended.exit_code)
}

impl<C: Containers> ContainerLoop<'_, C> {
    pub(super) async fn report_event(&mut self, event: RecordEvent) -> Result<(), Failure> {
        match event {
            RecordEvent::Ended { index, .. } | RecordEvent::Died { index, .. }
                if self.has_left_sidecars =>
            {
                self.containers[index].end_reported = true;
                Ok(())
            }
            _ if self.has_left_sidecars => Ok(()),
            RecordEvent::Started { index, time_ms, marked } => {
                self.report_start(index, time_ms, marked).await
            }
            RecordEvent::Output { index, time_ms, lines, chunk, marked } => {
                let plan = self.containers[index].plan;
                if plan.is_native() {
                    record::keep_last_line(&chunk, &mut self.containers[index].last_line);
                }
                let what = record::output(&plan.name, plan.is_sidecar(), lines, chunk);
                self.attempt.sink.report(time_ms, what, Some(marked)).await;
                Ok(())
            }
            RecordEvent::Ended { index, time_ms, ended, marked } => {
                if ended.external_stop_ms.is_some_and(|stop_ms| !self.is_own_stop(index, stop_ms)) {
                    return Err(self.explain_external_stop(index).await);
                }
                let container = &self.containers[index];
                if !self.stopping
                    && let Some(failure) =
                        machine_errors::find_failure(container.plan, &ended, &container.last_line)
                {
                    return Err(failure);
                }
                if !self.containers[index].plan.is_sidecar() {
                    self.last_step_end_ms = self.last_step_end_ms.max(Some(time_ms));
                }
                let details = self.exit_details(index, &ended).await;
                self.report_end(index, time_ms, ended, details, marked).await
            }
            RecordEvent::Stalled { .. } => Err(Failure::disk_full()),
            RecordEvent::Died { index, .. } if self.containers[index].vanished => {
                let container = &self.containers[index].plan.container;
                Err(Failure::lost_after_restart(&format!(
                    "the processes of {container} no longer exist"
                )))
            }
            RecordEvent::Died { index, damage, marked } => {
                let is_damaged = damage.is_some();
                let ended = self.missing_result(index, damage);
                let details = self.exit_details(index, &ended).await;
                let container = &self.containers[index];
                let is_unexplained =
                    ended.ending == Ending::Error && !is_damaged && !details.oom_killed;
                let is_own_kill =
                    self.stopping || self.killing || container.own_signal == Some(Signal::Kill);
                if is_unexplained && !is_own_kill {
                    return Err(self.explain_missing_result(index).await);
                }
                self.report_end(index, now_ms(), ended, details, marked).await
            }
        }
    }

    /// Returns whether the agent has sent the stop signal that a container received at `stop_ms`.
    fn is_own_stop(&self, index: usize, stop_ms: i64) -> bool {
        // The agent stops all sidecars after the last step, so an earlier signal has another sender.
        let follows_steps = self.sidecars_until.is_some()
            && self.last_step_end_ms.is_none_or(|end_ms| stop_ms >= end_ms);
        self.stopping || follows_steps || self.containers[index].is_unhealthy
    }

    /// Returns the failure of the attempt after something else has stopped one of its containers.
    /// The container's end is not reported, because its exit code says nothing about its work.
    async fn explain_external_stop(&mut self, index: usize) -> Failure {
        let container = &self.containers[index].plan.container;
        let backend_failure = self.backend.check_for_failure().await;
        backend_failure.unwrap_or_else(|| Failure::stopped_from_outside(container))
    }

    /// Returns the failure of the attempt after a container has ended without a result.
    async fn explain_missing_result(&mut self, index: usize) -> Failure {
        if let Some(failure) = self.backend.check_for_failure().await {
            return failure;
        }
        let container = &self.containers[index];
        let members = self.members(container.backend_index);
        // A command can write to the container's log, where its Secrets would not be masked.
        let output = if members.iter().any(|&member| self.containers[member].command_started) {
            None
        } else {
            Some(self.backend.read_error_output(container.backend_index).await)
        };
        unexpected_exit(&container.plan.container, container.exit.flatten(), output.as_deref())
    }

    /// Asks the backend about a container that has ended, and whether it ran out of memory.
    async fn exit_details(&mut self, index: usize, ended: &Ended) -> ContainerDetails {
        let may_be_oom = is_death_by_signal(ended) && !self.killing;
        let backend_index = self.containers[index].backend_index;
        let mut details =
            self.backend.exit_details(backend_index, may_be_oom && !ended.oom_killed).await;
        details.oom_killed |= may_be_oom && ended.oom_killed;
        details.stopping = self.stopping;
        details
    }

    async fn report_start(
        &mut self,
        index: usize,
        time_ms: i64,
        marked: PendingMark,
    ) -> Result<(), Failure> {
        let container = &mut self.containers[index];
        container.command_started = true;
        // The record file can show the start before the backend does.
        container.started = true;
        let plan = container.plan;
        let name = plan.name.clone();
        let what = match plan.is_sidecar() {
            true => What::SidecarStarted(SidecarStarted { sidecar: name }),
            false => What::StepStarted(StepStarted { step: name }),
        };
        self.attempt.sink.report(time_ms, what, Some(marked)).await;
        if C::LOSES_SIGNALS {
            self.send_signals(vec![index]).await;
        }
        if plan.is_sidecar() { self.start_probes(index) } else { Ok(()) }
    }

    /// Builds a substitute result for a container that died before recording its own. `damage`
    /// describes the problem if the record file is corrupt.
    fn missing_result(&self, index: usize, damage: Option<String>) -> Ended {
        let container = &self.containers[index];
        if !container.started {
            return Ended { exit_code: 1, ending: Ending::Cancelled, ..Ended::default() };
        }
        let is_shared = self.members(container.backend_index).len() > 1;
        if is_shared && !container.command_started && self.attempt.failed.get().is_some() {
            return Ended { exit_code: 1, ending: Ending::Skipped, ..Ended::default() };
        }
        let code = container.exit.flatten().unwrap_or(KILLED_EXIT_CODE);
        let message = match damage {
            Some(damage) => format!("the record file of the container is damaged: {damage}"),
            None if self.killing && !container.command_started => NEVER_STARTED.to_owned(),
            None if self.killing => String::new(),
            None => format!("the container ended unexpectedly with exit code {code}"),
        };
        let exit_code = if code == 0 { 1 } else { code };
        Ended { exit_code, ending: Ending::Error, message, ..Ended::default() }
    }

    async fn report_end(
        &mut self,
        index: usize,
        time_ms: i64,
        mut ended: Ended,
        details: ContainerDetails,
        marked: PendingMark,
    ) -> Result<(), Failure> {
        let ContainerState { backend_index, plan, .. } = self.containers[index];
        let is_first_failure = ended.ending == Ending::Error && self.attempt.failed.get().is_none();
        if is_first_failure && !plan.is_sidecar() && !self.stopping && !self.killing {
            let paths = self.backend.disk_paths().await;
            let full = self.disk_at_start.examine(&paths, self.backend).await;
            if let Some(full) = full.or(self.full_disk.take()) {
                ended.message = full.explain(&plan.name)?;
            }
        }
        if self.members(backend_index).last() == Some(&index) {
            self.backend.mark_as_ended(backend_index);
        }
        let container = &mut self.containers[index];
        container.end_reported = true;
        let has_exited = container.exit.is_some();
        if !plan.is_sidecar() && matches!(ended.ending, Ending::Error | Ending::TimeoutExceeded) {
            self.attempt.failed.get_or_init(|| (index, ended.exit_code));
        }
        if ended.ending == Ending::Continued {
            self.attempt.ignored_failure.get_or_init(|| plan.name.clone());
        }
        if ended.ending == Ending::Error && ended.message.is_empty() {
            self.token_warning.clone_into(&mut ended.message);
        }
        let mut what = match plan.is_sidecar() {
            true => {
                let stopped = self.sidecars_until.is_some();
                record::sidecar_ended(&plan.name, &ended, stopped, details)
            }
            false => record::step_ended(&plan.name, ended, details),
        };
        if let What::StepEnded(step) = &mut what {
            self.masker.mask_results(step);
        }
        self.attempt.sink.report(time_ms, what, Some(marked)).await;
        match plan.is_sidecar() {
            true => self.mark_ready(index),
            false if has_exited => self.unblock_after(index),
            false => Ok(()),
        }
    }

    pub(super) fn handle_exit(&mut self, index: usize, code: Option<i32>) -> Result<(), Failure> {
        let container = &mut self.containers[index];
        if container.exit.is_some() {
            return Ok(());
        }
        container.exit = Some(code);
        let is_step_over = container.end_reported && !container.plan.is_sidecar();
        self.follower.mark_dead(index);
        let precedes_native_step =
            self.containers[index + 1..].iter().any(|it| it.plan.is_native());
        if precedes_native_step && !self.killing {
            self.backend.mark_as_exited(index)?;
        }
        if is_step_over { self.unblock_after(index) } else { Ok(()) }
    }

    /// Allows the next step to start after a step has died. Normally, each step does this itself
    /// when it ends. Without this function, the next step would wait forever.
    fn unblock_after(&self, step: usize) -> Result<(), Failure> {
        if !self.killing {
            self.backend.unblock_after(step)?;
        }
        Ok(())
    }

    /// Stops all containers after an error of the backend, and reports the rest of their output. If
    /// the end of a container was not observed, no result is reported for it. The same applies if the
    /// machine has failed before the container's command started.
    pub(super) async fn abort(&mut self, failure: &Failure) {
        let is_lost = matches!(failure, Failure::Infra { .. });
        self.killing = true;
        for (container, code) in self.backend.abort().await {
            for index in self.members(container) {
                self.containers[index].exit.get_or_insert(code);
            }
        }
        for index in 0..self.containers.len() {
            self.follower.mark_dead(index);
        }
        while let Some(event) = self.record_events.recv().await {
            let is_unseen = matches!(&event, RecordEvent::Died { index, .. }
                if self.containers[*index].exit.is_none()
                    || is_lost && !self.containers[*index].command_started);
            if !is_unseen {
                // Only the first error is reported.
                let _ = self.report_event(event).await;
            }
        }
    }
}
