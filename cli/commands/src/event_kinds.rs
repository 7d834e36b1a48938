//! The names of the kinds of events.

use tenon_engine::Kind;
use tenon_intake::did_you_mean;
use tenon_process::exit::{Exit, Failure};
use tenon_reporter::filter::parse_kind;

/// The names of all kinds of events, separated by spaces.
pub const EVENT_KINDS: &str = "run-queued run-start run-end task-queued task-start task-retry task-lost task-end task-skip \
    task-message step-start step-log step-end sidecar-start sidecar-log sidecar-end resolver-start resolver-end agent-up agent-down \
    agent-ready agent-not-ready leader-change error debug";

/// Converts names such as `run-start` to kinds of events. Fails if a name is unknown.
pub fn parse_kinds(names: &[String]) -> Result<Vec<Kind>, Failure> {
    let parse = |name: &str| {
        parse_kind(name).ok_or_else(|| {
            let help = did_you_mean(name, &EVENT_KINDS.split(' ').collect::<Vec<_>>());
            Failure::new(Exit::Usage, format!("--kind {name}: unknown event kind"))
                .hint(help.unwrap_or_else(|| format!("kinds: {}", EVENT_KINDS.replace(' ', ", "))))
        })
    };
    names.iter().flat_map(|kinds| kinds.split(',')).map(parse).collect()
}
