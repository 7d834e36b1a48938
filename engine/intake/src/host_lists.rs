//! Sets the limits for hosts that a request itself determines.

use tenon_engine::Submission;
use tenon_engine::task_cache::recipe::{MODE, OFF};
use tenon_tekton::hosts::{HostList, RECORD_HOSTS};

use crate::RunRequest;

/// Sets the Git server of a new run, and whether the run records its hosts.
pub(crate) fn set_limits(request: &RunRequest, submission: &mut Submission) {
    if let Some(repository) = &request.repository {
        let target = repository.merge_target.iter().map(|target| target.url.as_str());
        submission.host_limits.forge = HostList::from_git_urls(target.chain([&*repository.url]));
    }
    let annotations = &mut submission.run.metadata_mut().annotations;
    if request.records_hosts || annotations.get(RECORD_HOSTS).is_some_and(|value| value == "true") {
        // A task with warm caches would not contact all hosts that it needs.
        annotations.insert(MODE.to_owned(), OFF.to_owned());
        submission.host_limits.is_recording = true;
    }
}
