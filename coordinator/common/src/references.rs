//! Converts references and Secrets of runs to the types of the crate `resolve`.

use std::collections::BTreeMap;

use tenon_engine::Submission;
use tenon_engine::resolved::Reference;
use tenon_resolve as resolve;
use tenon_tekton::k8s::Secret;
use tenon_tekton::secrets;

/// Converts a run's reference to a remote Task or Pipeline to the type that resolvers use.
pub fn question(reference: &Reference) -> resolve::Reference {
    let params = reference
        .params
        .iter()
        .map(|param| (param.name.clone(), serde_json::to_value(&param.value).unwrap_or_default()));
    resolve::Reference::new(&reference.resolver, params)
}

/// Collects the Secrets of runs, and the image pull secrets of their service accounts.
pub fn secrets<'a>(
    runs: impl Iterator<Item = (&'a Submission, &'a BTreeMap<String, Secret>)>,
) -> resolve::Secrets {
    let mut all = resolve::Secrets::default();
    for (submission, secrets) in runs {
        for (name, secret) in secrets {
            // A Secret that cannot be decoded causes an error when the run is validated.
            all.values.insert(name.clone(), secrets::values(secret).unwrap_or_default());
        }
        for (name, account) in &submission.service_accounts {
            let names = account.image_pull_secrets.iter().map(|secret| secret.name.clone());
            all.pull_secrets.insert(name.clone(), names.collect());
        }
    }
    all
}
