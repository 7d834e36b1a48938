//! Warns about the claims and ServiceAccounts without which the tasks of a run cannot start.
//!
//! These are warnings, because the cluster that gets the run may have the objects. The migration report
//! lists the same objects as steps.

use std::collections::BTreeMap;

use tenon_engine::codes;
use tenon_tekton::load::{Bundle, Diagnostic, Severity, Source};

use crate::command_line::CommandLine;
use crate::objects::Installation;
use crate::plans::{Origin, Plans};

/// Returns whether the files can name a claim or a ServiceAccount. Otherwise, they need no plans.
pub fn may_require_objects(sources: &[Source]) -> bool {
    sources.iter().any(|source| {
        source.text.contains("claimName") || source.text.contains("erviceAccountName")
    })
}

/// Returns a warning for each object that a run names, and that is not in the files. `local_claims`
/// has the claims of this machine as its keys, in the form `NAMESPACE/NAME`.
pub fn find_required_objects(
    installation: &Installation,
    bundle: &Bundle,
    plans: &Plans<'_>,
    local_claims: &BTreeMap<String, String>,
) -> Vec<Diagnostic> {
    let mut warnings: Vec<Diagnostic> = Vec::new();
    for (run, task) in plans.tasks().filter(|(run, _)| matches!(run.origin, Origin::Written)) {
        let document = bundle.documents.iter().find(|document| {
            let position = (document.root.span.line, document.root.span.column);
            document.source.name == run.owner.file && position == run.owner.position
        });
        let Some(document) = document else { continue };
        let namespace = run.plan.namespace.as_deref();
        let claims = run.plan.missing_claims(task, installation).into_iter().filter(|name| {
            !local_claims.contains_key(&format!("{}/{name}", namespace.unwrap_or("default")))
        });
        let of_claims = claims.map(|name| {
            let create = CommandLine::new("tenon claims create").name(name).namespace(namespace);
            let create = create.lines(usize::MAX).concat();
            let message = format!("claim {name:?} is neither in the files nor on this machine");
            let help = format!("its tasks only start where it exists: run `{create}`, or bind a volumeClaimTemplate");
            (codes::CLAIM_MISSING, message, help)
        });
        let of_account = run.plan.missing_account(task, installation).map(|name| {
            let message = format!("ServiceAccount {name:?} is not in the files");
            let help =
                "its tasks only start on a cluster that has it, or in a local run".to_owned();
            (codes::SERVICE_ACCOUNT_MISSING, message, help)
        });
        for (code, message, help) in of_claims.chain(of_account) {
            let error = document.diagnostic(code, message, "spec");
            let warning = Diagnostic { severity: Severity::Warning, help: Some(help), ..error };
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
    }
    warnings
}
