//! Tests the protection against requests that web pages of other sites make browsers send.

use super::*;

const MANIFEST: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: one}\nspec:\n  \
    taskSpec:\n    steps: [{name: s, image: busybox, script: 'true'}]\n";

/// Submits a run with the given headers. `host` is the value of the header `Host`.
async fn start_run(server: &Server, host: &str, headers: &str) -> Response {
    let request = format!(
        "POST /v1/runs HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\ncontent-length: {}\r\n\
         {headers}\r\n{MANIFEST}",
        MANIFEST.len()
    );
    parse(server.raw(request.as_bytes()).await.as_bytes())
}

#[tokio::test]
async fn pages_of_other_sites_cannot_start_runs() {
    let server = Server::start(Limits::default()).await;
    let own = server.address.to_string();
    let yaml = "content-type: application/yaml\r\n";
    for (host, headers, refused) in [
        (&*own, format!("{yaml}sec-fetch-site: cross-site\r\n"), "denied/cross-site"),
        // Another port of the same machine is a different site.
        (&own, format!("{yaml}sec-fetch-site: same-site\r\n"), "denied/cross-site"),
        (&own, format!("{yaml}origin: http://evil.example\r\n"), "denied/cross-site"),
        (&own, format!("{yaml}origin: http://127.0.0.1:1\r\n"), "denied/cross-site"),
        (&own, format!("{yaml}origin: null\r\n"), "denied/cross-site"),
        (&own, format!("{yaml}origin: \u{e9}\r\n"), "denied/cross-site"),
        // The attacker's domain resolves to this machine (DNS rebinding).
        ("evil.example:7070", yaml.to_owned(), "denied/host"),
        ("evil.example", format!("{yaml}sec-fetch-site: same-origin\r\n"), "denied/host"),
        // Browsers let any web page send requests with these content types.
        (&own, String::new(), "unsupported/media-type"),
        (&own, "content-type: text/plain\r\n".to_owned(), "unsupported/media-type"),
    ] {
        let answer = start_run(&server, host, &headers).await;
        assert_eq!(answer.fault().1, refused, "{host} {headers}");
        assert!(answer.json()["hint"].as_str().is_some_and(|hint| !hint.is_empty()), "{answer:?}");
    }
    assert_eq!(server.count_runs(), 0);
    server.stop().await;
}

#[tokio::test]
async fn programs_and_own_pages_can_start_runs() {
    let server = Server::start(Limits::default()).await;
    let own = server.address.to_string();
    let port = server.address.port();
    let yaml = "content-type: application/yaml\r\n";
    for (host, headers) in [
        (&*own, yaml.to_owned()),
        (&format!("localhost:{port}"), yaml.to_owned()),
        (&format!("[::1]:{port}"), yaml.to_owned()),
        // Services in Compose files have such names.
        ("c1:7070", yaml.to_owned()),
        ("ci.example.com", yaml.to_owned()),
        (&own, format!("{yaml}origin: http://{own}\r\nsec-fetch-site: same-origin\r\n")),
        (&own, format!("{yaml}origin: http://{own}\r\n")),
        ("CI.example.com", format!("{yaml}origin: http://ci.example.com:80\r\n")),
    ] {
        let answer = start_run(&server, host, &headers).await;
        assert_eq!(answer.status, 201, "{host} {headers}: {answer:?}");
    }
    // Web pages of any site may send requests that change nothing.
    let answer = server.ask("GET", "/v1/runs", "sec-fetch-site: cross-site\r\n", "").await;
    assert_eq!(answer.json()["runs"].as_array().map(Vec::len), Some(8));
    server.stop().await;
}

#[tokio::test]
async fn an_unknown_host_name_only_reaches_the_probes() {
    let server = Server::start(Limits::default()).await;
    for (host, path, status) in [
        ("evil.example:7070", "/v1/runs", 403),
        ("evil.example", "/api/v1/namespaces/default/configmaps", 403),
        ("a{b}.evil.example", "/v1/runs", 403),
        ("evil.example", "/healthz", 200),
        ("ci.example.com", "/v1/runs", 200),
    ] {
        let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        let answer = parse(server.raw(request.as_bytes()).await.as_bytes());
        assert_eq!(answer.status, status, "{host}{path}: {answer:?}");
    }
    server.stop().await;
}
