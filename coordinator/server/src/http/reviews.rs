//! The HTTP routes for the list "waiting for a person", for approvals of pull requests and
//! contributors, and for the activity of a run.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    DecidePullRequestRequest, GetRunActivityRequest, ListContributorsRequest, ListWaitingRequest,
    WithdrawContributorRequest,
};

use super::{ApiCall, json};

pub async fn waiting(mut call: ApiCall) -> Result<Response> {
    let request = ListWaitingRequest { namespace: call.query.text("namespace")? };
    Ok(json(&call.api.list_waiting(request, call.context).await?))
}

pub async fn decide(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<DecidePullRequestRequest>().await?;
    Ok(json(&call.api.decide_pull_request(request, call.context).await?))
}

pub async fn contributors(mut call: ApiCall) -> Result<Response> {
    let request = ListContributorsRequest { repository: call.query.text("repository")? };
    Ok(json(&call.api.list_contributors(request, call.context).await?))
}

pub async fn withdraw(mut call: ApiCall) -> Result<Response> {
    let [repository, user] =
        ["repository", "user"].map(|part| call.path.remove(part).unwrap_or_default());
    let request = WithdrawContributorRequest { repository, user };
    Ok(json(&call.api.withdraw_contributor(request, call.context).await?))
}

pub async fn activity(mut call: ApiCall) -> Result<Response> {
    let request = GetRunActivityRequest { id: call.path.remove("id").unwrap_or_default() };
    Ok(json(&call.api.get_run_activity(request, call.context).await?))
}
