//! Sessions between the leader and the executors of custom tasks.

use std::collections::BTreeSet;

use tenon_engine::AttemptId;
use tenon_engine::custom::{CustomKind, CustomTaskUpdate, ExecutorCall};
use tenon_proto::control::v1::Executor;
use tenon_proto::executor::v1::{
    self as proto, Call, CoordinatorMessage, Hello, Welcome, coordinator_message,
};
use tenon_tekton::budget::LIMIT_EXCEEDED;
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tenon_tekton::v1::{CustomRun, WorkspaceBinding};

use super::{CloseReason, Coordinator, Output, OwnProposal};
use crate::codes;
use crate::command::Command;
use crate::duties::SessionId;
use crate::duties::executors::{ExecutorAction, RESPONSE_TIMEOUT_MS};
use crate::executor_wire::{answer_from_wire, attempt_from_wire, attempt_to_wire, retry_delay_ms};

impl Coordinator {
    /// Returns the executors connected to this coordinator. The list is empty unless this
    /// coordinator is the leader.
    pub fn executors(&self) -> Vec<Executor> {
        self.duties.executors.list()
    }

    pub(super) fn open_executor_session(
        &mut self,
        session: SessionId,
        hello: Hello,
        namespaces: BTreeSet<String>,
    ) {
        if self.leading.is_none() {
            self.outputs.push(Output::Close(session, CloseReason::NotLeader));
            return;
        }
        if self.duties.executors.is_late(&hello, &namespaces) {
            self.outputs.push(Output::Close(session, CloseReason::Late));
            return;
        }
        if self.duties.executors.would_exceed_limit(&hello, &namespaces) {
            self.outputs.push(Output::Close(session, CloseReason::TooManyKinds));
            return;
        }
        let now = (self.steady, self.now);
        let before = self.duties.executors.attach(session, hello, namespaces, now);
        self.outputs.extend(before.map(|it| Output::Close(it, CloseReason::Superseded)));
        let welcome = Welcome { node_name: self.options.name.clone() };
        self.send_to_executor(session, coordinator_message::Message::Welcome(welcome));
    }

    fn send_to_executor(&mut self, session: SessionId, message: coordinator_message::Message) {
        let message = Box::new(CoordinatorMessage { message: Some(message) });
        self.outputs.push(Output::ToExecutor(session, message));
    }

    /// Processes the answer of an executor to a call. If the answer changes the state of a custom
    /// task, proposes this change.
    pub(super) fn process_executor_answer(
        &mut self,
        session: SessionId,
        mut answer: proto::Answer,
    ) {
        let executors = &mut self.duties.executors;
        let Some(executor) = executors.name(session).map(str::to_owned) else { return };
        let (attempt, asked) = match answer.call {
            0 => {
                let attempt = answer.attempt.as_ref().and_then(attempt_from_wire);
                let Some(attempt) = attempt.filter(|it| executors.may_report(session, it)) else {
                    return;
                };
                (attempt, None)
            }
            call => match executors.finish_call(session, call) {
                Some((attempt, verb)) => (attempt, Some(verb)),
                None => return,
            },
        };
        self.load_materials(attempt.run);
        let after = Some(answer.check_after_ms).filter(|after| *after > 0);
        let known = self.replica.engine().custom(&attempt).map(|it| (it.lines, it.failures));
        let Some((known, failures)) = known else { return };
        let pool = self.replica.engine().pool_of(attempt.run).unwrap_or_default();
        if let Some(output) = &mut answer.output {
            self.search_allowances.spend(&pool, self.steady, |budget| {
                self.duties.mask_lines(attempt.run, &mut output.lines, budget);
            });
        }
        let after = match answer.system_failure {
            true => Some(retry_delay_ms(failures)),
            false => after.map(|after| after.clamp(100, 3_600_000)),
        };
        let mut answer = answer_from_wire(answer, asked, executor, known, self.now);
        self.search_allowances.spend(&pool, self.steady, |budget| {
            self.duties.hide_secrets_in_answer(
                attempt.run,
                &mut answer,
                self.replica.engine(),
                budget,
            );
        });
        if self.replica.engine().would_change(self.now, &attempt, &answer) {
            self.propose_custom_task_news(
                attempt,
                asked,
                after,
                CustomTaskUpdate::Answer(Box::new(answer)),
            );
        } else if let Some(asked) = asked {
            self.duties.executors.schedule_next_call(&attempt, asked, after, self.steady);
        }
    }

