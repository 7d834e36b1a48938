//! Reads and searches the logs of runs on this machine. The requests and responses are the same as
//! for a cluster.

use std::cell::RefCell;
use std::ops::ControlFlow;

use tenon_engine::{Event, RunId};
use tenon_fault::Fault;
use tenon_history::{Error, Store};
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{
    LogMarks, LogMarksRequest, LogPage, ReadLogRequest, SearchLogsRequest, SearchLogsResponse,
};
use tenon_query::lines::{LinePage, StepMarkers, add_error_line, compile_pattern, search};
use tenon_reporter::logs::{Index, Records};

/// The number of log records to search before printing the matches found so far.
const SEARCH_BATCH_SIZE: usize = 64;

/// Reads the stored events of a run, which contain its log lines.
struct RunRecords<'a> {
    store: &'a Store,
    run: RunId,
}

impl Records for RunRecords<'_> {
    type Error = Error;

    fn visit(
        &mut self,
        from: u64,
        see: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        self.store.visit(self.run, from, see)
    }

    fn damaged(&self, index: u64, detail: String) -> Error {
        Error::Record { run: self.run.to_string(), index, detail }
    }
}

/// A reader for the logs of local runs. It caches the index of the most recently read log to speed
/// up repeated requests.
#[derive(Default)]
pub struct LocalLogs(RefCell<Option<Index>>);

impl LocalLogs {
    fn with_index<T>(
        &self,
        store: &Store,
        run: &str,
        ask: impl FnOnce(&Index, RunRecords<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let id = run.parse();
        let id = id.map_err(|_| Failure::new(Exit::Internal, format!("invalid run ID {run}")))?;
        let mut records = RunRecords { store, run: id };
        let mut index = self.0.borrow_mut();
        let index = match &mut *index {
            Some(index) if index.run() == run => index,
            other => other.insert(Index::new(run, 1)),
        };
        index.update(&mut records, &mut || true)?;
        ask(index, records)
    }

    /// Returns a range of lines from the log of a step.
    pub fn read(&self, store: &Store, request: &ReadLogRequest) -> Result<LogPage, Failure> {
        self.with_index(store, &request.run, |index, mut records| {
            Ok(LinePage::find(index, request).map_err(request_failure)?.read(&mut records)?)
        })
    }

    /// Returns which lines in the log of a step are errors, and which ones show why the step has
    /// failed.
    pub fn mark(&self, store: &Store, request: &LogMarksRequest) -> Result<LogMarks, Failure> {
        self.with_index(store, &request.run, |index, mut records| {
            Ok(StepMarkers::find(index, request).map_err(request_failure)?.read(&mut records)?)
        })
    }

    /// Adds the error line of a failed step to the message of its `step-end`.
    pub fn add_error_line(
        &self,
        store: &Store,
        run: RunId,
        end: &mut Event,
    ) -> Result<(), Failure> {
        self.with_index(store, &run.to_string(), |index, mut records| {
            Ok(add_error_line(index, &mut records, end)?)
        })
    }

    /// Searches the logs of a run for a text, and passes the matching lines to `see`.
    pub fn search(
        &self,
        store: &Store,
        request: &SearchLogsRequest,
        see: &mut dyn FnMut(SearchLogsResponse) -> bool,
    ) -> Result<(), Failure> {
        self.with_index(store, &request.run, |index, mut records| {
            let pattern = compile_pattern(request).map_err(request_failure)?;
            let mut search = search(index, request, pattern).map_err(request_failure)?;
            loop {
                // The matches are printed after each batch of records.
                let mut left = SEARCH_BATCH_SIZE;
                let mut go_on = || {
                    left -= 1;
                    left > 0
                };
                let (found, more) = search.advance(&mut records, &mut go_on)?;
                if !found.into_iter().all(&mut *see) || !more {
                    return Ok(());
                }
            }
        })
    }
}

fn request_failure(fault: Fault) -> Failure {
    tenon_client::Error::Refused(fault.0).into()
}
