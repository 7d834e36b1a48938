//! Errors of connections through an HTTP proxy.

use crate::codes;

/// The reason why a connection through an HTTP proxy failed. Each `proxy` field contains the host
/// and port of the proxy.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyError {
    /// The URL of the proxy is invalid. `setting` names the option or variable that contains it.
    #[error("{setting} is not a valid URL of an HTTP proxy")]
    InvalidUrl { setting: &'static str },
    /// The proxy is unreachable, or did not send a valid HTTP response.
    #[error("the connection to the proxy {proxy} failed: {cause}")]
    Unreachable { proxy: String, cause: String },
    /// The proxy requires credentials, but its URL contains none.
    #[error("the proxy {proxy} requires a user name and password (HTTP {status})")]
    MissingCredentials { proxy: String, status: u16 },
    /// The proxy did not accept the credentials in its URL.
    #[error("the proxy {proxy} rejected the user name or password (HTTP {status})")]
    WrongCredentials { proxy: String, status: u16 },
    /// The rules of the proxy do not allow a tunnel to the coordinator.
    #[error("the proxy {proxy} refused to open a tunnel to the coordinator (HTTP {status})")]
    Refused { proxy: String, status: u16 },
    /// The proxy tried to connect to the coordinator, but failed.
    #[error("the proxy {proxy} cannot reach the coordinator (HTTP {status})")]
    BadGateway { proxy: String, status: u16 },
    /// The server at the end of the tunnel has a certificate from another authority, `issuer`.
    #[error(
        "the TLS certificate was issued by {issuer}, not by the CA of this cluster; the proxy \
         {proxy} may be inspecting TLS traffic"
    )]
    ForeignCertificate { proxy: String, issuer: String },
}

impl ProxyError {
    /// Returns a stable, machine-readable error code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::InvalidUrl { .. } => codes::INVALID_PROXY,
            Self::Unreachable { .. } | Self::BadGateway { .. } => codes::UNAVAILABLE_PROXY,
            Self::MissingCredentials { .. } | Self::WrongCredentials { .. } => {
                codes::DENIED_PROXY_AUTHENTICATION
            }
            Self::Refused { .. } => codes::DENIED_PROXY_TUNNEL,
            Self::ForeignCertificate { .. } => codes::DENIED_PROXY_CERTIFICATE,
        }
    }

    /// Returns a hint on how to fix the problem.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::InvalidUrl { .. }
            | Self::MissingCredentials { .. }
            | Self::WrongCredentials { .. } => {
                "set TENON_PROXY to http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, and \
                 percent-encode special characters in the password, such as %40 for @"
            }
            Self::Unreachable { .. } => {
                "check the address in --proxy or HTTPS_PROXY, or connect directly with --proxy none"
            }
            Self::Refused { .. } => {
                "ask the administrator of the proxy to allow CONNECT to the host and port of the \
                 coordinator, or add the host to NO_PROXY"
            }
            Self::BadGateway { .. } => {
                "check that the coordinator is running; if it is in your own network, add its host \
                 to NO_PROXY"
            }
            Self::ForeignCertificate { .. } => {
                "ask the administrator of the proxy to exempt the coordinator from TLS inspection; \
                 also check that your token belongs to this cluster"
            }
        }
    }

    /// Returns whether a retry may succeed without a change of any settings.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::BadGateway { .. })
    }
}
