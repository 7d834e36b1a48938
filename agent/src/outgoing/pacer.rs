//! Sizes the agent's [`OutputWindow`] by the time that the coordinators need to acknowledge output.
//!
//! The window grows while this time is close to the shortest one of the session, and shrinks when
//! it is longer. Output can therefore use a fast connection fully, but it delays other reports by
//! only about [`TARGET_DELAY`] on a slow connection or in an overloaded cluster.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenon_task::record::{OutputPermit, OutputWindow};

/// The time for which output may delay the reports behind it.
const TARGET_DELAY: Duration = Duration::from_millis(250);
const MIN_WINDOW_BYTES: usize = 128 << 10;
const MAX_WINDOW_BYTES: usize = 8 << 20;

/// The reports with output that the coordinators have not acknowledged yet.
pub(super) struct Pacer {
    window: OutputWindow,
    size: usize,
    /// The number and the permit of each report.
    reports: VecDeque<(u64, Arc<OutputPermit>)>,
    /// The times at which the current session has sent the first of `reports`.
    sent_at: VecDeque<Instant>,
    /// The shortest time that an acknowledgement has taken in the current session.
    round_trip: Duration,
}

impl Default for Pacer {
    fn default() -> Pacer {
        let window = OutputWindow::default();
        window.resize(MIN_WINDOW_BYTES);
        Pacer {
            window,
            size: MIN_WINDOW_BYTES,
            reports: VecDeque::new(),
            sent_at: VecDeque::new(),
            round_trip: Duration::MAX,
        }
    }
}

impl Pacer {
    pub fn window(&self) -> &OutputWindow {
        &self.window
    }

    /// Returns whether the window may soon slow down a step.
    pub fn is_half_full(&self) -> bool {
        self.window.used() >= self.size / 2
    }

    /// Keeps the permit of a report until the report is acknowledged.
    pub fn hold(&mut self, number: u64, permit: Arc<OutputPermit>) {
        self.reports.push_back((number, permit));
    }

    /// Forgets the measurements, because the next connection can be slower.
    pub fn begin_session(&mut self) {
        self.sent_at.clear();
        self.round_trip = Duration::MAX;
        self.size = MIN_WINDOW_BYTES;
        self.window.resize(self.size);
    }

    /// Records that all reports up to `number` were sent.
    pub fn mark_sent(&mut self, number: u64, now: Instant) {
        while self.reports.get(self.sent_at.len()).is_some_and(|(next, _)| *next <= number) {
            self.sent_at.push_back(now);
        }
    }

    /// Releases the permits of all reports up to `number`, and adjusts the window.
    pub fn acknowledge(&mut self, number: u64, now: Instant) {
        // A window that is hardly used says nothing about a larger one.
        let max_growth = if self.is_half_full() { 1.0 } else { 0.0 };
        while let Some((_, permit)) = self.reports.pop_front_if(|(next, _)| *next <= number) {
            let Some(sent_at) = self.sent_at.pop_front() else { continue };
            let taken = now.duration_since(sent_at);
            self.round_trip = self.round_trip.min(taken);
            // Each round trip scales the window by this ratio, but at most doubles it.
            let ratio = (self.round_trip + TARGET_DELAY).div_duration_f64(taken);
            let change = (ratio - 1.0).min(max_growth) * permit.bytes() as f64;
            let size = self.size.saturating_add_signed(change as isize);
            self.size = size.clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES);
            self.window.resize(self.size);
        }
    }
}

#[cfg(test)]
mod tests {
    use tenon_task::record::OutputShare;

    use super::*;

    const CHUNK_BYTES: usize = 50_000;
    const CHUNKS: u64 = 4000;

    /// Sends the output of a loud step over a simulated connection. Returns the used share of its
    /// bandwidth, and the time for which the last chunk has waited for earlier ones.
    fn send(pacer: &mut Pacer, bytes_per_second: f64, latency: Duration) -> (f64, Duration) {
        let transmission = Duration::from_secs_f64(CHUNK_BYTES as f64 / bytes_per_second);
        let (share, start) = (OutputShare::default(), Instant::now());
        let (mut now, mut free_at, mut queued) = (start, start, Duration::ZERO);
        let (mut acknowledgements, mut number) = (VecDeque::new(), 0);
        pacer.begin_session();
        loop {
            while number < CHUNKS
                && let Some(permit) = pacer.window().acquire(&share, CHUNK_BYTES, || true)
            {
                number += 1;
                pacer.hold(number, Arc::new(permit));
                pacer.mark_sent(number, now);
                queued = free_at.saturating_duration_since(now);
                free_at = free_at.max(now) + transmission;
                acknowledgements.push_back((number, free_at + latency));
            }
            let Some((acknowledged, time)) = acknowledgements.pop_front() else {
                return (CHUNKS as f64 * transmission.div_duration_f64(now - start), queued);
            };
            now = time;
            pacer.acknowledge(acknowledged, now);
        }
    }

    #[test]
    fn output_fills_the_connection_without_a_long_queue() {
        let mut pacer = Pacer::default();
        for (bytes_per_second, latency_ms) in [(100e6, 20), (2.5e6, 5), (2.5e6, 600), (0.4e6, 50)] {
            let latency = Duration::from_millis(latency_ms);
            let (used, queued) = send(&mut pacer, bytes_per_second, latency);
            assert!(used > 0.9, "{bytes_per_second} B/s, {latency:?}: {used}");
            assert!(queued < 2 * TARGET_DELAY, "{bytes_per_second} B/s, {latency:?}: {queued:?}");
            assert_eq!(pacer.window().used(), 0);
        }
    }
}
