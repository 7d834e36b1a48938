//! Tests of recovery from lost tokens, wrong keys and expired certificates.

mod backups;
mod lost_disks;

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::process::{self, Process};
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

/// A run that waits, since there is no agent.
const PENDING: &str = "
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: waits}
spec:
  taskSpec:
    steps: [{name: hello, image: busybox, script: echo hello}]
";
/// The ID of a user that has no processes on this machine.
const NOBODY: u32 = 65_534;

/// A secured cluster, and the first admin token.
struct Secured {
    nodes: Vec<Process>,
    admin: String,
    tenon: Tenon,
}

impl Secured {
    /// Starts a cluster with this number of nodes: `c1`, `c2`, …
    fn start(nodes: usize) -> Secured {
        let tenon = Tenon::host();
        let first = node(&tenon, "c1", &["--bootstrap", "--tls"]);
        let file = tenon.dir().join("c1/admin.token");
        wait_until("the first token", || file.exists());
        let admin = fs::read_to_string(file).unwrap().trim().to_owned();
        let mut cluster = Secured { nodes: vec![first], admin, tenon };
        for number in 2..=nodes {
            let token = cluster.ask(&["tokens", "join", "--node"]).expect(0).stdout;
            let name = format!("c{number}");
            let server = cluster.nodes[0].url.clone();
            let joins = ["--server", &server, "--join", token.trim()];
            cluster.nodes.push(node(&cluster.tenon, &name, &joins));
            wait_until("the node to become a voter", || cluster.voters() == number);
        }
        cluster
    }

    fn dir(&self, node: &str) -> PathBuf {
        self.tenon.dir().join(node)
    }

    fn log(&self, node: &str) -> String {
        fs::read_to_string(self.tenon.dir().join(format!("{node}.log"))).unwrap()
    }

    fn ask(&self, args: &[&str]) -> CommandOutput {
        self.ask_with(&self.admin, args)
    }

    fn ask_with(&self, token: &str, args: &[&str]) -> CommandOutput {
        let servers: Vec<&str> = self.nodes.iter().map(|node| node.url.as_str()).collect();
        let mut command = self.tenon.command(args);
        command.env("TENON_SERVER", servers.join(",")).env("TENON_TOKEN", token);
        finish(command.spawn().unwrap())
    }

    fn json(&self, args: &[&str]) -> Value {
        let said = self.ask(&[args, &["-o", "json"]].concat());
        serde_json::from_str(&said.stdout).unwrap_or_default()
    }

    fn voters(&self) -> usize {
        let status = self.json(&["cluster", "status"]);
        let members = status["members"].as_array().cloned().unwrap_or_default();
        members.iter().filter(|member| member["role"] == "voter").count()
    }
}

fn node(tenon: &Tenon, name: &str, args: &[&str]) -> Process {
    let command = coordinator(tenon, name, args);
    Process::listening(command, name, &tenon.dir().join(format!("{name}.log"))).unwrap()
}

fn coordinator(tenon: &Tenon, name: &str, args: &[&str]) -> std::process::Command {
    let mut command = tenon.command(&[]);
    process::coordinator(&mut command, name, "127.0.0.1:0", &tenon.dir().join(name));
    command.args(args);
    command
}

/// Starts a coordinator that must refuse to start, and returns its output.
fn refused(tenon: &Tenon, name: &str, args: &[&str]) -> CommandOutput {
    let said = finish(coordinator(tenon, name, args).spawn().unwrap());
    assert!(said.code != 0 && said.stdout.is_empty(), "{said:?}");
    said
}

/// All files in a directory that do not belong to `user`.
fn others_than(user: u32, dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap()) {
        let metadata = entry.metadata().unwrap();
        if metadata.uid() != user {
            found.push(entry.path());
        }
        if metadata.is_dir() {
            found.extend(others_than(user, &entry.path()));
        }
    }
    found
}

