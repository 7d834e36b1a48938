//! Combines the parts of long lines, so that each line is printed once.
//!
//! An agent sends a line in several parts if it is longer than 64 KiB, or if the step prints to its
//! other stream in the middle of the line.

use std::borrow::Cow;
use std::collections::BTreeMap;

use tenon_engine::event::{Event, Kind};
use tenon_journal::output::{Line, Stream};

/// Maximum size of a line that was combined from several parts, in bytes. A longer line is printed
/// in several parts.
const MAX_LINE_SIZE: usize = 16 << 20;

/// The output stream of a container: its TaskRun, its step or sidecar, and whether the stream is
/// standard error.
type StreamKey = (Option<String>, Option<String>, bool);

/// The beginning of an output line whose end was not printed yet.
#[derive(Clone, Debug)]
pub struct IncompleteLine {
    /// The text before the line, which names its task and step.
    pub prefix: String,
    pub time_ms: i64,
    pub text: String,
}

/// The incomplete output lines of all containers.
#[derive(Clone, Debug, Default)]
pub struct PartialLines(BTreeMap<StreamKey, IncompleteLine>);

impl PartialLines {
    /// Processes a line or a part of it. Returns the time and the text of the line if it is complete.
    pub fn add<'a>(
        &mut self,
        event: &Event,
        prefix: &str,
        line: Line<'a>,
    ) -> Option<(i64, Cow<'a, str>)> {
        if self.0.is_empty() && !line.partial {
            return Some((line.time_ms, Cow::Borrowed(line.text)));
        }
        let key = (event.task_run.clone(), event.step.clone(), line.stream == Stream::Stderr);
        let Some(begun) = self.0.get_mut(&key) else {
            if !line.partial {
                return Some((line.time_ms, Cow::Borrowed(line.text)));
            }
            let (prefix, text) = (prefix.to_owned(), line.text.to_owned());
            self.0.insert(key, IncompleteLine { prefix, time_ms: line.time_ms, text });
            return None;
        };
        begun.text.push_str(line.text);
        if line.partial && begun.text.len() < MAX_LINE_SIZE {
            return None;
        }
        let IncompleteLine { time_ms, text, .. } = self.0.remove(&key)?;
        Some((time_ms, Cow::Owned(text)))
    }

    /// Removes and returns the incomplete output lines of any container that `event` ends.
    pub fn take_ended(&mut self, event: &Event) -> Vec<IncompleteLine> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let is_of_step = |key: &StreamKey| key.0 == event.task_run && key.1 == event.step;
        let ends = |key: &StreamKey| match event.kind {
            Kind::StepEnd | Kind::SidecarEnd => is_of_step(key),
            Kind::TaskEnd | Kind::TaskRetry | Kind::TaskLost => key.0 == event.task_run,
            Kind::RunEnd => true,
            _ => false,
        };
        let keys: Vec<StreamKey> = self.0.keys().filter(|key| ends(key)).cloned().collect();
        keys.iter().filter_map(|key| self.0.remove(key)).collect()
    }

    /// Returns all lines that are still incomplete.
    pub fn take_all(&mut self) -> Vec<IncompleteLine> {
        std::mem::take(&mut self.0).into_values().collect()
    }
}
