//! The HTTP routes below `/v1/pool-tokens`, and `/v1/demand`.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tenon_fault::Result;
use tenon_proto::control::v1::{
    CreatePoolTokenRequest, CreatePoolTokenResponse, Demand, GetDemandRequest,
    ListPoolTokensRequest, ListPoolTokensResponse, RevokePoolTokensRequest,
    RevokePoolTokensResponse,
};

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::{DEMAND, REVOKE_POOL_TOKENS};
use crate::http::{ApiCall, json};

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/demand",
            id: "getDemand",
            permission: "tenon.control.v1.Pools/GetDemand",
            description: "Returns the tasks that wait for an agent, and the number of agents \
                          that all current tasks need",
            parameters: DEMAND,
            response: ResponseContent::Json(schema::<Demand>),
            handler: handler!(get_demand),
            ..GET
        },
        Route {
            path: "/v1/pool-tokens",
            id: "createPoolToken",
            permission: "tenon.control.v1.Pools/CreatePoolToken",
            description: "Creates a reusable token with which agents join a pool; only this \
                          response contains the token itself",
            body: Some(schema::<CreatePoolTokenRequest>),
            statuses: &[201],
            response: ResponseContent::Json(schema::<CreatePoolTokenResponse>),
            handler: handler!(create_token),
            ..POST
        },
        Route {
            path: "/v1/pool-tokens",
            id: "listPoolTokens",
            permission: "tenon.control.v1.Pools/ListPoolTokens",
            description: "Lists all pool tokens with their agents, without their secrets",
            response: ResponseContent::Json(schema::<ListPoolTokensResponse>),
            handler: handler!(list_tokens),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/v1/pool-tokens/{name}",
            id: "revokePoolTokens",
            permission: "tenon.control.v1.Pools/RevokePoolTokens",
            description: "Revokes the pool token with this ID, or all tokens of the pool with \
                          this name",
            parameters: REVOKE_POOL_TOKENS,
            response: ResponseContent::Json(schema::<RevokePoolTokensResponse>),
            handler: handler!(revoke_tokens),
            ..GET
        },
    ]
}

async fn get_demand(mut call: ApiCall) -> Result<Response> {
    let request = GetDemandRequest {
        selector: call.query.text("selector")?,
        pool: call.query.text("pool")?,
        slots: call.query.number("slots")?.unwrap_or(0),
        cpu_millis: call.query.number("cpuMillis")?.unwrap_or(0),
        memory_bytes: call.query.number("memoryBytes")?.unwrap_or(0),
    };
    Ok(json(&call.api.get_demand(request, call.context).await?))
}

async fn create_token(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<CreatePoolTokenRequest>().await?;
    let created = call.api.create_pool_token(request, call.context).await?;
    Ok((StatusCode::CREATED, json(&created)).into_response())
}

async fn list_tokens(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.list_pool_tokens(ListPoolTokensRequest {}, call.context).await?))
}

async fn revoke_tokens(mut call: ApiCall) -> Result<Response> {
    let request = RevokePoolTokensRequest {
        name: call.path.remove("name").unwrap_or_default(),
        disconnect: call.query.flag("disconnect")?.unwrap_or(false),
    };
    Ok(json(&call.api.revoke_pool_tokens(request, call.context).await?))
}
