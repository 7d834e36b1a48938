//! The options that all backends have in common.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::housekeeping::HousekeepingOptions;
use crate::image_map::ImageMap;
use crate::owner::Owner;
use crate::policy::Policy;
use crate::shell::OnFailure;
use crate::views::Views;
use crate::writing_attempts::WritingAttempts;

/// The options that all backends have in common.
#[derive(Clone, Debug, Default)]
pub struct BackendOptions {
    /// The directory in which the backend stores the files of attempts and claims. It is created
    /// with mode 0700 if it does not exist.
    pub data_dir: std::path::PathBuf,
    /// The directory of the image store, for the backend `containers`. With `None`, the store is in
    /// `data_dir`.
    pub images_dir: Option<PathBuf>,
    /// The owner that is recorded on all containers and directories that the backend creates, so
    /// that they can be removed when the owner is dead.
    pub owner: Owner,
    /// Whether containers and directories are kept after the end of an attempt, so that the user
    /// can inspect them.
    pub keep: bool,
    /// The rules for substituting images, for example to pull from a mirror.
    pub image_map: ImageMap,
    /// The permissions that tasks can have on this machine.
    pub policy: Policy,
    /// The limits for unused data on this machine: how long it is kept, and how much disk space it
    /// can use.
    pub house: HousekeepingOptions,
    /// A handler that is called when a step fails, before its containers are removed.
    pub on_failure: Option<Arc<dyn OnFailure>>,
    /// Set by a backend that cannot connect the networks of tasks on every machine.
    pub connection_check: Option<Arc<dyn ConnectionCheck>>,
    /// Set by each backend that stores the files of attempts on this machine.
    pub views: Views,
    pub writing_attempts: WritingAttempts,
}

/// Checks whether a backend can connect the network of a task to other machines.
pub trait ConnectionCheck: Debug + Send + Sync {
    fn can_connect(&self) -> BoxFuture<'_, bool>;
}
