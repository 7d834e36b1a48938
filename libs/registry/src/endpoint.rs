//! Finds out how a registry is reached: with which certificates, and with HTTPS or HTTP.

use tenon_webclient::download::{Error, ErrorKind, create_request, send_request};
use tenon_webclient::{Client, is_internal, is_localhost};
use tokio::time::Instant;
use url::{Host, Url};

use crate::session::MAX_RESPONSE_SIZE;
use crate::{Image, RegistrySettings};

/// The registry API that serves an image, and the client that can connect to it.
#[derive(Clone)]
pub struct Endpoint {
    pub(crate) web: Client,
    /// The URL of the API, which ends with `/v2/`.
    pub(crate) base: Url,
    pub(crate) image: Image,
    /// Whether the machine's settings allow HTTP and untrusted certificates for the registry.
    pub(crate) is_insecure: bool,
}

impl Endpoint {
    /// Returns the endpoint for the API at `base`, which must end with `/v2/`.
    pub async fn at(
        web: &Client,
        settings: &RegistrySettings,
        base: Url,
        image: &Image,
    ) -> Endpoint {
        let tls = settings.tls(&base, &image.repository).await;
        let is_insecure = tls.skips_verification;
        let web = if tls.is_default() { web.clone() } else { web.with_tls(&base, tls) };
        Endpoint { web, base, image: image.clone(), is_insecure }
    }

    /// Returns the endpoint for the registry in the name of an image. Only insecure registries and
    /// those on this machine or at a private address can be used without TLS.
    pub async fn find(
        web: &Client,
        settings: &RegistrySettings,
        image: &Image,
        deadline: Instant,
    ) -> Result<Endpoint, Error> {
        let address = |scheme: &str| {
            Url::parse(&format!("{scheme}://{}/v2/", image.registry)).map_err(|error| {
                Error::new(ErrorKind::Invalid, format!("invalid registry in {image}: {error}"))
            })
        };
        let mut endpoint = Endpoint::at(web, settings, address("https")?, image).await;
        if endpoint.is_insecure || is_internal(&endpoint.base) {
            let ping = create_request(endpoint.base.clone(), "*/*", MAX_RESPONSE_SIZE, deadline);
            // A certificate error causes no fallback to HTTP. The next request reports that error.
            let response = send_request(&endpoint.web, ping).await;
            if response.is_err_and(|error| error.kind != ErrorKind::Certificate) {
                endpoint.base = address("http")?;
            }
        }
        Ok(endpoint)
    }

    /// Returns whether the registry may receive credentials. Over HTTP, the registry must be on
    /// this machine or be configured as insecure.
    pub fn accepts_credentials(&self) -> bool {
        let is_loopback = match self.base.host() {
            Some(Host::Domain(name)) => is_localhost(name),
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            None => false,
        };
        self.base.scheme() == "https" || is_loopback || self.is_insecure
    }
}
