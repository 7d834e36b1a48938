//! TLS handshakes between clients and servers with different certificates, without a network.

use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, ServerConfig, ServerConnection,
    SignatureScheme,
};
use tenon_trust::tls::crypto_provider;
use tenon_trust::tls::{ExpectedCoordinator, TrustAnchor, client, server};
use tenon_trust::{
    Authority, Certificate, Identity, Millis, PublicCertificate, SharedIdentity, SigningRequest,
    Subject, files,
};

const HOUR: Millis = 3_600_000;

fn now() -> Millis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    Millis::try_from(since.as_millis()).unwrap()
}

fn authority() -> Authority {
    Authority::random(now()).unwrap().0
}

fn identity_expiring_at(authority: &Authority, subject: &Subject, until: Millis) -> Identity {
    let request = SigningRequest::new().unwrap();
    let hosts = ["10.0.0.1".to_owned(), "c1".to_owned()];
    let issued = authority.issue(&request.request, subject, &hosts, until - HOUR, until).unwrap();
    Identity::new(authority.certificate(), &issued, &request.key).unwrap()
}

fn identity(authority: &Authority, subject: &Subject) -> Identity {
    identity_expiring_at(authority, subject, now() + HOUR)
}

fn agent(name: &str) -> Subject {
    Subject::Agent(name.to_owned())
}

/// Connects a client to a server. Returns the subject of the client's certificate as seen by the
/// server, or the error that ended the handshake.
fn connect(
    server_identity: &Identity,
    anchor: TrustAnchor,
    client_identity: Option<&Identity>,
    expect: ExpectedCoordinator,
    host: &str,
) -> Result<Option<Subject>, rustls::Error> {
    let server_config = server(&SharedIdentity::new(server_identity.clone()), None).unwrap();
    let client_config = client(anchor, client_identity, expect).unwrap();
    let host = ServerName::try_from(host.to_owned()).unwrap();
    let server = run_handshake(client_config, Arc::new(server_config), host)?;
    let certificate = server.peer_certificates().and_then(|chain| chain.first());
    Ok(certificate.map(|der| Certificate::of_der(der).unwrap().subject))
}

/// Runs a TLS handshake in memory and returns the server's side of the connection.
fn run_handshake(
    client_config: ClientConfig,
    server_config: Arc<ServerConfig>,
    host: ServerName<'static>,
) -> Result<ServerConnection, rustls::Error> {
    let mut client = ClientConnection::new(Arc::new(client_config), host)?;
    let mut server = ServerConnection::new(server_config)?;
    while client.is_handshaking() || server.is_handshaking() || client.wants_write() {
        let mut bytes = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            server.read_tls(&mut rest).unwrap();
            server.process_new_packets()?;
        }
        bytes.clear();
        while server.wants_write() {
            server.write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            client.read_tls(&mut rest).unwrap();
            client.process_new_packets()?;
        }
    }
    Ok(server)
}

#[test]
fn clients_and_coordinators_of_the_same_authority_accept_each_other() {
    let authority = authority();
    let node = identity(&authority, &Subject::Node(3));
    let a1 = identity(&authority, &agent("a1"));
    let whole = TrustAnchor::pem(authority.certificate()).unwrap();
    let pinned = TrustAnchor::Pinned(authority.fingerprint().unwrap());
    for (name, anchor) in [("whole", whole), ("pinned", pinned)] {
        let agent =
            connect(&node, anchor.clone(), Some(&a1), ExpectedCoordinator::AnyNode, "elsewhere");
        assert_eq!(agent.unwrap(), Some(self::agent("a1")), "{name}");
        let user = connect(&node, anchor.clone(), None, ExpectedCoordinator::AnyNode, "192.0.2.7");
        assert_eq!(user.unwrap(), None, "{name}");
        let member = identity(&authority, &Subject::Node(1));
        let member =
            connect(&node, anchor.clone(), Some(&member), ExpectedCoordinator::Node(3), "x");
        assert_eq!(member.unwrap(), Some(Subject::Node(1)), "{name}");
        connect(&node, anchor, Some(&a1), ExpectedCoordinator::Node(2), "x")
            .expect_err("it is node 3");
    }
}

#[test]
fn certificates_of_another_authority_are_refused_by_both_sides() {
    let (authority, foreign_authority) = (authority(), self::authority());
    let node = identity(&authority, &Subject::Node(1));
    let stranger = identity(&foreign_authority, &agent("a1"));
    let anchor = TrustAnchor::pem(authority.certificate()).unwrap();
    connect(&node, anchor, Some(&stranger), ExpectedCoordinator::AnyNode, "c1")
        .expect_err("a foreign agent");
    for anchor in [
        TrustAnchor::pem(foreign_authority.certificate()).unwrap(),
        TrustAnchor::Pinned(foreign_authority.fingerprint().unwrap()),
    ] {
        connect(&node, anchor, None, ExpectedCoordinator::AnyNode, "c1")
            .expect_err("a foreign node");
    }
}

#[test]
fn expired_certificates_are_refused_by_both_sides() {
    let authority = authority();
    let anchor = || TrustAnchor::pem(authority.certificate()).unwrap();
    let node = identity(&authority, &Subject::Node(1));
    let old = identity_expiring_at(&authority, &agent("a1"), now() - HOUR);
    connect(&node, anchor(), Some(&old), ExpectedCoordinator::AnyNode, "c1")
        .expect_err("an expired agent");
    let old = identity_expiring_at(&authority, &Subject::Node(1), now() - HOUR);
    connect(&old, anchor(), None, ExpectedCoordinator::AnyNode, "c1").expect_err("an expired node");
}