    fn propose_custom_task_news(
        &mut self,
        attempt: AttemptId,
        asked: Option<ExecutorCall>,
        after: Option<u64>,
        news: CustomTaskUpdate,
    ) {
        // Do not track an answer without a call, because a call for the same attempt may be in
        // progress.
        let own = match (&news, asked) {
            (CustomTaskUpdate::Answer(_), None) => OwnProposal::Other,
            (CustomTaskUpdate::Answer(_), Some(_)) => {
                self.duties.executors.record_proposal(&attempt, asked, after);
                OwnProposal::Custom(attempt.clone())
            }
            (CustomTaskUpdate::Given { .. }, _) => OwnProposal::Custom(attempt.clone()),
            (CustomTaskUpdate::Waits { .. }, _) => OwnProposal::Other,
        };
        self.propose(Command::Custom { time: self.now, attempt, news }, own);
    }

    pub(super) fn process_custom_tasks(&mut self) {
        for action in self.duties.executors.take_due_actions(self.steady) {
            match action {
                ExecutorAction::Assign(attempt, executor) => {
                    self.propose_custom_task_news(
                        attempt,
                        None,
                        None,
                        CustomTaskUpdate::Given { executor },
                    );
                }
                ExecutorAction::ReportMissing(attempt, kind) => {
                    let message = format!(
                        "no connected executor supports {kind}; start one that does. `tenon \
                         executors list` shows the connected executors"
                    );
                    let reason = codes::INFRA_NO_EXECUTOR.to_owned();
                    self.propose_custom_task_news(
                        attempt,
                        None,
                        None,
                        CustomTaskUpdate::Waits { reason, message },
                    );
                }
                ExecutorAction::Call { session, call, attempt, verb } => {
                    self.call_executor(session, call, &attempt, verb);
                }
            }
        }
    }

    fn call_executor(
        &mut self,
        session: SessionId,
        call: u64,
        attempt: &AttemptId,
        verb: ExecutorCall,
    ) {
        let Some(brief) = self.replica.engine().custom(attempt) else { return };
        let object = serde_json::to_string(brief.object)
            .expect("a CustomRun has only string keys, so it is always valid JSON");
        // The params of a nested run are stored and shown, so they keep their placeholders.
        let kind = CustomKind::of(brief.object);
        let starts_run = kind.api_version == TENON_API_VERSION && kind.kind == "Run";
        let revealed =
            (!starts_run).then(|| self.duties.reveal_secrets(attempt.run, object.clone()));
        let object = match revealed {
            Some(Ok(revealed)) if revealed == object => object,
            Some(Ok(revealed)) => restore_volumes(&revealed, brief.object).unwrap_or(object),
            Some(Err(error)) if verb == ExecutorCall::Start => {
                let refusal = proto::Answer {
                    call,
                    phase: proto::Phase::FailedForGood.into(),
                    version: brief.version,
                    reason: LIMIT_EXCEEDED.to_owned(),
                    message: error.to_string(),
                    ..proto::Answer::default()
                };
                return self.process_executor_answer(session, refusal);
            }
            // A task that was refused is finalized with its placeholders.
            Some(Err(_)) | None => object,
        };
        let reason = if verb == ExecutorCall::Kill { brief.reason.clone() } else { String::new() };
        let call = Call {
            id: call,
            verb: match verb {
                ExecutorCall::Start => proto::Verb::Start,
                ExecutorCall::Check => proto::Verb::Check,
                ExecutorCall::Kill => proto::Verb::Kill,
                ExecutorCall::Finalize => proto::Verb::Finalize,
            }
            .into(),
            attempt: Some(attempt_to_wire(attempt, &brief, object)),
            reason,
            answer_within_ms: RESPONSE_TIMEOUT_MS,
        };
        self.send_to_executor(session, coordinator_message::Message::Call(call));
    }
}

/// Gives the JSON of a CustomRun with revealed Secrets the volumes of the `stored` CustomRun. They
/// were checked with their placeholders, and a secret value could turn one into a local directory.
fn restore_volumes(revealed: &str, stored: &CustomRun) -> serde_json::Result<String> {
    let mut run: CustomRun = serde_json::from_str(revealed)?;
    for (binding, checked) in run.spec.workspaces.iter_mut().zip(&stored.spec.workspaces) {
        *binding = WorkspaceBinding { sub_path: binding.sub_path.clone(), ..checked.clone() };
    }
    serde_json::to_string(&run)
}
