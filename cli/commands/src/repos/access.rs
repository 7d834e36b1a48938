//! Adds a repository only if the cluster can access it with the given URL and credentials.

use tenon_client::Client;
use tenon_proto::control::v1::{
    AddRepositoryRequest, AddRepositoryResponse, ListRepositoriesRequest, RemoveRepositoryRequest,
    RepositoryCheck, TestRepositoryRequest,
};

use super::start::with_server_timeout;
use crate::codes;
use crate::exit::{Exit, Failure};

/// The checks that fail if the URL or the credentials are wrong, with the most specific one first.
const ACCESS_CHECKS: [&str; 3] = ["app", "token", "git"];

/// Returns the reason why the cluster cannot access a repository, if its checks contain one.
pub fn find_problem(checks: &[RepositoryCheck]) -> Option<&str> {
    let find_failed = |name: &&str| checks.iter().find(|check| check.what == *name && !check.good);
    ACCESS_CHECKS.iter().find_map(find_failed).map(|check| check.message.as_str())
}

/// Stores the settings of a repository, and fails if the cluster cannot access it. A new repository
/// is then removed again, because the cluster can only check stored settings.
pub async fn add_accessible_repository(
    client: &Client,
    request: AddRepositoryRequest,
) -> Result<AddRepositoryResponse, Failure> {
    let known = client.list_repositories(ListRepositoriesRequest::default()).await?.repositories;
    let added = client.add_repository(request).await?;
    let name = added.repository.clone().unwrap_or_default().name;
    let test = TestRepositoryRequest { name: name.clone() };
    let problem = match with_server_timeout(client).test_repository(test).await {
        Ok(tested) => find_problem(&tested.checks).map(str::to_owned),
        Err(error) => Some(error.to_string()),
    };
    let Some(problem) = problem else { return Ok(added) };
    let outcome = if known.iter().any(|repository| repository.name == name) {
        "has the new settings, but does not work".to_owned()
    } else {
        match client.remove_repository(RemoveRepositoryRequest { name: name.clone() }).await {
            Ok(_) => "was not added".to_owned(),
            Err(error) => format!("was added and cannot be removed ({error}), but does not work"),
        }
    };
    Err(Failure::new(Exit::Environment, format!("the repository {name} {outcome}: {problem}"))
        .code(codes::UNAVAILABLE_REPOSITORY)
        .hint("repeat the command with the correct URL and token"))
}
