//! A secured cluster with three coordinators, whose files are in a bucket of SeaweedFS.

use std::fs;
use std::process::{Child, Command};

use serde_json::Value;
use tenon_tests::process::{self, Process};
use tenon_tests::seaweedfs::{BUCKET, SeaweedFs, client_variables};
use tenon_tests::{CommandOutput, Tenon, finish, sum_metric, wait_until};

use super::gateway::Gateway;

/// The agents are dropped first, and the directories last.
pub struct Cluster {
    pub agents: Vec<Process>,
    pub coordinators: Vec<Process>,
    pub gateway: Gateway,
    pub store: SeaweedFs,
    pub tenon: Tenon,
    coordinator_args: &'static [&'static str],
    admin_token: String,
}

impl Cluster {
    /// Starts the store, the coordinators, and the agents `a1` and `a2`.
    pub fn start(tenon: Tenon, coordinator_args: &'static [&'static str]) -> Cluster {
        let store = SeaweedFs::start(&tenon.dir().join("store"));
        let mut cluster = Cluster {
            agents: Vec::new(),
            coordinators: Vec::new(),
            gateway: Gateway::start(store.address()),
            store,
            tenon,
            coordinator_args,
            admin_token: String::new(),
        };
        cluster.add_coordinator("c1", &["--bootstrap", "--tls"]);
        let token_file = cluster.tenon.dir().join("c1/admin.token");
        wait_until("the admin token", || token_file.exists());
        cluster.admin_token = fs::read_to_string(token_file).unwrap().trim().to_owned();
        for name in ["c2", "c3"] {
            let token = cluster.ask(&["tokens", "join", "--node"]).expect(0).stdout;
            cluster
                .add_coordinator(name, &["--server", &cluster.servers(), "--join", token.trim()]);
            wait_until("the new voter", || cluster.count_voters() == cluster.coordinators.len());
        }
        cluster.add_agent("a1");
        cluster.add_agent("a2");
        cluster
    }

    fn add_coordinator(&mut self, name: &str, args: &[&str]) {
        self.coordinators.push(self.start_coordinator(name, "127.0.0.1:0", args));
    }

    fn start_coordinator(&self, name: &str, listen: &str, args: &[&str]) -> Process {
        let mut command = self.tenon.command(&[]);
        process::coordinator(&mut command, name, listen, &self.tenon.dir().join(name));
        command.arg(format!("--blobs=s3://{BUCKET}/blobs")).args(self.coordinator_args).args(args);
        command.envs(client_variables(&self.gateway.address));
        Process::listening(command, name, &self.tenon.dir().join(format!("{name}.log"))).unwrap()
    }

    /// Starts an agent with an empty disk, and without credentials for the store.
    pub fn add_agent(&mut self, name: &str) {
        self.add_agent_with(name, &[]);
    }

    pub fn add_agent_with(&mut self, name: &str, args: &[&str]) {
        let token = self.ask(&["tokens", "join"]).expect(0).stdout;
        self.agents.push(self.start_agent(name, &[&["--join", token.trim()], args].concat()));
    }

    fn start_agent(&self, name: &str, args: &[&str]) -> Process {
        let mut command = self.tenon.command(&[]);
        let backend = if self.tenon.is_docker() { "docker" } else { "host" };
        process::agent(&mut command, name, backend, &self.servers());
        command.args(args);
        Process::start(command, name, &self.tenon.dir().join(format!("{name}.log"))).unwrap()
    }

    /// Kills an agent, and starts it again with the same disk.
    pub fn restart_agent(&mut self, index: usize) {
        self.agents[index].kill();
        self.agents[index] = self.start_agent(&self.agents[index].name, &[]);
    }

    /// Kills the leader, and starts it again with the same disk and address.
    pub fn restart_leader(&mut self) {
        let mut found = None;
        wait_until("a leader", || {
            let url = &self.status()["leaderUrl"];
            found = self.coordinators.iter().position(|node| *url == node.url);
            found.is_some()
        });
        let index = found.unwrap();
        self.coordinators[index].kill();
        let Process { name, url, .. } = &self.coordinators[index];
        let restarted = self.start_coordinator(name, url.strip_prefix("https://").unwrap(), &[]);
        self.coordinators[index] = restarted;
    }

    /// Returns the status of the cluster, or `null` if it does not respond.
    fn status(&self) -> Value {
        let output = self.ask(&["cluster", "status", "-o", "json"]);
        serde_json::from_str(&output.stdout).unwrap_or_default()
    }

    fn count_voters(&self) -> usize {
        let status = self.status();
        let members = status["members"].as_array().into_iter().flatten();
        members.filter(|member| member["role"] == "voter").count()
    }

    fn servers(&self) -> String {
        let urls: Vec<&str> = self.coordinators.iter().map(|node| node.url.as_str()).collect();
        urls.join(",")
    }

    /// Returns a `tenon` command with the admin token.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.tenon.command(args);
        command.env("TENON_SERVER", self.servers()).env("TENON_TOKEN", &self.admin_token);
        command
    }

    pub fn ask(&self, args: &[&str]) -> CommandOutput {
        finish(self.command(args).spawn().unwrap())
    }

    pub fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.ask(&[args, &["-o", "json"]].concat()).expect(0).stdout).unwrap()
    }

    /// Starts `tenon run` in the background. It prints the events of the run.
    pub fn start_run(&self, run: &Value) -> Child {
        self.tenon.file("run.json", &run.to_string());
        self.command(&["run", "-f", "run.json", "-o", "json"]).spawn().unwrap()
    }

    /// Executes a run that must succeed, and returns the output of its steps.
    #[track_caller]
    pub fn run(&self, run: &Value) -> Vec<String> {
        finish(self.start_run(run)).expect(0).log()
    }

    /// Returns the body of the response to an HTTP request.
    pub fn get(&self, coordinator: &Process, path: &str) -> Vec<u8> {
        let mut curl = Command::new("curl");
        curl.args(["--fail", "--silent", "--show-error", "--noproxy", "*", "--cacert"]);
        curl.arg(self.tenon.dir().join("c1/tls/ca.crt"));
        curl.arg("--oauth2-bearer")
            .arg(&self.admin_token)
            .arg(format!("{}{path}", coordinator.url));
        let output = curl.output().unwrap();
        assert!(output.status.success(), "{path}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// Returns how many requests for an operation all coordinators have received.
    pub fn count_requests(&self, operation: &str) -> f64 {
        let count = |coordinator| {
            let metrics = String::from_utf8(self.get(coordinator, "/metrics")).unwrap();
            sum_metric(&metrics, "tenon_requests_total", &format!("operation=\"{operation}\""))
        };
        self.coordinators.iter().map(count).sum()
    }

    pub fn read_log(&self, name: &str) -> String {
        fs::read_to_string(self.tenon.dir().join(format!("{name}.log"))).unwrap_or_default()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for Process { name, .. } in self.coordinators.iter().chain(&self.agents) {
                eprintln!("the log of {name}:\n{}", self.read_log(name));
            }
        }
    }
}
