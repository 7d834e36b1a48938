//! The origin of runs that clients submit, and warnings about what this origin does not allow.

use std::collections::BTreeSet;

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

    /// Returns warnings about the parts of a submitted run that only work for runs of a repository.
    pub(crate) async fn origin_warnings(&self, submission: &Submission) -> Vec<Detail> {
        let mut warnings = Vec::new();
        if submission.run.metadata().labels.contains_key(REPOSITORY_LABEL) {
            warnings.push(warning(
                codes::ORIGIN_LABELS_IGNORED,
                format!("this is a manual run: the label {REPOSITORY_LABEL} does not assign it to a repository"),
                "let the cluster start the repository's runs: tenon repos add URL",
            ));
        }
        let claims: BTreeSet<String> = submission.claims().map(|(_, key)| key).collect();
        if claims.is_empty() {
            return warnings;
        }
        for (claim, repository) in self.node.find_reserved_claims(claims).await {
            warnings.push(warning(
                codes::ORIGIN_PRIVATE_CLAIM,
                format!(
                    "this run gets a private copy of the claim {claim}, because the main branch of {repository} uses it"
                ),
                "to keep the changes of manual runs, add the annotation tenon.dev/claim-scope: namespace to the PipelineRun on the main branch",
            ));
        }
        warnings
    }
}

fn warning(code: &str, message: String, hint: &str) -> Detail {
    Detail {
        code: code.to_owned(),
        severity: "warning".to_owned(),
        message,
        hint: hint.to_owned(),
        ..Detail::default()
    }
}
