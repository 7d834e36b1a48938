//! The HTTP routes below `/v1/retention`, and the routes to pin and unpin a run.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    GetRetentionRequest, PinRunRequest, SetRetentionRequest, TestRetentionRequest, UnpinRunRequest,
};

use super::{ApiCall, json};

pub async fn get(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.get_retention(GetRetentionRequest {}, call.context).await?))
}

pub async fn set(mut call: ApiCall) -> Result<Response> {
    let request: SetRetentionRequest = call.json().await?;
    Ok(json(&call.api.set_retention(request, call.context).await?))
}

pub async fn test(mut call: ApiCall) -> Result<Response> {
    let request: TestRetentionRequest = call.json().await?;
    Ok(json(&call.api.test_retention(request, call.context).await?))
}

pub async fn pin(mut call: ApiCall) -> Result<Response> {
    let request: PinRunRequest = call.json_of_run(|it: &mut PinRunRequest| &mut it.run).await?;
    Ok(json(&call.api.pin_run(request, call.context).await?))
}

pub async fn unpin(mut call: ApiCall) -> Result<Response> {
    let request: UnpinRunRequest = call.json_of_run(|it: &mut UnpinRunRequest| &mut it.run).await?;
    Ok(json(&call.api.unpin_run(request, call.context).await?))
}
