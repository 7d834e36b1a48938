//! The executors of one process, and their communication with a coordinator. The messages belong to
//! the protocol `tenon.executor.v1`, and do not depend on the transport.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::FutureExt as _;
use serde_json::Value;
use tenon_client::connect::said_at_ms;
use tenon_limits::PerKey;
use tenon_proto::executor::v1::{
    self, CoordinatorMessage, ExecutorMessage, Hello, Kind,
    coordinator_message::Message as Received, executor_message::Message as Sent,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::answer::Trouble;
use crate::executor::{DynExecutor, Executor};
use crate::task::{CurrentOutbox, Task};

/// The executors in this process. Each one runs custom tasks of one kind.
pub struct Executors {
    name: String,
    software: String,
    parallel: u32,
    by_kind: BTreeMap<(String, String), Arc<dyn DynExecutor>>,
    /// A call holds the lock of its attempt, so a repeated call waits for the first one.
    attempt_locks: PerKey<String, tokio::sync::Mutex<()>>,
    current_outbox: CurrentOutbox,
}

impl Executors {
    /// Creates an empty set of executors. The coordinator disconnects this process if another one
    /// connects with the same `name`, and with a token for the same namespaces.
    pub fn new(name: impl Into<String>) -> Executors {
        Executors {
            name: name.into(),
            software: concat!("tenon-executor ", env!("CARGO_PKG_VERSION")).to_owned(),
            parallel: 0,
            by_kind: BTreeMap::new(),
            attempt_locks: PerKey::default(),
            current_outbox: CurrentOutbox::default(),
        }
    }

    /// Adds an executor. It runs the custom tasks that have this `apiVersion` and `kind` in their
    /// `taskRef` or `taskSpec`.
    #[must_use]
    pub fn with(mut self, api_version: &str, kind: &str, executor: impl Executor) -> Executors {
        self.by_kind.insert((api_version.to_owned(), kind.to_owned()), Arc::new(executor));
        self
    }

    /// Sets the maximum number of coordinator calls that are handled concurrently. The default is
    /// 16.
    #[must_use]
    pub fn parallel(mut self, calls: u32) -> Executors {
        self.parallel = calls;
        self
    }

    fn hello(&self) -> Hello {
        let kinds = self.by_kind.keys();
        Hello {
            name: self.name.clone(),
            kinds: kinds
                .map(|(api_version, kind)| Kind {
                    api_version: api_version.clone(),
                    kind: kind.clone(),
                })
                .collect(),
            parallel: self.parallel,
            software: self.software.clone(),
            said_at_ms: said_at_ms(),
        }
    }

    /// Handles calls from a coordinator until either channel is closed. Calls still in progress are
    /// then cancelled, because another executor can retry them.
    ///
    /// Cancelling `over` starts a graceful shutdown: running calls finish, but no new calls are
    /// accepted.
    pub async fn converse(
        self: &Arc<Self>,
        mut inbox: mpsc::Receiver<CoordinatorMessage>,
        outbox: mpsc::Sender<ExecutorMessage>,
        over: &CancellationToken,
    ) {
        let hello = ExecutorMessage { message: Some(Sent::Hello(self.hello())) };
        if outbox.send(hello).await.is_err() {
            return;
        }
        self.current_outbox.set(Some(outbox.clone()));
        let mut calls = JoinSet::new();
        loop {
            tokio::select! {
                () = over.cancelled() => {
                    while calls.join_next().await.is_some() {}
                    break;
                }
                Some(_) = calls.join_next() => {}
                message = inbox.recv() => match message {
                    Some(CoordinatorMessage { message: Some(Received::Call(call)) }) => {
                        calls.spawn(Arc::clone(self).reply(call, outbox.clone()));
                    }
                    Some(_) => {}
                    None => break,
                },
            }
        }
        self.current_outbox.set(None);
    }

    async fn reply(self: Arc<Self>, call: v1::Call, outbox: mpsc::Sender<ExecutorMessage>) {
        if let Some(answer) = self.answer(call).await {
            // If the coordinator is not connected anymore, it repeats the call later.
            let _ = outbox.send(ExecutorMessage { message: Some(Sent::Answer(answer)) }).await;
        }
    }

    /// Executes a call of the coordinator, and returns the response. Returns `None` if the call
    /// takes too long.
    async fn answer(&self, call: v1::Call) -> Option<v1::Answer> {
        let (id, within) = (call.id, Duration::from_millis(call.answer_within_ms));
        let attempt = call.attempt.clone().unwrap_or_default();
        let lock = self.attempt_locks.get_or_create(attempt.key.clone(), Arc::default);
        let answer = async {
            let _guard = lock.lock().await;
            let execution = AssertUnwindSafe(self.execute(&call, &attempt, within)).catch_unwind();
            execution.await.unwrap_or_else(|_| Err(Trouble::new("the executor has panicked")))
        };
        let answer = match within.is_zero() {
            true => answer.await,
            false => timeout(within, answer).await.ok()?,
        };
        let answer = answer.unwrap_or_else(Trouble::into_message);
        Some(v1::Answer { call: id, ..answer })
    }

    async fn execute(
        &self,
        call: &v1::Call,
        attempt: &v1::Attempt,
        within: Duration,
    ) -> Result<v1::Answer, Trouble> {
        let task = Task::new(attempt, within, self.current_outbox.clone())?;
        let kind = kind_of(&task.object);
        let executor = self.by_kind.get(&kind).ok_or_else(|| {
            let (api_version, kind) = kind;
            Trouble::new(format!("executor {} does not run {api_version} {kind}", self.name))
        })?;
        Ok(executor.answer(call.verb(), &task, attempt, &call.reason).await)
    }
}

/// Returns the `apiVersion` and `kind` of the custom task that a CustomRun object describes.
fn kind_of(object: &Value) -> (String, String) {
    let spec = &object["spec"];
    let reference =
        if spec["customRef"].is_null() { &spec["customSpec"] } else { &spec["customRef"] };
    let text = |key: &str| reference[key].as_str().unwrap_or_default().to_owned();
    (text("apiVersion"), text("kind"))
}
