//! Warns about the missing objects with which a task starts anyway: the ServiceAccount of a local run
//! or a fork, and all objects of a run with the previous rules. [`super::required_objects`] refuses the rest.

use super::Run;
use crate::claims::private_claim_names;
use crate::event_buffer::EventBuffer;
use crate::taskrun::Context;
use crate::wording::as_argument;
use crate::{Time, codes};

impl Run {
    /// Records that no shared claim has a name that a task uses, unless the run has its own claim with
    /// this name from a `volumeClaimTemplate`.
    pub(crate) fn record_missing_claim(&mut self, name: &str) {
        if self.materials.delegated {
            return;
        }
        let (metadata, workspaces) = match (&self.pipeline, self.task_runs.first()) {
            (Some(pipeline), _) => (&pipeline.object.metadata, &pipeline.object.spec.workspaces),
            (None, Some(task_run)) => (&task_run.object.metadata, &task_run.object.spec.workspaces),
            (None, None) => return,
        };
        let earlier = self.materials.rerun.as_ref().and_then(|rerun| rerun.claims.as_ref());
        let uid = earlier.map_or(&metadata.uid, |claims| &claims.uid);
        if !private_claim_names(metadata, uid, workspaces).contains(name) {
            self.missing_claims.insert(name.to_owned());
        }
    }

    /// Creates a warning for each missing object of an attempt that has just been assigned to an agent.
    pub(super) fn warn_about_missing_objects(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
    ) {
        if self.materials.delegated {
            return;
        }
        let account = self.find_missing_account(index).map(|name| {
            format!("serviceaccount {name:?} not found: the tasks run without its credentials")
        });
        let Run { header, materials, task_runs, missing_claims, .. } = self;
        let task_run = &mut task_runs[index];
        let claims = task_run.requirements().claims.intersection(missing_claims);
        let mut warnings: Vec<(&str, String)> = claims
            .map(|name| (codes::CLAIM_MISSING, describe_temporary_claim(name, &header.namespace)))
            .collect();
        warnings.extend(account.map(|text| (codes::SERVICE_ACCOUNT_MISSING, text)));
        let mut context = Context { now, header, log, materials };
        for (code, text) in warnings {
            task_run.record_warning_with_code(&mut context, now, code, format!("warning: {text}"));
        }
    }
}

fn describe_temporary_claim(name: &str, namespace: &str) -> String {
    format!(
        "claim {name:?} has not been created, so the run uses a temporary directory, and later runs \
         do not get its files; to keep them: tenon claims create {} -n {namespace}",
        as_argument(name)
    )
}
