//! Support for Pipelines-as-Code: selects the runs that an event of a Git repository starts, and
//! finds the Tasks and Pipelines that their annotations refer to.
//!
//! The rules are those of Pipelines-as-Code 0.50. In addition, a reason is returned if a run does
//! not start. The caller creates the [`TriggerEvent`] and fetches the Tasks and Pipelines.

mod annotations;
mod choose;
mod decide;
mod event;
mod expression;
mod fill;
mod find;
mod named;
mod owners;
mod pattern;
mod payload;
mod values;

pub use annotations::{AnnotationError, check, find_unknown, key, waits_for};
pub(super) use choose::allow_long_name;
pub use choose::{RunPositions, annotations, is_run, run_name};
pub use decide::{TriggerDecision, answer, common, needs_any_path};
pub use event::{ChangedFiles, TriggerEvent, TriggerKind};
pub use fill::{PlaceholderFiller, access_to_git};
pub use find::{
    AnnotationObjects, AnnotationResolver, ConflictingObjects, FetchedSource, FileProvider,
    ResolverRequest, is_explained,
};
pub use named::{AnnotationReference, ObjectLocation, named, place};
pub use owners::owners;
pub(super) use pattern::AnnotationPattern;
pub use payload::{WebhookPayload, compute};
pub use values::{PlaceholderValues, UnsafeValue, check_value};

#[cfg(test)]
mod tests;