#[test]
fn a_lost_admin_token_is_replaced_while_the_cluster_works() {
    let cluster = Secured::start(3);
    let dir = cluster.dir("c2").display().to_string();
    let reset = cluster.tenon.tenon(&["cluster", "reset-admin", "--data-dir", &dir]).expect(0);
    assert!(reset.stderr.contains("the token is valid on all coordinators"), "{reset:?}");
    let token = reset.stdout.trim();
    cluster.ask_with(token, &["tokens", "list"]).expect(0);
    let id = token.split('_').nth(1).unwrap();
    let audit = cluster.json(&["audit", "--what", id]);
    let entry = &audit["entries"][0];
    assert_eq!(entry["what"], "tenon cluster reset-admin", "{audit}");
    assert_eq!(entry["node"], "c2");
    // The secret appears only on stdout.
    let secret = token.split('_').nth(2).unwrap();
    for node in ["c1", "c2", "c3"] {
        assert!(!cluster.log(node).contains(secret));
    }
    assert!(!cluster.dir("c2").join("admin-reset").exists());
}

#[test]
fn a_lost_admin_token_is_replaced_on_a_node_that_is_stopped() {
    let mut cluster = Secured::start(1);
    cluster.nodes[0].kill();
    let dir = cluster.dir("c1").display().to_string();
    let reset = cluster.tenon.tenon(&["cluster", "reset-admin", "--data-dir", &dir]).expect(0);
    assert!(reset.stderr.contains("the token is not valid yet"), "{reset:?}");
    let file = cluster.dir("c1").join("admin-reset");
    let secret = reset.stdout.split('_').nth(2).unwrap();
    assert!(!fs::read_to_string(&file).unwrap().contains(secret));
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
    cluster.nodes[0] = node(&cluster.tenon, "c1", &[]);
    wait_until("the token to be valid", || {
        cluster.ask_with(reset.stdout.trim(), &["tokens", "list"]).code == 0
    });
}

#[test]
fn a_request_for_a_token_counts_only_from_the_owner_of_the_directory() {
    let cluster = Secured::start(1);
    let request = cluster.dir("c1").join("admin-reset");
    let draft = cluster.tenon.file("draft", &format!("0123456789ab {}\nroot\n", "0".repeat(64)));
    fs::set_permissions(&draft, fs::Permissions::from_mode(0o666)).unwrap();
    fs::rename(&draft, &request).unwrap();
    wait_until("the node to report it", || cluster.log("c1").contains("admin-reset is ignored"));
    assert!(!cluster.ask(&["tokens", "list"]).expect(0).stdout.contains("0123456789ab"));

    let open = Tenon::host();
    let _node = node(&open, "c1", &["--bootstrap"]);
    let said = open.tenon(&["cluster", "reset-admin", "--data-dir", "c1"]).expect(2);
    assert!(said.stderr.contains("belongs to a cluster without tokens"), "{said:?}");
    let said = open.tenon(&["cluster", "reset-admin", "--data-dir", "c9"]).expect(2);
    assert!(said.stderr.contains("is not the data directory of a coordinator"), "{said:?}");
}

