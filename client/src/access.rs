//! How a client authenticates itself to a cluster, and how it verifies the coordinators.
//!
//! A token contains the fingerprint of the cluster's certificate authority. The client sends the
//! secret part of the token only to coordinators whose certificate this authority has signed, so a
//! user with a token needs no other settings.

use std::fmt;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use tenon_trust::tls::{self, ExpectedCoordinator, TrustAnchor};
use tenon_trust::{COORDINATOR, Certificate, Fingerprint, SharedIdentity, Token, TokenKind};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::BoxError;

use crate::error::{Error, Result};
use crate::proxy::{Proxy, ProxySettings, host_of};

/// The credentials of a client, and the certificate authority that it trusts. The default value has
/// no credentials, for clusters without TLS and tokens.
///
/// The `Debug` output does not contain the credentials.
#[derive(Clone, Default)]
pub struct Access {
    token: Option<Arc<MetadataValue<Ascii>>>,
    anchor: Option<TrustAnchor>,
    identity: Option<SharedIdentity>,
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
        Access { anchor, identity: Some(identity), token: None }
    }

    /// Creates the credentials of a user with an API token.
    ///
    /// `authority` is the CA certificate of the cluster in PEM format. It is only needed without a
    /// token, because a token contains the fingerprint of the CA certificate.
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
        match authority {
            Some(pem) => access.trusting(pem),
            None => Ok(access),
        }
    }

    /// Creates credentials for a new machine that only has a join token. The machine can verify the
    /// coordinators' identity, but cannot authenticate itself yet.
    pub fn of_newcomer(token: &Token) -> Access {
        Access { anchor: Some(TrustAnchor::Pinned(token.authority)), ..Access::default() }
    }

    /// Makes the client accept only coordinators whose certificate was issued by this certificate
    /// authority. `authority` is the CA certificate in PEM format.
    pub fn trusting(mut self, authority: &str) -> Result<Access> {
        let anchor = TrustAnchor::pem(authority);
        self.anchor =
            Some(anchor.map_err(|_| Error::Access("the CA certificate is not valid PEM text"))?);
        Ok(self)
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
        let invalid_url = |_| refuse("the URL is not valid");
        let uri: Uri = url.parse().map_err(|_| refuse("the URL is not valid"))?;
        if uri.scheme_str() != Some("https") {
            if self.token.is_some() || self.identity.is_some() {
                return Err(refuse(
                    "tokens and certificates require https://, because anybody could read them without TLS",
                ));
            }
            let endpoint = tune(Endpoint::from_shared(url.to_owned()).map_err(invalid_url)?);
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
        let connector = Arc::new(self.tls_connector(proxy, url, &uri, expect)?);
        let connect = tower::service_fn(move |_: Uri| {
            let connector = Arc::clone(&connector);
            async move { connector.connect().await.map(TokioIo::new) }
        });
        // This connector does the TLS handshake itself, so tonic must see a URL without TLS.
        let url_without_tls = url.replacen("https://", "http://", 1);
        let endpoint =
            tune(Endpoint::from_shared(url_without_tls).map_err(invalid_url)?).origin(uri);
        let connected = endpoint.connect_with_connector(connect).await;
        connected.map_err(|error| Error::unreachable(url, &error))
    }

    /// Fetches the CA certificate of the cluster at `url`. Programs such as kubectl need it,
    /// because they cannot verify the fingerprint in a token. Returns `None` if the URL starts with
    /// `http://`.
    pub async fn authority(&self, url: &str) -> Result<Option<Authority>> {
        let refuse = |reason| Error::Server { url: url.to_owned(), reason };
        let uri: Uri = url.parse().map_err(|_| refuse("the URL is not valid"))?;
        if uri.scheme_str() != Some("https") {
            return Ok(None);
        }
        let proxy = ProxySettings::current().proxy_for(url)?;
        let connector = self.tls_connector(proxy, url, &uri, ExpectedCoordinator::AnyNode)?;
        let stream = connector.connect().await.map_err(|error| Error::unreachable(url, &*error))?;
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let is_node = certificates.first().is_some_and(|it| Certificate::of_der(it).is_ok());
        let certificate = match &self.anchor {
            Some(TrustAnchor::Authority(certificate)) => Some(certificate),
            Some(TrustAnchor::Pinned(pin)) => {
                certificates.iter().find(|it| Fingerprint::of(it) == *pin)
            }
            None => None,
        };
        let certificate = certificate
            .ok_or_else(|| refuse("the server does not send the CA certificate of its cluster"))?;
        let server_name = is_node.then_some(COORDINATOR);
        Ok(Some(Authority { certificate: certificate.to_vec(), server_name }))
    }

    /// Returns a connector that opens TLS connections to the coordinator at a URL, and verifies its
    /// certificate.
    fn tls_connector(
        &self,
        proxy: Option<Proxy>,
        url: &str,
        uri: &Uri,
        expect: ExpectedCoordinator,
    ) -> Result<AddressConnector> {
        let refuse = |reason| Error::Server { url: url.to_owned(), reason };
        let anchor = self.anchor.clone().ok_or_else(|| {
            refuse("specify an API token (TENON_TOKEN) or the CA certificate of the cluster (--ca)")
        })?;
        let identity = self.identity.as_ref().map(SharedIdentity::current);
        let config = tls::client(anchor, identity.as_deref(), expect)
            .map_err(|_| Error::Access("the CA certificate of the cluster cannot be used"))?;
        let host = host_of(uri).to_owned();
        let name = ServerName::try_from(host.clone())
            .map_err(|_| refuse("the URL contains no host name"))?;
        let connector = TlsConnector::from(Arc::new(config));
        Ok(AddressConnector { connector, proxy, host, port: uri.port_u16().unwrap_or(443), name })
    }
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

/// Opens TLS connections to one address.
struct AddressConnector {
    connector: TlsConnector,
    proxy: Option<Proxy>,
    host: String,
    port: u16,
    name: ServerName<'static>,
}

impl AddressConnector {
    async fn connect(&self) -> Result<TlsStream<TcpStream>, BoxError> {
        let Some(proxy) = &self.proxy else {
            let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
            stream.set_nodelay(true)?;
            return Ok(self.connector.connect(self.name.clone(), stream).await?);
        };
        match self.connector.connect(self.name.clone(), proxy.connect().await?).await {
            Ok(stream) => Ok(stream),
            Err(failure) => {
                let explained = proxy.explain_tls_failure(self.name.clone(), &failure).await;
                Err(explained.map_or_else(|| failure.into(), BoxError::from))
            }
        }
    }
}
