//! Tests of the client with servers on this machine.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread::JoinHandle;

use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::{AllowedHosts, Client, Error, Options, RedirectPolicy, Request, Url};

/// Starts a server that sends one of the responses to each connection, and returns the received
/// requests at the end.
fn server(answers: &[&str]) -> (Url, JoinHandle<Vec<String>>) {
    let answers: Vec<String> = answers.iter().map(|answer| (*answer).to_owned()).collect();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = Url::parse(&format!("http://{}/a?b=c", listener.local_addr().unwrap())).unwrap();
    let serve = move || {
        let one = |answer| answer_to(listener.accept().unwrap().0, answer);
        answers.iter().map(|answer| one(answer)).collect()
    };
    (url, std::thread::spawn(serve))
}

fn answer_to(mut connection: impl Read + Write, answer: &str) -> String {
    let mut asked = Vec::new();
    let mut part = [0; 4096];
    while !asked.windows(4).any(|end| end == b"\r\n\r\n") {
        let read = connection.read(&mut part).unwrap();
        assert!(read > 0, "nothing was asked");
        asked.extend_from_slice(&part[..read]);
    }
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((answer, ""));
    let length = body.len();
    let answer =
        format!("HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    // The client can close the connection before it has received everything.
    let _ = connection.write_all(answer.as_bytes()).and_then(|()| connection.flush());
    String::from_utf8(asked).unwrap()
}

#[tokio::test]
async fn responses_within_the_limits_are_returned() {
    let client = Client::new(&Options::default()).unwrap();
    let long = "200 OK\r\nx-kind: a\r\n\r\n0123456789";
    let (url, asked) =
        server(&["503 Busy\r\nretry-after: 0", long, long, "302 Found\r\nlocation: /b"]);
    let server = crate::server_of(&url);
    let answer = client.send_patiently(Request::get(url.clone()).header("x-a", "b")).await.unwrap();
    assert!(answer.is_success() && answer.header("x-kind") == Some("a"));
    assert_eq!(answer.text(), "0123456789");
    let small = Request { largest: 4, ..Request::get(url.clone()) };
    let cut = client.send(Request { cut: true, ..small.clone() }).await.unwrap();
    assert_eq!(cut.text(), "0123");
    assert_eq!(client.send(small.clone()).await.unwrap().status, 302);
    let asked = asked.join().unwrap();
    assert!(asked[1].starts_with("GET /a?b=c HTTP/1.1\r\n") && asked[1].contains("x-a: b\r\n"));

    let gone = client.send(small.header("x-token", "secret")).await.unwrap_err().to_string();
    assert!(
        gone.starts_with(&format!("cannot reach {server}: ")) && !gone.contains("b=c"),
        "{gone}"
    );
    for wrong in [Request::new("G T", url.clone()), Request::get(url).header("a b", "")] {
        assert!(matches!(client.send(wrong).await, Err(Error::Invalid(_))));
    }
}

/// Starts a server that sends a response and then waits until the client closes the connection.
fn hanging_server(answer: String) -> Url {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = Url::parse(&format!("http://{}/", listener.local_addr().unwrap())).unwrap();
    std::thread::spawn(move || {
        let (mut connection, _) = listener.accept().unwrap();
        let _ = connection.read(&mut [0; 4096]);
        let _ = connection.write_all(answer.as_bytes());
        let _ = std::io::copy(&mut connection, &mut std::io::sink());
    });
    url
}

#[tokio::test]
async fn invalid_and_incomplete_responses_do_not_block_the_client() {
    let client = Client::new(&Options::default()).unwrap();
    let much = "x".repeat(8 << 20);
    let ask = async |answer: &str, largest, cut| {
        let request =
            Request { largest, cut, ..Request::post(hanging_server(answer.to_owned()), "{}") };
        client.send(request).await.map(|answer| (answer.status, answer.body.len()))
    };
    // If only the status is needed, an invalid body has no effect.
    for rest in
        ["\r\n", "content-length: 999999999999\r\n\r\nx", "transfer-encoding: chunked\r\n\r\n"]
    {
        assert_eq!(ask(&format!("HTTP/1.1 200 OK\r\n{rest}"), 0, true).await, Ok((200, 0)));
    }
    let long = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{much}", much.len());
    assert_eq!(ask(&long, 1 << 10, true).await, Ok((200, 1 << 10)));
    assert!(matches!(ask(&long, 1 << 10, false).await, Err(Error::TooLarge { .. })));
    for none in ["lol\r\n\r\n", &format!("HTTP/1.1 200 OK\r\nx-long: {much}\r\n\r\n")] {
        assert!(matches!(ask(none, 1 << 10, false).await, Err(Error::Unreachable { .. })));
    }
    let within = std::time::Duration::from_millis(100);
    let hangs =
        client.send(Request { within, ..Request::get(hanging_server(String::new())) }).await;
    assert!(hangs.unwrap_err().to_string().ends_with("no answer within 0.1 s"));
}

#[tokio::test]
async fn another_server_gets_no_credentials() {
    let client = Client::new(&Options::default()).unwrap();
    let (second, at_second) = server(&["200 OK\r\n\r\nthere"]);
    let to_second = format!("301 Moved\r\nlocation: {second}");
    let (first, at_first) = server(&["302 Found\r\nlocation: /next", &to_second, &to_second]);
    let request = Request::get(first).header("authorization", "Bearer t").header("accept", "a/b");
    let follow = Request { redirects: RedirectPolicy::Follow, ..request.clone() };
    assert_eq!(client.send(follow).await.unwrap().text(), "there");
    let same = Request { redirects: RedirectPolicy::SameServer, ..request };
    assert_eq!(client.send(same).await.unwrap().status, 301);
    assert!(at_first.join().unwrap().iter().all(|asked| asked.contains("Bearer t")));
    let asked = at_second.join().unwrap().remove(0);
    assert!(asked.contains("accept: a/b") && !asked.contains("Bearer"), "{asked}");
}

#[tokio::test]
async fn internal_hosts_must_be_allowed() {
    let (url, asked) = server(&["200 OK"]);
    let only = |hosts| Options { inside: AllowedHosts::Only(hosts), ..Options::default() };
    let strict = Client::new(&only(Vec::new())).unwrap();
    let refused = strict.send(Request::get(url.clone())).await.unwrap_err();
    assert_eq!(refused, Error::NotAllowed { host: crate::server_of(&url) });
    let named = Client::new(&only(vec![crate::server_of(&url).parse().unwrap()])).unwrap();
    assert_eq!(named.send(Request::get(url)).await.unwrap().status, 200);
    assert_eq!(asked.join().unwrap().len(), 1);
}

/// Starts a TLS server with a self-signed certificate. Returns its URL and the certificate.
fn tls_server(params: &rcgen::CertificateParams) -> (Url, Vec<u8>) {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der());
    let provider = Arc::new(crate::setup::crypto_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into())
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = Url::parse(&format!("https://{}/", listener.local_addr().unwrap())).unwrap();
    let config = Arc::new(config);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            // The handshake fails if the client does not trust the certificate.
            if connection.complete_io(&mut stream).is_ok() {
                answer_to(StreamOwned::new(connection, stream), "200 OK");
            }
        }
    });
    (url, certificate.pem().into_bytes())
}

