//! Tests of `tenon cluster kubeconfig`, which configures Kubernetes clients for a cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::process::Process;
use tenon_tests::{Tenon, finish, wait_until};

#[test]
fn kubectl_finds_a_secured_cluster_and_keeps_the_others() {
    let tenon = Tenon::host();
    let start =
        ["coordinator", "--bootstrap", "--tls", "--listen", "127.0.0.1:0", "--data-dir", "c1"];
    let node =
        Process::listening(tenon.command(&start), "c1", &tenon.dir().join("c1.log")).unwrap();
    let token_file = tenon.dir().join("c1/admin.token");
    wait_until("the first token", || token_file.exists());
    let admin = fs::read_to_string(token_file).unwrap().trim().to_owned();
    let config = tenon.dir().join("kube/config");
    let ask = |token: &str, args: &[&str]| {
        let mut command = tenon.command(args);
        command.env("TENON_SERVER", &node.url).env("TENON_TOKEN", token).env("KUBECONFIG", &config);
        finish(command.spawn().unwrap())
    };

    let create = ["tokens", "create", "ci", "--role", "viewer", "--namespace", "web"];
    let viewer = ask(&admin, &create).expect(0).stdout.trim().to_owned();
    let shown = ask(&viewer, &["cluster", "kubeconfig", "-o", "json"]).expect(0).stdout;
    let shown: Value = serde_json::from_str(&shown).unwrap();
    let cluster = &shown["clusters"][0]["cluster"];
    assert_eq!(cluster["server"], node.url);
    assert_eq!(cluster["tls-server-name"], "coordinator.tenon.internal");
    assert!(cluster["certificate-authority-data"].as_str().unwrap().starts_with("LS0tLS1CRUdJTi"));
    assert_eq!(shown["users"][0]["user"]["token"], viewer);
    assert_eq!(shown["contexts"][0]["context"]["namespace"], "web");

    fs::create_dir(config.parent().unwrap()).unwrap();
    fs::write(&config, "# mine\napiVersion: v1\nkind: Config\ncurrent-context: a\nclusters: []\n")
        .unwrap();
    let merge = ["cluster", "kubeconfig", "--merge", "--name"];
    ask(&viewer, &[&merge[..], &["web"]].concat()).expect(0);
    ask(&admin, &[&merge[..], &["all"]].concat()).expect(0);
    let written = fs::read_to_string(&config).unwrap();
    assert!(
        written.starts_with("# mine\n") && written.contains("current-context: a\n"),
        "{written}"
    );
    assert_eq!(fs::metadata(&config).unwrap().permissions().mode() & 0o777, 0o600);

    let kubectl = |context: &str, args: &[&str]| {
        let mut command = Command::new("kubectl");
        command.args(["--context", context]).args(args);
        command.env("KUBECONFIG", &config).env("HOME", tenon.dir());
        command.output()
    };
    let all = kubectl("all", &["get", "pipelineruns"])
        .expect("`cargo xtask test --system` installs kubectl");
    assert!(all.status.success(), "{all:?}");
    let may = kubectl("web", &["auth", "can-i", "create", "pipelineruns"]).unwrap();
    assert!(may.stdout.starts_with(b"no"), "{may:?}");
}

#[test]
fn each_coordinator_has_a_context() {
    let mut fleet = Fleet::start(3);
    let config = fleet.json(&["cluster", "kubeconfig"]);
    let contexts = config["contexts"].as_array().unwrap().iter();
    let contexts: Vec<&str> = contexts.map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!(contexts, ["tenon", "tenon-c1", "tenon-c2", "tenon-c3"]);
    let servers = config["clusters"].as_array().unwrap().iter();
    let servers: Vec<&str> = servers.map(|it| it["cluster"]["server"].as_str().unwrap()).collect();
    let urls: Vec<&str> = fleet.coordinators.iter().map(|node| node.url.as_str()).collect();
    assert_eq!(servers, [&urls[..1], &urls].concat());

    // After the failure of the first coordinator, the others still answer.
    let file = fleet.tenon.file("config", &config.to_string());
    fleet.coordinators[0].kill();
    let list = |context: &str| {
        let mut command = Command::new("kubectl");
        command.args(["--context", context, "get", "pipelineruns"]);
        command.env("KUBECONFIG", &file).env("HOME", fleet.tenon.dir());
        command.output()
    };
    if list("tenon-c2").is_ok() {
        wait_until("a new leader", || list("tenon-c2").unwrap().status.success());
    }
}
