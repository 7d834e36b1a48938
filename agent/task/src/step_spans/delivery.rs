//! Sends the waiting spans of steps to the tracing backend, repeats failed requests, and counts
//! every span as either accepted or lost.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message as _;
use tenon_backoff::Backoff;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::queue::{Batch, SpanQueue};
use super::{ExportOutcome, ExportTraceServiceRequest, SpanBackend, SpanMetrics};

/// Maximum number of concurrent requests to the tracing backend.
const MAX_EXPORTS: usize = 4;
/// The delays after failed requests.
const EXPORT_BACKOFF: Backoff = Backoff::from_millis(250, 10_000);
/// The longest delay that the backend can request.
const MAX_REQUESTED_DELAY: Duration = Duration::from_secs(300);
/// Maximum time for which waiting spans delay the exit of an agent.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between the agent's warnings about the backend.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The state that the endpoints of containers share with the tasks that send their spans.
pub(super) struct Outbox {
    backend: Arc<dyn SpanBackend>,
    pub metrics: SpanMetrics,
    queue: Mutex<SpanQueue>,
    last_retry_warning: Mutex<Option<Instant>>,
    last_loss_warning: Mutex<Option<Instant>>,
    /// Wakes a task that waits for a batch.
    added: Notify,
    /// Signals that spans were accepted or lost.
    settled: Notify,
    /// Ends the current backoff of all tasks.
    stopping: Notify,
}

/// The tasks that send spans. They stop when this value is dropped.
pub struct SpanDelivery {
    outbox: Arc<Outbox>,
    tasks: JoinSet<()>,
}

impl SpanDelivery {
    pub(super) fn start(backend: Arc<dyn SpanBackend>, metrics: SpanMetrics) -> SpanDelivery {
        let outbox = Arc::new(Outbox {
            backend,
            metrics,
            queue: Mutex::default(),
            last_retry_warning: Mutex::default(),
            last_loss_warning: Mutex::default(),
            added: Notify::new(),
            settled: Notify::new(),
            stopping: Notify::new(),
        });
        let tasks = (0..MAX_EXPORTS).map(|_| Arc::clone(&outbox).send_batches()).collect();
        SpanDelivery { outbox, tasks }
    }

    pub(super) fn outbox(&self) -> Arc<Outbox> {
        Arc::clone(&self.outbox)
    }

    /// Tries for a few seconds to send the waiting spans, and returns the number that is lost.
    pub async fn finish(self) -> u64 {
        self.finish_within(SHUTDOWN_TIMEOUT).await
    }

    async fn finish_within(mut self, limit: Duration) -> u64 {
        let Outbox { metrics, settled, stopping, .. } = &*self.outbox;
        stopping.notify_waiters();
        let emptied = async {
            while metrics.spans_waiting.get() > 0 {
                settled.notified().await;
            }
        };
        // The gauge shows what is left after a timeout.
        let _ = timeout(limit, emptied).await;
        self.tasks.shutdown().await;
        let lost = metrics.spans_waiting.get().unsigned_abs();
        self.outbox.settle(0, lost);
        lost
    }
}

impl Outbox {
    /// Accepts new spans, without waiting for the backend.
    pub fn add(&self, batch: Batch) {
        self.metrics.spans_waiting.inc_by(batch.spans.cast_signed());
        self.enqueue(batch);
    }

    fn enqueue(&self, batch: Batch) {
        let dropped = lock(&self.queue).push(batch);
        self.settle(0, dropped);
        if dropped > 0 {
            warn(
                &self.last_loss_warning,
                "too many spans wait for the tracing backend, so some are lost",
            );
        }
        self.added.notify_one();
    }

    async fn send_batches(self: Arc<Self>) {
        let mut delays = EXPORT_BACKOFF.delays();
        loop {
            let (batch, expired) = lock(&self.queue).pop(Instant::now());
            self.settle(0, expired);
            let Some(batch) = batch else {
                self.added.notified().await;
                continue;
            };
            let stopping = self.stopping.notified();
            match self.export(&batch).await {
                ExportOutcome::Accepted => self.settle(batch.spans, 0),
                ExportOutcome::Rejected { count, message } => {
                    warn(&self.last_loss_warning, &message);
                    let lost = count.min(batch.spans);
                    self.settle(batch.spans - lost, lost);
                }
                ExportOutcome::Unavailable { message, retry_after } => {
                    warn(&self.last_retry_warning, &format!("{message}; will retry"));
                    self.metrics.span_failures.inc();
                    let requested = retry_after.unwrap_or_default().min(MAX_REQUESTED_DELAY);
                    tokio::select! {
                        () = sleep(delays.next_delay().max(requested)) => {}
                        () = stopping => delays.reset(),
                    }
                    // The backend may only fail for this batch, so the others get their turn first.
                    self.enqueue(batch);
                    continue;
                }
            }
            delays.reset();
        }
    }

