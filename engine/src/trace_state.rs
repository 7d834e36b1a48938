//! The W3C `tracestate` of a run. It is stored next to the `traceparent` in Tekton's annotation with
//! the trace context (see [`crate::trace`]).

use std::collections::BTreeMap;

use crate::trace::{annotation, continue_trace};
use crate::{Engine, RunId, RunObject, TraceContext};

const KEY: &str = "tracestate";
/// The length in bytes that W3C Trace Context requires everybody to pass on.
const MAX_BYTES: usize = 512;

/// Makes a run continue the trace of its client, like [`continue_trace`]. The `tracestate` is only
/// stored together with its `traceparent`.
pub fn continue_trace_with_state(run: &mut RunObject, traceparent: &str, state: Option<&str>) {
    let key = annotation(run);
    let has_own_context = run.metadata().annotations.contains_key(key);
    continue_trace(run, traceparent);
    let stored = run.metadata_mut().annotations.get_mut(key).filter(|_| !has_own_context);
    if let (Some(stored), Some(state)) = (stored, state.and_then(normalize)) {
        *stored = serde_json::json!({"traceparent": traceparent.trim(), KEY: state}).to_string();
    }
}

/// Returns the `tracestate` of a run that continues a trace.
pub fn read(run: &RunObject) -> Option<String> {
    let text = run.metadata().annotations.get(annotation(run))?;
    TraceContext::parse(text)?;
    let carrier: BTreeMap<String, String> = serde_json::from_str(text).ok()?;
    normalize(carrier.get(KEY)?)
}

impl Engine {
    /// Returns the `tracestate` that the containers of a run get.
    pub fn trace_state_of(&self, run: RunId) -> Option<&str> {
        self.runs.get(&run)?.header.trace_state()
    }
}

/// Removes the entries beyond the size limit. Returns `None` if the text is malformed or empty.
fn normalize(text: &str) -> Option<String> {
    let mut state = String::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let (key, value) = entry.split_once('=')?;
        let is_key =
            |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' | b'*' | b'/' | b'@');
        let is_value = |byte| matches!(byte, b' '..=b'~') && byte != b'=';
        if key.is_empty()
            || value.is_empty()
            || !key.bytes().all(is_key)
            || !value.bytes().all(is_value)
        {
            return None;
        }
        let separator = if state.is_empty() { "" } else { "," };
        if state.len() + separator.len() + entry.len() > MAX_BYTES {
            break;
        }
        state.extend([separator, entry]);
    }
    (!state.is_empty()).then_some(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_and_valid_entries_are_passed_on() {
        assert_eq!(normalize(" a=1 ,, t@b=x y").as_deref(), Some("a=1,t@b=x y"));
        assert_eq!(normalize(&format!("a=1,b={}", "x".repeat(MAX_BYTES))).as_deref(), Some("a=1"));
        for text in ["", "a", "a=", "=1", "A=1", "a=1=2", "a=\u{1b}[2J", "a=1,b=\u{e9}"] {
            assert_eq!(normalize(text), None, "{text}");
        }
    }
}
