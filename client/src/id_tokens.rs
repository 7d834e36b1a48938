//! Requests about ID tokens and external secrets.

use tenon_proto::agent::v1::credentials_client::CredentialsClient;
use tenon_proto::agent::v1::{
    AttemptId, IssueTokenRequest, IssuedToken, SecretAuthorization, SecretRead, SecretReadRecorded,
};
use tenon_proto::control::v1::id_tokens_client::IdTokensClient;
use tenon_proto::control::v1::{
    GetIssuerRequest, IdTokenIssuer, RotateIssuerKeyRequest, SetIssuerRequest,
};

use crate::client::{Client, Repeat};
use crate::error::Result;

macro_rules! calls {
    ($($(#[$doc:meta])* $service:ident.$name:ident: $request:ty => $response:ty;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, message: $request) -> Result<$response> {
                    self.call(Repeat::Always, message, |channel, request| async move {
                        $service::new(channel).$name(request).await
                    })
                    .await
                }
            )*
        }
    };
}

calls! {
    /// Returns the settings and the public keys for ID tokens.
    IdTokensClient.get_issuer: GetIssuerRequest => IdTokenIssuer;
    /// Changes the settings for ID tokens.
    IdTokensClient.set_issuer: SetIssuerRequest => IdTokenIssuer;
    /// Adds a new key for signing ID tokens.
    IdTokensClient.rotate_issuer_key: RotateIssuerKeyRequest => IdTokenIssuer;
    /// Requests an ID token for an attempt. Only the agent that runs the attempt can call this.
    CredentialsClient.issue_token: IssueTokenRequest => IssuedToken;
    /// Returns the identity with which an attempt reads external secrets. Only the agent that runs
    /// the attempt can call this.
    CredentialsClient.authorize_secrets: AttemptId => SecretAuthorization;
    /// Records the read of an external secret in the audit log. Only the agent that runs the
    /// attempt can call this.
    CredentialsClient.record_secret_read: SecretRead => SecretReadRecorded;
}
