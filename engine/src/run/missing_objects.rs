//! Warns about the claims and ServiceAccounts that a task names, but that do not exist.
//!
//! On Kubernetes, such a task would not start. Released versions of Tenon run it with a temporary
//! directory or without credentials, and working pipelines can depend on that.

use super::Run;
use crate::claims::private_claim_names;
use crate::event_buffer::EventBuffer;
use crate::taskrun::Context;
use crate::wording::{describe_missing_claim, describe_missing_service_account};
use crate::{Time, codes};

impl Run {
    /// Records that no shared claim has a name that a task uses, unless the run has its own claim with
    /// this name from a `volumeClaimTemplate`.
    pub(crate) fn record_missing_claim(&mut self, name: &str) {
        if !self.header.has_rules_of_generation_17() || self.materials.delegated {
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
        if !self.header.has_rules_of_generation_17() || self.materials.delegated {
            return;
        }
        let Run { header, materials, task_runs, missing_claims, .. } = self;
        let task_run = &mut task_runs[index];
        let claims = task_run.requirements().claims.intersection(missing_claims);
        let mut warnings: Vec<(&str, String)> = claims
            .map(|name| (codes::CLAIM_MISSING, describe_missing_claim(name, &header.namespace)))
            .collect();
        let account = task_run.object.spec.service_account_name.as_str();
        // Kubernetes creates the ServiceAccount `default` in each namespace.
        if !["", "default"].contains(&account) && !materials.service_accounts.contains_key(account)
        {
            warnings
                .push((codes::SERVICE_ACCOUNT_MISSING, describe_missing_service_account(account)));
        }
        let mut context = Context { now, header, log, materials };
        for (code, text) in warnings {
            task_run.record_warning_with_code(&mut context, now, code, format!("warning: {text}"));
        }
    }
}
