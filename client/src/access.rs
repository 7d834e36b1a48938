//! How a client authenticates itself to a cluster, and how it verifies the coordinators.
//!
//! A token contains the fingerprint of the cluster's certificate authority. The client sends the
//! secret part of the token only to coordinators whose certificate this authority has signed, so a
//! user with a token needs no other settings.
//!
//! A reverse proxy has a certificate from another authority. It only receives a token if the user
//! has named that authority, or if the cluster [endorses](crate::endorsement) the proxy's URL.

use std::fmt;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use tenon_trust::tls::{ExpectedCoordinator, TrustAnchor};
use tenon_trust::{COORDINATOR, Certificate, SharedIdentity, Token, TokenKind};
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error as TlsError};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::connector::{Bundle, Connector, ServerTrust, parse_bundle};
use crate::endorsement;
use crate::error::{Error, Result};
use crate::proxy::{Proxy, ProxySettings};

/// The advice for a client that has neither a token nor a CA certificate.
const NO_CREDENTIALS: &str = "sign in with `tenon login`, or specify an API token (TENON_TOKEN) or \
    the CA certificate of the cluster (--ca)";

/// The credentials of a client, and the certificate authority that it trusts. The default value has
/// no credentials, for clusters without TLS and tokens.
///
/// The `Debug` output does not contain the credentials.
#[derive(Clone, Default)]
pub struct Access {
    token: Option<Arc<MetadataValue<Ascii>>>,
    anchor: Option<TrustAnchor>,
    identity: Option<SharedIdentity>,
    /// The CA certificates that the user has named.
    bundle: Option<Bundle>,
    /// Returns the machine's CA certificates in PEM format. `None` if they are not trusted.
    machine_authorities: Option<fn() -> String>,
    /// The URL of a reverse proxy that needs no endorsement.
    known_proxy: Option<String>,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("token", &self.token.is_some())
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

impl Access {
    /// Creates the credentials of an agent or a coordinator, which authenticates itself with a
    /// certificate of the cluster.
    pub fn of_machine(identity: SharedIdentity) -> Access {
        let anchor = TrustAnchor::pem(identity.current().authority_pem()).ok();
        Access { anchor, identity: Some(identity), ..Access::default() }
    }

    /// Creates the credentials of a user with an API token.
    ///
    /// `authority` contains the CA certificates of the cluster or of its reverse proxy, in PEM format
    /// and in any order. A token already contains the fingerprint of the cluster's CA certificate.
    pub fn of_user(token: Option<&str>, authority: Option<&str>) -> Result<Access> {
        let mut access = Access::default();
        if let Some(text) = token {
            let invalid = Error::Access(
                "this is not a valid API token: it is incomplete, or has another purpose",
            );
            let Ok(token) = Token::parse(TokenKind::Api, text) else { return Err(invalid) };
            let value = format!("Bearer {}", token.reveal()).parse();
            let Ok::<MetadataValue<Ascii>, _>(mut value) = value else { return Err(invalid) };
            value.set_sensitive(true);
            access.token = Some(Arc::new(value));
            access.anchor = Some(TrustAnchor::Pinned(token.authority));
        }
        let Some(pem) = authority else { return Ok(access) };
        let pin = access.anchor.take();
        Ok(Access { anchor: pin, ..access.trusting(pem)? })
    }

    /// Creates credentials for a new machine that only has a join token. The machine can verify the
    /// coordinators' identity, but cannot authenticate itself yet.
    pub fn of_newcomer(token: &Token) -> Access {
        Access { anchor: Some(TrustAnchor::Pinned(token.authority)), ..Access::default() }
    }

    /// Makes the client accept only coordinators whose certificate was issued by one of the
    /// certificate authorities in the PEM text `authority`.
    pub fn trusting(mut self, authority: &str) -> Result<Access> {
        let anchor = TrustAnchor::pem(authority);
        self.anchor =
            Some(anchor.map_err(|_| Error::Access("the CA certificate is not valid PEM text"))?);
        self.bundle = Some(parse_bundle(authority));
        Ok(self)
    }

    /// Also accepts a reverse proxy with a certificate from one of the machine's CAs, if the token's
    /// cluster endorses its URL. `authorities` returns the CA certificates in PEM format.
    ///
    /// `known_proxy` is a URL that needs no endorsement, because the token was obtained there.
    #[must_use]
    pub fn with_reverse_proxies(
        self,
        authorities: fn() -> String,
        known_proxy: Option<String>,
    ) -> Access {
        Access { machine_authorities: Some(authorities), known_proxy, ..self }
    }

