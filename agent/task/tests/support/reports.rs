//! A sink that stores all reports. The tests of several crates include this file.

#![allow(dead_code, reason = "each test file uses its part")]

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenon_proto::agent::v1::{StepEnded, report::What};
use tenon_task::backend::Sink;
use tenon_task::record::{Mark, PendingMark};

/// The timeout for each operation.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// A sink that stores all reports and notes, and notifies the test of each report.
#[derive(Default)]
pub struct Reports {
    pub seen: Mutex<Vec<What>>,
    /// The time of each report in `seen`.
    pub times: Mutex<Vec<i64>>,
    pub said: Mutex<Vec<String>>,
    pub printed: tokio::sync::Notify,
    /// The positions from which a restarted agent continues after these reports.
    pub marks: Mutex<BTreeMap<u32, Mark>>,
}

impl Sink for Reports {
    fn report(&self, time_ms: i64, what: What, marked: Option<PendingMark>) -> BoxFuture<'_, ()> {
        if let Some(marked) = marked {
            marked.keep();
            self.marks.lock().unwrap().insert(marked.mark.container, marked.mark);
        }
        self.seen.lock().unwrap().push(what);
        self.times.lock().unwrap().push(time_ms);
        self.printed.notify_one();
        Box::pin(async {})
    }

    fn progress(&self, what: &str, _done: u64, _total: u64) {
        self.said.lock().unwrap().push(what.to_owned());
    }

    fn note<'a>(&'a self, what: &'a str) -> BoxFuture<'a, ()> {
        self.progress(what, 0, 0);
        Box::pin(async {})
    }
}

impl Reports {
    pub fn log(&self) -> String {
        self.log_of(|_| true)
    }

    /// Returns the output of the containers whose names satisfy the condition.
    pub fn log_of(&self, which: impl Fn(&str) -> bool) -> String {
        let mut log = String::new();
        for what in self.seen.lock().unwrap().iter() {
            if let What::Output(output) = what
                && which(&output.container)
            {
                for line in tenon_journal::output::unpack(&output.chunk).unwrap().lines() {
                    log += &format!("{}\n", line.text);
                }
            }
        }
        log
    }

    pub fn steps(&self) -> BTreeMap<String, StepEnded> {
        let seen = self.seen.lock().unwrap();
        let ends = seen.iter().filter_map(|what| match what {
            What::StepEnded(end) => Some((end.step.clone(), end.clone())),
            _ => None,
        });
        ends.collect()
    }
}