    async fn export(&self, batch: &Batch) -> ExportOutcome {
        match ExportTraceServiceRequest::decode(&*batch.request) {
            Ok(request) => self.backend.export(&request, batch.spans).await,
            Err(error) => {
                ExportOutcome::Rejected { count: batch.spans, message: error.to_string() }
            }
        }
    }

    /// Counts spans that no longer wait.
    fn settle(&self, accepted: u64, lost: u64) {
        self.metrics.spans.inc_by(accepted);
        self.metrics.spans_lost.inc_by(lost);
        self.metrics.spans_waiting.dec_by((accepted + lost).cast_signed());
        self.settled.notify_one();
    }
}

/// Logs a problem, unless the time in `last` shows that a similar one was logged recently.
fn warn(last: &Mutex<Option<Instant>>, message: &str) {
    let mut last = lock(last);
    if last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
        *last = Some(Instant::now());
        tracing::warn!("cannot forward the spans of a step: {message}");
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures_util::future::BoxFuture;

    use super::super::queue::Sender;
    use super::*;

    /// The sizes of the batches that [`Backend`] rejects, and for which it is always unavailable.
    const REJECTED: u64 = 10;
    const FAILING: u64 = 100;

    #[derive(Default)]
    struct Backend {
        is_up: AtomicBool,
    }

    impl SpanBackend for Backend {
        fn export<'a>(
            &'a self,
            _: &'a ExportTraceServiceRequest,
            count: u64,
        ) -> BoxFuture<'a, ExportOutcome> {
            let (message, retry_after) = (String::new(), None);
            Box::pin(std::future::ready(match count {
                _ if !self.is_up.load(Ordering::Relaxed) => {
                    ExportOutcome::Unavailable { message, retry_after }
                }
                FAILING => ExportOutcome::Unavailable { message, retry_after },
                REJECTED => ExportOutcome::Rejected { count, message },
                _ => ExportOutcome::Accepted,
            }))
        }
    }

    async fn wait_until(condition: impl Fn() -> bool) {
        let waited = timeout(Duration::from_secs(30), async {
            while !condition() {
                sleep(Duration::from_millis(5)).await;
            }
        });
        waited.await.unwrap();
    }

    /// Adds batches with these numbers of spans during an outage, and then ends the outage.
    async fn send_in_outage(batches: &[u64]) -> (SpanDelivery, SpanMetrics) {
        let (backend, metrics) = (Arc::new(Backend::default()), SpanMetrics::default());
        let delivery = SpanDelivery::start(backend.clone(), metrics.clone());
        for &spans in batches {
            let sender = Sender { run: "run".to_owned(), container: "step".to_owned() };
            let received = Instant::now();
            delivery.outbox.add(Batch { sender, request: Box::default(), spans, received });
        }
        wait_until(|| metrics.span_failures.get() >= batches.len() as u64).await;
        backend.is_up.store(true, Ordering::Relaxed);
        (delivery, metrics)
    }

    fn accepted_lost_waiting(metrics: &SpanMetrics) -> (u64, u64, i64) {
        (metrics.spans.get(), metrics.spans_lost.get(), metrics.spans_waiting.get())
    }

    #[tokio::test]
    async fn spans_survive_an_outage_and_bad_batches_do_not_block_later_ones() {
        let (delivery, metrics) = send_in_outage(&[FAILING, REJECTED, 1, 2]).await;
        wait_until(|| accepted_lost_waiting(&metrics) == (3, REJECTED, 100)).await;
        assert_eq!(delivery.finish_within(Duration::ZERO).await, FAILING);
        assert_eq!(accepted_lost_waiting(&metrics), (3, REJECTED + FAILING, 0));
    }

    #[tokio::test]
    async fn a_stopping_agent_sends_the_waiting_spans() {
        let (delivery, metrics) = send_in_outage(&[1, 2]).await;
        assert_eq!(delivery.finish().await, 0);
        assert_eq!(accepted_lost_waiting(&metrics), (3, 0, 0));
    }
}
