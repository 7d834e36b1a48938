//! The HTTP routes below `/v1/agents`, and `/v1/executors`.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    CordonAgentRequest, DrainAgentRequest, GetAgentRequest, ListAgentsRequest,
    ListExecutorsRequest, RemoveAgentRequest, UncordonAgentRequest,
};

use super::{ApiCall, json};

fn name(call: &mut ApiCall) -> String {
    call.path.remove("name").unwrap_or_default()
}

pub async fn list(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.list_agents(ListAgentsRequest {}, call.context).await?))
}

pub async fn executors(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.list_executors(ListExecutorsRequest {}, call.context).await?))
}

pub async fn get(mut call: ApiCall) -> Result<Response> {
    let request = GetAgentRequest { name: name(&mut call) };
    Ok(json(&call.api.get_agent(request, call.context).await?))
}

pub async fn cordon(mut call: ApiCall) -> Result<Response> {
    let request = CordonAgentRequest { name: name(&mut call) };
    Ok(json(&call.api.cordon_agent(request, call.context).await?))
}

pub async fn uncordon(mut call: ApiCall) -> Result<Response> {
    let request = UncordonAgentRequest { name: name(&mut call) };
    Ok(json(&call.api.uncordon_agent(request, call.context).await?))
}

pub async fn drain(mut call: ApiCall) -> Result<Response> {
    let deadline = call.query.text("deadline")?;
    let request = DrainAgentRequest { name: name(&mut call), deadline };
    Ok(json(&call.api.drain_agent(request, call.context).await?))
}

pub async fn remove(mut call: ApiCall) -> Result<Response> {
    let request = RemoveAgentRequest { name: name(&mut call) };
    Ok(json(&call.api.remove_agent(request, call.context).await?))
}
