//! The pipelines of the test: correct ones that verify their own files, and broken ones.
//!
//! A task that writes files returns their checksum as a result. Results travel through the
//! coordinator, so they are independent of the disks of agents and of the object store.

use serde_json::{Value, json};

/// The shell functions that all steps can use.
const FUNCTIONS: &str = include_str!("files.sh");
/// The beginning of the line with which a step reports unexpected files.
pub const WRONG_FILES: &str = "WRONG FILES: ";
/// The line that a broken test prints when it has started.
pub const TEST_STARTED: &str = "the test has started";
/// The task of a broken pipeline that must never start.
pub const DEPLOYMENT: &str = "deploy";
/// The name of the artifact of [`Pipeline::Artifact`], and of its directory in the workspace.
pub const ARTIFACT: &str = "dist";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pipeline {
    /// Three tasks pass a shared workspace from agent to agent.
    Relay,
    /// Two tasks write to separate copies of a workspace, and a third one reads the merged files.
    Merge,
    /// A cached task provides the files of another task.
    CachedTask,
    /// A task verifies and extends a cached directory.
    CachedDirectory,
    /// A task saves an artifact, and returns the checksum of its file `large`.
    Artifact,
    /// A test fails.
    FailingTest,
    /// A cached test would fail at its end, but exits with 0 on SIGTERM.
    TrappingTest,
}

impl Pipeline {
    pub const CORRECT: [Pipeline; 5] = [
        Pipeline::Relay,
        Pipeline::Merge,
        Pipeline::CachedTask,
        Pipeline::CachedDirectory,
        Pipeline::Artifact,
    ];
    pub const BROKEN: [Pipeline; 2] = [Pipeline::FailingTest, Pipeline::TrappingTest];

    pub fn name(self) -> &'static str {
        match self {
            Pipeline::Relay => "relay",
            Pipeline::Merge => "merge",
            Pipeline::CachedTask => "cached-task",
            Pipeline::CachedDirectory => "cached-directory",
            Pipeline::Artifact => "artifact",
            Pipeline::FailingTest => "failing-test",
            Pipeline::TrappingTest => "trapping-test",
        }
    }

    pub fn is_broken(self) -> bool {
        Pipeline::BROKEN.contains(&self)
    }

    /// Returns a PipelineRun with this name. The first tasks run on the given `agents`, and the
    /// cluster places the others.
    pub fn manifest(self, name: &str, agents: &[String]) -> String {
        let tasks = self.tasks();
        let placements = tasks.iter().zip(agents).map(|(task, agent)| {
            let pod = json!({"nodeSelector": {"kubernetes.io/hostname": agent}});
            json!({"pipelineTaskName": task["name"], "podTemplate": pod})
        });
        let resources = json!({"requests": {"storage": "10Mi"}});
        let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": resources}});
        let is_separate = (self == Pipeline::Merge).to_string();
        let spec = json!({
            "workspaces": [{"name": "files", "volumeClaimTemplate": claim}],
            "taskRunSpecs": placements.collect::<Vec<_>>(),
            "pipelineSpec": {"workspaces": [{"name": "files"}], "tasks": tasks},
        });
        let metadata =
            json!({"name": name, "annotations": {"tenon.dev/separate-workspaces": is_separate}});
        json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": metadata, "spec": spec})
            .to_string()
    }

    fn tasks(self) -> Vec<Value> {
        let deployment = || {
            let mut deployment = task(DEPLOYMENT, &[], "echo deployed");
            deployment["runAfter"] = json!(["test"]);
            deployment
        };
        let test = |beginning: &str, seconds: u32| {
            task(
                "test",
                &[],
                &format!("{beginning}\necho {TEST_STARTED}\nsleep {seconds} & wait $!\nexit 1"),
            )
        };
        match self {
            Pipeline::Relay => vec![
                writer("first", &[]),
                writer("second", &["first"]),
                task("third", &["first", "second"], ""),
            ],
            Pipeline::Merge => {
                vec![
                    writer("left", &[]),
                    writer("right", &[]),
                    task("join", &["left", "right"], ""),
                ]
            }
            Pipeline::CachedTask => {
                vec![annotate(writer("build", &[]), "cache", "true"), task("check", &["build"], "")]
            }
            Pipeline::CachedDirectory => {
                vec![annotate(task("fetch", &[], "use_cache /cache"), "cache-paths", "/cache")]
            }
            Pipeline::Artifact => {
                let script = format!(
                    "generate {ARTIFACT} /tmp/checksum\n\
                     sha256sum < {ARTIFACT}/large | cut -c 1-64 > $(results.checksum.path)"
                );
                vec![annotate(task(ARTIFACT, &[], &script), "artifacts", ARTIFACT)]
            }
            Pipeline::FailingTest => vec![test("generate output /tmp/checksum", 1), deployment()],
            Pipeline::TrappingTest => {
                vec![annotate(test("trap 'exit 0' TERM", 6), "cache", "true"), deployment()]
            }
        }
    }
}

/// Creates a task that fills the directory with its own name. It pauses in the middle, so that
/// faults also hit steps with half-written files.
fn writer(name: &str, sources: &[&str]) -> Value {
    task(
        name,
        sources,
        &format!("begin_writing {name}\nsleep 1\ngenerate {name} $(results.checksum.path)"),
    )
}

/// Creates a task that verifies the directories of the tasks `sources`, and then runs a script.
fn task(name: &str, sources: &[&str], script: &str) -> Value {
    let checks: String =
        sources.iter().map(|source| format!("verify {source} '$(params.{source})'\n")).collect();
    let step = json!({
        "name": "step",
        "image": "busybox",
        "imagePullPolicy": "IfNotPresent",
        "workingDir": "$(workspaces.files.path)",
        "script": format!("{FUNCTIONS}{checks}{script}\n"),
    });
    let declare = |source: &&str| json!({"name": source});
    let pass = |source: &&str| json!({"name": source, "value": format!("$(tasks.{source}.results.checksum)")});
    json!({
        "name": name,
        "params": sources.iter().map(pass).collect::<Vec<_>>(),
        "workspaces": [{"name": "files"}],
        "taskSpec": {
            "params": sources.iter().map(declare).collect::<Vec<_>>(),
            "results": [{"name": "checksum"}],
            "workspaces": [{"name": "files"}],
            "steps": [step],
        },
    })
}

fn annotate(mut task: Value, name: &str, value: &str) -> Value {
    task["taskSpec"]["metadata"] = json!({"annotations": {format!("tenon.dev/{name}"): value}});
    task
}
