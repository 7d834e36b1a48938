//! The origin of runs that clients submit, and warnings about what this origin does not allow.

use tenon_engine::origin::{REPOSITORY_LABEL, Starter, StarterKind};
use tenon_engine::{Submission, VerifiedOrigin};
use tenon_fault::codes;
use tenon_proto::control::v1::Detail;

use crate::access::{Caller, CallerIdentity};
use crate::api::Api;

impl Api {
    /// Returns the origin of a run that the caller submits. The caller must be allowed to start runs
    /// in `namespace`.
    pub(crate) fn manual_origin(&self, caller: &Caller, namespace: &str) -> VerifiedOrigin {
        let CallerIdentity::User { id, .. } = &caller.identity else {
            return VerifiedOrigin::manual(namespace, Starter::new(StarterKind::Anonymous, ""));
        };
        let trust = self.node.trust();
        let has_owner = trust.borrow().tokens.get(id).is_some_and(|token| token.owner.is_some());
        let kind = if has_owner { StarterKind::Person } else { StarterKind::Token };
        VerifiedOrigin::manual(namespace, Starter::new(kind, caller.name_and_roles().0))
    }
}

/// Returns a warning if a submitted run has a label that only works for runs of a repository.
pub(crate) fn find_origin_warning(submission: &Submission) -> Option<Detail> {
    submission.run.metadata().labels.contains_key(REPOSITORY_LABEL).then(|| Detail {
        code: codes::ORIGIN_LABELS_IGNORED.to_owned(),
        severity: "warning".to_owned(),
        message: format!(
            "this is a manual run: the label {REPOSITORY_LABEL} does not assign it to a repository"
        ),
        hint: "let the cluster start the repository's runs: tenon repos add URL".to_owned(),
        ..Detail::default()
    })
}
