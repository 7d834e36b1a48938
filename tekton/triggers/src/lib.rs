//! Tekton Triggers: computes the runs that a webhook request starts.
//!
//! 1. [`validate`] checks one object before it is stored.
//! 2. [`resolve`] combines an EventListener with its Triggers, bindings and templates.
//! 3. [`Listener::authenticate`] checks the signatures of a [`Request`], and returns an [`Event`]
//!    without credentials, which can be stored.
//! 4. [`Listener::evaluate`] returns the runs of each trigger, or the reason why it has none.
//!
//! All functions depend only on their arguments, and all their work is limited.

#![forbid(unsafe_code)]

mod authenticate;
mod binding;
pub mod codes;
mod evaluate;
mod expression;
mod files;
mod interceptor;
mod json;
mod jsonpath;
mod limits;
mod objects;
mod reader;
mod request;
mod resolve;
mod selector;
mod template;

pub use authenticate::{Event, SecretKey, Secrets};
pub use evaluate::{TriggerOutcome, TriggerResult};
pub use files::TriggerFiles;
pub use limits::MAX_BODY_BYTES;
pub use objects::{is_triggers_object, validate, warnings};
pub use reader::{Problem, ProblemKind};
pub use request::Request;
pub use resolve::{Listener, Reach, resolve};

/// The API group of Tekton Triggers.
pub const GROUP: &str = "triggers.tekton.dev";

/// The kinds of [`GROUP`] that Tenon evaluates.
pub const KINDS: [&str; 5] =
    ["EventListener", "Trigger", "TriggerBinding", "ClusterTriggerBinding", "TriggerTemplate"];
