//! Checks that Tenon reaches Kubernetes clusters whose address or credentials are unusual. A web
//! server records the requests that `kubectl` sends for `tenon doctor`.

use std::process::{Command, Stdio};

use serde_json::json;
use tenon_tests::{Tenon, binary, finish};

use crate::resolvers::server::{Server, reply};

#[test]
fn requests_keep_the_path_in_the_address_of_a_cluster() {
    const PATH: &str = "/k8s/clusters/c-1";
    let server = Server::start(|_| reply(404, "{}"));
    let tenon = Tenon::host();
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "rancher",
        "clusters": [{"name": "rancher", "cluster": {"server": format!("{}{PATH}", server.url)}}],
        "contexts": [{"name": "rancher", "context": {"cluster": "rancher"}}],
    });
    let file = tenon.file("kubeconfig", &kubeconfig.to_string());
    let output = tenon.with_env("KUBECONFIG", file.to_str().unwrap()).tenon(&["doctor"]);
    let paths: Vec<String> = server.asked().into_iter().map(|request| request.path).collect();
    assert!(!paths.is_empty(), "{}", output.stdout);
    assert!(paths.iter().all(|path| path.starts_with(PATH)), "{paths:?}");
}

#[test]
fn doctor_uses_the_service_account_in_a_pod_without_a_kubeconfig() {
    let server = Server::with_tls(|_| reply(404, "{}"));
    let (_, port) = server.url.rsplit_once(':').unwrap();
    let tenon = Tenon::host();
    tenon.file("account/token", "token-of-the-pod");
    tenon.file("account/namespace", "builds");
    tenon.file("account/ca.crt", &server.certificate);
    let script = "mount -t tmpfs run /var/run; mkdir -p /var/run/secrets/kubernetes.io; \
                  cp -r account /var/run/secrets/kubernetes.io/serviceaccount; exec \"$0\" doctor";
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", script]).arg(binary()).current_dir(tenon.dir());
    command.env_remove("KUBECONFIG").env("HOME", tenon.dir());
    command.env("TENON_STATE_DIR", tenon.state_dir());
    command.env("KUBERNETES_SERVICE_HOST", "localhost").env("KUBERNETES_SERVICE_PORT", port);
    let output = finish(command.stdout(Stdio::piped()).spawn().unwrap());
    let requests = server.asked();
    assert!(!requests.is_empty(), "{}", output.stdout);
    for request in requests {
        assert_eq!(request.header("authorization"), "Bearer token-of-the-pod");
    }
}
