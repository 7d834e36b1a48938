//! A Git repository that is connected to a new cluster with real agents. Each push starts a run.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tenon_proto::control::v1::{ListRunsRequest, SubscribeRequest};
use tenon_tests::process::Process;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::connected::wait_for_agents;
use crate::git_server::GitServer;
use crate::setting::Setting;
use crate::{Result, real};

const RUN_TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between two requests for the run of a push.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of agents, and the slots of each.
#[derive(Clone, Copy)]
pub struct FleetSize {
    pub agents: usize,
    pub slots: usize,
}

/// The repository, its server, and the cluster.
pub struct Project {
    /// The working directory, whose files the next push contains.
    pub files: PathBuf,
    pub server: GitServer,
    tenon: PathBuf,
    /// The directory that contains the working directory and the repository of the server.
    root: PathBuf,
    runs: BTreeSet<String>,
    _agents: Vec<Process>,
    cluster: Cluster,
}

/// A run that has succeeded.
pub struct PushedRun {
    /// The time from `git push` to the end of the run.
    pub seconds: f64,
    /// The events `task-end`.
    pub tasks: Vec<Value>,
}

impl Project {
    /// Starts one coordinator and the agents `NAME-agent-1`, `NAME-agent-2` and so on, and creates an
    /// empty repository.
    pub async fn start(setting: &Setting, name: &str, size: FleetSize) -> Result<Project> {
        let cluster = Cluster::start_with_secrets(setting, name, 1).await?;
        let options = ["--slots", &size.slots.to_string()];
        let start_agent = |number| {
            real::host_agent(setting, &format!("{name}-agent-{number}"), &cluster.url(0), &options)
        };
        let agents = (1..=size.agents).map(start_agent).collect::<Result<_>>()?;
        wait_for_agents(&cluster, 0, size.agents).await?;
        let root = setting.dir(&format!("{name}-git"))?;
        let project = Project {
            files: root.join("app"),
            server: GitServer::start(root.clone()).await?,
            tenon: std::path::absolute(&setting.tenon).map_err(|error| error.to_string())?,
            root,
            runs: BTreeSet::new(),
            _agents: agents,
            cluster,
        };
        project.execute("git init -q -b main app; git init -q -b main --bare app.git")?;
        Ok(project)
    }

