//! The limits for listeners and their events.

use tenon_limits::Limit;

/// The largest body of a request. GitHub sends no larger ones.
pub const MAX_BODY_BYTES: Limit = Limit::bytes("the body of a request", 25 << 20);
pub(crate) const MAX_JSON_VALUES: Limit = Limit::count("a JSON document", 1_000_000, "values");
/// Applies to the results of expressions. The JSON parser has the same limit.
pub(crate) const MAX_JSON_DEPTH: Limit = Limit::count("the nesting of a value", 128, "levels");
/// The body counts once for each different Secret and hash function.
pub(crate) const MAX_HASHED_BYTES: Limit =
    Limit::bytes("checking the signatures of a request", 256 << 20);

pub(crate) const MAX_TRIGGERS: Limit = Limit::count("a listener", 1_000, "triggers");
pub(crate) const MAX_GROUPS: Limit = Limit::count("a listener", 100, "trigger groups");
/// An object counts once for each trigger that uses it.
pub(crate) const MAX_LISTENER_BYTES: Limit =
    Limit::bytes("the triggers, bindings and templates of a listener", 32 << 20);
pub(crate) const MAX_PATH_BYTES: Limit = Limit::bytes("a JSONPath", 4 << 10);

pub(crate) const MAX_EVENT_COST: Limit =
    Limit::count("all triggers of a listener", 1_000_000_000, "operations");
pub(crate) const MAX_TRIGGER_OUTPUT: Limit = Limit::bytes("the objects of a trigger", 4 << 20);
pub(crate) const MAX_EVENT_OUTPUT: Limit = Limit::bytes("the objects of all triggers", 16 << 20);
pub(crate) const MAX_RESOURCES: Limit = Limit::count("a template", 100, "resources");
pub(crate) const MAX_EVENT_RUNS: Limit = Limit::count("one event", 1_000, "runs");

/// Further problems of an object are not reported.
pub(crate) const MAX_PROBLEMS: usize = 100;
/// The length in bytes of a text from an object or a request in a message.
pub(crate) const MAX_QUOTED_BYTES: usize = 240;
