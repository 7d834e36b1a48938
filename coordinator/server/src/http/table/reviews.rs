//! The HTTP routes for decisions of people, and for stored Secrets.

use tenon_proto::control::v1::{
    Contributor, DecidePullRequestRequest, DecidePullRequestResponse, ListContributorsResponse,
    ListSecretsResponse, ListWaitingResponse, RemoveSecretResponse, RunActivity, SecretSummary,
    SetSecretRequest,
};

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::{CONTRIBUTORS, REMOVE_SECRET, SECRETS, WAITING};
use crate::http::{reviews, secrets};

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/waiting",
            id: "listWaiting",
            permission: "tenon.control.v1.Reviews/ListWaiting",
            description: "Lists the pull requests, tasks and runs that wait for a person",
            parameters: WAITING,
            response: ResponseContent::Json(schema::<ListWaitingResponse>),
            handler: handler!(reviews::waiting),
            ..GET
        },
        Route {
            path: "/v1/reviews",
            id: "decidePullRequest",
            permission: "tenon.control.v1.Reviews/DecidePullRequest",
            description: "Approves or rejects the runs of a pull request that waits for an approval",
            body: Some(schema::<DecidePullRequestRequest>),
            response: ResponseContent::Json(schema::<DecidePullRequestResponse>),
            handler: handler!(reviews::decide),
            ..POST
        },
        Route {
            path: "/v1/contributors",
            id: "listContributors",
            permission: "tenon.control.v1.Reviews/ListContributors",
            description: "Lists the contributors whose pull requests need no approval",
            parameters: CONTRIBUTORS,
            response: ResponseContent::Json(schema::<ListContributorsResponse>),
            handler: handler!(reviews::contributors),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/v1/contributors/{repository}/{user}",
            id: "withdrawContributor",
            permission: "tenon.control.v1.Reviews/WithdrawContributor",
            description: "Withdraws the approval of a contributor",
            response: ResponseContent::Json(schema::<Contributor>),
            handler: handler!(reviews::withdraw),
            ..GET
        },
        Route {
            path: "/v1/runs/{id}/activity",
            id: "getRunActivity",
            permission: "tenon.control.v1.Reviews/GetRunActivity",
            description: "Returns the approvals of a run, and the person who started it again",
            response: ResponseContent::Json(schema::<RunActivity>),
            handler: handler!(reviews::activity),
            ..GET
        },
        Route {
            path: "/v1/secrets",
            id: "setSecret",
            permission: "tenon.control.v1.Secrets/SetSecret",
            description: "Sets the value of one key of a Secret in a namespace or a repository",
            body: Some(schema::<SetSecretRequest>),
            response: ResponseContent::Json(schema::<SecretSummary>),
            handler: handler!(secrets::set),
            ..POST
        },
        Route {
            path: "/v1/secrets",
            id: "listSecrets",
            permission: "tenon.control.v1.Secrets/ListSecrets",
            description: "Lists the names and keys of the stored Secrets, without their values",
            parameters: SECRETS,
            response: ResponseContent::Json(schema::<ListSecretsResponse>),
            handler: handler!(secrets::list),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/v1/secrets/{name}",
            id: "removeSecret",
            permission: "tenon.control.v1.Secrets/RemoveSecret",
            description: "Removes a Secret, or one of its keys",
            parameters: REMOVE_SECRET,
            response: ResponseContent::Json(schema::<RemoveSecretResponse>),
            handler: handler!(secrets::remove),
            ..GET
        },
    ]
}
