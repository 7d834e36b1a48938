//! The channel through which a running attempt sends its reports to the agent's main loop.
//!
//! Each note that starts with `warning: ` is also reported as a warning, which is stored with the run.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures_util::future::BoxFuture;
use tenon_blobs::ChunkStore;
use tenon_proto::agent::v1::{AttemptId, Ended, InputsUse, Progress, Warning, ended, report};
use tenon_task::CredentialSources;
use tenon_task::backend::Sink;
use tenon_task::clock::now_ms;
use tenon_task::comparison::Comparison;
use tenon_task::record::{AttemptMasker, OutputWindow, PendingMark};
use tenon_task::running_attempt::DirectoryCaches;
use tenon_task::step_spans::SpanForwarder;
use tenon_task::transfers::Patience;
use tokio::sync::{RwLock, SetOnce, mpsc, oneshot};

use crate::AgentOptions;
use crate::cluster_files::ClusterStore;
use crate::directory_caches::{AttemptCaches, Saves};
use crate::preparation::PreparationTimer;
use crate::slot::Slot;

/// The beginning of the notes that are stored with the run.
const WARNING_PREFIX: &str = "warning: ";

/// A message from a running attempt to the agent's main loop.
pub(crate) enum AttemptMessage {
    Report(Box<UnnumberedReport>),
    Progress(Progress),
    /// Requests a notification as soon as all earlier reports of this attempt are stored safely.
    Flush(oneshot::Sender<()>),
    /// Hands over the cached directories of an attempt whose end has been reported.
    Save(Box<Saves>),
}

/// A status report from a task attempt, before the main loop assigns it a sequence number.
pub(crate) struct UnnumberedReport {
    pub(crate) attempt: AttemptId,
    pub(crate) time_ms: i64,
    pub(crate) what: report::What,
    pub(crate) marked: Option<PendingMark>,
    /// Notified when the report is stored on disk. `None` if the sender does not wait for this.
    pub(crate) safe: Option<oneshot::Sender<()>>,
}

/// Sends the events of one attempt to the agent's main loop, which reports them to the
/// coordinators.
pub(crate) struct AttemptSink {
    pub(crate) attempt: AttemptId,
    pub(crate) reports: mpsc::Sender<AttemptMessage>,
    pub(crate) preparing: PreparationTimer,
    pub(crate) slot: Slot,
    /// The chunk store of the cluster. It is set when the attempt starts or is resumed.
    pub(crate) chunk_store: OnceLock<Option<ClusterStore>>,
    pub(crate) caches: Option<AttemptCaches>,
    /// Set when an attempt starts that must only look for a cached result.
    pub(crate) comparison: OnceLock<Option<Comparison>>,
    /// The outcome of an attempt that has ended before its sidecars.
    pub(crate) early_outcome: SetOnce<ended::Outcome>,
    /// See [`AgentOptions::stopping_sidecars`].
    pub(crate) stopping_sidecars: Arc<RwLock<()>>,
    /// The value of `Ended.inputs`.
    inputs_use: Mutex<Option<InputsUse>>,
    output_window: OutputWindow,
    credentials: CredentialSources,
    span_forwarder: Option<SpanForwarder>,
    /// The masker for notes. Until it is set, only the coordinators mask them.
    masker: Mutex<AttemptMasker>,
    /// Whether the end of the attempt has been reported. Later warnings cannot be stored.
    has_ended: AtomicBool,
}

impl AttemptSink {
    pub(crate) fn new(attempt: AttemptId, reports: mpsc::Sender<AttemptMessage>) -> AttemptSink {
        let (preparing, chunk_store, credentials, span_forwarder) = Default::default();
        let inputs_use = Mutex::default();
        AttemptSink {
            attempt,
            reports,
            preparing,
            slot: Slot::default(),
            chunk_store,
            caches: None,
            comparison: OnceLock::new(),
            early_outcome: SetOnce::new(),
            stopping_sidecars: Arc::default(),
            inputs_use,
            output_window: OutputWindow::default(),
            credentials,
            span_forwarder,
            masker: Mutex::default(),
            has_ended: AtomicBool::new(false),
        }
    }

    /// Marks the sink as that of an attempt whose end has already been reported.
    pub(crate) fn after_end(self) -> AttemptSink {
        AttemptSink { has_ended: AtomicBool::new(true), ..self }
    }

