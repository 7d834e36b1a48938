//! The interface through which the runner controls the containers that a backend provides.

use std::future::{Future, pending, ready};
use std::io;
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cache_support::IdMapping;
use crate::failure::Failure;
use crate::image_resolution::ImageIdentity;
use crate::pod::{self, DefaultEnv, PodPlan, VisibleFiles};
use crate::policy::AddressRange;
use crate::probe::SidecarAccess;
use crate::record::{ContainerDetails, RecordFile};
use crate::running_attempt::Attempt;
use crate::write_access::UserSource;

/// A signal for a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM: asks the container to end.
    Term,
    /// SIGKILL: ends the container immediately.
    Kill,
}

/// An event that a backend reports about a container of an attempt. The first value is the index of
/// the container.
#[derive(Debug)]
pub enum ContainerEvent {
    /// The container has exited, and its record file is complete. The second value is the exit
    /// code, or `None` if it is unknown.
    Exited(usize, Option<i32>),
    /// The container exited while the agent was not running, and its exit code is unknown.
    Vanished(usize),
    /// The agent has asked the backend to start the container, but it is not running.
    NotStarted(usize),
    /// Signals to containers may have been lost, so the agent must send them again.
    SignalsLost,
}

/// The containers of one attempt, as managed by a backend. Each container has an index: first the
/// steps, then the sidecars.
pub trait Containers: Send + Sync {
    /// The state that a restarted agent needs to find the containers again. It is saved with the
    /// attempt's plan.
    type Saved: Serialize + DeserializeOwned + Send + Sync;
    /// Whether signals sent before a container's command has started can be lost. If so, the agent
    /// resends them.
    const LOSES_SIGNALS: bool;

    /// Returns the attempt that the containers belong to.
    fn attempt(&self) -> &Attempt<'_>;
    /// Returns how to find the users that the containers run as.
    fn user_source(&self) -> UserSource<'_>;
    /// Returns whether the containers can access the files of this machine, or only copies.
    fn visible_files(&self) -> VisibleFiles;

    /// Returns the user directories that containers can access directly, even when the agent's own
    /// files have to be copied ([`VisibleFiles::Copies`]).
    fn find_user_directories(
        &self,
        _wanted: Vec<PathBuf>,
    ) -> impl Future<Output = Vec<PathBuf>> + Send {
        ready(Vec::new())
    }
    /// Returns the environment variables that containers get if the task does not set them itself.
    fn default_env(&self) -> DefaultEnv {
        DefaultEnv::default()
    }

    /// Returns one path on each disk of this machine that the containers write to.
    fn disk_paths(&self) -> impl Future<Output = Vec<PathBuf>> + Send {
        ready(vec![self.attempt().options.data_dir.clone()])
    }
    /// Returns the number of bytes that the containers have written outside of the attempt's
    /// directories and volumes.
    fn written_bytes(&self) -> impl Future<Output = u64> + Send {
        ready(0)
    }
    /// Returns the size in bytes of the changes that a container has made to its image. A backend
    /// that cannot measure them must refuse plans with a [`PodPlan::storage_limit`].
    fn changed_bytes(&self, index: usize) -> impl Future<Output = u64> + Send;
    /// Returns the memory of the machine on which the containers run in bytes, if it is known.
    fn machine_memory(&self) -> Option<u64> {
        pod::machine_memory()
    }
    /// Returns which containers can run in a user namespace whose IDs have no rights on the
    /// machine.
    fn user_isolation(&self) -> crate::policy::UserIsolation {
        crate::policy::UserIsolation::None
    }

    /// Returns whether the backend honours [`PodPlan::limited_network`], and its containers can
    /// connect to Unix sockets of the agent.
    fn can_limit_hosts(&self) -> bool {
        false
    }
    /// Returns false if the running containers use the network of the machine without asking for it.
    fn has_own_network(&self) -> bool {
        true
    }
    /// Returns the networks in which this machine can reach the containers of tasks.
    fn task_networks(&self) -> impl Future<Output = Vec<AddressRange>> + Send {
        ready(Vec::new())
    }

    /// Returns whether the containers run in images, rather than with the programs of the machine.
    fn has_images(&self) -> bool {
        false
    }
    /// Identifies the image of each container, and pulls missing images. Returns an empty list
    /// if the containers have no images.
    fn image_ids(
        &self,
        _plan: &PodPlan,
    ) -> impl Future<Output = Result<Vec<ImageIdentity>, Failure>> + Send {
        ready(Ok(Vec::new()))
    }
    /// Returns how the files that the containers create appear on this machine.
    fn id_mapping(&self, _plan: &PodPlan) -> IdMapping {
        IdMapping::default()
    }
    /// Runs the subcommand `what` of the entrypoint on a directory, as the root user of containers.
    /// `note` is the file with its other arguments. Returns whether it has succeeded.
    fn run_as_root(
        &self,
        _what: &str,
        _directory: &Path,
        _note: &Path,
    ) -> impl Future<Output = bool> + Send {
        ready(false)
    }