#[test]
fn a_coordinator_with_a_wrong_secrets_key_does_not_start() {
    let mut cluster = Secured::start(1);
    let known = cluster.dir("c1").join("secrets.key.known-by");
    wait_until("the fingerprint of the key", || known.exists());
    cluster.nodes[0].end(Signal::TERM);
    let key = cluster.dir("c1").join("secrets.key");
    let right = fs::read_to_string(&key).unwrap();
    let other = "1f".repeat(32);
    for (text, why) in [
        (Some(format!("{other}\n")), "is not the key of the cluster"),
        (Some(other[1..].to_owned()), "has 63 characters"),
        (Some(String::new()), "has 0 characters"),
        (None, "secrets.key is missing"),
    ] {
        match text {
            Some(text) => fs::write(&key, text).unwrap(),
            None => fs::remove_file(&key).unwrap(),
        }
        let said = refused(&cluster.tenon, "c1", &["--bootstrap"]);
        assert!(said.stderr.contains(why) && said.stderr.contains("secrets.key"), "{said:?}");
        assert!(!said.stderr.contains(&other[1..]), "{said:?}");
    }
    // A data directory of an earlier release has no fingerprint. The wrong key is then detected
    // with the key of the certificate authority.
    fs::remove_file(&known).unwrap();
    fs::write(&key, &other).unwrap();
    let said = refused(&cluster.tenon, "c1", &[]);
    assert!(said.stderr.contains("cannot decrypt the data of the cluster"), "{said:?}");
    fs::write(&key, right.trim()).unwrap();
    cluster.nodes[0] = node(&cluster.tenon, "c1", &[]);
    wait_until("the cluster", || cluster.ask(&["tokens", "list"]).code == 0);
}

#[test]
fn files_that_root_makes_offline_belong_to_the_owner_of_the_directory() {
    let mut cluster = Secured::start(1);
    let saved = cluster.tenon.dir().join("saved");
    cluster.ask(&["cluster", "backup", "saved"]).expect(0);
    assert_eq!(fs::metadata(&saved).unwrap().mode() & 0o777, 0o600);
    cluster.nodes[0].kill();
    let own = |dir: &Path| chown(dir, Some(NOBODY), Some(NOBODY)).unwrap();
    let tenon = &cluster.tenon;

    // A new directory gets the owner of its parent directory.
    let home = tenon.dir().join("home");
    fs::create_dir(&home).unwrap();
    own(&home);
    let restore = ["cluster", "restore", "saved", "--data-dir"];
    tenon.tenon(&[&restore[..], &["home/r1"]].concat()).expect(0);
    assert_eq!(others_than(NOBODY, &home), Vec::<PathBuf>::new());
    // A key file that root has created before also gets this owner.
    let r2 = tenon.dir().join("r2");
    fs::create_dir(&r2).unwrap();
    own(&r2);
    fs::copy(tenon.dir().join("c1/secrets.key"), r2.join("secrets.key")).unwrap();
    tenon.tenon(&[&restore[..], &["r2"]].concat()).expect(0);
    assert_eq!(others_than(NOBODY, &r2), Vec::<PathBuf>::new());

    let recover = ["cluster", "recover", "--i-know-that-the-others-are-lost", "--data-dir", "r2"];
    tenon.tenon(&recover).expect(0);
    assert_eq!(others_than(NOBODY, &r2), Vec::<PathBuf>::new());

    let init =
        ["cluster", "init", "--advertise", "https://127.0.0.1:7070", "--data-dir", "home/i1"];
    tenon.tenon(&init).expect(0);
    assert_eq!(others_than(NOBODY, &home), Vec::<PathBuf>::new());
    tenon.tenon(&["cluster", "reset-admin", "--data-dir", "home/i1"]).expect(0);
    assert_eq!(others_than(NOBODY, &home), Vec::<PathBuf>::new());
}

#[test]
fn a_coordinator_names_files_that_its_user_cannot_use() {
    let tenon = Tenon::host().of_user(NOBODY);
    node(&tenon, "c1", &["--bootstrap", "--tls"]).kill();
    let dir = tenon.dir().join("c1");
    let to_root = |name: &str| chown(dir.join(name), Some(0), Some(0)).unwrap();
    to_root("node.json");
    let said = refused(&tenon, "c1", &[]);
    assert!(said.stderr.contains("node.json has files of another user"), "{said:?}");
    assert!(said.stderr.contains(&format!("chown -R {NOBODY}:{NOBODY} ")), "{said:?}");
    to_root("secrets.key");
    let said = refused(&tenon, "c1", &[]);
    assert!(said.stderr.contains("cannot read the secrets key"), "{said:?}");
    assert!(said.stderr.contains(&format!("`chown {NOBODY} ")), "{said:?}");
}

