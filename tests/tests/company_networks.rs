//! Private CAs in steps and in Tenon's own connections, and the logins of Podman.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tenon_tests::Tenon;
use tenon_tests::docker::Daemon;

use crate::support::tls::Tls;

fn variable(name: &str) -> String {
    std::env::var(name)
        .unwrap_or_else(|_| panic!("{name} is not set; use `cargo xtask test --system`"))
}

fn task_run(spec: &Value) -> String {
    let metadata = json!({"name": "t"});
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata,
           "spec": {"taskSpec": spec}})
    .to_string()
}

fn native_step(name: &str, url: &str) -> String {
    let mut params = vec![json!({"name": "url", "value": url})];
    params.extend((name == "git-clone").then(|| json!({"name": "path", "value": "app"})));
    let reference = json!({"resolver": "native", "params": [{"name": "name", "value": name}]});
    task_run(&json!({"steps": [{"name": "s", "ref": reference, "params": params}]}))
}

fn trusting(tenon: Tenon, pem: &str) -> Tenon {
    let file = tenon.file("company.pem", pem);
    tenon.with_env("SSL_CERT_FILE", file.to_str().unwrap())
}

#[test]
fn steps_and_sidecars_get_the_ca_but_not_its_key() {
    let ca = rcgen::generate_simple_self_signed(["company".to_owned()]).unwrap();
    let pem = ca.cert.pem();
    let check = format!(
        r#"for file in "$SSL_CERT_FILE" "$REQUESTS_CA_BUNDLE" "$NODE_EXTRA_CA_CERTS"; do
             grep -qF '{}' "$file"
           done
           if grep -qs 'PRIVATE KEY' /tekton/.spec/*; then exit 1; fi"#,
        pem.lines().nth(2).unwrap()
    );
    let mounts = json!([{"name": "shared", "mountPath": "/shared"}]);
    let locked = json!({"runAsUser": 1000, "readOnlyRootFilesystem": true});
    let spec = json!({
        "volumes": [{"name": "shared", "emptyDir": {}}],
        "sidecars": [{"name": "side", "image": "busybox", "volumeMounts": mounts,
                      "script": format!("{check}\ntouch /shared/checked; sleep 600")}],
        "steps": [
            {"name": "locked", "image": "busybox", "securityContext": locked, "script": check},
            {"name": "own", "image": "busybox", "volumeMounts": mounts, "timeout": "2m",
             "env": [{"name": "SSL_CERT_FILE", "value": "/own"}],
             "script": "until [ -e /shared/checked ]; do sleep 0.1; done; [ $SSL_CERT_FILE = /own ]"},
        ],
    });
    let base = tempfile::tempdir().unwrap();
    let options = ["--host=tcp://127.0.0.1:2375", "--tls=false"];
    let daemon = Daemon::start_with(&options, &[base.path(), "/dev/shm".as_ref()]);
    daemon.copy_image("busybox");
    for tenon in [Tenon::docker(), Tenon::far(base.path(), &daemon), Tenon::containers()] {
        let tenon = trusting(tenon, &(ca.signing_key.serialize_pem() + &pem));
        tenon.run(&task_run(&spec), &[]).expect(0);
    }
}

#[test]
fn the_store_of_an_image_is_extended_but_one_in_a_volume_is_not() {
    let [company, own] = ["company", "image"]
        .map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap().cert.pem());
    let tenon = trusting(Tenon::containers().allowing_its_directory(), &company);
    let images = tenon.dir().join("images");
    let tenon = tenon.with_env("TENON_IMAGES_DIR", images.to_str().unwrap());
    let store = tenon.file("root/etc/ssl/certs/ca-certificates.crt", &own);
    let build = r#"id=$(docker create busybox); docker export -o layer.tar $id; docker rm $id
        mkdir -p root/usr/local/share; tar -C root -rf layer.tar etc usr
        sum=$(sha256sum layer.tar | cut -c 1-64)
        echo '{"rootfs": {"diff_ids": ["sha256:'$sum'"]}}' > config.json
        echo '[{"Config": "config.json", "RepoTags": ["app:1"], "Layers": ["layer.tar"]}]' > manifest.json
        tar -cf image.tar manifest.json config.json layer.tar"#;
    let built = Command::new("sh").args(["-ec", build]).current_dir(tenon.dir()).output().unwrap();
    assert!(built.status.success(), "{built:?}");
    tenon.tenon(&["images", "load", "image.tar"]).expect(0);

    let has =
        |pem: &str, file: &str| format!("grep -qF '{}' {file}\n", pem.lines().nth(2).unwrap());
    let has_both = |file: &str| has(&company, file) + &has(&own, file);
    let in_image = has_both("/etc/ssl/certs/ca-certificates.crt")
        + &has(&company, "/usr/local/share/ca-certificates/*");
    let spec = json!({
        "volumes": [{"name": "certs", "hostPath": {"path": store.parent().unwrap()}}],
        "stepTemplate": {"image": "app:1", "imagePullPolicy": "Never"},
        "steps": [
            {"name": "root", "script": in_image},
            {"name": "user", "securityContext": {"runAsUser": 1000},
             "script": has_both("$GIT_SSL_CAINFO")},
            {"name": "volume", "volumeMounts": [{"name": "certs", "mountPath": "/etc/ssl/certs"}],
             "script": has_both("$SSL_CERT_FILE")},
        ],
    });
    tenon.run(&task_run(&spec), &[]).expect(0);
    assert_eq!(std::fs::read_to_string(store).unwrap(), own);
}

#[test]
fn native_steps_trust_the_ca_of_the_machine_and_name_the_setting_otherwise() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("https://localhost:{}/app", listener.local_addr().unwrap().port());
    let (listener, certificate) = Tls::new(listener, &["http/1.1"]);
    runtime.spawn(axum::serve(listener, axum::Router::new()).into_future());
    // The server responds with 404 to every request, which proves that the handshake has succeeded.
    for (step, code) in [("http", "(step/http-status)"), ("git-clone", "(step/missing)")] {
        let yaml = native_step(step, &url);
        let output = Tenon::host().run(&yaml, &[]).expect(5).stdout;
        assert!(output.contains("SSL_CERT_FILE") && !output.contains("trying again"), "{output}");
        let output = trusting(Tenon::host(), &certificate).run(&yaml, &[]).expect(5).stdout;
        assert!(output.contains(code), "{output}");
    }
}

#[test]
fn git_clone_refuses_other_transports_at_once() {
    let output = Tenon::host().run(&native_step("git-clone", "git://127.0.0.1:1/app"), &[]);
    let output = output.expect(5).stdout;
    assert!(output.contains("https, http, ssh or file (step/config)"), "{output}");
    assert!(!output.contains("trying again"), "{output}");
}

#[test]
fn a_registry_is_reached_with_the_certificates_in_certs_d() {
    let tenon = Tenon::host();
    // As in the registry's manual, the server's certificate is self-signed and marked as a CA.
    for (name, is_ca) in [("server", true), ("client", false)] {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        if is_ca {
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        }
        let key = rcgen::KeyPair::generate().unwrap();
        tenon.file(&format!("{name}.crt"), &params.self_signed(&key).unwrap().pem());
        tenon.file(&format!("{name}.key"), &key.serialize_pem());
    }
    let tls =
        json!({"certificate": "server.crt", "key": "server.key", "clientcas": ["client.crt"]});
    let config = json!({"version": 0.1, "log": {"level": "info"}, "storage": {"inmemory": {}},
                        "http": {"addr": "127.0.0.1:0", "tls": tls}});
    tenon.file("registry.yml", &config.to_string());
    let program = variable("TENON_TEST_REGISTRY_PROGRAM");
    let mut serve = Command::new("timeout");
    serve.args(["300", &program, "serve", "registry.yml"]).current_dir(tenon.dir());
    let mut registry = serve.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(registry.stderr.take().unwrap()).lines().map_while(Result::ok);
    let address = log.find_map(|line| {
        Some(line.split_once("listening on ")?.1.split([',', '"']).next()?.to_owned())
    });
    let address = address.expect("docker-registry starts");
    let install = |from: &str, to: &str| {
        let content = std::fs::read_to_string(tenon.dir().join(from)).unwrap();
        tenon.file(&format!("config/containers/certs.d/{address}/{to}"), &content);
    };
    let pull = || tenon.tenon(&["images", "pull", &format!("{address}/app:1")]).stderr;
    let untrusted = pull();
    install("server.crt", "ca.crt");
    install("client.crt", "client.cert");
    install("client.key", "client.key");
    let trusted = pull();
    tenon_tests::signal(registry.id(), rustix::process::Signal::TERM);
    registry.wait().unwrap();
    assert!(untrusted.contains("SSL_CERT_FILE") && untrusted.contains("certs.d"), "{untrusted}");
    assert!(trusted.contains("[image/not-found]") && trusted.contains("404"), "{trusted}");
}

#[test]
fn a_failed_credential_helper_is_named_and_a_login_of_podman_is_used() {
    let registry = variable("TENON_TEST_REGISTRY_GUARDED");
    let tenon = Tenon::host();
    let directory = tenon.dir().display().to_string();
    let tenon = tenon
        .with_env("DOCKER_CONFIG", &directory)
        .with_env("XDG_RUNTIME_DIR", &directory)
        .with_env("PATH", &format!("{directory}:{}", variable("PATH")))
        // Registries on this machine are reached without the proxy.
        .with_env("HTTP_PROXY", "http://127.0.0.1:1");
    let helper = tenon.file("docker-credential-cloud", "#!/bin/sh\necho expired >&2; exit 1\n");
    std::fs::set_permissions(helper, std::fs::Permissions::from_mode(0o755)).unwrap();
    tenon.file("config.json", &json!({"credsStore": "cloud"}).to_string());
    let image = format!("{registry}/tenon/busybox:1");
    let denied = tenon.tenon(&["images", "pull", &image]).expect(3).stderr;
    assert!(denied.contains("docker-credential-cloud failed: expired"), "{denied}");

    let login = json!({"username": variable("TENON_TEST_REGISTRY_USER"),
                       "password": variable("TENON_TEST_REGISTRY_PASSWORD")});
    tenon.file("containers/auth.json", &json!({"auths": {&registry: login}}).to_string());
    tenon.tenon(&["images", "pull", &image]).expect(0);
}
