//! The public documents for verifying ID tokens.

use axum::response::Response;
use tenon_fault::{Fault, Result, codes};
use tenon_id_tokens::{Error, Issuer};

use super::{ApiCall, json};
use crate::api::Api;
use crate::identity::id_tokens::now_seconds;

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
        true => Err(Fault::new(codes::NOT_FOUND_ISSUER, Error::NoIssuer.to_string())),
        false => Ok(issuer),
    }
}