    /// Returns the last value that was passed to [`Sink::set_inputs_use`].
    pub(crate) fn inputs_use(&self) -> Option<InputsUse> {
        self.inputs_use.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Gives the attempt access to ID tokens, external secrets, the tracing backend and a slot.
    pub(crate) fn with_services(self, options: &AgentOptions) -> AttemptSink {
        let span_forwarder = options.span_forwarder.clone();
        let slot = Slot::new(options.store_waits.clone());
        let (credentials, stopping_sidecars) =
            (options.credentials.clone(), options.stopping_sidecars.clone());
        AttemptSink { credentials, span_forwarder, slot, stopping_sidecars, ..self }
    }

    /// Makes the output of the attempt's steps wait for room in the agent's window.
    pub(crate) fn with_window(self, output_window: OutputWindow) -> AttemptSink {
        AttemptSink { output_window, ..self }
    }

    /// Gives the attempt its cached directories.
    pub(crate) fn with_caches(self, caches: AttemptCaches) -> AttemptSink {
        AttemptSink { caches: Some(caches), ..self }
    }

    /// Reports the end of the attempt, and waits until the report is stored safely. Only then can
    /// the files of the attempt be deleted.
    pub(crate) async fn end(&self, ended: Ended) {
        let (safe, is_safe) = oneshot::channel();
        self.has_ended.store(true, Ordering::Relaxed);
        let (time_ms, what) = (now_ms(), report::What::Ended(ended));
        self.report_preparation(&what, time_ms).await;
        let reported = UnnumberedReport {
            attempt: self.attempt.clone(),
            time_ms,
            what,
            marked: None,
            safe: Some(safe),
        };
        let _ = self.reports.send(AttemptMessage::Report(Box::new(reported))).await;
        self.wait_until_stored(is_safe).await;
    }

    /// Reports how long the attempt's preparation took. Does nothing unless the upcoming report
    /// `what` marks the end of the preparation.
    async fn report_preparation(&self, what: &report::What, time_ms: i64) {
        if let Some(what) = self.preparing.take_report(what, time_ms) {
            let attempt = self.attempt.clone();
            let reported = UnnumberedReport { attempt, time_ms, what, marked: None, safe: None };
            // The main loop runs longer than the attempts, so the channel is open.
            let _ = self.reports.send(AttemptMessage::Report(Box::new(reported))).await;
        }
    }

    /// Waits until all earlier reports of this attempt are stored safely.
    pub(crate) async fn flush(&self) {
        let (safe, is_safe) = oneshot::channel();
        let _ = self.reports.send(AttemptMessage::Flush(safe)).await;
        self.wait_until_stored(is_safe).await;
    }

    async fn wait_until_stored(&self, is_safe: oneshot::Receiver<()>) {
        // The main loop has ended without an answer. The next process of the agent will continue
        // the attempt.
        if is_safe.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Sink for AttemptSink {
    fn report(
        &self,
        time_ms: i64,
        what: report::What,
        marked: Option<PendingMark>,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.report_preparation(&what, time_ms).await;
            let attempt = self.attempt.clone();
            let reported = UnnumberedReport { attempt, time_ms, what, marked, safe: None };
            // The main loop runs longer than the attempts, so the channel is open.
            let _ = self.reports.send(AttemptMessage::Report(Box::new(reported))).await;
        })
    }

    fn can_end_early(&self) -> bool {
        true
    }

    fn end_early(&self, outcome: ended::Outcome) {
        // Each attempt ends only once.
        let _ = self.early_outcome.set(outcome);
    }

    fn set_inputs_use(&self, inputs_use: InputsUse) {
        *self.inputs_use.lock().unwrap_or_else(PoisonError::into_inner) = Some(inputs_use);
    }

    fn output_window(&self) -> OutputWindow {
        self.output_window.clone()
    }

    fn comparison(&self) -> Option<&Comparison> {
        self.comparison.get()?.as_ref()
    }

    fn directory_caches(&self) -> Option<&dyn DirectoryCaches> {
        Some(self.caches.as_ref()?)
    }

    fn credential_sources(&self) -> CredentialSources {
        self.credentials.clone()
    }

    fn span_forwarder(&self) -> Option<&SpanForwarder> {
        self.span_forwarder.as_ref()
    }

    fn pulled(&self, image: &str, since_ms: i64, failed: bool) {
        self.preparing.pulled(image, since_ms, failed);
    }

    fn chunk_store(&self, patience: &Patience) -> Option<Arc<dyn ChunkStore>> {
        self.chunk_store.get()?.as_ref().map(|create| create(patience))
    }

    fn release_slot(&self) {
        self.slot.release_for_store();
    }

    fn progress(&self, what: &str, done: u64, total: u64) {
        let _ = self.reports.try_send(AttemptMessage::Progress(Progress {
            attempt: Some(self.attempt.clone()),
            what: what.to_owned(),
            done,
            total,
            note: false,
        }));
    }

    fn mask_notes(&self, masker: &AttemptMasker) {
        masker.keep_for_run(&self.attempt.run_id);
        *self.masker.lock().unwrap_or_else(PoisonError::into_inner) = masker.clone();
    }

    fn note<'a>(&'a self, what: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let masker = self.masker.lock().unwrap_or_else(PoisonError::into_inner).current();
            let message = masker.mask(what);
            if what.starts_with(WARNING_PREFIX) && !self.has_ended.load(Ordering::Relaxed) {
                let warning = Warning { message: message.clone() };
                self.report(now_ms(), report::What::Warning(warning), None).await;
            }
            let note = Progress {
                attempt: Some(self.attempt.clone()),
                what: message,
                note: true,
                ..Progress::default()
            };
            let _ = self.reports.send(AttemptMessage::Progress(note)).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends notes through a sink, and returns the warnings that it reports.
    async fn stored(notes: &[&str], prepare: impl Fn(AttemptSink) -> AttemptSink) -> Vec<String> {
        let (sender, mut receiver) = mpsc::channel(16);
        let sink = prepare(AttemptSink::new(AttemptId::default(), sender));
        let masker = AttemptMasker::default();
        sink.mask_notes(&masker);
        masker.add([b"late-secret".to_vec()]);
        for note in notes {
            sink.note(note).await;
        }
        let mut warnings = Vec::new();
        while let Ok(message) = receiver.try_recv() {
            if let AttemptMessage::Report(sent) = message
                && let report::What::Warning(warning) = sent.what
            {
                warnings.push(warning.message);
            }
        }
        warnings
    }

    #[tokio::test]
    async fn warnings_are_masked_and_reported_until_the_attempt_has_ended() {
        let notes = ["saved artifact a", "warning: cannot read late-secret"];
        assert_eq!(stored(&notes, |sink| sink).await, ["warning: cannot read ***"]);
        assert!(stored(&notes, AttemptSink::after_end).await.is_empty());
    }
}