#[tokio::test]
async fn additional_ca_certificates_are_accepted() {
    for is_ca in [rcgen::IsCa::NoCa, rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained)] {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = is_ca;
        let (url, certificate) = tls_server(&params);
        let distrustful = Client::new(&Options::default()).unwrap();
        let error = distrustful.send(Request::get(url.clone())).await.unwrap_err();
        assert!(
            matches!(error, Error::Unreachable { is_permanent: true, is_certificate: true, .. }),
            "{error:?}"
        );
        assert!(error.to_string().contains("SSL_CERT_FILE"), "{error}");
        let options = Options { authorities: vec![certificate], ..Options::default() };
        let client = Client::new(&options).unwrap();
        assert_eq!(client.send(Request::get(url)).await.unwrap().status, 200);
    }
    let none = Options { authorities: vec![b"none".to_vec()], ..Options::default() };
    assert!(Client::new(&none).is_err());
}

#[tokio::test]
async fn verification_is_only_skipped_for_the_server_of_the_settings() {
    let (url, _) = tls_server(&rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap());
    let mut tls = crate::TlsSettings::default();
    tls.skips_verification = true;
    let client = Client::new(&Options::default()).unwrap();
    let trusting = client.with_tls(&url, tls.clone());
    assert_eq!(trusting.send(Request::get(url.clone())).await.unwrap().status, 200);
    for other in ["https://registry.test/", "https://127.0.0.1:1/"] {
        let for_other_server = client.with_tls(&Url::parse(other).unwrap(), tls.clone());
        let error = for_other_server.send(Request::get(url.clone())).await.unwrap_err();
        assert!(matches!(error, Error::Unreachable { is_certificate: true, .. }), "{error:?}");
    }
}

#[tokio::test]
async fn a_trusted_self_signed_certificate_must_be_valid_for_the_host_and_the_date() {
    for (host, last_year, problem) in
        [("other.example", 4000, "not valid for name"), ("127.0.0.1", 2000, "expired")]
    {
        let mut params = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let (url, certificate) = tls_server(&params);
        let options = Options { authorities: vec![certificate], ..Options::default() };
        let error = Client::new(&options).unwrap().send(Request::get(url)).await.unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
}

#[test]
fn an_unknown_host_is_a_permanent_error_and_a_refused_connection_is_not() {
    let url = Url::parse("https://certificates.example/").unwrap();
    for (why, expected) in [
        ("Connection refused (os error 111)", false),
        ("failed to lookup address information: Temporary failure in name resolution", false),
        ("failed to lookup address information: Name or service not known", true),
    ] {
        let error = Error::unreachable(&url, &std::io::Error::other(why));
        assert!(
            matches!(error, Error::Unreachable { is_permanent, .. } if is_permanent == expected)
        );
        assert_eq!(error.to_string(), format!("cannot reach certificates.example: {why}"));
    }
}
