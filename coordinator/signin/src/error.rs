//! Errors of single sign-on. Their messages never contain tokens or secrets.

use crate::codes;

/// The result of an operation of single sign-on.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a configuration is invalid, or why a person cannot sign in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The configuration file, or a file that it refers to, is unreadable or invalid.
    #[error("invalid sign-in configuration: {0}")]
    Config(String),
    /// The provider is unreachable, or its response is unusable.
    #[error("the request to the identity provider failed: {0}")]
    Provider(String),
    /// The provider does not accept Tenon's client ID or client secret.
    #[error("the identity provider rejected the client: {0}")]
    Client(String),
    /// The provider has responded with `invalid_grant`.
    #[error("the identity provider no longer accepts this sign-in")]
    InvalidGrant,
    /// The ID token has a wrong signature or wrong claims.
    #[error("the ID token of the identity provider is invalid: {0}")]
    IdToken(String),
    /// The provider has replaced the list of groups with a reference to another API.
    #[error("the identity provider omitted the groups of {0}, because there are too many")]
    TooManyGroups(String),
    /// No rule gives the person a role.
    #[error("{name} has no role in this cluster: {}", describe_groups(claim, groups))]
    NoRole { name: String, claim: String, groups: Vec<String> },
}

fn describe_groups(claim: &str, groups: &[String]) -> String {
    match groups.is_empty() {
        true => format!("the identity provider sent no groups in the claim {claim:?}"),
        false => format!("no rule matches the groups {groups:?}"),
    }
}

impl Error {
    /// Returns the stable error code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Config(_) | Error::Client(_) => codes::INVALID_SIGN_IN_CONFIG,
            Error::Provider(_) => codes::UNAVAILABLE_IDENTITY_PROVIDER,
            Error::InvalidGrant => codes::DENIED_SIGN_IN,
            Error::IdToken(_) => codes::DENIED_ID_TOKEN,
            Error::TooManyGroups(_) => codes::DENIED_TOO_MANY_GROUPS,
            Error::NoRole { .. } => codes::DENIED_GROUPS,
        }
    }

    /// Returns a suggestion for solving the problem.
    pub fn hint(&self) -> &'static str {
        match self {
            Error::Config(_) => "docs/operate/sign-in.md describes the keys of the configuration",
            Error::Provider(_) => {
                "try again later; if the error persists, ask an administrator to check the sign-in configuration"
            }
            Error::Client(_) => {
                "ask an administrator to check clientId, and whether the client secret is correct and has not expired"
            }
            Error::InvalidGrant => "sign in again",
            Error::IdToken(_) => {
                "ask an administrator to check the sign-in configuration, and the clocks of the coordinator and the provider"
            }
            Error::TooManyGroups(_) => {
                "configure the provider to send only the groups that are assigned to this application"
            }
            Error::NoRole { .. } => "ask an administrator to add you to a group that has a role",
        }
    }
}
