//! The HTTP routes below `/v1/people` and `/v1/personal-tokens`.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tenon_fault::Result;
use tenon_proto::control::v1::{
    CreateTokenRequest, ListPeopleRequest, ListTokensRequest, RevokePersonRequest,
    RevokeTokenRequest,
};

use super::{ApiCall, json};

pub async fn list(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.list_people(ListPeopleRequest {}, call.context).await?))
}

pub async fn revoke(mut call: ApiCall) -> Result<Response> {
    let person = call.path.remove("person").unwrap_or_default();
    Ok(json(&call.api.revoke_person(RevokePersonRequest { person }, call.context).await?))
}

pub async fn create_token(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<CreateTokenRequest>().await?;
    let created = call.api.create_personal_token(request, call.context).await?;
    Ok((StatusCode::CREATED, json(&created)).into_response())
}

pub async fn list_tokens(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.list_personal_tokens(ListTokensRequest {}, call.context).await?))
}

pub async fn revoke_token(mut call: ApiCall) -> Result<Response> {
    let id = call.path.remove("token").unwrap_or_default();
    Ok(json(&call.api.revoke_personal_token(RevokeTokenRequest { id }, call.context).await?))
}
