//! The thread that writes the replicated state to the disk, while the apply thread applies further
//! commands.

use std::sync::mpsc::Receiver;
use std::time::Instant;

use tokio::sync::mpsc::WeakUnboundedSender;

use crate::coordinator::Input;
use crate::metrics::Metrics;
use crate::replica::PersistPoint;

/// Writes the replicated state to disk on request until the apply thread exits. The apply thread is
/// notified after each write and then checks the result.
///
/// The sender to the apply thread is weak, because that thread only stops once all senders of log
/// entries are gone.
pub(super) fn run(
    inbox: &Receiver<PersistPoint>,
    apply: &WeakUnboundedSender<Input>,
    metrics: &Metrics,
) {
    for point in inbox {
        let began = Instant::now();
        point.write();
        metrics.persist.record(began.elapsed().as_secs_f64(), &[]);
        if let Some(apply) = apply.upgrade() {
            // Sending only fails while the process is shutting down.
            let _ = apply.send(Input::StateWritten(point.index()));
        }
    }
}
