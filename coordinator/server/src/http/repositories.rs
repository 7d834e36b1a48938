//! The HTTP routes below `/v1/repositories` and `/v1/deliveries`, and the route `/v1/hooks/{name}`
//! for webhooks of Git servers.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tenon_fault::Result;
use tenon_proto::control::v1::{
    AddRepositoryRequest, GetRepositoryRequest, ListDeliveriesRequest, ListRepositoriesRequest,
    RemoveRepositoryRequest, RepeatDeliveryRequest, TestRepositoryRequest,
};

use super::{ApiCall, body, json};

/// Maximum size, in bytes, of the body of a webhook request. Git servers do not send larger ones.
pub const MAX_WEBHOOK_BYTES: usize = 26 << 20;

fn name(call: &mut ApiCall) -> String {
    call.path.remove("name").unwrap_or_default()
}

pub async fn add(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<AddRepositoryRequest>().await?;
    Ok(json(&call.api.add_repository(request, call.context).await?))
}

pub async fn list(mut call: ApiCall) -> Result<Response> {
    let request = ListRepositoriesRequest { namespace: call.query.text("namespace")? };
    Ok(json(&call.api.list_repositories(request, call.context).await?))
}

pub async fn get(mut call: ApiCall) -> Result<Response> {
    let request = GetRepositoryRequest { name: name(&mut call) };
    Ok(json(&call.api.get_repository(request, call.context).await?))
}

pub async fn remove(mut call: ApiCall) -> Result<Response> {
    let request = RemoveRepositoryRequest { name: name(&mut call) };
    Ok(json(&call.api.remove_repository(request, call.context).await?))
}

pub async fn test(mut call: ApiCall) -> Result<Response> {
    let request = TestRepositoryRequest { name: name(&mut call) };
    Ok(json(&call.api.test_repository(request, call.context).await?))
}

pub async fn deliveries(mut call: ApiCall) -> Result<Response> {
    let request = ListDeliveriesRequest { repository: call.query.text("repository")? };
    Ok(json(&call.api.list_deliveries(request, call.context).await?))
}

pub async fn repeat_delivery(mut call: ApiCall) -> Result<Response> {
    let repository = call.query.text("repository")?;
    let id = call.path.remove("id").unwrap_or_default();
    let request = RepeatDeliveryRequest { id, repository };
    Ok(json(&call.api.repeat_delivery(request, call.context).await?))
}

/// Handles a webhook request from a Git server, which must be signed with the secret of the
/// repository. The response only confirms that the delivery is stored. It is processed later.
pub async fn receive_webhook(mut call: ApiCall) -> Result<Response> {
    let name = name(&mut call);
    let headers = call.parts.headers.iter();
    let headers = headers.filter_map(|(name, value)| {
        Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
    });
    let headers: BTreeMap<String, String> = headers.collect();
    let body = body::read(std::mem::take(&mut call.body), MAX_WEBHOOK_BYTES, call.context.deadline)
        .await?;
    let delivery = call.api.take_delivery(&name, &headers, &body, &call.context).await?;
    // The connection test of Bitbucket Data Center has no ID, because it is not stored.
    let status = if delivery.id.is_empty() { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok((status, json(&delivery)).into_response())
}
