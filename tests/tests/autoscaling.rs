//! Tests of agents that join a pool, run tasks and leave again, as with an autoscaler.

use std::fs;
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::{Value, json};
use tenon_tests::process::Process;
use tenon_tests::{CommandOutput, Tenon, process, wait_until};

/// A secured cluster with one coordinator and a pool for two agents.
struct PoolCluster {
    node: Process,
    admin_token: String,
    pool_token: String,
    tenon: Tenon,
}

impl PoolCluster {
    fn start(pool_options: &[&str]) -> PoolCluster {
        let tenon = Tenon::host().allowing_its_directory();
        let mut command = tenon.command(&[]);
        process::coordinator(&mut command, "c1", "127.0.0.1:0", &tenon.dir().join("c1"));
        command.args(["--bootstrap", "--tls", "--lease-ms", "5000", "--lease-margin-ms", "1000"]);
        let node = Process::listening(command, "c1", &tenon.dir().join("c1.log")).unwrap();
        let token_file = tenon.dir().join("c1/admin.token");
        wait_until("the admin token", || token_file.exists());
        let admin_token = fs::read_to_string(token_file).unwrap().trim().to_owned();
        let mut cluster = PoolCluster { node, admin_token, pool_token: String::new(), tenon };
        let create = [&["pools", "create", "spot", "--max-agents", "2"], pool_options].concat();
        cluster.pool_token = cluster.ask(&create).expect(0).stdout.trim().to_owned();
        cluster
    }

    fn ask(&self, args: &[&str]) -> CommandOutput {
        let access = ["--server", &self.node.url, "--token", &self.admin_token];
        self.tenon.tenon(&[args, &access].concat())
    }

    fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.ask(&[args, &["-o", "json"]].concat()).expect(0).stdout).unwrap()
    }

    fn agent(&self, name: &str, options: &[&str]) -> Process {
        let mut command = self.tenon.command(&[]);
        process::agent(&mut command, name, "host", &self.node.url);
        command.args(["--disk-floor-mib", "0"]).args(options);
        command.env("TENON_AGENT_JOIN", &self.pool_token);
        Process::start(command, name, &self.tenon.dir().join(format!("{name}.log"))).unwrap()
    }

    /// Submits a run without waiting for it, and returns its ID.
    fn submit(&self, yaml: &str) -> String {
        let file = self.tenon.file("run.yaml", yaml);
        let submitted = self.ask(&["run", "-f", file.to_str().unwrap(), "--detach"]).expect(0);
        submitted.stdout.trim().to_owned()
    }

    /// Submits a task that prints `began`, and ends when the file with this name exists. Returns
    /// the ID of the run and the path of the file.
    fn submit_gated(&self, name: &str) -> (String, PathBuf) {
        let dir = self.tenon.dir();
        let step = json!({
            "name": "s", "image": "busybox", "volumeMounts": [{"name": "v", "mountPath": "/gate"}],
            "script": format!("echo began; until [ -e /gate/{name} ]; do sleep 0.1; done"),
        });
        let task = json!({"steps": [step], "volumes": [{"name": "v", "hostPath": {"path": dir}}]});
        (self.submit(&task_run(&task)), dir.join(name))
    }

    /// Submits a task that succeeds immediately, and returns the ID of the run.
    fn submit_quick(&self) -> String {
        self.submit(&task_run(&json!({"steps": [{"image": "busybox", "script": "true"}]})))
    }

    /// Waits until a run has succeeded, and returns its events as JSON lines.
    fn events_of_successful(&self, run: &str) -> String {
        self.ask(&["runs", "wait", run]).expect(0);
        self.ask(&["logs", run, "-o", "json"]).expect(0).stdout
    }

    fn wait_for_output(&self, run: &str, line: &str) {
        wait_until(line, || self.ask(&["logs", run]).stdout.contains(line));
    }

    fn wait_for_clean_exit(&self, agent: &mut Process) {
        wait_until("the exit of the agent", || agent.ended().is_some());
        let log = fs::read_to_string(self.tenon.dir().join(format!("{}.log", agent.name))).unwrap();
        assert_eq!(agent.ended().unwrap().code(), Some(0), "{log}");
    }

    fn has_no_agents(&self) -> bool {
        self.json(&["agents", "list"]) == Value::Array(Vec::new())
            && self.json(&["pools", "list"])["tokens"][0]["agents"] == Value::Array(Vec::new())
    }
}

