//! Tests of `resolver: bundles`, with a real registry and with a mock that has the features of
//! large registries.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tenon_tests::Tenon;

use super::server::{Reply, Server, reply};
use super::{TASK, task_run, tenon};

const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

pub fn digest(bytes: &[u8]) -> String {
    let mut sum =
        Command::new("sha256sum").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    sum.stdin.take().unwrap().write_all(bytes).unwrap();
    let output = sum.wait_with_output().unwrap().stdout;
    format!("sha256:{}", String::from_utf8_lossy(&output[..64]))
}

/// Returns a bundle layer in the format of `tkn`.
pub fn layer(tenon: &Tenon, content: &str) -> Vec<u8> {
    tenon.file("hello", content);
    let packed = Command::new("tar").args(["-czf", "-", "hello"]).current_dir(tenon.dir()).output();
    packed.unwrap().stdout
}

pub fn entry(name: &str, layer: &[u8]) -> Value {
    let annotations = json!({
        "dev.tekton.image.name": name,
        "dev.tekton.image.kind": "task",
        "dev.tekton.image.apiVersion": "v1",
    });
    json!({"mediaType": LAYER, "size": layer.len(), "digest": digest(layer), "annotations": annotations})
}

pub fn manifest(layers: &[Value]) -> Vec<u8> {
    let config = json!({"mediaType": "application/vnd.oci.image.config.v1+json", "size": 2, "digest": digest(b"{}")});
    json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers})
        .to_string()
        .into()
}

/// Sends a request to a registry, and returns the headers of the response.
fn send(address: &str, method: &str, path: &str, kind: &str, body: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let length = body.len();
    write!(stream, "{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n").unwrap();
    stream.write_all(body).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let head = answer.split("\r\n\r\n").next().unwrap().to_owned();
    assert!(head.starts_with("HTTP/1.1 20"), "{method} {path}: {answer}");
    head
}

fn push(address: &str, repository: &str, blobs: &[&[u8]], manifest: &[u8]) {
    for blob in blobs {
        let head = send(address, "POST", &format!("/v2/{repository}/blobs/uploads/"), "", b"");
        let upload = head.lines().find_map(|line| line.strip_prefix("Location: ")).unwrap();
        let path = &upload[upload.find("/v2/").unwrap()..];
        let path = format!("{path}&digest={}", digest(blob));
        send(address, "PUT", &path, "application/octet-stream", blob);
    }
    send(address, "PUT", &format!("/v2/{repository}/manifests/1.0"), MANIFEST, manifest);
}

#[test]
fn a_bundle_of_a_real_registry() {
    let address =
        std::env::var("TENON_TEST_REGISTRY").expect("`cargo xtask test --system` sets it");
    let tenon = tenon();
    let layer = layer(&tenon, TASK);
    let manifest = manifest(&[entry("hello", &layer)]);
    push(&address, "resolvers/tasks", &[b"{}", &layer], &manifest);
    let digest = digest(&manifest);
    for bundle in
        [format!("{address}/resolvers/tasks:1.0"), format!("{address}/resolvers/tasks@{digest}")]
    {
        let params = json!({"bundle": bundle, "name": "hello", "kind": "task"});
        let said = tenon.run(&task_run("bundles", &params), &["-o", "yaml"]).expect(0);
        assert!(said.stdout.contains(digest.strip_prefix("sha256:").unwrap()), "{}", said.stdout);
        assert!(said.stdout.contains("entryPoint: hello"), "{}", said.stdout);
    }
    let params = json!({"bundle": format!("{address}/resolvers/tasks:2.0"), "name": "hello"});
    let said = tenon.run(&task_run("bundles", &params), &[]).expect(4);
    assert!(said.stderr.contains("could not find image"), "{}", said.stderr);
}

