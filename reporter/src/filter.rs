//! Filters for events.
//!
//! A filter only omits events and never changes them. The gaps are visible in `seq`.

use tenon_engine::event::{Event, Kind};

/// Selects events by kind, task, step and position. An empty field selects all events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Only events of these kinds are included.
    pub kinds: Vec<Kind>,
    /// Only events of the PipelineTask or TaskRun with this name are included.
    pub task: Option<String>,
    /// Only events of the step or sidecar with this name are included.
    pub step: Option<String>,
    /// Only events with a sequence number greater than this value are included.
    pub since: u64,
    /// The sequence number at which to start decompressing step output, or 0 if unknown. Earlier
    /// output is skipped because it has no lines after `since`. See [`crate::tail`].
    pub packed_from: u64,
}

impl Filter {
    /// Returns whether the filter includes all events, so that they do not need to be parsed.
    pub fn is_open(&self) -> bool {
        *self == Filter::default()
    }

    /// Returns whether an event passes the filter. An output event can pass even if some of its
    /// lines precede `since`. Those lines are filtered out later.
    pub fn admits(&self, event: &Event) -> bool {
        let kind = self.kinds.is_empty() || self.kinds.contains(&event.kind);
        let is = |wanted: &Option<String>, names: &[&Option<String>]| match wanted {
            None => true,
            wanted => names.contains(&wanted),
        };
        let packed = matches!(event.kind, Kind::StepLog | Kind::SidecarLog);
        kind && is(&self.task, &[&event.task, &event.task_run])
            && is(&self.step, &[&event.step])
            && if packed { event.seq >= self.packed_from } else { event.seq > self.since }
    }
}

/// Parses the name of an event kind, such as `step-log`. Returns `None` if it is unknown.
pub fn parse_kind(name: &str) -> Option<Kind> {
    serde_json::from_value(serde_json::Value::String(name.to_owned())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::event;

    #[test]
    fn each_condition_filters_events() {
        let mut log = event(Kind::StepLog, 5);
        log.step = Some("s".into());
        let end = event(Kind::RunEnd, 9);
        let cases = [
            (Filter::default(), true, true),
            (Filter { kinds: vec![Kind::RunEnd], ..Filter::default() }, false, true),
            (Filter { task: Some("t".into()), ..Filter::default() }, true, true),
            (Filter { task: Some("p-run-t".into()), ..Filter::default() }, true, true),
            (Filter { task: Some("other".into()), ..Filter::default() }, false, false),
            (Filter { step: Some("s".into()), ..Filter::default() }, true, false),
            (Filter { since: 9, ..Filter::default() }, true, false),
            (Filter { packed_from: 5, ..Filter::default() }, true, true),
            (Filter { packed_from: 6, ..Filter::default() }, false, true),
        ];
        for (filter, wants_log, wants_end) in cases {
            assert_eq!(filter.admits(&log), wants_log, "{filter:?}");
            assert_eq!(filter.admits(&end), wants_end, "{filter:?}");
        }
        assert_eq!(parse_kind("step-log"), Some(Kind::StepLog));
        assert_eq!(parse_kind("StepLog"), None);
    }
}
