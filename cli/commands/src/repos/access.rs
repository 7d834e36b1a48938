//! Adds a repository only if the cluster can access it with the given URL and credentials.

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{AddRepositoryRequest, AddRepositoryResponse, RepositoryCheck};

use crate::codes;
use crate::started_run::with_server_timeout;

/// The checks that fail if the URL or the credentials are wrong, with the most specific one first.
const ACCESS_CHECKS: [&str; 3] = ["app", "token", "git"];

/// Returns the reason why the cluster cannot access a repository, if its checks contain one.
pub fn find_problem(checks: &[RepositoryCheck]) -> Option<&str> {
    let find_failed = |name: &&str| checks.iter().find(|check| check.what == *name && !check.good);
    ACCESS_CHECKS.iter().find_map(find_failed).map(|check| check.message.as_str())
}

/// Stores the settings of a repository, unless they fail the check that the request asks for.
pub async fn add_accessible_repository(
    client: &Client,
    request: AddRepositoryRequest,
) -> Result<AddRepositoryResponse, Failure> {
    with_server_timeout(client).add_repository(request).await.map_err(|error| {
        if error.code() == codes::INVALID_REPOSITORY_ACCESS {
            Failure { exit: Exit::Environment, ..Failure::from(error) }
        } else {
            Failure::from(error)
        }
    })
}
