//! Probes over HTTPS and gRPC.
//!
//! As in Kubernetes, certificates are not verified, and gRPC is used without TLS.

use std::io;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tenon_trust::tls::crypto_provider;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::TlsConnector;
use tonic::transport::{Endpoint, Uri};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::RESPONSE_HEAD_BYTES;

/// A connection to a port of a sidecar.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Sends the HTTP request of a probe over TLS, and returns the first bytes of the response.
pub async fn send_over_tls(
    connection: Box<dyn Connection>,
    host: &str,
    request: &[u8],
) -> io::Result<[u8; RESPONSE_HEAD_BYTES]> {
    let provider = Arc::new(crypto_provider());
    let schemes = provider.signature_verification_algorithms.supported_schemes();
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(schemes)))
        .with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, connection).await?;
    stream.write_all(request).await?;
    stream.flush().await?;
    let mut head = [0; RESPONSE_HEAD_BYTES];
    stream.read_exact(&mut head).await?;
    Ok(head)
}

/// Asks a gRPC server whether a service is available, with the standard health protocol. An empty
/// service name stands for the whole server.
pub async fn is_serving(connection: Box<dyn Connection>, authority: &str, service: &str) -> bool {
    let mut connection = Some(TokioIo::new(connection));
    let connect = tower::service_fn(move |_: Uri| {
        let once = connection.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected));
        std::future::ready(once)
    });
    let Ok(endpoint) = Endpoint::from_shared(format!("http://{authority}")) else { return false };
    let Ok(channel) = endpoint.connect_with_connector(connect).await else { return false };
    let request = HealthCheckRequest { service: service.to_owned() };
    let answer = HealthClient::new(channel).check(request).await;
    answer.is_ok_and(|answer| answer.get_ref().status() == ServingStatus::Serving)
}

/// A certificate verifier that accepts every certificate, because Kubernetes does not verify
/// certificates in probes.
#[derive(Debug)]
struct AcceptAnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use serde_json::json;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::JoinSet;
    use tokio_rustls::TlsAcceptor;

    use super::super::{SidecarAccess, run_probe};
    use crate::pod::{ContainerCommand, ContainerKind, ContainerPlan, PullPolicy};
    use futures_util::future::BoxFuture;

    use super::*;

    /// A sidecar whose ports are on this machine.
    struct LocalSidecar;

    impl SidecarAccess for LocalSidecar {
        fn address(&self) -> std::net::IpAddr {
            std::net::Ipv4Addr::LOCALHOST.into()
        }
        fn run<'a>(&'a self, _: &'a ContainerPlan, _: &'a [String]) -> BoxFuture<'a, bool> {
            Box::pin(std::future::ready(false))
        }
    }

    async fn probe_passes(probe: serde_json::Value) -> bool {
        let plan = ContainerPlan {
            container: "sidecar-s".to_owned(),
            name: "s".to_owned(),
            kind: ContainerKind::Sidecar { index: 0 },
            image: String::new(),
            pull_policy: PullPolicy::Never,
            entry: ContainerCommand::Argv(Vec::new()),
            env: Default::default(),
            binds: Vec::new(),
            tmpfs: Vec::new(),
            working_dir: None,
            identity: Default::default(),
            rights: Default::default(),
            resources: Default::default(),
            probes: Default::default(),
            spec: Default::default(),
            spec_dir: Default::default(),
            record: Default::default(),
        };
        run_probe(&plan, &LocalSidecar, &serde_json::from_value(probe).unwrap()).await
    }

    async fn listen() -> (TcpListener, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        (listener, port)
    }

    /// Answers each HTTPS request with the given status. The certificate is self-signed.
    async fn serve_https(listener: TcpListener, status: &'static str) {
        let key = rcgen::KeyPair::generate().unwrap();
        let names = rcgen::CertificateParams::new(vec!["nobody.example".to_owned()]).unwrap();
        let certificate = names.self_signed(&key).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            );
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // Ignore clients that do not use TLS.
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.unwrap();
            assert!(request[..length].starts_with(b"GET /health HTTP/1.0\r\n"));
            let answer = format!("HTTP/1.1 {status}\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        }
    }

    #[tokio::test]
    async fn https_probe_checks_the_status_code() {
        let mut servers = JoinSet::new();
        for (status, expected) in [("200 OK", true), ("503 Service Unavailable", false)] {
            let (listener, port) = listen().await;
            servers.spawn(serve_https(listener, status));
            let get = json!({"httpGet": {"scheme": "HTTPS", "path": "/health", "port": port}});
            assert_eq!(probe_passes(get).await, expected, "{status}");
            let plain = json!({"httpGet": {"path": "/health", "port": port}});
            assert!(!probe_passes(plain).await);
        }
    }

    #[tokio::test]
    async fn grpc_probe_checks_the_service_status() {
        let (health, service) = tonic_health::server::health_reporter();
        let serving = tonic_health::ServingStatus::Serving;
        health.set_service_status("ready", serving).await;
        health.set_service_status("later", tonic_health::ServingStatus::NotServing).await;
        let (listener, port) = listen().await;
        let incoming = tonic::transport::server::TcpIncoming::from(listener);
        let mut servers = JoinSet::new();
        let server = tonic::transport::Server::builder().add_service(service);
        servers.spawn(server.serve_with_incoming(incoming));
        for (service, expected) in
            [(None, true), (Some("ready"), true), (Some("later"), false), (Some("other"), false)]
        {
            let grpc = json!({"grpc": {"port": port, "service": service}});
            assert_eq!(probe_passes(grpc).await, expected, "{service:?}");
        }
        // An open port without a gRPC server.
        let (silent, port) = listen().await;
        servers.spawn(async move {
            loop {
                drop(silent.accept().await.unwrap());
            }
        });
        assert!(!probe_passes(json!({"grpc": {"port": port}})).await);
        assert!(TcpStream::connect(("127.0.0.1", port)).await.is_ok());
    }
}
