//! Support for Pipelines-as-Code: selects the runs that an event of a Git repository starts, and
//! finds the Tasks and Pipelines that their annotations refer to.
//!
//! The rules are those of Pipelines-as-Code 0.50. In addition, a reason is returned if a run does
//! not start. The caller creates the [`TriggerEvent`] and fetches the Tasks and Pipelines.

mod annotations;
mod changed_definitions;
mod choose;
mod decide;
mod event;
mod expression;
mod fill;
mod find;
mod free_text;
mod misspelt_triggers;
mod named;
mod owners;
mod path_filter;
mod path_literals;
mod pattern;
mod payload;
mod schedules;
mod unmatched_patterns;
mod values;

pub use annotations::{AnnotationError, check, find_unknown, key, waits_for};
pub use changed_definitions::ChangedDefinitions;
pub(super) use choose::allow_long_name;
pub use choose::{RunPositions, annotations, is_run, run_name};
pub use decide::{
    TriggerDecision, answer, answer_for_any_files, can_start, common, is_only_for_tags,
};
pub use event::{ChangedFiles, MANUAL_EVENT, SCHEDULE_EVENT, TriggerEvent, TriggerKind};
pub use fill::{PlaceholderFiller, access_to_git};
pub use find::{
    AnnotationObjects, AnnotationResolver, ConflictingObjects, FetchedSource, FileProvider,
    ResolverRequest, is_explained,
};
pub use free_text::find_free_text_in_code;
pub use misspelt_triggers::find_misspelt_triggers;
pub use named::{AnnotationReference, ObjectLocation, named, place};
pub use owners::owners;
pub use path_filter::example_path;
pub(super) use pattern::AnnotationPattern;
pub use pattern::matches_any_pattern;
pub use payload::{WebhookPayload, compute};
pub use schedules::{
    CronCheck, CronLine, SCHEDULE_ANNOTATION, check_schedules, find_schedules, is_only_scheduled,
};
pub use unmatched_patterns::{PatternCheck, find_invalid_path_filter, has_path_filters};
pub use values::{PlaceholderValues, UnsafeValue, check_value};

pub use crate::checkout::{MergeTarget, requests_merge};

#[cfg(test)]
mod tests;
