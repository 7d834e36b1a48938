//! The HTTP routes below `/v1/sinks`.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    AddSinkRequest, GetSinkRequest, ListSinksRequest, RemoveSinkRequest, TestSinkRequest,
};

use super::{ApiCall, json};

fn name(call: &mut ApiCall) -> String {
    call.path.remove("name").unwrap_or_default()
}

pub async fn list(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.list_sinks(ListSinksRequest {}, call.context).await?))
}

pub async fn get(mut call: ApiCall) -> Result<Response> {
    let request = GetSinkRequest { name: name(&mut call) };
    Ok(json(&call.api.get_sink(request, call.context).await?))
}

pub async fn add(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<AddSinkRequest>().await?;
    Ok(json(&call.api.add_sink(request, call.context).await?))
}

pub async fn test(mut call: ApiCall) -> Result<Response> {
    let request = TestSinkRequest { name: name(&mut call) };
    Ok(json(&call.api.test_sink(request, call.context).await?))
}

pub async fn remove(mut call: ApiCall) -> Result<Response> {
    let request = RemoveSinkRequest { name: name(&mut call) };
    Ok(json(&call.api.remove_sink(request, call.context).await?))
}
