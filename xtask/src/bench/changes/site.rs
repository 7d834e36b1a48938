//! A temporary home directory in which Tenon and shell scripts run without the user's settings.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::bench::local::millis;
use crate::command::{Result, read_output};
use crate::files::{create_dir, remove_dir, write_file};

/// The directory is removed when this value is dropped.
pub struct Site {
    program: PathBuf,
    pub dir: PathBuf,
    /// Whether to ask before installing packages.
    pub ask: bool,
}

impl Site {
    pub fn create(program: &Path, name: &str, ask: bool) -> Result<Site> {
        let dir = std::env::temp_dir().join(format!("tenon-bench-{}-{name}", std::process::id()));
        create_dir(&dir)?;
        Ok(Site { program: program.to_owned(), dir, ask })
    }

    pub fn command(&self, program: impl AsRef<Path>, args: &[&str]) -> Command {
        let mut command = Command::new(program.as_ref());
        command.args(args).current_dir(&self.dir).stdin(Stdio::null()).env_clear();
        let kept = ["PATH", "DOCKER_HOST"].map(|name| Some((name, std::env::var_os(name)?)));
        command.envs(kept.into_iter().flatten());
        command.env("HOME", &self.dir).env("TENON_STATE_DIR", self.dir.join("state"));
        for role in ["AUTHOR", "COMMITTER"] {
            command.env(format!("GIT_{role}_NAME"), "bench");
            command.env(format!("GIT_{role}_EMAIL"), "bench@example.test");
        }
        command
    }

    pub fn tenon(&self, args: &[&str]) -> Command {
        self.command(&self.program, args)
    }

    /// Creates a command for a script in which `$0` is Tenon.
    pub fn shell(&self, script: &str) -> Command {
        let mut shell = self.command("sh", &["-e", "-c", script]);
        shell.arg(&self.program);
        shell
    }

    /// Creates the command that runs a document on the backend `containers`, and prints its events.
    pub fn run(&self, document: &Value, options: &[&str]) -> Result<Command> {
        write_file(&self.dir.join("run.yaml"), &document.to_string())?;
        let mut run = self.tenon(&["run", "--file", "run.yaml", "--output", "json"]);
        run.args(options).env("TENON_BACKEND", "containers");
        Ok(run)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Err(error) = remove_dir(&self.dir) {
            eprintln!("{error}");
        }
    }
}

/// Runs a command, and returns its duration in seconds.
pub fn seconds(mut command: Command) -> Result<f64> {
    Ok(millis(&mut command)? / 1000.0)
}

/// The events of a run.
pub struct Events(Vec<Value>);

impl Events {
    pub fn printed_by(run: Command) -> Result<Events> {
        let output = read_output(run)?;
        Ok(Events(output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()))
    }

    /// Returns the first event of a kind. An empty `task` selects an event of the run itself.
    pub fn find(&self, kind: &str, task: &str) -> Result<&Value> {
        let is_wanted = |event: &&Value| {
            event["kind"] == kind && event["task"].as_str().unwrap_or_default() == task
        };
        self.0.iter().find(is_wanted).ok_or_else(|| format!("no event {kind} for {task:?}"))
    }

    /// Returns the seconds between two events, each given as its kind and task.
    pub fn seconds_between(&self, first: (&str, &str), second: (&str, &str)) -> Result<f64> {
        let time_of_day = |(kind, task)| {
            let time = self.find(kind, task)?["time"].as_str().unwrap_or_default();
            let parts = time.trim_end_matches('Z').split(['T', ':']).skip(1);
            let numbers = parts.map(|part| part.parse::<f64>().unwrap_or(f64::NAN));
            Ok::<_, String>(numbers.fold(0.0, |sum, number| sum * 60.0 + number))
        };
        Ok((time_of_day(second)? - time_of_day(first)?).rem_euclid(86_400.0))
    }
}

/// Returns a PipelineRun with these tasks. It has the workspace `source` if the first task does.
pub fn pipeline(tasks: &[Value]) -> Value {
    let workspaces = tasks.first().and_then(|task| task.get("workspaces")).unwrap_or(&Value::Null);
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"generateName": "bench-"},
        "spec": {"pipelineSpec": {"workspaces": workspaces, "tasks": tasks}},
    })
}

pub fn task(name: &str, script: &str) -> Value {
    json!({"name": name, "taskSpec": {"steps": [{"image": "busybox", "script": script}]}})
}

/// Returns a task whose script runs in the workspace `source`.
pub fn task_with_files(name: &str, script: &str, annotations: &Value) -> Value {
    let mut task = task(name, script);
    task["workspaces"] = json!([{"name": "source"}]);
    task["taskSpec"]["workspaces"] = json!([{"name": "source"}]);
    task["taskSpec"]["metadata"] = json!({"annotations": annotations});
    task["taskSpec"]["steps"][0]["workingDir"] = json!("$(workspaces.source.path)");
    task
}