    /// Checks whether everything that the containers need is available, such as their images.
    /// Returns the data for [`Containers::create`].
    fn prepare(
        &mut self,
        plan: &PodPlan,
    ) -> impl Future<Output = Result<Self::Saved, Failure>> + Send;
    /// Returns the fingerprint, or else the ID, of the image that [`Containers::prepare`] has
    /// chosen for each container.
    fn prepared_image_ids(&self, saved: &Self::Saved) -> Vec<String>;
    /// Creates the containers of the attempt, but does not start them.
    fn create(
        &mut self,
        plan: &PodPlan,
        saved: Self::Saved,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Finds the attempt's existing containers after an agent restart. Returns, for each container,
    /// whether it was started.
    fn find(
        &mut self,
        plan: &PodPlan,
        saved: Self::Saved,
    ) -> impl Future<Output = Result<Vec<bool>, Failure>> + Send;

    /// Returns the index of the container that must be running before the others can start, or
    /// `None` if the order does not matter.
    fn first_container(&self) -> Option<usize> {
        None
    }
    /// Starts the container with this index. For a native step, also waits until its volumes are
    /// mounted.
    fn start(&self, index: usize) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Sends a signal to a running container. Does nothing if the container has already ended.
    fn signal(&self, index: usize, signal: Signal) -> impl Future<Output = ()> + Send;
    /// Returns a stream of the events of all containers in the attempt.
    fn events(&self) -> BoxStream<'_, Result<ContainerEvent, Failure>>;
    /// Waits until the backend fails, so that containers can no longer be started or stopped. Never
    /// returns if this cannot happen.
    fn wait_for_failure(&self) -> impl Future<Output = Failure> + Send {
        pending()
    }
    /// Checks immediately whether the backend has failed, and returns the failure if so.
    fn check_for_failure(&self) -> impl Future<Output = Option<Failure>> + Send {
        ready(None)
    }
    /// Returns an object through which probes and lifecycle hooks can access a running sidecar.
    fn sidecar_access(&self, index: usize) -> BoxFuture<'_, Box<dyn SidecarAccess + '_>>;
    /// Returns details about an exited container for reporting, such as its ID.
    /// The parameter `may` is true if the container may have run out of memory.
    fn exit_details(
        &self,
        index: usize,
        may: bool,
    ) -> impl Future<Output = ContainerDetails> + Send;
    /// Returns what a container has printed that has exited before its command started.
    fn read_error_output(&self, index: usize) -> impl Future<Output = String> + Send;
    /// Adds what the backend knows about the machine to the failure of an attempt.
    fn explain_failure(&self, failure: Failure) -> Failure {
        failure
    }
    /// Tells the backend that the last command of a container has ended.
    fn mark_as_ended(&self, _index: usize) {}

    /// Starts to copy the record files, which contain the output of the containers, to this
    /// machine. Does nothing if the containers write them here.
    fn copy_records(&self, _records: &[RecordFile]) -> io::Result<()> {
        Ok(())
    }
    /// Allows the first step to start. Called when all sidecars are ready.
    fn open_gate(&self) -> io::Result<()> {
        self.attempt().dir.open_gate()
    }
    /// Creates the exit marker of `step`. Native steps with credentials start only after all
    /// earlier steps have one.
    fn mark_as_exited(&self, step: usize) -> io::Result<()> {
        self.attempt().dir.mark_as_exited(step)
    }
    /// Lets the next step start after `step` has exited. This is needed because a killed step
    /// cannot signal its successor itself.
    fn unblock_after(&self, step: usize) -> io::Result<()> {
        self.attempt().dir.unblock_after(step)
    }

    /// Kills all containers after an error of the backend, and fetches the rest of their output.
    /// Returns the index and exit code of each container whose end was observed.
    fn abort(&self) -> impl Future<Output = Vec<(usize, Option<i32>)>> + Send;
    /// Removes all containers of the attempt, and waits until none of them can run any more. If the
    /// user asked to keep them for inspection, returns their names instead of removing them.
    fn end(
        &mut self,
        plan: &PodPlan,
        ran: &Result<(), Failure>,
    ) -> impl Future<Output = String> + Send;
}
