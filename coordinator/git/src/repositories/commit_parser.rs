//! Keeps the pipeline files of a commit in one parser, while an event starts its runs.

use std::sync::{Mutex, PoisonError};

use serde_json::Value;
use tenon_fault::{Fault, codes};
use tenon_service::StepError;
use tenon_service::parser::{Job, NoQuestion, Parser};
use tokio::task::block_in_place;

use super::selection::{RunFilter, SelectRuns, Selection};
use crate::GitService;

/// A parser that has loaded the files of a commit.
pub struct CommitParser {
    handle: GitService,
    /// The job that loads the files. A new parser repeats it, if a run has stopped the old one.
    load: SelectRuns,
    parser: Mutex<Option<Parser>>,
}

impl CommitParser {
    /// Loads the files, and selects their runs.
    pub fn open(
        handle: &GitService,
        load: SelectRuns,
    ) -> Result<(CommitParser, Selection), StepError> {
        let (parser, selection) = block_in_place(|| start(handle, &load))?;
        let parser = Mutex::new(Some(parser));
        Ok((CommitParser { handle: handle.clone(), load, parser }, selection))
    }

    /// Loads the same files in a new parser, and selects their runs with another filter.
    pub fn select_again(self, filter: RunFilter) -> Result<(CommitParser, Selection), StepError> {
        let CommitParser { handle, load, parser } = self;
        drop(parser);
        CommitParser::open(&handle, SelectRuns { filter, ..load })
    }

    /// Runs a job that needs the loaded files. The job returns `None` if they lack its run.
    pub fn run<T, J: Job<Output = Option<T>>>(
        &self,
        job: &J,
        answer: &mut dyn FnMut(J::Question) -> Value,
    ) -> Result<T, StepError> {
        block_in_place(|| {
            let mut current = self.parser.lock().unwrap_or_else(PoisonError::into_inner);
            let mut parser = match current.take() {
                Some(parser) => parser,
                None => start(&self.handle, &self.load)?.0,
            };
            let output = parser.run(job, answer).map_err(to_step_error)?;
            *current = Some(parser);
            output.ok_or_else(|| Fault::internal("the parser has not loaded this run").into())
        })
    }
}

fn start(handle: &GitService, load: &SelectRuns) -> Result<(Parser, Selection), StepError> {
    let mut parser = handle.cluster.parsers().start()?;
    let selection = parser.run(load, &mut NoQuestion::answer).map_err(to_step_error)?;
    Ok((parser, selection.map_err(StepError::Permanent)?))
}

/// Converts the failure of a parser. It is permanent if the files have caused it.
fn to_step_error(fault: Fault) -> StepError {
    if fault.code() == codes::UNAVAILABLE_PARSER {
        return fault.into();
    }
    StepError::Permanent(format!("{}; {}", fault.0.message, fault.0.hint))
}
