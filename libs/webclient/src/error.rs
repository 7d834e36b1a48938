//! Errors of HTTP requests.

use std::io;

use rustls::{AlertDescription, CertificateError};
use url::Url;

use crate::server_of;

/// The messages of the C library for a host name that does not exist. The standard library does not
/// keep the error number.
const UNKNOWN_HOST_MESSAGES: [&str; 3] = [
    "Name or service not known",
    "No address associated with hostname",
    "nodename nor servname provided",
];

/// The result of an HTTP request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from an HTTP request that produced no usable response. It names the server, but never
/// includes the request's headers, path or query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is invalid and was not sent.
    #[error("{0}")]
    Invalid(String),
    /// The host is in the internal network, and requests to it are not allowed.
    #[error("{host} has a private address, and the operator has not allowed requests to it")]
    NotAllowed { host: String },
    /// The server did not respond completely within the timeout.
    #[error("cannot reach {host}: {why}")]
    Unreachable {
        host: String,
        /// The innermost error message.
        why: String,
        /// Whether a retry cannot help, because the host is unknown or its certificate is invalid.
        is_permanent: bool,
        /// Whether the client or the server has rejected the other's TLS certificate.
        is_certificate: bool,
    },
    /// A redirect was not followed, because it is not secure or because there were too many.
    #[error("{host} redirects {why}")]
    Redirected {
        /// The server that sent the redirect.
        host: String,
        /// A description of the redirect.
        why: String,
    },
    /// The body of the response exceeds the limit.
    #[error("the response of {host} exceeds {largest} bytes")]
    TooLarge {
        host: String,
        /// The limit in bytes; see [`Request::largest`](crate::Request::largest).
        largest: usize,
    },
}

impl Error {
    /// Creates the error for a failed connection. The message only contains the root cause of
    /// `error`, because the errors that wrap the cause repeat the URL.
    pub(crate) fn unreachable(url: &Url, error: &(dyn std::error::Error + 'static)) -> Error {
        let cause = root_cause(error);
        let mut why = cause.to_string();
        let advice = cause.downcast_ref().and_then(certificate_advice);
        let is_certificate = advice.is_some();
        let is_permanent =
            is_certificate || UNKNOWN_HOST_MESSAGES.iter().any(|text| why.contains(text));
        why.push_str(advice.unwrap_or_default());
        Error::Unreachable { host: server_of(url), why, is_permanent, is_certificate }
    }
}

/// Returns the text to append to the message of a TLS error, or `None` if the error does not
/// concern a certificate.
fn certificate_advice(error: &rustls::Error) -> Option<&'static str> {
    match error {
        // `BadSignature` also occurs if another trusted CA has the same name as the issuer.
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => Some("; to trust a private CA, set SSL_CERT_FILE to the file with its certificate"),
        rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented => Some(""),
        rustls::Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRequired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA,
        ) => Some("; the server requires a valid client certificate"),
        _ => None,
    }
}

/// Returns the innermost cause of an error.
pub(crate) fn root_cause<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> &'a (dyn std::error::Error + 'static) {
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => root_cause(wrapped),
        None => error.source().map_or(error, root_cause),
    }
}
