//! The trait that executors implement, and its object-safe form.

use futures_util::future::{BoxFuture, FutureExt as _};
use tenon_proto::executor::v1::{self, Verb};

use crate::answer::{Ended, Outcome, Trouble};
use crate::task::Task;

/// Runs custom tasks of one kind.
///
/// All methods must be idempotent. The coordinator may repeat a call, for example after a lost
/// response or after calling another executor. Name all resources after [`Task::key`] so that later
/// calls can find them.
///
/// Within one process, calls for the same attempt never overlap. A call is cancelled if it takes
/// longer than [`Task::answer_within`]. Start longer work in one call and poll it in later calls.
pub trait Executor: Send + Sync + 'static {
    /// Starts an attempt to run the task, and returns its status. If an earlier call has already
    /// started the attempt, only returns its status.
    fn start(&self, task: &Task) -> impl Future<Output = Outcome> + Send;

    /// Returns the current status of an attempt that has been started. By default, this calls
    /// [`Executor::start`].
    fn check(&self, task: &Task) -> impl Future<Output = Outcome> + Send {
        self.start(task)
    }

    /// Stops an attempt, even if it has not started or has already ended. The coordinator repeats
    /// the call until the result is [`Ended::Gone`].
    fn kill(
        &self,
        task: &Task,
        reason: &str,
    ) -> impl Future<Output = Result<Ended, Trouble>> + Send;

    /// Removes the resources that an attempt has left, such as temporary files. The coordinator
    /// calls this after every attempt, before the next one starts. By default, this does nothing.
    fn finalize(&self, task: &Task) -> impl Future<Output = Result<Ended, Trouble>> + Send {
        let _ = task;
        async { Ok(Ended::Gone) }
    }
}

/// An object-safe form of [`Executor`], so that executors of different types can be stored
/// together.
pub(crate) trait DynExecutor: Send + Sync {
    fn answer<'a>(
        &'a self,
        verb: Verb,
        task: &'a Task,
        attempt: &'a v1::Attempt,
        reason: &'a str,
    ) -> BoxFuture<'a, v1::Answer>;
}

impl<E: Executor> DynExecutor for E {
    fn answer<'a>(
        &'a self,
        verb: Verb,
        task: &'a Task,
        attempt: &'a v1::Attempt,
        reason: &'a str,
    ) -> BoxFuture<'a, v1::Answer> {
        async move {
            let answer = match verb {
                Verb::Start => self.start(task).await.map(|it| it.into_message(attempt, 0)),
                Verb::Check => self.check(task).await.map(|it| it.into_message(attempt, 0)),
                Verb::Kill => self.kill(task, reason).await.map(|it| it.into_message(attempt)),
                Verb::Finalize => self.finalize(task).await.map(|it| it.into_message(attempt)),
                Verb::Unspecified => {
                    Err(Trouble::new("this version of the executor does not support the call"))
                }
            };
            answer.unwrap_or_else(Trouble::into_message)
        }
        .boxed()
    }
}
