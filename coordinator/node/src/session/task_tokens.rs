//! Gives each task the current token of its forge on the way to the agent.
//!
//! While a task waits for a token, the later messages about its run wait too. All other messages
//! pass, so that a slow forge delays neither heartbeats nor other runs.

use std::collections::{BTreeMap, VecDeque};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_intake::GIT_SECRET_NAME;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::agent::v1::{CoordinatorMessage, TaskInvocation};
use tokio::task::JoinSet;

use crate::membership::stopping_error;
use crate::{Handle, ResultStream};

/// The number of runs that can wait for a token. At this limit, no further messages are read.
const MAX_WAITING_RUNS: usize = 1024;

/// Returns the messages of a session, with current tokens in its tasks.
pub(super) fn renew_tokens(
    handle: Handle,
    messages: ResultStream<CoordinatorMessage>,
) -> ResultStream<CoordinatorMessage> {
    change_tasks(messages, move |run, mut task| {
        let handle = handle.clone();
        Box::pin(async move {
            task.late_secrets = handle.repositories().tokens_used_by(run);
            // Kubernetes has received the Secrets of a delegated run at its start.
            if task.delegated.is_some()
                || !task.secrets_json.iter().any(|json| json.contains(GIT_SECRET_NAME))
            {
                return Ok(task);
            }
            // An agent that stops reading must not suspend a request that other sessions wait for.
            let mut renewal = JoinSet::new();
            renewal.spawn(async move {
                if let Err(error) = handle.repositories().renew_task_token(handle.as_cluster(), run, &mut task).await {
                    tracing::warn!(%run, %error, "cannot renew the token of a task; it uses that of its run");
                }
                task
            });
            renewal.join_next().await.and_then(Result::ok).ok_or_else(stopping_error)
        })
    })
}

type ChangedTask = BoxFuture<'static, Result<TaskInvocation>>;

/// Passes the task of each `Start` through `change`, and keeps the order within each run.
fn change_tasks(
    messages: ResultStream<CoordinatorMessage>,
    change: impl Fn(RunId, TaskInvocation) -> ChangedTask + Send + 'static,
) -> ResultStream<CoordinatorMessage> {
    let queue = MessageQueue {
        messages,
        change: Box::new(change),
        changing: FuturesUnordered::new(),
        waiting: BTreeMap::new(),
        released: VecDeque::new(),
    };
    Box::pin(stream::unfold(queue, |mut queue| async { Some((queue.next().await?, queue)) }))
}

struct MessageQueue {
    messages: ResultStream<CoordinatorMessage>,
    change: Box<dyn Fn(RunId, TaskInvocation) -> ChangedTask + Send>,
    changing: FuturesUnordered<BoxFuture<'static, (RunId, Result<TaskInvocation>)>>,
    /// The later messages of each run that has a task in `changing`.
    waiting: BTreeMap<RunId, Vec<CoordinatorMessage>>,
    /// The messages that have waited, and precede those in `messages`.
    released: VecDeque<CoordinatorMessage>,
}

impl MessageQueue {
    async fn next(&mut self) -> Option<Result<CoordinatorMessage>> {
        loop {
            while let Some(message) = self.released.pop_front() {
                if let Some(message) = self.pass_or_hold(message) {
                    return Some(Ok(message));
                }
            }
            tokio::select! {
                biased;
                Some((run, task)) = self.changing.next() => {
                    self.released.extend(self.waiting.remove(&run).into_iter().flatten());
                    let message = task.map(|task| Some(Message::Start(task)));
                    return Some(message.map(|message| CoordinatorMessage { message }));
                }
                message = self.messages.next(), if self.waiting.len() < MAX_WAITING_RUNS => {
                    match message? {
                        Ok(message) => self.released.push_back(message),
                        Err(fault) => return Some(Err(fault)),
                    }
                }
            }
        }
    }

    /// Returns the message if it can be sent now.
    fn pass_or_hold(&mut self, message: CoordinatorMessage) -> Option<CoordinatorMessage> {
        let Some(run) = run_of(&message) else { return Some(message) };
        if let Some(waiting) = self.waiting.get_mut(&run) {
            waiting.push(message);
            return None;
        }
        let Some(Message::Start(task)) = message.message else { return Some(message) };
        self.waiting.insert(run, Vec::new());
        self.changing.push((self.change)(run, task).map(move |task| (run, task)).boxed());
        None
    }
}

fn run_of(message: &CoordinatorMessage) -> Option<RunId> {
    let id = match message.message.as_ref()? {
        Message::Start(task) => &task.attempt.as_ref()?.run_id,
        Message::Stop(stop) => &stop.attempt.as_ref()?.run_id,
        Message::Prepare(spec) => &spec.run_id,
        Message::EndRun(end) => &end.run_id,
        Message::RunWish(wish) => &wish.run_id,
        _ => return None,
    };
    id.parse().ok()
}

#[cfg(test)]
mod tests {
    use tenon_proto::agent::v1::{AttemptId, Heartbeat, Stop};
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn a_slow_token_only_delays_the_messages_of_its_run() {
        let [slow, fast] = [1, 2].map(|number| RunId(ulid::Ulid(number)));
        let attempt =
            |run: RunId| Some(AttemptId { run_id: run.to_string(), ..Default::default() });
        let start =
            |run| Message::Start(TaskInvocation { attempt: attempt(run), ..Default::default() });
        let stop = Message::Stop(Stop { attempt: attempt(slow), ..Stop::default() });
        let sent = [start(slow), stop, start(fast), Message::Heartbeat(Heartbeat::default())]
            .map(|message| CoordinatorMessage { message: Some(message) });
        let messages = stream::iter(sent.clone().map(Ok)).chain(stream::pending());
        let issued = CancellationToken::new();
        let signal = issued.clone();
        let mut received = change_tasks(Box::pin(messages), move |run, task| {
            let signal = signal.clone();
            Box::pin(async move {
                if run == slow {
                    signal.cancelled().await;
                }
                Ok(task)
            })
        });
        let mut next = async || received.next().await.unwrap().unwrap();
        assert_eq!([next().await, next().await], sent[2..]);
        issued.cancel();
        assert_eq!([next().await, next().await], sent[..2]);
    }
}
