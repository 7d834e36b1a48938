//! An HTTP client for requests to external servers, such as webhooks, Git servers, package hubs and
//! container registries.
//!
//! ```no_run
//! # async fn hook(url: tenon_webclient::Url, token: &str) -> tenon_webclient::Result<()> {
//! use tenon_webclient::{Client, Options, Request};
//!
//! let client = Client::new(&Options::default())?; // reuse it, because it keeps connections open
//! let request = Request::post(url, br#"{"state": "success"}"#.to_vec())
//!     .header("content-type", "application/json")
//!     .header("authorization", format!("Bearer {token}"));
//! let answer = client.send(request).await?;
//! assert!(answer.is_success(), "{}", answer.text());
//! # Ok(())
//! # }
//! ```
//!
//! Every response is a success, even with the status 404. An [`Error`] means that there is no
//! response. Error messages contain the name of the server, but no header, path or query.
//!
//! The client uses the proxies in `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`. It
//! accepts the [`MachineCertificates`] and those in [`Options::authorities`].

#![forbid(unsafe_code)]

mod certificates;
mod client;
pub mod download;
mod error;
mod hosts;
mod network;
mod prepared;
mod proxy;
mod request;
mod setup;
mod streamed;
#[cfg(test)]
mod tests;
mod tls;

pub use certificates::MachineCertificates;
pub use client::{Client, Options};
pub use error::{Error, Result};
pub use hosts::{AllowedHosts, HostPattern};
pub use network::{is_internal, is_localhost, is_loopback, is_private, look_up};
pub use proxy::Proxies;
pub use request::{HttpResponse, RedirectPolicy, Request};
pub use reqwest::header::HeaderMap;
pub use setup::{client_builder, install_tls_provider};
pub use streamed::StreamedResponse;
pub use tls::TlsSettings;
pub use url::Url;

/// The host of a URL for messages to users, with the port if it is not the default port.
pub fn server_of(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    match url.port() {
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    }
}
