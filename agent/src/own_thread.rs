//! Runs work that depends on the files of a task on a thread of its own.
//!
//! A task controls how long the work on its files takes. On the thread of the main loop, this work
//! would delay the heartbeats, and the agent would lose the tasks of all namespaces.

use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

const STACK_BYTES: usize = 8 << 20;

/// Stops a thread when it is dropped, and waits until the thread has dropped its work.
struct Worker<T> {
    stop: CancellationToken,
    thread: Option<JoinHandle<T>>,
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        self.stop.cancel();
        self.thread.take().map(JoinHandle::join);
    }
}

/// Runs `work` on a new thread, where it may block, and returns its result.
///
/// A panic in `work` reaches the caller, and dropping the returned future cancels `work`. If no
/// thread can be created, `work` runs on the current one.
pub(crate) async fn on_own_thread<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    let (work, runtime) = (Box::pin(work), Handle::current());
    let (stop, ended) = (CancellationToken::new(), CancellationToken::new());
    let (stopped, running) = (stop.clone(), ended.clone().drop_guard());
    let (sender, receiver) = mpsc::channel();
    let spawned =
        thread::Builder::new().name("task".to_owned()).stack_size(STACK_BYTES).spawn(move || {
            let (_running, work) = (running, receiver.recv().ok()?);
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = stopped.cancelled() => None,
                    output = work => Some(output),
                }
            })
        });
    let mut worker = Worker { stop, thread: spawned.ok() };
    if let Err(mpsc::SendError(work)) = sender.send(work) {
        return work.await;
    }
    ended.cancelled().await;
    match worker.thread.take().map(JoinHandle::join) {
        Some(Ok(Some(output))) => output,
        Some(Err(panic)) => std::panic::resume_unwind(panic),
        _ => unreachable!("the thread has its work, and only dropping the worker stops it"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn blocking_work_does_not_stop_the_thread_of_the_runtime() {
        let (sender, receiver) = mpsc::channel();
        let blocked = on_own_thread(async move {
            let received = receiver.recv_timeout(Duration::from_secs(120));
            tokio::time::sleep(Duration::from_millis(1)).await;
            received
        });
        let (received, sent) = tokio::join!(biased; blocked, async { sender.send(7) });
        assert_eq!((received, sent), (Ok(7), Ok(())));
    }

    #[tokio::test]
    async fn panics_and_cancellation_cross_the_threads() {
        let panicked = tokio::spawn(on_own_thread(async { panic!("on purpose") })).await;
        assert!(panicked.is_err_and(|error| error.is_panic()));

        let resource = Arc::new(());
        let held = resource.clone();
        let endless = on_own_thread(async move {
            let _held = held;
            std::future::pending::<()>().await;
        });
        assert!(futures_util::FutureExt::now_or_never(endless).is_none());
        assert_eq!(Arc::strong_count(&resource), 1);
    }
}
