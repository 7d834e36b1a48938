//! The types of the Kubernetes API that Tekton objects contain. They have the same names as in
//! Kubernetes.
//!
//! Fields that Tenon uses have their own types. Fields that only matter to a cluster, such as
//! affinity and tolerations, are stored as JSON, so that they are still present in the output of
//! `-o yaml` and when a run is sent to a cluster.

mod container;
mod core;
mod meta;
mod spelling;
pub mod unenforced;
mod volume;

pub use container::*;
pub use core::*;
pub use meta::*;
pub(crate) use spelling::kubernetes_field_name;
pub use spelling::{respell_for_kubernetes, use_kubernetes_spelling, use_stored_spelling};
pub use volume::*;