    /// Lets `tenon init` import a matrix of GitHub Actions whose jobs execute `script`.
    pub fn import_matrix(&self, jobs: usize, script: &str) -> Result<()> {
        // `tenon init` omits a matrix that no step uses.
        let script = format!("echo ${{{{ matrix.part }}}}; {script}");
        let job = json!({
            "runs-on": "ubuntu-latest",
            "container": "busybox",
            "strategy": {"matrix": {"part": Vec::from_iter(1..=jobs)}},
            "steps": [{"uses": "actions/checkout@v4"}, {"run": script}],
        });
        self.write(".github/workflows/ci.yml", &json!({"on": ["push"], "jobs": {"test": job}}))?;
        self.execute(r#"cd app; git add -A; "$0" init"#)
    }

    /// Writes a file to the working directory.
    pub fn write(&self, path: &str, content: &Value) -> Result<()> {
        let path = self.files.join(path);
        fs::create_dir_all(path.parent().unwrap_or(&self.files))
            .and_then(|()| fs::write(&path, content.to_string()))
            .map_err(|error| format!("write {}: {error}", path.display()))
    }

    /// Uploads the files without starting a run, and connects the repository. The server then has
    /// them in one pack, as after its regular maintenance.
    pub fn connect(&self) -> Result<()> {
        self.execute(&format!(
            r#"cd app; git add -A; git commit -q -m first; git push -q ../app.git main
            cd ../app.git; git repack -q -a -d; git config uploadpack.allowFilter true
            printf secret-of-the-benchmark > hooks/tenon-secret
            export TENON_SERVER={}
            "$0" repos add {}/app.git --forge git --poll 0 --secret-file hooks/tenon-secret
            "$0" repos hook app > hooks/post-receive; chmod +x hooks/post-receive"#,
            self.cluster.url(0),
            self.server.url,
        ))
    }

    /// Commits all changes, pushes them, and waits until the run has succeeded.
    pub async fn push(&mut self) -> Result<PushedRun> {
        self.execute("cd app; git add -A; git commit -q --allow-empty -m next")?;
        rustix::fs::sync();
        let client = self.cluster.client()?;
        let began = Instant::now();
        self.execute("cd app; git push -q ../app.git main")?;
        let follow = async {
            let run = loop {
                let listed = client.list_runs(ListRunsRequest::default()).await?.runs;
                if let Some(run) = listed.into_iter().find(|run| !self.runs.contains(&run.id)) {
                    break run.id;
                }
                sleep(POLL_INTERVAL).await;
            };
            self.runs.insert(run.clone());
            let ended = client.wait(&run).await?;
            let seconds = began.elapsed().as_secs_f64();
            let kinds = vec!["task-end".to_owned()];
            let mut events = client.events(SubscribeRequest { run, kinds, ..Default::default() });
            let mut lines = Vec::new();
            while let Some(batch) = events.next().await? {
                lines.extend(batch.lines);
            }
            Ok::<_, tenon_client::Error>((ended, seconds, lines))
        };
        let followed = timeout(RUN_TIMEOUT, follow).await.map_err(|_| "a run does not end")?;
        let (ended, seconds, lines) = followed.map_err(|error| error.to_string())?;
        let tasks = lines.iter().map(|line| serde_json::from_slice(line));
        let tasks: Vec<Value> =
            tasks.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        if ended.status != "succeeded" {
            let failed = tasks.iter().find(|task| task["status"] == "failed");
            let failed = failed.unwrap_or(&Value::Null);
            return Err(format!("a run has not succeeded: {}: {failed}", ended.message));
        }
        Ok(PushedRun { seconds, tasks })
    }

    /// Executes a shell script without the settings of the user. `$0` is Tenon.
    fn execute(&self, script: &str) -> Result<()> {
        let output =
            isolated_shell(&self.root).args(["-e", "-c", script]).arg(&self.tenon).output();
        let output = output.map_err(|error| format!("run sh: {error}"))?;
        if !output.status.success() {
            return Err(format!("{script}: {}", String::from_utf8_lossy(&output.stderr).trim()));
        }
        Ok(())
    }
}

fn isolated_shell(home: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell.current_dir(home).stdin(Stdio::null());
    shell.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    shell.envs(std::path::absolute(home).map(|home| ("HOME", home)));
    for role in ["AUTHOR", "COMMITTER"] {
        shell.env(format!("GIT_{role}_NAME"), "bench");
        shell.env(format!("GIT_{role}_EMAIL"), "bench@example.test");
    }
    // Git must not pack objects in the background during a measurement.
    shell.env("GIT_CONFIG_COUNT", "1").env("GIT_CONFIG_KEY_0", "gc.auto");
    shell.env("GIT_CONFIG_VALUE_0", "0");
    shell
}

/// Returns a PipelineRun for pushes, whose tasks find the commit in the workspace `source`.
pub fn push_run(tasks: &[Value]) -> Value {
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {
            "name": "ci",
            "annotations": {
                "pipelinesascode.tekton.dev/on-cel-expression": "event == 'push'",
                "tenon.dev/checkout": "{workspace: source, depth: 1}",
            },
        },
        "spec": {
            "workspaces": [{"name": "source", "volumeClaimTemplate": {"spec": {}}}],
            "pipelineSpec": {"workspaces": [{"name": "source"}], "tasks": tasks},
        },
    })
}

/// Returns a task that executes a script in the workspace `source`.
pub fn script_task(name: &str, script: &str) -> Value {
    let step =
        json!({"image": "busybox", "workingDir": "$(workspaces.source.path)", "script": script});
    json!({
        "name": name,
        "workspaces": [{"name": "source"}],
        "taskSpec": {"workspaces": [{"name": "source"}], "steps": [step]},
    })
}
