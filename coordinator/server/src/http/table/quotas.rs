//! The HTTP routes below `/v1/quotas`, with their handlers.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    ListQuotasRequest, ListQuotasResponse, Quota, RemoveQuotaRequest, RemoveQuotaResponse,
    SetQuotaRequest,
};

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::NAMESPACE;
use crate::http::{ApiCall, body, json};

/// The maximum size of a request that sets a quota, in bytes.
const MAX_BODY_BYTES: usize = 16 << 10;

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/quotas",
            id: "listQuotas",
            permission: "tenon.control.v1.Quotas/ListQuotas",
            description: "Lists the quotas of namespaces with their current usage",
            parameters: NAMESPACE,
            response: ResponseContent::Json(schema::<ListQuotasResponse>),
            handler: handler!(list),
            ..GET
        },
        Route {
            path: "/v1/quotas",
            id: "setQuota",
            permission: "tenon.control.v1.Quotas/SetQuota",
            description: "Creates a quota for a namespace, or changes some of its limits",
            body: Some(schema::<SetQuotaRequest>),
            response: ResponseContent::Json(schema::<Quota>),
            handler: handler!(set),
            ..POST
        },
        Route {
            method: "DELETE",
            path: "/v1/quotas/{namespace}/{name}",
            id: "removeQuota",
            permission: "tenon.control.v1.Quotas/RemoveQuota",
            description: "Deletes a quota",
            response: ResponseContent::Json(schema::<RemoveQuotaResponse>),
            handler: handler!(remove),
            ..GET
        },
    ]
}

async fn list(mut call: ApiCall) -> Result<Response> {
    let request = ListQuotasRequest { namespace: call.query.text("namespace")? };
    Ok(json(&call.api.list_quotas(request, call.context).await?))
}

async fn set(call: ApiCall) -> Result<Response> {
    body::content_type(&call.parts.headers)?;
    let body = body::read(call.body, MAX_BODY_BYTES, call.context.deadline).await?;
    let request = body::json::<SetQuotaRequest>(&body)?;
    Ok(json(&call.api.set_quota(request, call.context).await?))
}

async fn remove(mut call: ApiCall) -> Result<Response> {
    let mut part = |name: &str| call.path.remove(name).unwrap_or_default();
    let request = RemoveQuotaRequest { namespace: part("namespace"), name: part("name") };
    Ok(json(&call.api.remove_quota(request, call.context).await?))
}
