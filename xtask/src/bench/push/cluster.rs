//! The servers of the benchmark: a coordinator, three agents, Gitea and a registry.
//!
//! The agents use the backend `containers`. They share the store of images, so that no measurement
//! includes the download of a toolchain.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::gitea::{Gitea, USER};
use crate::bench::http;
use crate::command::{Result, read_output};
use crate::files::{read_file, write_file};
use crate::journeys::cases::{Account, Backend};
use crate::journeys::process::Process;
use crate::journeys::session::find_server;
use crate::journeys::testbed::{HOST_NAME_IN_STEPS, Testbed, port};
use crate::registry::Registry;

pub const AGENTS: [&str; 3] = ["a1", "a2", "a3"];
const START_TIMEOUT: Duration = Duration::from_secs(120);
const SAVE_TIMEOUT: Duration = Duration::from_secs(300);
const WEBHOOK_SECRET: &str = "the-secret-of-the-benchmark";
/// Runs a command with another `/etc/hosts`, which is the first argument.
const MOUNT_HOSTS: &str = r#"mount --bind "$1" /etc/hosts && shift && exec "$@""#;

/// The running servers. They stop in the order of the fields when this value is dropped.
pub struct Cluster<'a> {
    pub testbed: &'a Testbed,
    agents: Vec<Process>,
    _coordinator: Process,
    pub gitea: Gitea,
    /// The registry without a password, for image builds.
    pub registry: Registry,
    /// The URL of the coordinator.
    server: String,
}

impl<'a> Cluster<'a> {
    pub fn start(testbed: &'a Testbed, ask: bool) -> Result<Cluster<'a>> {
        let gitea = Gitea::start(testbed, ask)?;
        let registry = testbed.start_mirror()?;
        let (coordinator, server) = start_coordinator(testbed)?;
        let agents = Vec::new();
        let mut cluster =
            Cluster { testbed, agents, _coordinator: coordinator, gitea, registry, server };
        for name in AGENTS {
            let mut agent = testbed.tenon(Account::Root, Backend::Containers);
            agent.args(["agent", "--server", &cluster.server, "--name", name, "--slots", "2"]);
            agent.args(["--backend", "containers", "--allow-user-namespaces"]);
            agent.args(["--allow-host-port", &cluster.gitea.port.to_string()]);
            agent.args(["--allow-host-port", port(&cluster.registry)]);
            cluster.agents.push(Process::start(agent, &testbed.log_file(&format!("push-{name}")))?);
        }
        http::poll("the agents", START_TIMEOUT, || {
            let agents = cluster.tenon(&["agents", "list", "--output", "json"])?;
            let agents: Vec<Value> = serde_json::from_str(&agents).unwrap_or_default();
            let ready = agents.iter().filter(|agent| agent["state"] == "up");
            Ok((ready.count() == AGENTS.len()).then_some(()))
        })?;
        Ok(cluster)
    }

    /// Runs a command against the cluster, and returns its output.
    pub fn tenon(&self, args: &[&str]) -> Result<String> {
        let mut tenon = self.testbed.tenon(Account::Root, Backend::Containers);
        tenon.args(args).env("TENON_SERVER", &self.server);
        read_output(tenon)
    }

    /// Lets only these agents get new tasks.
    pub fn use_agents(&self, names: &[&str]) -> Result {
        AGENTS.into_iter().try_for_each(|agent| {
            let verb = if names.contains(&agent) { "uncordon" } else { "cordon" };
            self.tenon(&["agents", verb, agent]).map(drop)
        })
    }

    /// Creates a private repository on Gitea, and connects it to the cluster with a webhook.
    pub fn add_repository(&self, name: &str) -> Result {
        let repository = json!({"name": name, "private": true, "default_branch": "main"});
        self.gitea.call("POST /user/repos", &repository)?;
        let url = format!("{}/v1/hooks/{name}", self.server);
        let config = json!({"url": url, "content_type": "json", "secret": WEBHOOK_SECRET});
        let hook = json!({"type": "gitea", "active": true, "events": ["push"], "config": config});
        self.gitea.call(&format!("POST /repos/{USER}/{name}/hooks"), &hook)?;
        let home = self.testbed.home(Account::Root);
        write_file(&home.join("token"), &self.gitea.create_token(name)?)?;
        write_file(&home.join("secret"), WEBHOOK_SECRET)?;
        let add = ["repos", "add", &self.gitea.clone_url(name), "--no-webhook", "--poll", "0"];
        let files = ["--token-file", "token", "--secret-file", "secret"];
        self.tenon(&[&add[..], &files].concat()).map(drop)
    }

    /// Returns whether a run of this commit has ended.
    pub fn has_ended_run(&self, commit: &str) -> Result<bool> {
        let list = self.get(&format!("/v1/runs?commit={commit}"))?;
        Ok(list["runs"].as_array().into_iter().flatten().any(|run| run["endedAt"].is_string()))
    }

    fn get(&self, path: &str) -> Result<Value> {
        let address = self.server.trim_start_matches("http://");
        http::send(address, &format!("GET {path}"), "", &Value::Null)
    }

    /// Waits until a run has saved this number of cached directories. Agents save them in the
    /// background, which would disturb the next measurement.
    pub fn wait_for_saves(&self, run: &str, count: usize) -> Result {
        http::poll(&format!("run {run} to save its cached directories"), SAVE_TIMEOUT, || {
            let list = self.get("/v1/cached-directories")?;
            let directories = list["directories"].as_array().into_iter().flatten();
            let saved = directories.filter(|directory| directory["runId"] == run);
            Ok((saved.count() >= count).then_some(()))
        })
    }
}

/// Starts a coordinator that reaches Gitea under the same name as the steps. Also returns its URL.
fn start_coordinator(testbed: &Testbed) -> Result<(Process, String)> {
    let hosts = read_file(Path::new("/etc/hosts"))?;
    write_file(&testbed.path("hosts"), &format!("{hosts}\n127.0.0.1 {HOST_NAME_IN_STEPS}\n"))?;
    let mut up = testbed.command_as(Account::Root, Backend::Containers, Path::new("unshare"));
    up.args(["--mount", "sh", "-c", MOUNT_HOSTS, "sh"]).arg(testbed.path("hosts"));
    up.arg(testbed.path("tenon")).args(["dev", "up", "--coordinators", "1", "--agents", "0"]);
    up.args(["--output", "json"]);
    let mut process = Process::start(up, &testbed.log_file("push-coordinator"))?;
    let output = process.wait(START_TIMEOUT, |output| find_server(output).is_some())?.output;
    let server = find_server(&output).ok_or(format!("the coordinator did not start:\n{output}"))?;
    Ok((process, server))
}
