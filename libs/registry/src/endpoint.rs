//! Finds out how a registry is reached: with which certificates, and with HTTPS or HTTP.

use tenon_webclient::download::{Error, ErrorKind, create_request, send_request};
use tenon_webclient::{Client, is_internal, is_loopback};
use tokio::time::Instant;
use url::Url;

use crate::session::MAX_RESPONSE_SIZE;
use crate::{Image, RegistrySettings};

/// The advice for a registry that may have no TLS.
const HTTP_HELP: &str = "if the registry has no TLS, add it to `insecure-registries` in /etc/docker/daemon.json or ~/.config/docker/daemon.json";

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
    /// Returns the endpoint for the API at `base`, which must end with `/v2/`. Its client follows
    /// redirects to HTTP only on the same host, on this machine, and to insecure servers.
    pub async fn at(
        web: &Client,
        settings: &RegistrySettings,
        base: Url,
        image: &Image,
    ) -> Endpoint {
        let tls = settings.tls(&base, &image.repository).await;
        let is_insecure = tls.skips_verification;
        let web = if tls.is_default() { web.clone() } else { web.with_tls(&base, tls) };
        let (settings, own, repository) =
            (settings.clone(), base.clone(), image.repository.clone());
        let web = web.with_http_filter(move |url| {
            url.host() == own.host()
                || is_loopback(url)
                || settings.is_insecure_server(url, &repository)
        });
        Endpoint { web, base, image: image.clone(), is_insecure }
    }

    /// Returns the endpoint for the registry in the name of an image. Only insecure registries and
    /// those on the loopback interface can be used without TLS.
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
        if endpoint.is_insecure || is_loopback(&endpoint.base) {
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
        self.base.scheme() == "https" || is_loopback(&self.base) || self.is_insecure
    }

    /// Returns the advice for a failed connection, if the likely cause is a registry without TLS.
    pub fn http_help(&self) -> Option<&'static str> {
        let is_in_house = is_internal(&self.base) || self.base.port().is_some();
        let needs_tls =
            self.base.scheme() == "https" && !self.is_insecure && !is_loopback(&self.base);
        (is_in_house && needs_tls).then_some(HTTP_HELP)
    }
}
