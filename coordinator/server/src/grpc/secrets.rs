//! The gRPC service `tenon.control.v1.Secrets`.

use tenon_proto::control::v1::secrets_server::Secrets;
use tenon_proto::control::v1::{
    ListSecretsRequest, ListSecretsResponse, RemoveSecretRequest, RemoveSecretResponse,
    SecretSummary, SetSecretRequest,
};

implement_service! {
    Secrets:
    set_secret: SetSecretRequest => SecretSummary,
    list_secrets: ListSecretsRequest => ListSecretsResponse,
    remove_secret: RemoveSecretRequest => RemoveSecretResponse,
}
