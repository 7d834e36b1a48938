//! Tests of machines that join a cluster, or that return after losing their data.

use std::fs;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::process::Process;
use tenon_tests::{Tenon, finish, process, wait_until};

/// A secured cluster of one node.
fn secured(tenon: &Tenon) -> Process {
    coordinator(tenon, &["--data-dir", "c1", "--bootstrap", "--tls"])
}

fn coordinator(tenon: &Tenon, args: &[&str]) -> Process {
    let mut command = tenon.command(&["coordinator", "--listen", "127.0.0.1:0", "--name", "c1"]);
    command.args(args);
    Process::listening(command, "c1", &tenon.dir().join("c1.log")).unwrap()
}

#[test]
fn an_agent_that_was_shut_out_joins_again_with_a_new_token() {
    let tenon = Tenon::host();
    let node = secured(&tenon);
    let token_file = tenon.dir().join("c1/admin.token");
    wait_until("the first token", || token_file.exists());
    let admin = fs::read_to_string(token_file).unwrap();
    let ask = |args: &[&str]| {
        let mut command = tenon.command(args);
        finish(
            command
                .env("TENON_SERVER", &node.url)
                .env("TENON_TOKEN", admin.trim())
                .spawn()
                .unwrap(),
        )
    };
    let agent = |token: &str| {
        let args = ["agent", "--name", "a1", "--backend", "host", "--server", &node.url];
        let mut command = tenon.command(&args);
        command.env("TENON_AGENT_JOIN", token);
        command
    };
    let starts = |token: &str| {
        let process = Process::start(agent(token), "a1", &tenon.dir().join("a1.log")).unwrap();
        wait_until("the agent", || {
            let listed = ask(&["agents", "show", "a1", "-o", "json"]);
            let shown: Value = serde_json::from_str(&listed.stdout).unwrap_or_default();
            shown["state"] == "up"
        });
        process
    };
    let new_token = || ask(&["tokens", "join"]).expect(0).stdout.trim().to_owned();
    let first = new_token();
    let mut running = starts(&first);
    ask(&["certificates", "revoke", "a1"]).expect(0);
    // The process exits by itself.
    assert_eq!(running.child.wait().unwrap().code(), Some(3));
    let refused = finish(agent(&first).spawn().unwrap());
    assert!(refused.stderr.contains("denied/used"), "{refused:?}");

    let second = new_token();
    let certificate = || fs::read(tenon.state_dir().join("agents/a1/tls/own.crt")).unwrap();
    let revoked = certificate();
    let mut running = starts(&second);
    // The agent can still be listed as up because of its first session.
    wait_until("the new certificate", || certificate() != revoked);
    let joined = certificate();
    running.kill();
    // A used join token is ignored if the certificate is still valid.
    let _running = starts(&second);
    assert_eq!(certificate(), joined);
}

#[test]
fn a_restored_cluster_is_secured_as_it_was() {
    let tenon = Tenon::host();
    let mut node = secured(&tenon);
    let token_file = tenon.dir().join("c1/admin.token");
    wait_until("the first token", || token_file.exists());
    let admin = fs::read_to_string(token_file).unwrap();
    let ask = |url: &str, args: &[&str]| {
        let mut command = tenon.command(args);
        finish(command.env("TENON_SERVER", url).env("TENON_TOKEN", admin.trim()).spawn().unwrap())
    };
    let saved = ask(&node.url, &["cluster", "backup", "saved"]).expect(0);
    assert!(
        saved.stderr.contains("does not contain the cluster's secrets key"),
        "{}",
        saved.stderr
    );
    node.kill();
    let restore = ["cluster", "restore", "saved", "--data-dir", "r1", "--advertise"];
    let restore = [&restore[..], &["http://127.0.0.1:7070"]].concat();
    // With another key, the stored Secrets could not be decrypted.
    tenon.file("other.key", &"1f".repeat(32));
    let other = ["--secrets-key", "other.key"];
    let refused = tenon.tenon(&[&restore[..], &other].concat()).expect(2);
    assert!(refused.stderr.contains("requires a different secrets key than"), "{refused:?}");
    assert!(!tenon.dir().join("r1").exists(), "nothing was made");
    let said = tenon.tenon(&restore).expect(0);
    assert!(said.stderr.contains("https://127.0.0.1:7070"), "{}", said.stderr);
    let start = ["coordinator", "--bootstrap", "--listen", "127.0.0.1:0", "--data-dir", "r1"];
    let refused = tenon.tenon(&[&start[..], &other].concat()).expect(2);
    assert!(refused.stderr.contains("is not the key of the cluster"), "{refused:?}");

    // The coordinator remembers that the cluster is secured.
    let node = coordinator(&tenon, &["--data-dir", "r1", "--secrets-key", "c1/secrets.key"]);
    assert!(node.url.starts_with("https://"), "{}", node.url);
    wait_until("the new cluster", || ask(&node.url, &["cluster", "ready"]).code == 0);
    ask(&node.url, &["tokens", "list"]).expect(0);
}

