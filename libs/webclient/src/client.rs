//! The HTTP client.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use reqwest::{ClientBuilder, Response};
use tenon_backoff::Backoff;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use url::Url;

use crate::error::root_cause;
use crate::network::{PublicResolver, is_not_public};
use crate::prepared::{PreparedRequest, invalid};
use crate::{
    AllowedHosts, Error, HttpResponse, Proxies, Request, Result, StreamedResponse, TlsSettings,
    client_builder, server_of,
};

/// Maximum number of redirects for a request. It is the same as in Go's HTTP client.
const MAX_REDIRECTS: usize = 10;
/// Maximum number of attempts if the server is busy.
const MAX_ATTEMPTS: u32 = 5;
/// The delays between attempts if a busy server sends no `Retry-After` header.
const BACKOFF: Backoff = Backoff::from_millis(500, 4_000);

/// The options of a client.
#[derive(Clone, Debug)]
pub struct Options {
    /// Additional CA certificates in PEM format. The system's CA certificates are always trusted as
    /// well.
    pub authorities: Vec<Vec<u8>>,
    /// The internal hosts (without a public IP address) that requests may reach. By default, all
    /// are allowed. Restrict this if URLs come from other users, to keep them out of the internal
    /// network.
    pub inside: AllowedHosts,
}

impl Default for Options {
    fn default() -> Options {
        Options { authorities: Vec::new(), inside: AllowedHosts::Any }
    }
}

/// An HTTP client. Clones are cheap and share their connections.
#[derive(Clone)]
pub struct Client {
    inside: AllowedHosts,
    unrestricted: LazyClient,
    /// A client that only connects to public addresses. It is used for hosts that are not on the
    /// allowlist.
    restricted: Option<RestrictedClient>,
    /// The host and port of a server with its own TLS settings, and the client for that server.
    special_server: Option<(String, Box<Client>)>,
    /// Selects the `http` URLs to which redirects are followed. `None` adds no restriction.
    http_filter: Option<UrlFilter>,
}

type UrlFilter = Arc<dyn Fn(&Url) -> bool + Send + Sync>;

#[derive(Clone)]
struct RestrictedClient {
    client: LazyClient,
    resolver: Arc<PublicResolver>,
}

/// An HTTP client that is created lazily on the first request. Programs that send no requests thus
/// avoid the cost of loading the system's CA certificates.
type LazyClient =
    Arc<LazyLock<Result<reqwest::Client>, Box<dyn FnOnce() -> Result<reqwest::Client> + Send>>>;

impl Client {
    /// Creates a client. This sends no requests.
    pub fn new(options: &Options) -> Result<Client> {
        let mut tls = TlsSettings::default();
        options.authorities.iter().try_for_each(|pem| tls.add_authorities(pem))?;
        Ok(Client::create(options.inside.clone(), tls))
    }

    /// Creates a client that can reach the same hosts as this one, and uses `tls` for the host and
    /// port of `server`. For other servers, such as the target of a redirect, only the CAs in `tls`
    /// apply.
    pub fn with_tls(&self, server: &Url, tls: TlsSettings) -> Client {
        let others = Client::create(self.inside.clone(), tls.only_authorities());
        let client = Box::new(Client::create(self.inside.clone(), tls));
        let special_server = Some((server_of(server), client));
        Client { special_server, http_filter: self.http_filter.clone(), ..others }
    }

    /// Makes the client refuse redirects to `http` URLs for which `filter` returns false.
    #[must_use]
    pub fn with_http_filter(self, filter: impl Fn(&Url) -> bool + Send + Sync + 'static) -> Client {
        Client { http_filter: Some(Arc::new(filter)), ..self }
    }

    /// Returns whether a URL uses TLS, or passes the filter of [`Client::with_http_filter`].
    pub fn trusts(&self, url: &Url) -> bool {
        url.scheme() == "https" || self.http_filter.as_ref().is_none_or(|filter| filter(url))
    }

    fn create(inside: AllowedHosts, tls: TlsSettings) -> Client {
        let restricted = (inside != AllowedHosts::Any).then(|| {
            let resolver = Arc::new(PublicResolver::new());
            let dns_resolver = resolver.clone();
            let client = lazy_client(tls.clone(), |builder| builder.dns_resolver(dns_resolver));
            RestrictedClient { client, resolver }
        });
        let unrestricted = lazy_client(tls, |builder| builder);
        Client { inside, unrestricted, restricted, special_server: None, http_filter: None }
    }

    /// Returns the internal hosts that this client may reach.
    pub fn allowed_hosts(&self) -> &AllowedHosts {
        &self.inside
    }

    /// Sends a request and waits for the response.
    pub async fn send(&self, request: Request) -> Result<HttpResponse> {
        let deadline = Instant::now() + request.within;
        self.send_until(&request, deadline).await
    }

