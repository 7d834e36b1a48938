//! The output of `tenon run -o json --debug`: the events of the run, with additional `debug` lines.
//!
//! These lines have no `seq` and no `runSeq`. They are not stored, so a later `tenon logs` does not
//! contain them.

use serde::Serialize;
use tenon_engine::Time;
use tenon_history::StoredEvent;
use tenon_process::terminal;
use tenon_reporter::filter::Filter;
use tenon_reporter::follow::EventDisplay;
use tenon_reporter::json::JsonLineWriter;

use super::display::ProgressSource;

/// A JSON output line that reports the progress of setup work, such as an image download. The field
/// order is part of the documented format.
#[derive(Serialize)]
struct DebugLine<'a> {
    kind: &'static str,
    time: Time,
    component: &'static str,
    fields: DebugFields<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DebugFields<'a> {
    task_run: &'a str,
    what: &'a str,
    done: u64,
    total: u64,
}

/// Prints the events of a run as JSON lines. Also prints `debug` lines with the progress of
/// preparations, such as image downloads.
pub struct JsonWithDebugLines {
    lines: JsonLineWriter,
    remarks: ProgressSource,
}

impl JsonWithDebugLines {
    /// Creates the output for a run. `remarks` returns the progress of preparations, such as image
    /// downloads.
    pub fn new(remarks: ProgressSource) -> JsonWithDebugLines {
        JsonWithDebugLines { lines: JsonLineWriter::new(), remarks }
    }

    fn write_debug_lines(&mut self, out: &mut Vec<u8>) {
        for (task_run, what, done, total) in (self.remarks)() {
            let line = DebugLine {
                kind: "debug",
                time: terminal::now(),
                component: "agent",
                fields: DebugFields { task_run: &task_run, what: &what, done, total },
            };
            serde_json::to_writer(&mut *out, &line)
                .expect("strings and numbers are always valid JSON, and a Vec takes every byte");
            out.push(b'\n');
        }
    }
}

impl EventDisplay for JsonWithDebugLines {
    fn event(
        &mut self,
        stored: &StoredEvent,
        filter: &Filter,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        self.write_debug_lines(out);
        self.lines.event(stored, filter, out)
    }

    fn idle(&mut self, out: &mut Vec<u8>) {
        self.write_debug_lines(out);
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        self.write_debug_lines(out);
        self.lines.end(out);
    }
}
