//! Shows slow image pulls as a few log lines, for output that has no progress display.

use std::collections::BTreeMap;

use tenon_engine::Time;

use super::escape::TerminalText;
use super::style::{Paint, Style, task_paint};
use super::tasks::Tasks;
use super::text::remove_control_characters;

/// The time after which a pull gets its first line, in milliseconds.
const FIRST_LINE_MS: i64 = 2_000;
/// The interval between further lines, in milliseconds.
const LINE_INTERVAL_MS: i64 = 15_000;

/// The time of the next line for each task that is pulling an image, by the index of its row.
#[derive(Debug, Default)]
pub struct PullLines(BTreeMap<usize, Time>);

impl PullLines {
    /// Appends the lines that are due at the time `now`.
    pub fn write(&mut self, tasks: &Tasks, now: Time, style: Style, out: &mut TerminalText) {
        for (index, row) in tasks.rows().iter().enumerate() {
            let Some(pull) = row.progress.as_ref().filter(|text| text.starts_with("pulling "))
            else {
                self.0.remove(&index);
                continue;
            };
            let due = self.0.entry(index).or_insert(Time(now.0 + FIRST_LINE_MS));
            if now.0 >= due.0 {
                *due = Time(now.0 + LINE_INTERVAL_MS);
                let prefix = style.paint(task_paint(&row.task), &format!("[{}]", row.label));
                let text = style.paint(Paint::DIM, &remove_control_characters(pull, false));
                out.push_str(&format!("{prefix} {text}\n"));
            }
        }
    }
}
