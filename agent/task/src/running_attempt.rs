//! The state of a running attempt that the runner, the backends and the features share.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{AttemptId, TaskInvocation, report};
use tenon_tekton::pod::Pod;

use crate::backend_options::BackendOptions;
use crate::cancel::Cancel;
use crate::credentials::CredentialSources;
use crate::failure::Failure;
use crate::image_resolution::ResolvedImages;
use crate::pod::{PodDir, PodPlan};
use crate::record::{OutputWindow, PendingMark};
use crate::step_spans::SpanForwarder;
use crate::transfers::Patience;

/// One attempt to run a task on this agent, with everything that its containers need.
#[derive(Clone)]
pub struct Attempt<'a> {
    pub options: &'a BackendOptions,
    pub id: AttemptId,
    /// The name of the attempt on this machine, which is part of the names of its directories and
    /// containers.
    pub key: String,
    pub dir: PodDir,
    pub sink: &'a dyn Sink,
    pub cancel: &'a Cancel,
    /// Whether the attempt was started before an agent restart and is now being resumed.
    pub adopted: bool,
    /// The index and exit code of the first step that has failed. Empty if none has failed yet.
    pub failed: OnceLock<(usize, i32)>,
    /// The name of the first step whose failure was ignored because of `onError: continue`.
    pub ignored_failure: OnceLock<String>,
    /// The outcome that was passed to [`Sink::end_early`].
    pub early_outcome: OnceLock<Outcome>,
    /// The images that the attempt has chosen so far. Clones of the attempt share them.
    pub images: ResolvedImages,
}

impl<'a> Attempt<'a> {
    /// Creates the state of an attempt whose steps have not started.
    pub fn new(
        options: &'a BackendOptions,
        id: AttemptId,
        key: String,
        dir: PodDir,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> Attempt<'a> {
        let (failed, ignored_failure, early_outcome, images) = Default::default();
        Attempt {
            options,
            id,
            key,
            dir,
            sink,
            cancel,
            adopted: false,
            failed,
            ignored_failure,
            early_outcome,
            images,
        }
    }
}

/// The receiver of the events of an attempt.
///
/// If the coordinator is slow, [`Sink::report`] waits. This slows down steps that produce much
/// output, but no output is lost.
pub trait Sink: Send + Sync {
    /// Sends an event of the attempt to the coordinators, waiting if necessary so that no event is
    /// lost.
    ///
    /// `time_ms` is the event time in milliseconds since the Unix epoch. `marked` is the position
    /// in the container's output file at which a restarted agent resumes reading after this event.
    fn report(
        &self,
        time_ms: i64,
        what: report::What,
        marked: Option<PendingMark>,
    ) -> BoxFuture<'_, ()>;
    /// Sends the progress of an operation, such as an image pull, for live displays. The update can
    /// be lost.
    fn progress(&self, what: &str, done: u64, total: u64);
    /// Sends a message that is shown to the user once. If it starts with `warning: `, it is also
    /// stored with the run. Other notes only reach the users of local runs and shells.
    fn note<'a>(&'a self, what: &'a str) -> BoxFuture<'a, ()>;
    /// Returns the window in which the output of steps must find room before it is reported.
    fn output_window(&self) -> OutputWindow {
        OutputWindow::default()
    }
    /// Masks all further notes like the output of the steps.
    fn mask_notes(&self, masker: &crate::record::AttemptMasker) {
        let _ = masker;
    }
    /// Records that an image pull has ended, successfully or not. `since_ms` is the time at which
    /// it started.
    fn pulled(&self, image: &str, since_ms: i64, failed: bool) {
        let _ = (image, since_ms, failed);
    }
    /// Returns the chunk store of the cluster for one transfer, or `None` if there is no cluster.
    fn chunk_store(&self, _patience: &Patience) -> Option<Arc<dyn tenon_blobs::ChunkStore>> {
        None
    }
    /// Lets another attempt use the slot of this one, which only waits for the store.
    fn release_slot(&self) {}
    /// Returns whether [`Sink::end_early`] has an effect.
    fn can_end_early(&self) -> bool {
        false
    }
    /// Ends the attempt before the backend has returned, because only sidecars are left to stop.
    fn end_early(&self, _outcome: Outcome) {}
    /// Sets what the report `Ended` says about the declared inputs. The last call counts.
    fn set_inputs_use(&self, _inputs_use: tenon_proto::agent::v1::InputsUse) {}
    /// Returns the state of an attempt that must only look for a cached result.
    fn comparison(&self) -> Option<&crate::comparison::Comparison> {
        None
    }
    /// Returns the cached directories of the attempt, or `None` if it cannot have any.
    fn directory_caches(&self) -> Option<&dyn DirectoryCaches> {
        None
    }
    /// Returns the sources from which the attempt gets ID tokens and external secrets.
    fn credential_sources(&self) -> CredentialSources {
        CredentialSources::default()
    }
    /// Returns the forwarder for the spans of steps, or `None` if the agent's owner has set up none.
    fn span_forwarder(&self) -> Option<&SpanForwarder> {
        None
    }
}

/// The cached directories of an attempt. The runner calls these methods in their order.
pub trait DirectoryCaches: Send + Sync {
    /// Adds the mounts to the steps. Their directories are empty until [`Self::restore`].
    /// Fails if the images of the steps are unavailable.
    fn plan<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        task: &'a TaskInvocation,
        pod: &'a Pod,
        plan: &'a mut PodPlan,
    ) -> BoxFuture<'a, Result<(), Failure>>;
    /// Fills the mounted directories, and adjusts the times of the source files. Only fails if the
    /// attempt is stopped, or if not even an empty directory can be created. `image_ids` contains
    /// the ID of the image in which each container will run.
    fn restore<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        plan: &'a PodPlan,
        image_ids: &'a [String],
    ) -> BoxFuture<'a, Result<(), Failure>>;
    /// Records the state of the workspaces after the last step, and removes the mount points.
    /// `has_run` tells whether the attempt has had no other failure than that of a step. Fails if a
    /// cache has hidden files from the steps.
    fn finish<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        plan: &'a PodPlan,
        has_run: bool,
    ) -> BoxFuture<'a, Result<(), Failure>>;
}