    /// Sends a request, retrying while the server is busy until the timeout expires.
    pub async fn send_patiently(&self, request: Request) -> Result<HttpResponse> {
        let deadline = Instant::now() + request.within;
        let mut attempt = 1;
        loop {
            let answer = self.send_until(&request, deadline).await?;
            if !answer.is_busy() || attempt == MAX_ATTEMPTS {
                return Ok(answer);
            }
            let retry_after =
                answer.header("retry-after").and_then(|text| text.trim().parse().ok());
            let wait = retry_after.map_or(BACKOFF.delay(attempt - 1), Duration::from_secs);
            if deadline.saturating_duration_since(Instant::now()) <= wait {
                return Ok(answer);
            }
            sleep(wait).await;
            attempt += 1;
        }
    }

    async fn send_until(&self, request: &Request, deadline: Instant) -> Result<HttpResponse> {
        let exchange = async {
            let (response, url) = self.send_with_redirects(request).await?;
            read_response(response, &url, request).await
        };
        timeout_at(deadline, exchange)
            .await
            .unwrap_or_else(|_| Err(timed_out(&request.url, request.within)))
    }

    /// Sends a request and returns as soon as the headers of the response have arrived. The timeout
    /// of the request applies to the headers and to each chunk of the body. The size of the body is
    /// not limited.
    pub async fn stream(&self, request: &Request) -> Result<StreamedResponse> {
        let sent = timeout(request.within, self.send_with_redirects(request)).await;
        let (response, url) = sent.map_err(|_| timed_out(&request.url, request.within))??;
        Ok(StreamedResponse::new(response, url, request.within))
    }

    async fn send_with_redirects(&self, request: &Request) -> Result<(Response, Url)> {
        let mut prepared = PreparedRequest::first(request)?;
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send_once(&prepared).await?;
            match prepared.next(&response, request.redirects)? {
                Some(next) if self.trusts(&next.url) => prepared = next,
                Some(next) => {
                    let why = format!(
                        "to {}, which uses no TLS and is not configured as insecure",
                        server_of(&next.url)
                    );
                    return Err(Error::Redirected { host: server_of(&prepared.url), why });
                }
                None => return Ok((response, prepared.url)),
            }
        }
        let why = format!("more than {MAX_REDIRECTS} times");
        Err(Error::Redirected { host: server_of(&prepared.url), why })
    }

    async fn send_once(&self, request: &PreparedRequest) -> Result<Response> {
        let PreparedRequest { method, url, headers, body } = request;
        let request = self.client_for(url)?.request(method.clone(), url.clone());
        let sent = request.headers(headers.clone()).body(body.clone()).send().await;
        sent.map_err(|error| match is_not_public(&error) {
            true => Error::NotAllowed { host: server_of(url) },
            false => unreachable(url, error),
        })
    }

    fn client_for(&self, url: &Url) -> Result<&reqwest::Client> {
        if !matches!(url.scheme(), "http" | "https") {
            return Err(invalid(
                "the URL must use https or http, for example https://example.com/hook",
            ));
        }
        if let Some((server, client)) = &self.special_server
            && server_of(url) == *server
        {
            return client.client_for(url);
        }
        let client = match &self.restricted {
            Some(restricted) if !self.inside.allow(url) => match restricted.resolver.rejects(url) {
                true => return Err(Error::NotAllowed { host: server_of(url) }),
                false => &restricted.client,
            },
            _ => &self.unrestricted,
        };
        LazyLock::force(client).as_ref().map_err(Error::clone)
    }
}

fn lazy_client(
    tls: TlsSettings,
    with: impl FnOnce(ClientBuilder) -> ClientBuilder + Send + 'static,
) -> LazyClient {
    Arc::new(LazyLock::new(Box::new(move || {
        let builder = client_builder()
            .redirect(reqwest::redirect::Policy::none())
            .tls_backend_preconfigured(tls.client_config()?);
        let built = with(builder).build();
        built.map_err(|error| {
            invalid(&format!("cannot create the HTTP client: {}", root_cause(&error)))
        })
    })))
}

async fn read_response(
    mut response: Response,
    url: &Url,
    request: &Request,
) -> Result<HttpResponse> {
    let status = response.status().as_u16();
    let headers = std::mem::take(response.headers_mut());
    let mut body = Vec::new();
    let needs_body = request.largest > 0 || !request.cut;
    while needs_body
        && let Some(chunk) = response.chunk().await.map_err(|error| unreachable(url, error))?
    {
        body.extend_from_slice(&chunk);
        if body.len() > request.largest {
            if !request.cut {
                return Err(Error::TooLarge { host: server_of(url), largest: request.largest });
            }
            body.truncate(request.largest);
            break;
        }
    }
    Ok(HttpResponse { url: url.clone(), status, headers, body })
}

pub(crate) fn timed_out(url: &Url, limit: Duration) -> Error {
    let why = format!("no answer within {} s", limit.as_secs_f32());
    Error::Unreachable { host: server_of(url), why, is_permanent: false, is_certificate: false }
}

pub(crate) fn unreachable(url: &Url, error: reqwest::Error) -> Error {
    let proxy = Proxies::current().select(url).filter(|_| error.is_connect());
    let mut error = Error::unreachable(url, &error.without_url());
    if let (Error::Unreachable { why, .. }, Some(proxy)) = (&mut error, proxy) {
        why.push_str(&format!(" (through the proxy {})", server_of(proxy)));
    }
    error
}
