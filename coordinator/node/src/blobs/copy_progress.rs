//! The progress with which this node copies the files that it lacks.
//!
//! A result says nothing about files that were saved after its check began. The leader therefore
//! requests a check with a number, and only gets the result of a check that began after the request.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_fault::Fault;
use tenon_proto::control::v1::MemberFiles;
use tokio::sync::Notify;

/// The values of `MemberFiles::state`.
pub(super) const CHECKING: &str = "checking";
pub(super) const COPYING: &str = "copying";
pub(super) const COMPLETE: &str = "complete";
pub(super) const FAILED: &str = "failed";

/// The number with which a caller accepts the result of any check.
pub(super) const ANY_CHECK: u64 = 0;

/// The state of this node's files.
#[derive(Default)]
pub(crate) struct CopyProgress {
    state: Mutex<State>,
    /// Notified when the leader requests a check.
    pub(super) check_requested: Notify,
}

#[derive(Default)]
struct State {
    /// The number of the latest request.
    requested: u64,
    /// The latest report, and the number of the request that preceded its check.
    latest: Option<(u64, MemberFiles)>,
}

impl CopyProgress {
    /// Returns the state of the files. If `check` is a new number, a new check starts.
    pub(super) fn report(&self, check: u64) -> MemberFiles {
        let mut state = self.lock();
        if check != ANY_CHECK && check != state.requested {
            state.requested = check;
            self.check_requested.notify_one();
        }
        match &state.latest {
            Some((number, files))
                if [ANY_CHECK, *number].contains(&check) || files.state == COPYING =>
            {
                files.clone()
            }
            _ => MemberFiles { state: CHECKING.to_owned(), ..MemberFiles::default() },
        }
    }

    /// Returns the number for a check that begins now.
    pub(super) fn begin_check(&self) -> u64 {
        self.lock().requested
    }

    pub(super) fn set_copying(&self, check: u64, copied_chunks: u64, total_chunks: u64) {
        let state = COPYING.to_owned();
        let files = MemberFiles { state, copied_chunks, total_chunks, ..MemberFiles::default() };
        self.lock().latest = Some((check, files));
    }

    pub(super) fn end_check(&self, check: u64, failure: Option<&Fault>) {
        let files = MemberFiles {
            state: if failure.is_some() { FAILED } else { COMPLETE }.to_owned(),
            problem: failure.map_or_else(String::new, |fault| fault.0.message.clone()),
            ..MemberFiles::default()
        };
        self.lock().latest = Some((check, files));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_began_before_a_request_does_not_answer_it() {
        let progress = CopyProgress::default();
        assert_eq!(progress.report(ANY_CHECK).state, CHECKING);
        let earlier = progress.begin_check();
        progress.set_copying(earlier, 1, 4);
        assert_eq!(progress.report(7).state, COPYING);
        progress.end_check(earlier, None);
        assert_eq!(progress.report(ANY_CHECK).state, COMPLETE);
        assert_eq!(progress.report(7).state, CHECKING);
        progress.end_check(progress.begin_check(), None);
        assert_eq!(progress.report(7).state, COMPLETE);
    }
}
