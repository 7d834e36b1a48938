//! Notes about the claims of running attempts, for a restarted agent. For each attempt, the
//! directory `workspaces/` contains a file with its claims. A second file contains the outcome
//! while the claims are being saved.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::path::{Path, PathBuf};
use std::{fs, io};

use prost::Message;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{AttemptId, ClaimUse, Ended, TaskInvocation};
use tenon_task::directories::make_dir;
use tenon_task::pod::attempt_key;

use super::marker::write_durably;

const CLAIMS_SUFFIX: &str = "uses";
const OUTCOME_SUFFIX: &str = "outcome";

pub(super) struct Notes {
    dir: PathBuf,
}

impl Notes {
    pub fn new(data_dir: &Path) -> Notes {
        Notes { dir: data_dir.join("workspaces") }
    }

    fn file(&self, attempt: &AttemptId, what: &str) -> PathBuf {
        // The suffix is appended instead of replacing an extension, because the name of a TaskRun
        // can contain dots.
        self.dir.join(format!("{}.{what}", attempt_key(attempt)))
    }

    /// Stores which claims an attempt uses, so that the agent knows them after a restart.
    pub fn begin(&self, attempt: &AttemptId, uses: &[ClaimUse]) -> io::Result<()> {
        make_dir(&self.dir, 0o700)?;
        let note = TaskInvocation { claim_uses: uses.to_vec(), ..TaskInvocation::default() };
        write_durably(&self.file(attempt, CLAIMS_SUFFIX), &note.encode_to_vec())
    }

    /// Stores the outcome of an attempt before its claims are saved, so that a restarted agent can
    /// complete an interrupted save.
    pub fn end(&self, attempt: &AttemptId, outcome: &Outcome) -> io::Result<()> {
        let note = Ended { outcome: Some(outcome.clone()), ..Ended::default() };
        write_durably(&self.file(attempt, OUTCOME_SUFFIX), &note.encode_to_vec())
    }

    /// Returns the claims and the outcome that an earlier process of the agent has stored for an
    /// attempt.
    pub fn of(&self, attempt: &AttemptId) -> (Vec<ClaimUse>, Option<Outcome>) {
        let read = |what| fs::read(self.file(attempt, what)).unwrap_or_default();
        let uses = TaskInvocation::decode(&read(CLAIMS_SUFFIX)[..]).unwrap_or_default().claim_uses;
        (uses, Ended::decode(&read(OUTCOME_SUFFIX)[..]).unwrap_or_default().outcome)
    }

    /// Returns whether the attempt with this key has begun, and its end is not reported yet.
    pub fn contains(&self, key: &str) -> bool {
        self.dir.join(format!("{key}.{CLAIMS_SUFFIX}")).exists()
    }

    pub fn forget(&self, attempt: &AttemptId) {
        for what in [OUTCOME_SUFFIX, CLAIMS_SUFFIX] {
            let _ = fs::remove_file(self.file(attempt, what));
        }
    }

    /// Deletes the stored records of all task attempts except `attempts`.
    pub fn keep_only(&self, attempts: &[AttemptId]) {
        let kept: Vec<String> = attempts.iter().map(attempt_key).collect();
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let key = name.rsplit_once('.').map_or(name.as_str(), |(key, _)| key);
            if !kept.iter().any(|it| it == key) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}
