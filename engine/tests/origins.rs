//! Origins for the runs of other tests.

use tenon_engine::{Submission, VerifiedOrigin};

pub(super) fn with(origin: VerifiedOrigin, submission: Submission) -> Submission {
    Submission { origin: Some(Box::new(origin)), ..submission }
}

pub(super) fn manual() -> VerifiedOrigin {
    VerifiedOrigin::default()
}

pub(super) fn main_branch() -> VerifiedOrigin {
    let git_ref = "refs/heads/main".to_owned();
    VerifiedOrigin { repository: "app".into(), git_ref, is_main_branch: true, ..manual() }
}

pub(super) fn pull_request(number: u64) -> VerifiedOrigin {
    VerifiedOrigin { repository: "app".into(), pull_request: Some(number), ..manual() }
}

pub(super) fn fork(number: u64) -> VerifiedOrigin {
    VerifiedOrigin { from_fork: true, ..pull_request(number) }
}
