//! Finds the claims that `-w` binds, and creates them in a cluster.

use std::collections::BTreeSet;

use tenon_intake::{PreparedRun, RunRequest, claim};
use tenon_process::exit::Failure;
use tenon_proto::control::v1::{CreateClaimRequest, GetClaimRequest};

use crate::local_claims::report_creation;
use crate::remote::Remote;

/// Returns the PersistentVolumeClaims that the user has bound with `-w NAME=claim:CLAIM`. Each one
/// is a pair of namespace and name.
pub fn bound_claims<'r>(
    request: &'r RunRequest,
    runs: &'r [PreparedRun],
) -> BTreeSet<(&'r str, &'r str)> {
    let names = || request.workspaces.iter().filter_map(|(_, source)| claim(source));
    let namespaces = runs.iter().map(|run| run.submission.run.metadata().namespace.as_str());
    namespaces.flat_map(|namespace| names().map(move |name| (namespace, name))).collect()
}

/// Creates a claim in the cluster, unless it exists. If `namespace` is empty, the cluster uses the
/// namespace of the user's API token.
pub async fn create_in_cluster_if_missing(
    remote: &Remote,
    namespace: &str,
    name: &str,
) -> Result<(), Failure> {
    let request = GetClaimRequest { namespace: namespace.to_owned(), name: name.to_owned() };
    match remote.client.get_claim(request).await {
        Err(error) if error.code().starts_with("not-found/") => {
            let (namespace, name) = (namespace.to_owned(), name.to_owned());
            let request = CreateClaimRequest { namespace, name, ..CreateClaimRequest::default() };
            report_creation(&remote.client.create_claim(request).await?.name);
        }
        result => drop(result?),
    }
    Ok(())
}
