//! Checks that an attempt that starts again leaves no changes.
//!
//! Each placement writes a file of its own when its first step starts. Once a later placement of the
//! attempt has begun, this file is half-written, and no task may find it.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::{AttemptId, Rules, RunId, Submission};

use crate::files::{FilePath, Files};
use crate::oracle::{Violation, key_of};

pub const INVARIANT: &str = "an attempt that starts again leaves no changes";

/// The attempts that have started again.
#[derive(Default)]
pub struct RestartWatch {
    /// The runs whose rules keep the changes of interrupted attempts.
    old_runs: BTreeSet<RunId>,
    /// The latest placement that has begun, for each attempt with several ones.
    latest: BTreeMap<(RunId, String, u32), u32>,
}

impl RestartWatch {
    /// Records a submitted run.
    pub fn add_run(&mut self, submission: &Submission) {
        if submission.rules() == Rules::Previous {
            self.old_runs.insert(submission.run_id);
        }
    }

    /// Checks the files with which a placement begins.
    pub fn check_start(
        &mut self,
        attempt: &AttemptId,
        claim: &str,
        files: &Files,
    ) -> Result<(), Violation> {
        if attempt.placement > 1 && !self.old_runs.contains(&attempt.run) {
            self.latest.insert(key_of(attempt), attempt.placement);
        }
        let is_half_written = |path: &&FilePath| match path {
            FilePath::Own(writer) => self.latest.get(&key_of(writer)) > Some(&writer.placement),
            FilePath::Common(_) => false,
        };
        match files.keys().find(is_half_written) {
            Some(path) => {
                Err(Violation::new(INVARIANT, format!("{attempt} finds {path} in {claim}")))
            }
            None => Ok(()),
        }
    }
}