#[test]
fn a_recovered_cluster_takes_new_nodes() {
    let mut cluster = Secured::start(2);
    cluster.nodes.iter_mut().for_each(Process::kill);
    let recover = ["cluster", "recover", "--i-know-that-the-others-are-lost", "--data-dir", "c1"];
    cluster.tenon.tenon(&recover).expect(0);
    cluster.nodes = vec![node(&cluster.tenon, "c1", &[])];
    wait_until("the cluster", || cluster.voters() == 1);
    let token = cluster.ask(&["tokens", "join", "--node"]).expect(0).stdout;
    let joins = ["--server", &cluster.nodes[0].url.clone(), "--join", token.trim()];
    cluster.nodes.push(node(&cluster.tenon, "c3", &joins));
    wait_until("the new node to become a voter", || cluster.voters() == 2);
}

#[test]
fn a_backup_is_restored_only_into_an_empty_directory() {
    let mut cluster = Secured::start(1);
    cluster.ask(&["cluster", "backup", "saved"]).expect(0);
    cluster.nodes[0].kill();
    let tenon = &cluster.tenon;
    let restore =
        |file: &str, dir: &str| tenon.tenon(&["cluster", "restore", file, "--data-dir", dir]);
    let said = restore("saved", "c1").expect(3);
    assert!(said.stderr.contains("is not empty: it has admin.token, audit"), "{said:?}");
    // Restoring an incomplete backup leaves nothing behind.
    let whole = fs::read(tenon.dir().join("saved")).unwrap();
    fs::write(tenon.dir().join("cut"), &whole[..whole.len() - 10]).unwrap();
    let said = restore("cut", "r1").expect(3);
    assert!(said.stderr.contains("the file is incomplete"), "{said:?}");
    assert!(!tenon.dir().join("r1").exists());
    restore("saved", "r1").expect(0);

    // A restore that was killed has no node.json.
    fs::remove_file(tenon.dir().join("r1/node.json")).unwrap();
    let said = refused(tenon, "r1", &["--bootstrap"]);
    assert!(said.stderr.contains("r1 is incomplete"), "{said:?}");
}

#[test]
fn a_node_joins_no_second_cluster() {
    let cluster = Secured::start(1);
    let token = cluster.ask(&["tokens", "join", "--node"]).expect(0).stdout;
    let joins = ["--server", &cluster.nodes[0].url, "--join", token.trim()];
    for own in [&["--bootstrap", "--tls"][..], &["--bootstrap"][..]] {
        let other = Tenon::host();
        node(&other, "c2", own).kill();
        let said = refused(&other, "c2", &joins);
        assert!(said.stderr.contains("already belongs to a different cluster"), "{said:?}");
    }
    // The configuration of a coordinator still contains the token with which it has joined.
    let mut second = node(&cluster.tenon, "c2", &joins);
    wait_until("the node to become a voter", || cluster.voters() == 2);
    second.end(Signal::TERM);
    let _second = node(&cluster.tenon, "c2", &joins);
    wait_until("the node to take part again", || {
        cluster.json(&["cluster", "status"])["leader"].as_u64().is_some_and(|id| id > 0)
    });
}

#[test]
fn a_copy_of_a_data_directory_does_not_run_beside_the_original() {
    let mut cluster = Secured::start(2);
    let copy = cluster.dir("copy");
    wait_until("the address of the node", || cluster.dir("c2").join("url").exists());
    let mut copying = std::process::Command::new("cp");
    assert!(copying.arg("-r").arg(cluster.dir("c2")).arg(&copy).status().unwrap().success());
    let said = refused(&cluster.tenon, "copy", &[]);
    let url = cluster.nodes[1].url.clone();
    assert!(said.stderr.contains(&format!("is running at {url}")), "{said:?}");
    assert_eq!(cluster.voters(), 2);
    // The coordinator can change its address.
    cluster.nodes[1].end(Signal::TERM);
    fs::remove_dir_all(&copy).unwrap();
    fs::rename(cluster.dir("c2"), &copy).unwrap();
    cluster.nodes[1] = node(&cluster.tenon, "copy", &[]);
    wait_until("the cluster to follow", || {
        let status = cluster.json(&["cluster", "status"]);
        status["members"][1]["url"] == cluster.nodes[1].url.as_str()
    });
}

