//! The HTTP routes below `/v1/claims`.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    CreateClaimRequest, GetClaimRequest, ListClaimsRequest, RemoveClaimRequest,
};

use super::{ApiCall, json};

fn named(call: &mut ApiCall) -> (String, String) {
    let mut part = |name: &str| call.path.remove(name).unwrap_or_default();
    (part("namespace"), part("name"))
}

pub async fn list(mut call: ApiCall) -> Result<Response> {
    let request = ListClaimsRequest { namespace: call.query.text("namespace")? };
    Ok(json(&call.api.list_claims(request, call.context).await?))
}

pub async fn get(mut call: ApiCall) -> Result<Response> {
    let (namespace, name) = named(&mut call);
    Ok(json(&call.api.get_claim(GetClaimRequest { namespace, name }, call.context).await?))
}

pub async fn create(mut call: ApiCall) -> Result<Response> {
    let snapshots = call.query.text("snapshots")?;
    let (namespace, name) = named(&mut call);
    let request = CreateClaimRequest { namespace, name, snapshots };
    Ok(json(&call.api.create_claim(request, call.context).await?))
}

pub async fn remove(mut call: ApiCall) -> Result<Response> {
    let (namespace, name) = named(&mut call);
    Ok(json(&call.api.remove_claim(RemoveClaimRequest { namespace, name }, call.context).await?))
}
