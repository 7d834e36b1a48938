//! The HTTP routes below `/v1/secrets`.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{ListSecretsRequest, RemoveSecretRequest, SetSecretRequest};

use super::{ApiCall, json};

pub async fn set(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<SetSecretRequest>().await?;
    Ok(json(&call.api.set_secret(request, call.context).await?))
}

pub async fn list(mut call: ApiCall) -> Result<Response> {
    let request = ListSecretsRequest {
        namespace: call.query.text("namespace")?,
        repository: call.query.text("repository")?,
    };
    Ok(json(&call.api.list_secrets(request, call.context).await?))
}

pub async fn remove(mut call: ApiCall) -> Result<Response> {
    let request = RemoveSecretRequest {
        namespace: call.query.text("namespace")?,
        repository: call.query.text("repository")?,
        name: call.path.remove("name").unwrap_or_default(),
        key: call.query.text("key")?,
    };
    Ok(json(&call.api.remove_secret(request, call.context).await?))
}