/// Large registries require a sign-in, limit the request rate, return an index, and redirect blobs
/// to another host.
#[test]
fn a_registry_with_all_that_large_ones_do() {
    let tenon = tenon();
    let layer = layer(&tenon, TASK);
    let big = layer_of_noise(&tenon);
    let image =
        manifest(&[entry("hello", &layer), entry("big", &big), entry("wrong", b"not this")]);
    let index = json!({"schemaVersion": 2, "manifests": [
        {"digest": digest(b"arm"), "platform": {"os": "linux", "architecture": "arm64"}},
        {"digest": digest(&image), "platform": {"os": "linux", "architecture": "amd64"}},
    ]})
    .to_string();
    let image_digest = digest(&image);
    let store = Server::start(move |_| reply(200, layer.clone()));
    let blobs = store.url.clone();
    let busy = AtomicUsize::new(0);
    let server = Server::start(move |question| {
        let token = |name: &str| -> Reply {
            let host = question.header("host");
            let challenge = format!("Bearer realm=\"http://{host}/token\",service=\"{name}\"");
            reply(401, "").header("www-authenticate", &challenge)
        };
        match question.path.as_str() {
            "/token" if question.header("authorization") == "Basic bWU6cHc=" => {
                assert_eq!(question.query, "scope=repository%3At%3Apull&service=r");
                reply(200, r#"{"access_token": "pass"}"#)
            }
            "/token" => reply(401, ""),
            _ if question.header("authorization") != "Bearer pass" => token("r"),
            "/v2/t/manifests/1.0" if busy.fetch_add(1, Ordering::Relaxed) == 0 => {
                reply(429, "").header("retry-after", "0")
            }
            "/v2/t/manifests/1.0" => reply(200, index.clone()),
            path if path.ends_with(&image_digest) => reply(200, image.clone()),
            path if path.starts_with("/v2/t/blobs/") => reply(307, "").header("location", &blobs),
            _ => reply(404, "{}"),
        }
    });
    let address = server.address();
    let secret = |password: &str| {
        let config =
            json!({"auths": {address: {"username": "me", "password": password}}}).to_string();
        let config = json!({".dockerconfigjson": config});
        format!(
            "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: pull}}\ntype: kubernetes.io/dockerconfigjson\nstringData: {config}\n"
        )
    };
    let run = |name: &str, password: &str| {
        let params = json!({"bundle": format!("{address}/t:1.0"), "name": name, "secret": "pull"});
        tenon.run(&(task_run("bundles", &params) + &secret(password)), &["-o", "yaml"])
    };
    let said = run("hello", "pw").expect(0);
    assert!(said.stdout.contains(&format!("uri: \"{address}/t\"")), "{}", said.stdout);
    assert!(store.asked().iter().all(|question| question.header("authorization").is_empty()));
    assert_eq!(store.asked().len(), 1);
    for (name, password, message) in [
        ("hello", "other", "signing in failed"),
        ("none", "pw", "could not find object in image with kind: task and name: none"),
        ("big", "pw", "exceeds maximum allowed size"),
        ("wrong", "pw", "SHA mismatch"),
    ] {
        let said = run(name, password).expect(4);
        assert!(said.stderr.contains(message), "{name}: {}", said.stderr);
    }
}

#[test]
fn a_huge_manifest_is_refused() {
    let server = Server::start(|_| reply(200, manifest(&vec![json!({}); 400_000])));
    let params = json!({"bundle": format!("{}/t:1.0", server.address()), "name": "hello"});
    let refused = tenon().run(&task_run("bundles", &params), &[]).expect(4);
    assert!(refused.stderr.contains("1048576"), "{refused:?}");
}

/// Returns a layer of 3 MB that cannot be compressed.
fn layer_of_noise(tenon: &Tenon) -> Vec<u8> {
    let mut state = 1_u32;
    let noise = (0..3_000_000).map(|_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        char::from(b'!' + u8::try_from((state >> 24) % 90).unwrap())
    });
    layer(tenon, &noise.collect::<String>())
}

#[test]
fn the_target_of_a_redirect_cannot_ask_for_the_password_of_the_registry() {
    let target = Server::start(|request| {
        let challenge = format!("Bearer realm=\"http://{}/token\"", request.header("host"));
        reply(401, "").header("www-authenticate", &challenge)
    });
    let location = format!("{}/manifest", target.url);
    let registry = Server::start(move |_| reply(307, "").header("location", &location));
    let address = registry.address();
    let config = json!({"auths": {address: {"username": "me", "password": "pw"}}});
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "pull"},
        "type": "kubernetes.io/dockerconfigjson",
        "stringData": {".dockerconfigjson": config.to_string()},
    });
    let params = json!({"bundle": format!("{address}/t:1.0"), "name": "hello", "secret": "pull"});
    let yaml = format!("{}---\n{secret}\n", task_run("bundles", &params));
    assert!(tenon().run(&yaml, &[]).expect(4).stderr.contains("401"));
    let requests = target.asked();
    assert_eq!(requests.len(), 1, "{requests:?}");
    assert_eq!(requests[0].header("authorization"), "");
}
