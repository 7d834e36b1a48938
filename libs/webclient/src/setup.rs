//! The settings that all HTTP clients in Tenon share, including those of other libraries.

use std::time::Duration;

use crate::Proxies;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the cryptographic algorithms for connections to external servers.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but builds much faster than aws-lc"
)]
pub(crate) fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Installs the crypto provider for TLS. reqwest is built without a default provider, so call this
/// before any library creates its own HTTP client.
pub fn install_tls_provider() {
    // An error means that the provider is already installed.
    let _ = crypto_provider().install_default();
}

/// Returns a builder with Tenon's TLS provider, proxies, user agent and connection timeout, for
/// libraries that need a reqwest client. The caller must add the CA certificates. Other code uses
/// [`Client`](crate::Client).
pub fn client_builder() -> reqwest::ClientBuilder {
    install_tls_provider();
    reqwest::Client::builder()
        .proxy(reqwest::Proxy::custom(|url| Proxies::current().select(url).cloned()))
        .connect_timeout(CONNECT_TIMEOUT)
        .user_agent(concat!("tenon/", env!("CARGO_PKG_VERSION")))
}