fn task_run(task: &Value) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{generateName: t-}}\n\
         spec: {{taskSpec: {task}}}\n"
    )
}

/// A pipeline whose second task reads a file from the first. Its workspace has no snapshots.
const HANDOVER: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  generateName: handover-
  annotations: {tenon.dev/workspace-snapshots: never}
spec:
  workspaces:
    - name: w
      volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
      - name: write
        workspaces: [{name: w}]
        taskSpec:
          workspaces: [{name: w}]
          steps: [{name: s, image: busybox, script: 'echo precious > $(workspaces.w.path)/file'}]
      - name: read
        runAfter: [write]
        workspaces: [{name: w}]
        taskSpec:
          workspaces: [{name: w}]
          steps: [{name: s, image: busybox, script: 'grep precious $(workspaces.w.path)/file'}]
";

#[test]
fn agents_run_exactly_their_number_of_tasks_and_the_demand_follows() {
    let cluster = PoolCluster::start(&["--slots", "2"]);
    let runs: Vec<String> = (0..5).map(|_| cluster.submit_quick()).collect();
    let demand = |args: &[&str]| {
        let demand = cluster.json(&[&["pools", "demand"], args].concat());
        (demand["waitingTasks"].as_u64().unwrap(), demand["wanted"].as_u64().unwrap())
    };
    assert_eq!(demand(&["--slots", "2"]), (5, 3));
    assert_eq!(demand(&["spot"]), (5, 2), "the pool allows only two agents");
    assert_eq!(demand(&["--selector", "gpu=true"]), (0, 0));

    cluster.wait_for_clean_exit(&mut cluster.agent("a1", &["--exit-after-tasks", "3"]));
    assert_eq!(demand(&["spot"]), (2, 1));
    assert!(cluster.has_no_agents());

    // The agent joins again with the same name and data directory.
    cluster.wait_for_clean_exit(&mut cluster.agent("a1", &["--exit-when-idle", "5s"]));
    for run in &runs {
        assert!(!cluster.events_of_successful(run).contains("task-lost"));
    }
    assert_eq!(demand(&["spot"]), (0, 0));
    assert!(cluster.has_no_agents());
}

#[test]
fn a_leaving_agent_saves_a_workspace_of_which_it_has_the_only_copy() {
    let cluster = PoolCluster::start(&[]);
    let run = cluster.submit(HANDOVER);
    cluster.wait_for_clean_exit(&mut cluster.agent("a1", &["--exit-after-tasks", "1"]));
    cluster.wait_for_clean_exit(&mut cluster.agent("a2", &["--exit-after-tasks", "1"]));
    assert!(cluster.events_of_successful(&run).contains("precious"));
}

#[test]
fn a_signal_lets_the_running_task_finish_and_stops_new_ones() {
    let cluster = PoolCluster::start(&[]);
    for (signal, options) in [(Signal::USR1, &[][..]), (Signal::TERM, &["--finish-on-sigterm"])] {
        let (run, gate) = cluster.submit_gated(&format!("gate-{}", signal.as_raw()));
        let mut agent = cluster.agent("a1", options);
        cluster.wait_for_output(&run, "began");
        agent.signal(signal);
        wait_until("the drain", || cluster.json(&["agents", "show", "a1"])["state"] == "draining");
        cluster.submit_quick();
        fs::write(gate, "").unwrap();
        cluster.wait_for_clean_exit(&mut agent);
        assert!(!cluster.events_of_successful(&run).contains("task-lost"));
        assert_eq!(cluster.json(&["pools", "demand"])["waitingTasks"], 1);
    }
}

#[test]
fn an_interruption_notice_moves_the_task_and_a_killed_agent_is_removed() {
    let cluster = PoolCluster::start(&["--remove-after", "5s"]);
    let (run, gate) = cluster.submit_gated("gate");
    let notice = cluster.tenon.dir().join("notice");
    let command = format!("test -e {}", notice.display());
    let mut interrupted = cluster.agent("a1", &["--interruption-command", &command]);
    cluster.wait_for_output(&run, "began");
    fs::write(notice, "").unwrap();
    cluster.wait_for_clean_exit(&mut interrupted);

    fs::write(gate, "").unwrap();
    let mut killed = cluster.agent("a2", &[]);
    assert!(cluster.events_of_successful(&run).contains("task-lost"));
    killed.kill();
    wait_until("the removal of the killed agent", || cluster.has_no_agents());
}