#[test]
fn a_new_node_says_which_dead_member_has_its_address() {
    let tenon = Tenon::host();
    let first = secured(&tenon);
    let token_file = tenon.dir().join("c1/admin.token");
    wait_until("the first token", || token_file.exists());
    let admin = fs::read_to_string(token_file).unwrap();
    let ask = |args: &[&str]| {
        let mut command = tenon.command(args);
        let command = command.env("TENON_SERVER", &first.url).env("TENON_TOKEN", admin.trim());
        finish(command.spawn().unwrap())
    };
    let joins = |name: &str, listen: &str| {
        let token = ask(&["tokens", "join", "--node"]).expect(0).stdout.trim().to_owned();
        let mut command = tenon.command(&[]);
        process::coordinator(&mut command, name, listen, &tenon.dir().join(name));
        command.env("TENON_COORDINATOR_JOIN", token).args(["--server", &first.url]);
        let log = tenon.dir().join(format!("{name}.log"));
        Process::listening(command, name, &log).unwrap()
    };
    let voters = || {
        let said = ask(&["cluster", "status", "-o", "json"]);
        let status: Value = serde_json::from_str(&said.stdout).unwrap_or_default();
        let members = status["members"].as_array().cloned().unwrap_or_default();
        members.iter().filter(|member| member["role"] == "voter").count()
    };
    let _second = joins("c2", "127.0.0.1:0");
    wait_until("two members", || voters() == 2);
    let third = joins("c3", "127.0.0.1:0");
    wait_until("three members", || voters() == 3);

    let address = third.url.strip_prefix("https://").unwrap().to_owned();
    drop(third);
    fs::remove_dir_all(tenon.dir().join("c3")).unwrap();
    let _third = joins("c3", &address);
    let log = tenon.dir().join("c3.log");
    wait_until("the node to say what is in its way", || {
        fs::read_to_string(&log).unwrap().contains("`tenon cluster remove c3`")
    });
    ask(&["cluster", "remove", "c3"]).expect(0);
    wait_until("the node to become a member by itself", || voters() == 3);
}

#[test]
fn a_node_that_has_lost_its_disk_is_told_how_to_come_back() {
    let mut fleet = Fleet::start(3);
    let lost = (fleet.leader() + 1) % 3;
    let node = fleet.coordinators.remove(lost);
    let (name, url) = (node.name.clone(), node.url.clone());
    drop(node);
    fs::remove_dir_all(fleet.tenon.dir().join(&name)).unwrap();
    let node = fleet.coordinator(&name, url.strip_prefix("http://").unwrap());
    let remove = format!("`tenon cluster remove {}", lost + 1);
    wait_until("the node to say what is wrong", || fleet.said_by(&name).contains(&remove));
    let refused = fleet.ask(&["cluster", "add", &url]).expect(2);
    let remove = format!("`tenon cluster remove {name}`");
    assert!(refused.stderr.contains(&remove), "{}", refused.stderr);

    fleet.ask(&["cluster", "remove", &name]).expect(0);
    fleet.ask(&["cluster", "add", &url]).expect(0);
    fleet.coordinators.push(node);
    let members = fleet.json(&["cluster", "status"])["members"].as_array().unwrap().clone();
    assert!(members.len() == 3 && members.iter().all(|it| it["role"] == "voter"), "{members:?}");
}