#[test]
fn a_node_without_its_certificate_issues_itself_another_one() {
    let mut cluster = Secured::start(1);
    cluster.nodes[0].kill();
    for lost in ["tls", "tls/ca.crt"] {
        // The coordinator was killed before it saved its state, so the certificate authority exists
        // only in its log.
        let path = cluster.dir("c1").join(lost);
        let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
        cluster.nodes[0] = node(&cluster.tenon, "c1", &[]);
        assert!(cluster.nodes[0].url.starts_with("https://"), "{}", cluster.nodes[0].url);
        wait_until("the cluster", || cluster.ask(&["tokens", "list"]).code == 0);
        cluster.nodes[0].kill();
    }
}

#[test]
fn tokens_for_a_single_purpose_permit_nothing_else() {
    let cluster = Secured::start(1);
    let token = |role: &str| {
        let said = cluster.ask(&["tokens", "create", role, "--role", role]).expect(0);
        said.stdout.trim().to_owned()
    };
    let (backup, join, metrics) = (token("backup"), token("join"), token("metrics"));
    cluster.ask_with(&backup, &["cluster", "backup", "saved"]).expect(0);
    cluster.ask_with(&join, &["tokens", "join"]).expect(0);
    for (token, args) in [
        (&backup, &["runs", "list"][..]),
        (&backup, &["tokens", "join"]),
        (&join, &["cluster", "backup", "other"]),
        // With these requests, the caller could get the secrets key or replace another agent.
        (&join, &["tokens", "join", "--node"]),
        (&join, &["tokens", "join", "--agent", "a1"]),
        (&metrics, &["runs", "list"]),
        (&metrics, &["cluster", "backup", "other"]),
    ] {
        let said = cluster.ask_with(token, args).expect(3);
        assert!(said.stderr.contains("denied/role"), "{args:?}: {said:?}");
    }
    let limited = ["tokens", "create", "x", "--role", "metrics", "--namespace", "web"];
    let said = cluster.ask(&limited).expect(2);
    assert!(said.stderr.contains("applies to the whole cluster"), "{said:?}");
}

#[test]
fn the_audit_log_and_the_list_of_tokens_show_who_uses_what() {
    let cluster = Secured::start(2);
    let token = cluster.ask(&["tokens", "create", "ci", "--role", "submitter"]).expect(0).stdout;
    let (token, id) = (token.trim(), token.split('_').nth(1).unwrap());
    let run = cluster.tenon.file("run.yaml", PENDING);
    let submit = ["run", "-f", run.to_str().unwrap(), "--detach"];
    cluster.ask_with(token, &submit).expect(0);
    let runs = cluster.json(&["runs", "list"]);
    let run = runs[0]["id"].as_str().or(runs["runs"][0]["id"].as_str()).unwrap().to_owned();

    // Each coordinator combines two equal reads into one entry.
    for node in &cluster.nodes {
        for _ in 0..2 {
            let mut command = cluster.tenon.command(&["runs", "show", &run, "-o", "yaml"]);
            command.env("TENON_SERVER", &node.url).env("TENON_TOKEN", token);
            finish(command.spawn().unwrap()).expect(0);
        }
    }
    let entries = |args: &[&str]| {
        let log = cluster.json(&[&["audit"], args].concat());
        log["entries"].as_array().cloned().unwrap_or_default()
    };
    let reads = entries(&["--reads", "--who", id, "--what", "GetRunObjects"]);
    assert_eq!(reads.len(), 2, "{reads:?}");
    assert_eq!(reads[0]["about"], format!("run {run}"));
    assert!(entries(&["--who", id, "--what", "GetRunObjects"]).is_empty());

    let list = cluster.json(&["tokens", "list"]);
    let tokens = list["tokens"].as_array().unwrap();
    let ci = tokens.iter().find(|token| token["id"] == id).unwrap();
    assert_eq!(ci["lastUsedFrom"], "127.0.0.1", "{ci}");
    assert!(ci["lastUsedAt"].as_str().unwrap().starts_with("20"), "{ci}");

    cluster.ask(&["tokens", "revoke", id]).expect(0);
    cluster.ask_with(token, &["runs", "list"]).expect(3);
    let refused = entries(&["--refused", "--who", id]);
    assert_eq!(refused[0]["who"], format!("unknown (token {id})"), "{refused:?}");
    assert!(refused[0]["from"].as_str().unwrap().starts_with("127.0.0.1:"), "{refused:?}");
}

