//! The gRPC services `tenon.control.v1.IdTokens` and `tenon.agent.v1.Credentials`.

use tenon_proto::agent::v1::credentials_server::Credentials;
use tenon_proto::agent::v1::{
    AttemptId, IssueTokenRequest, IssuedToken, SecretAuthorization, SecretRead, SecretReadRecorded,
};
use tenon_proto::control::v1::id_tokens_server::IdTokens;
use tenon_proto::control::v1::{
    GetIssuerRequest, IdTokenIssuer, RotateIssuerKeyRequest, SetIssuerRequest,
};

implement_service! {
    IdTokens:
    get_issuer: GetIssuerRequest => IdTokenIssuer,
    set_issuer: SetIssuerRequest => IdTokenIssuer,
    rotate_issuer_key: RotateIssuerKeyRequest => IdTokenIssuer,
}

implement_service! {
    Credentials:
    issue_token: IssueTokenRequest => IssuedToken,
    authorize_secrets: AttemptId => SecretAuthorization,
    record_secret_read: SecretRead => SecretReadRecorded,
}