#[test]
fn an_agent_cannot_impersonate_a_coordinator() {
    let authority = authority();
    let a1 = identity(&authority, &agent("a1"));
    for host in ["a1", "coordinator.tenon.internal"] {
        let anchor = TrustAnchor::pem(authority.certificate()).unwrap();
        connect(&a1, anchor, None, ExpectedCoordinator::AnyNode, host)
            .expect_err("an agent that serves");
    }
    for name in ["", "a/b", "a b", "é", "../node/1"] {
        let request = SigningRequest::new().unwrap().request;
        let issued = authority.issue(&request, &agent(name), &[], now(), now() + HOUR);
        assert_eq!(issued.unwrap_err().code(), "invalid/agent-name");
    }
}

#[test]
fn invalid_signing_requests_are_refused() {
    let authority = authority();
    let good = SigningRequest::new().unwrap().request;
    let half = &good[..good.len() / 2];
    for wrong in
        ["", "-----BEGIN CERTIFICATE REQUEST-----\n-----END CERTIFICATE REQUEST-----", half]
    {
        let issued = authority.issue(wrong, &agent("a"), &[], now(), now() + HOUR);
        assert_eq!(issued.unwrap_err().code(), "invalid/certificate-request");
    }
}

#[test]
fn an_authority_can_be_loaded_from_its_certificate_and_key() {
    let (authority, key) = Authority::random(now()).unwrap();
    let again = Authority::open(authority.certificate(), &key).unwrap();
    let node = identity(&again, &Subject::Node(1));
    let anchor = TrustAnchor::pem(authority.certificate()).unwrap();
    connect(&node, anchor, None, ExpectedCoordinator::AnyNode, "c1").unwrap();
    let certificate = node.certificate();
    let made = certificate.until - HOUR;
    assert!(certificate.renew_at() > made + HOUR / 2 && certificate.renew_at() < made + HOUR);
    assert_eq!(certificate.serial.len(), 32);
}

#[test]
fn identity_files_are_only_readable_by_their_owner() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("tls");
    assert!(files::read(&dir).unwrap().is_none());
    let authority = authority();
    for name in ["a1", "a2"] {
        let made = identity(&authority, &agent(name));
        files::write(&dir, &made).unwrap();
        let read = files::read(&dir).unwrap().unwrap();
        assert_eq!(read.certificate(), made.certificate());
        // An identity that was read from files can be written again, and the key stays in its own
        // file.
        files::write(&dir, &read).unwrap();
    }
    let mode = |name: &str| dir.join(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(""), mode("own.key")), (0o700, 0o600));
    assert!(!std::fs::read_to_string(dir.join("own.crt")).unwrap().contains("PRIVATE"));
    assert!(!format!("{:?}", files::read(&dir).unwrap()).contains("PRIVATE"));
}

#[test]
fn browsers_get_the_public_certificate_and_other_programs_the_one_of_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: String| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name)
    };
    let make = || {
        let made = rcgen::generate_simple_self_signed(["ci.example.com".to_owned()]).unwrap();
        file("key", made.signing_key.serialize_pem());
        file("certificate", made.cert.pem());
        made.cert.der().clone()
    };
    let first = make();
    let (certificate, key) = (dir.path().join("certificate"), dir.path().join("key"));
    let public = Arc::new(PublicCertificate::open(&certificate, &key).unwrap());
    let authority = authority();
    let node = SharedIdentity::new(identity(&authority, &Subject::Node(1)));
    let server_config = Arc::new(server(&node, Some(public.clone())).unwrap());
    // Returns the certificate that the server sends to a client with this host name and these ALPN
    // protocols.
    let shown = |host: &str, protocols: &[&str]| {
        let anchor = TrustAnchor::pem(authority.certificate()).unwrap();
        let mut config = client(anchor, None, ExpectedCoordinator::AnyNode).unwrap();
        config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
        let seen = Arc::new(RecordingVerifier::default());
        config.dangerous().set_certificate_verifier(seen.clone());
        let host = ServerName::try_from(host.to_owned()).unwrap();
        run_handshake(config, server_config.clone(), host).unwrap();
        seen.0.lock().unwrap().clone().unwrap()
    };
    let browser = ["h2", "http/1.1"];
    assert_eq!(shown("ci.example.com", &browser), first);
    assert_eq!(shown("ci.example.com", &[]), first);
    assert_ne!(shown("ci.example.com", &["h2"]), first, "an agent");
    assert_ne!(shown("c1", &browser), first, "another name");
    let second = make();
    public.renew().unwrap();
    assert_eq!(shown("ci.example.com", &browser), second);
    std::fs::write(&key, "no key").unwrap();
    assert_eq!(public.renew().unwrap_err().code(), "invalid/private-key");
    assert_eq!(shown("ci.example.com", &browser), second);
}

/// A certificate verifier that accepts and records every certificate.
#[derive(Debug, Default)]
struct RecordingVerifier(Mutex<Option<CertificateDer<'static>>>);

impl ServerCertVerifier for RecordingVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        *self.0.lock().unwrap() = Some(end_entity.clone().into_owned());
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
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