#[test]
fn an_agent_with_an_expired_certificate_says_how_to_join_again() {
    let tenon = Tenon::host();
    let short = ["--bootstrap", "--tls", "--agent-certificate-seconds", "2"];
    let node = node(&tenon, "c1", &short);
    let file = tenon.dir().join("c1/admin.token");
    wait_until("the first token", || file.exists());
    let admin = fs::read_to_string(file).unwrap();
    let new_token = || {
        let mut command = tenon.command(&["tokens", "join"]);
        command.env("TENON_SERVER", &node.url).env("TENON_TOKEN", admin.trim());
        finish(command.spawn().unwrap()).expect(0).stdout.trim().to_owned()
    };
    let agent = |token: Option<&str>| {
        let mut command = tenon.command(&[]);
        process::agent(&mut command, "a1", "host", &node.url);
        if let Some(token) = token {
            command.env("TENON_AGENT_JOIN", token);
        }
        command
    };
    let log = tenon.dir().join("a1.log");
    let said = |text: &str| fs::read_to_string(&log).unwrap_or_default().contains(text);
    let first = new_token();
    let mut running = Process::start(agent(Some(&first)), "a1", &log).unwrap();
    wait_until("the agent", || said("connected to c1"));
    running.kill();
    wait_until("the certificate to expire", || {
        let mut command = tenon.command(&["certificates", "list", "-o", "json"]);
        command.env("TENON_SERVER", &node.url).env("TENON_TOKEN", admin.trim());
        let listed = finish(command.spawn().unwrap()).stdout;
        serde_json::from_str::<Value>(&listed).unwrap()["agents"][0]["state"] == "expired"
    });
    let ended = finish(agent(None).spawn().unwrap()).expect(3);
    assert!(ended.stderr.contains("the agent must join again"), "{ended:?}");
    assert!(ended.stderr.contains("`tenon tokens join`"), "{ended:?}");
    let ended = finish(agent(Some(&first)).spawn().unwrap()).expect(3);
    assert!(ended.stderr.contains("joining again failed"), "{ended:?}");
    assert!(ended.stderr.contains("denied/used"), "{ended:?}");

    // A service waits before it exits, so that it is not restarted immediately. It can be stopped
    // during this time.
    let mut service = std::process::Command::new("sh");
    service.args(["-c", "SYSTEMD_EXEC_PID=$$ exec \"$0\" \"$@\""]);
    let plain = agent(None);
    service.arg(plain.get_program()).args(plain.get_args()).current_dir(tenon.dir());
    service.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut service = Process::start(service, "a1", &log).unwrap();
    wait_until("the service to wait", || said("exiting in 60 s"));
    assert!(service.ended().is_none());
    service.signal(Signal::TERM);
    assert_eq!(service.child.wait().unwrap().code(), Some(3));

    let _again = Process::start(agent(Some(&new_token())), "a1", &log).unwrap();
    wait_until("the agent to join again", || {
        said("joining again") && said("joined the cluster as agent a1")
    });
}
