//! Tests of agents and commands that reach a cluster through Tinyproxy, a real HTTP proxy.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use axum::serve::Listener;
use tenon_tests::process::{self, Process};
use tenon_tests::{Tenon, finish, wait_until};

use crate::support::secured::SecuredCluster;
use crate::support::tls::Tls;

const PASSWORD: &str = "proxy-password";

const READS_WORKSPACE: &str = "apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: read}
spec:
  taskSpec:
    workspaces: [{name: source}]
    steps: [{name: read, image: busybox, script: 'cat $(workspaces.source.path)/note'}]
";

/// A Tinyproxy on the loopback address that requires a password.
struct Tinyproxy {
    _process: Process,
    address: String,
    log: std::path::PathBuf,
}

impl Tinyproxy {
    /// Starts a proxy that only allows tunnels to the port of the URL `allowed`.
    fn start(tenon: &Tenon, allowed: &str) -> Tinyproxy {
        // Tinyproxy does not support port 0.
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let (port, allowed) = (address.port(), allowed.rsplit(':').next().unwrap());
        let settings = format!(
            "Listen 127.0.0.1\nPort {port}\nConnectPort {allowed}\nBasicAuth ci {PASSWORD}\n\
             Timeout 600\nMaxClients 100\nLogLevel Connect\n"
        );
        let mut command = Command::new("tinyproxy");
        command.arg("-d").arg("-c").arg(tenon.file(&format!("proxy-{port}.conf"), &settings));
        let log = tenon.dir().join(format!("proxy-{port}.log"));
        let process = Process::start(command, "tinyproxy", &log).unwrap();
        wait_until("the proxy", || TcpStream::connect(address).is_ok());
        Tinyproxy { _process: process, address: address.to_string(), log }
    }

    fn url(&self) -> String {
        format!("http://ci:{PASSWORD}@{}", self.address)
    }

    /// Returns the number of tunnels that clients have requested.
    fn tunnels(&self) -> usize {
        fs::read_to_string(&self.log).unwrap().matches(": CONNECT 127.0.0.1:").count()
    }
}

#[test]
fn an_agent_joins_and_receives_a_workspace_through_a_proxy() {
    let cluster = SecuredCluster::start(Tenon::host());
    let (tenon, url) = (&cluster.tenon, &cluster.node.url);
    let agent_proxy = Tinyproxy::start(tenon, url);
    let token = cluster.ask(&["tokens", "join"]).expect(0).stdout;
    let mut agent = cluster.command(&["agent", "--name", "a1", "--backend", "host"]);
    agent.env_remove("TENON_TOKEN").env("TENON_AGENT_JOIN", token.trim());
    agent.env("TENON_PROXY", agent_proxy.url());
    let _agent = Process::start(agent, "a1", &tenon.dir().join("a1.log")).unwrap();

    let user_proxy = Tinyproxy::start(tenon, url);
    tenon.file("run.yaml", READS_WORKSPACE);
    tenon.file("source/note", "sent through the tunnel\n");
    let mut run =
        cluster.command(&["run", "-f", "run.yaml", "-w", "source=./source", "-o", "json"]);
    let run = finish(run.env("TENON_PROXY", user_proxy.url()).spawn().unwrap()).expect(0);
    assert_eq!(run.log(), ["sent through the tunnel"]);
    assert!(user_proxy.tunnels() >= 1);
    assert!(agent_proxy.tunnels() >= 3, "joining, the session and the workspace need a tunnel");
    assert!(!fs::read_to_string(tenon.dir().join("a1.log")).unwrap().contains(PASSWORD));
}

#[test]
fn coordinators_and_inherited_settings_bypass_the_proxy_on_loopback() {
    let cluster = SecuredCluster::start(Tenon::host());
    let proxy = Tinyproxy::start(&cluster.tenon, &cluster.node.url);
    let with = |variables: &[(&str, &str)], args: &[&str]| {
        finish(cluster.command(args).envs(variables.iter().copied()).spawn().unwrap()).expect(0)
    };
    let url = proxy.url();
    with(&[("HTTPS_PROXY", &url)], &["runs", "list"]);
    with(&[("TENON_PROXY", &url), ("NO_PROXY", "127.0.0.0/8")], &["runs", "list"]);
    for variable in ["TENON_PROXY", "HTTPS_PROXY"] {
        let config = with(&[(variable, &url)], &["agent", "--print-config"]).stdout;
        let line = format!("proxy = \"http://ci:***@{}\"  # {variable}", proxy.address);
        assert!(config.contains(&line) && !config.contains(PASSWORD), "{config}");
    }

    let token = cluster.ask(&["tokens", "join", "--node"]).expect(0).stdout;
    let mut second = cluster.command(&[]);
    process::coordinator(&mut second, "c2", "127.0.0.1:0", &cluster.tenon.dir().join("c2"));
    second.env("TENON_COORDINATOR_JOIN", token.trim()).env("TENON_PROXY", &url);
    let _second = Process::listening(second, "c2", &cluster.tenon.dir().join("c2.log")).unwrap();
    wait_until("two voters", || {
        let status = cluster.ask(&["cluster", "status", "-o", "json"]).stdout;
        status.matches("\"voter\"").count() >= 2
    });
    assert_eq!(proxy.tunnels(), 0);
}

#[test]
fn errors_and_the_doctor_explain_problems_with_the_proxy() {
    let cluster = SecuredCluster::start(Tenon::host());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    // Like a proxy that inspects TLS, this server has a certificate from another authority.
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let inspected = format!("https://{}", listener.local_addr().unwrap());
    let (mut server, _) = Tls::new(listener, &["h2"]);
    runtime.spawn(async move { server.accept().await });

    let url = &cluster.node.url;
    let proxy = Tinyproxy::start(&cluster.tenon, url);
    let other = Tinyproxy::start(&cluster.tenon, &inspected);
    let ask = |proxy: &str, server: &str, args: &[&str]| {
        let mut command = cluster.command(args);
        finish(command.env("TENON_PROXY", proxy).env("TENON_SERVER", server).spawn().unwrap())
    };
    for (proxy, server, expected) in [
        (proxy.address.clone(), url, "requires a user name and password (HTTP 407)"),
        (proxy.url().replace("ci:", "nobody:"), url, "rejected the user name or password"),
        (other.url(), url, "refused to open a tunnel to the coordinator (HTTP 403)"),
        (other.url(), &inspected, "issued by \"CN=rcgen self signed cert\", not by the CA"),
    ] {
        let failed = ask(&proxy, server, &["runs", "list"]).expect(3);
        assert!(failed.stderr.contains(expected), "{failed:?}");
        assert!(!failed.stderr.contains(PASSWORD), "{failed:?}");
    }

    let report = ask(&proxy.url(), &format!("{url},{inspected}"), &["doctor", "-o", "json"]).stdout;
    assert!(report.contains(&format!("responds through the proxy {}", proxy.address)), "{report}");
    assert!(report.contains("denied/proxy-tunnel"), "{report}");
}
