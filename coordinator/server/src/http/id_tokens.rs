//! The HTTP routes below `/v1/id-tokens`, and the public documents for verifying ID tokens.

use axum::response::Response;
use tenon_fault::{Fault, Result};
use tenon_id_tokens::{Error, Issuer};
use tenon_proto::control::v1::{GetIssuerRequest, RotateIssuerKeyRequest, SetIssuerRequest};

use super::{ApiCall, json};
use crate::api::Api;
use crate::identity::id_tokens::now_seconds;

pub async fn get(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.get_issuer(GetIssuerRequest {}, call.context).await?))
}

pub async fn set(mut call: ApiCall) -> Result<Response> {
    let request: SetIssuerRequest = call.json().await?;
    Ok(json(&call.api.set_issuer(request, call.context).await?))
}

pub async fn rotate(mut call: ApiCall) -> Result<Response> {
    let request: RotateIssuerKeyRequest = call.json().await?;
    Ok(json(&call.api.rotate_issuer_key(request, call.context).await?))
}

pub async fn discovery(call: ApiCall) -> Result<Response> {
    Ok(json(&enabled_issuer(&call.api).await?.discovery_document()))
}

pub async fn key_set(call: ApiCall) -> Result<Response> {
    Ok(json(&enabled_issuer(&call.api).await?.key_set(now_seconds())))
}

/// Reads the issuer from this coordinator's state. It needs no quorum, so anonymous requests cause
/// no traffic between the coordinators.
async fn enabled_issuer(api: &Api) -> Result<Issuer> {
    let issuer = api.node.id_token_issuer().await?;
    match issuer.url.is_empty() {
        true => Err(Fault::new("not-found/issuer", Error::NoIssuer.to_string())),
        false => Ok(issuer),
    }
}