    /// Returns the time when the certificate of this client expires, in milliseconds since the Unix
    /// epoch, or `None` if the client has no certificate.
    pub fn certificate_expiry(&self) -> Option<i64> {
        self.identity.as_ref().map(|identity| identity.current().certificate().until)
    }

    /// Returns the value of the HTTP header `authorization`, or `None` if the client has no token.
    pub fn header(&self) -> Option<&MetadataValue<Ascii>> {
        self.token.as_deref()
    }

    /// Creates a gRPC request with the API token in its metadata.
    pub(crate) fn create_request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(header) = self.header() {
            request.metadata_mut().insert("authorization", header.clone());
        }
        request
    }

    /// Connects directly to the coordinator at `url`, with TLS if the URL starts with `https://`.
    /// `tune` can set further options of the connection. This method never uses a proxy.
    ///
    /// Returns an error if the URL starts with `http://` although the client has credentials,
    /// because they must not be sent without encryption.
    pub async fn dial(
        &self,
        url: &str,
        expect: ExpectedCoordinator,
        tune: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<Channel> {
        self.dial_through(None, url, expect, tune).await
    }

    /// Connects like [`Access::dial`], but through a tunnel if `proxy` is set.
    pub(crate) async fn dial_through(
        &self,
        proxy: Option<Proxy>,
        url: &str,
        expect: ExpectedCoordinator,
        tune: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<Channel> {
        let refuse = |reason| Error::Server { url: url.to_owned(), reason };
        let uri: Uri = url.parse().map_err(|_| refuse("the URL is not valid"))?;
        if uri.scheme_str() != Some("https") {
            if self.token.is_some() || self.identity.is_some() {
                return Err(refuse(
                    "tokens and certificates require https://, because anybody could read them without TLS",
                ));
            }
            let endpoint = tune(Endpoint::from(uri));
            let connected = match proxy {
                Some(proxy) => {
                    let connect = tower::service_fn(move |_: Uri| {
                        let proxy = proxy.clone();
                        async move { proxy.open_tunnel().await.map(TokioIo::new) }
                    });
                    endpoint.connect_with_connector(connect).await
                }
                None => endpoint.connect().await,
            };
            return connected.map_err(|error| Error::unreachable(url, &error));
        }
        Ok(self.open_tls(proxy, url, uri, expect, tune).await?.0)
    }

    /// Fetches the CA certificate of the cluster at `url`. Programs such as kubectl need it,
    /// because they cannot verify the fingerprint in a token. Returns `None` if the URL starts with
    /// `http://`, or belongs to a reverse proxy that the machine trusts.
    pub async fn authority(&self, url: &str) -> Result<Option<Authority>> {
        let refuse = |reason| Error::Server { url: url.to_owned(), reason };
        let uri: Uri = url.parse().map_err(|_| refuse("the URL is not valid"))?;
        if uri.scheme_str() != Some("https") {
            return Ok(None);
        }
        let proxy = ProxySettings::current().proxy_for(url)?;
        let expect = ExpectedCoordinator::AnyNode;
        let (_channel, connector) = self.open_tls(proxy, url, uri, expect, |same| same).await?;
        if matches!(connector.trust, ServerTrust::Machine(_)) {
            return Ok(None);
        }
        let stream = connector.connect().await.map_err(|error| Error::unreachable(url, &*error))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let is_node = chain.first().is_some_and(|der| Certificate::of_der(der).is_ok());
        let certificate = connector
            .find_authority(chain)
            .ok_or_else(|| refuse("the server does not send the CA certificate of its cluster"))?;
        Ok(Some(Authority { certificate, server_name: is_node.then_some(COORDINATOR) }))
    }

    /// Opens a channel to a verified server. Also returns the connector that has verified it.
    async fn open_tls(
        &self,
        proxy: Option<Proxy>,
        url: &str,
        uri: Uri,
        expect: ExpectedCoordinator,
        tune: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<(Channel, Arc<Connector>)> {
        let refuse = |reason| Error::Server { url: url.to_owned(), reason };
        // The connector does the TLS handshake itself, so tonic must see a URL without TLS.
        let endpoint = Endpoint::from_shared(url.replacen("https://", "http://", 1));
        let endpoint =
            tune(endpoint.map_err(|_| refuse("the URL is not valid"))?).origin(uri.clone());
        let identity = self.identity.as_ref().map(SharedIdentity::current);
        let mut failure = refuse(NO_CREDENTIALS);
        for trust in self.trusts(expect) {
            let is_machine = matches!(trust, ServerTrust::Machine(_));
            let connector =
                Connector::new(&uri, proxy.clone(), trust, identity.as_deref(), expect)?;
            let connector = Arc::new(connector);
            let error = match open_channel(&endpoint, Arc::clone(&connector)).await {
                Ok(channel) if is_machine => {
                    self.check_endorsement(&channel, url).await?;
                    return Ok((channel, connector));
                }
                Ok(channel) => return Ok((channel, connector)),
                Err(error) => error,
            };
            let mut causes =
                std::iter::successors(Some(&error as &dyn std::error::Error), |&error| {
                    error.source()
                });
            let tls_error = causes.find_map(|cause| cause.downcast_ref::<TlsError>());
            let unverified = |reason| Error::Unverified { url: url.to_owned(), reason };
            let is_anonymous = self.anchor.is_none() && self.bundle.is_none();
            failure = match tls_error {
                Some(
                    TlsError::NoApplicationProtocol
                    | TlsError::AlertReceived(AlertDescription::NoApplicationProtocol),
                ) => {
                    let reason = "it does not offer HTTP/2".to_owned();
                    return Err(Error::NoGrpc { url: url.to_owned(), reason });
                }
                _ if is_anonymous => break,
                Some(TlsError::InvalidCertificate(
                    CertificateError::UnknownIssuer | CertificateError::BadSignature,
                )) if identity.is_none() => unverified(
                    "its certificate is neither from the CA of the cluster nor from a trusted CA"
                        .to_owned(),
                ),
                // The CA is trusted, so no other CA can make this certificate valid.
                Some(TlsError::InvalidCertificate(cause))
                    if !matches!(connector.trust, ServerTrust::Cluster(_)) =>
                {
                    return Err(unverified(cause.to_string()));
                }
                _ => Error::unreachable(url, &error),
            };
            if !failure.is_unverified() {
                break;
            }
        }
        Err(failure)
    }

    /// Returns the ways to verify a server, in the order in which the client tries them.
    fn trusts(&self, expect: ExpectedCoordinator) -> Vec<ServerTrust> {
        let mut trusts = Vec::from_iter(self.anchor.clone().map(ServerTrust::Cluster));
        if expect == ExpectedCoordinator::AnyNode {
            trusts.extend(self.bundle.clone().map(ServerTrust::Bundle));
            trusts.extend(self.machine_authorities.map(ServerTrust::Machine));
        } else if trusts.is_empty() {
            let authorities = self.bundle.iter().flat_map(|bundle| bundle.iter().cloned());
            trusts.extend(authorities.map(|der| ServerTrust::Cluster(TrustAnchor::Authority(der))));
        }
        trusts
    }

    /// Checks that a server that only the machine's CAs vouch for may receive the credentials.
    async fn check_endorsement(&self, channel: &Channel, url: &str) -> Result<()> {
        match (&self.anchor, &self.bundle) {
            (None, None) => Ok(()),
            _ if self.known_proxy.as_deref() == Some(url) => Ok(()),
            (Some(TrustAnchor::Pinned(pin)), _) => {
                endorsement::check(channel.clone(), url, *pin).await
            }
            _ => {
                let reason = "its certificate is not from the specified CA".to_owned();
                Err(Error::Unverified { url: url.to_owned(), reason })
            }
        }
    }
}

async fn open_channel(
    endpoint: &Endpoint,
    connector: Arc<Connector>,
) -> Result<Channel, tonic::transport::Error> {
    let connect = tower::service_fn(move |_: Uri| {
        let connector = Arc::clone(&connector);
        async move { connector.connect().await.map(TokioIo::new) }
    });
    endpoint.connect_with_connector(connect).await
}

/// The certificate authority of a cluster, in the form that programs such as kubectl need.
#[derive(Clone, Debug)]
pub struct Authority {
    /// The CA certificate in DER format.
    pub certificate: Vec<u8>,
    /// The host name to expect in every coordinator's TLS certificate. `None` if the URL points to
    /// a proxy with its own certificate.
    pub server_name: Option<&'static str>,
}
