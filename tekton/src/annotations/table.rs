//! The table of all annotations and labels in the domain `tenon.dev`.
//!
//! Validation refuses every key that is missing here, including one that Tenon sets itself.

use Form::{Annotation, Both, Label};
use Place::{
    CustomTask, Matrix, Namespace, Other, Pipeline, PipelineRun, ResourceQuota, Secret, Task,
    TaskRun,
};
use Values::{Hosts, Number, OneOf, Text};

/// An object, or a part of one, whose `metadata` can have annotations and labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    PipelineRun,
    TaskRun,
    Pipeline,
    /// A Task, the `taskSpec` of a Pipeline's task, or an entry of `taskRunSpecs`.
    Task,
    /// A task that has a matrix, or that could be used with one.
    Matrix,
    /// The `taskSpec` of a custom task.
    CustomTask,
    Namespace,
    ResourceQuota,
    Secret,
    /// Any other object, or the template of a claim.
    Other,
}

impl Place {
    /// Returns the name of the place in messages and in the manual.
    pub fn name(self) -> &'static str {
        match self {
            PipelineRun => "PipelineRun",
            TaskRun => "TaskRun",
            Pipeline => "Pipeline",
            Task => "Task",
            Matrix => "task with a matrix",
            CustomTask => "custom task",
            Namespace => "Namespace",
            ResourceQuota => "ResourceQuota",
            Secret => "Secret",
            Other => "other object",
        }
    }
}

/// The fields of `metadata` in which a key has an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Annotation,
    Label,
    Both,
}

/// The values that a key accepts.
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// One of these words. An empty word means that the key may be empty.
    OneOf(&'static [&'static str]),
    /// A whole number between these inclusive bounds.
    Number(u32, u32),
    /// A [list of hosts](crate::hosts::HostList).
    Hosts,
    /// A text with this description. The key's feature parses it.
    Text(&'static str),
}

impl Values {
    /// Describes the values for messages and for the manual.
    pub fn describe(self) -> String {
        match self {
            OneOf(words) => {
                let words = words.iter().filter(|word| !word.is_empty());
                words.map(|word| format!("`{word}`")).collect::<Vec<_>>().join(" or ")
            }
            Number(least, u32::MAX) => format!("a whole number of at least {least}"),
            Number(least, most) => format!("a whole number from {least} to {most}"),
            Hosts => "a list of hosts".to_owned(),
            Text(description) => description.to_owned(),
        }
    }
}

/// A key that users set.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The key without the prefix `tenon.dev/`.
    pub name: &'static str,
    pub form: Form,
    /// The places in which the key has an effect.
    pub places: &'static [Place],
    pub values: Values,
    /// The name of a key in the same `metadata` without which this one has no effect.
    pub needs: Option<&'static str>,
    /// The effect of the key, as a phrase for the manual.
    pub effect: &'static str,
    /// The page of the manual that explains the key, relative to `docs/`.
    pub page: &'static str,
}

const RUNS: &[Place] = &[PipelineRun, TaskRun];
/// Tasks inherit the annotations of their Pipeline and their run.
const TASKS: &[Place] = &[Task, TaskRun, Pipeline, PipelineRun];
const BOOLEAN: Values = OneOf(&["true", "false"]);
const PATHS: Values = Text("a list of paths");
const PATTERNS: Values = Text("a list of patterns");

/// The fields that most keys share.
const OF_TASKS: Key = Key {
    name: "",
    form: Annotation,
    places: TASKS,
    values: BOOLEAN,
    needs: None,
    effect: "",
    page: "",
};
const OF_RUNS: Key = Key { form: Both, places: RUNS, ..OF_TASKS };
const OF_GROUPS: Key = Key {
    needs: Some("concurrency-key"),
    page: "pipelines/placement.md#concurrency-groups",
    ..OF_RUNS
};
const OF_QUOTAS: Key = Key {
    places: &[ResourceQuota],
    values: Text("a quantity"),
    page: "operate/quotas.md#use-kubectl",
    ..OF_TASKS
};

/// The keys that users set, in alphabetical order.
pub const KEYS: &[Key] = &[
    Key {
        name: "allowed-hosts",
        places: &[Task, CustomTask, TaskRun, Pipeline, PipelineRun],
        values: Hosts,
        effect: "Limits the hosts that steps reach",
        page: "pipelines/allowed-hosts.md",
        ..OF_TASKS
    },
    Key {
        name: "always-run",
        values: Text("a list of steps"),
        effect: "Runs these steps of a job also after a failure",
        page: "pipelines/jobs.md",
        ..OF_TASKS
    },
    Key {
        name: "artifacts",
        values: Text("a list of paths, or YAML with options"),
        effect: "Saves files after the task",
        page: "pipelines/artifacts.md",
        ..OF_TASKS
    },
    Key {
        name: "backend",
        form: Label,
        values: OneOf(&["cluster", ""]),
        effect: "Sends the run to Kubernetes",
        page: "operate/clusters.md",
        ..OF_RUNS
    },
    Key {
        name: "build-cache-paths",
        values: PATHS,
        effect: "Keeps a compiler's output for the next run",
        page: "pipelines/caching.md#build-caches",
        ..OF_TASKS
    },
    Key {
        name: "cache",
        effect: "Reuses the result of an identical task",
        page: "pipelines/caching.md#the-task-cache",
        ..OF_TASKS
    },
    Key {
        name: "cache-ignore",
        values: Text("a list of params, Secrets and ConfigMaps"),
        effect: "Ignores these values when tasks are compared",
        page: "pipelines/caching.md#the-task-cache",
        ..OF_TASKS
    },
    Key {
        name: "cache-mode",
        values: OneOf(&["off", "refresh"]),
        effect: "Disables or renews caches",
        page: "pipelines/caching.md#inspect-and-clear-caches",
        ..OF_TASKS
    },
    Key {
        name: "cache-paths",
        values: PATHS,
        effect: "Keeps downloads for the next run",
        page: "pipelines/caching.md#cached-directories",
        ..OF_TASKS
    },
    Key {
        name: "cache-version",
        values: Text("any text"),
        effect: "Invalidates caches when it changes",
        page: "pipelines/caching.md#the-task-cache",
        ..OF_TASKS
    },
    Key {
        name: "checkout",
        places: &[PipelineRun],
        values: Text("a workspace, or YAML with options"),
        effect: "Clones the commit of a Git event",
        page: "pipelines/pipelines-as-code.md#check-out-the-commit",
        ..OF_TASKS
    },
    Key {
        name: "claim-scope",
        values: OneOf(&["repositories", "namespace"]),
        effect: "Decides who can write to the claims of a main branch",
        page: "pipelines/origins.md#shared-claims",
        ..OF_RUNS
    },
    Key {
        name: "clean-copy",
        values: Text("a list of workspaces"),
        effect: "Gives a task the files of a fresh clone",
        page: "pipelines/workspaces.md#clean-copies",
        ..OF_TASKS
    },
    Key {
        name: "concurrency-key",
        values: Text("a name, which can contain params"),
        needs: None,
        effect: "Puts the run into a concurrency group",
        ..OF_GROUPS
    },
    Key {
        name: "concurrency-limit",
        values: Number(1, u32::MAX),
        effect: "Limits the active runs of the group",
        ..OF_GROUPS
    },
    Key {
        name: "concurrency-policy",
        values: OneOf(&["queue", "cancel-running", "reject"]),
        effect: "Decides what happens if the group is full",
        ..OF_GROUPS
    },
    Key {
        name: "concurrency-scope",
        values: OneOf(&["repository", "branch", "namespace", ""]),
        effect: "Decides which runs of repositories share the group",
        ..OF_GROUPS
    },
    Key { name: "default-cpu", effect: "Sets the CPU of tasks without a request", ..OF_QUOTAS },
    Key {
        name: "default-memory",
        effect: "Sets the memory of tasks without a request",
        ..OF_QUOTAS
    },
    Key {
        name: "fail-fast",
        places: &[PipelineRun, Pipeline, Matrix],
        effect: "Cancels the other tasks or rows after a failure",
        page: "pipelines/placement.md#stop-at-the-first-failure",
        ..OF_TASKS
    },
    Key {
        name: "incomplete-test-reports",
        values: Text("`warn`, or any other text to fail"),
        effect: "Decides whether missing test results fail the task",
        page: "pipelines/test-reports.md#missing-results",
        ..OF_TASKS
    },
    Key {
        name: "inputs",
        values: PATTERNS,
        effect: "Skips the task unless these files have changed",
        page: "pipelines/caching.md#declared-inputs",
        ..OF_TASKS
    },
    Key {
        name: "job",
        effect: "Lets the steps share a container",
        page: "pipelines/jobs.md",
        ..OF_TASKS
    },
    Key {
        name: "priority",
        values: Number(0, 100),
        effect: "Starts the run sooner or later",
        page: "pipelines/placement.md#order-of-waiting-tasks",
        ..OF_RUNS
    },
    Key {
        name: "private-paths",
        values: PATTERNS,
        effect: "Keeps changes in the task's own copy of a workspace",
        page: "pipelines/workspaces.md#conflicts",
        ..OF_TASKS
    },
    Key {
        name: "record-hosts",
        form: Annotation,
        effect: "Records the hosts that steps contact",
        page: "pipelines/allowed-hosts.md#see-the-hosts-of-a-task",
        ..OF_RUNS
    },
    Key {
        name: "schedule",
        form: Annotation,
        values: Text("cron expressions"),
        effect: "Starts a repository's run at these times",
        page: "pipelines/schedules.md",
        ..OF_RUNS
    },
    Key {
        name: "separate-workspaces",
        places: &[PipelineRun, Pipeline, Namespace],
        effect: "Gives each task its own copy of the workspaces",
        page: "pipelines/workspaces.md#separate-workspaces",
        ..OF_RUNS
    },
    Key {
        name: "test-reports",
        values: PATTERNS,
        effect: "Reads the results of tests",
        page: "pipelines/test-reports.md",
        ..OF_TASKS
    },
    Key {
        name: "workspace-snapshots",
        values: OneOf(&["task-end", "never"]),
        effect: "Decides when workspaces are saved",
        page: "pipelines/snapshots.md#disable-snapshots",
        ..OF_RUNS
    },
];

/// Keys that Tenon sets itself. They are accepted, because users submit exported objects again.
#[derive(Clone, Copy, Debug)]
pub struct GeneratedKeys {
    /// The keys without the prefix `tenon.dev/`.
    pub names: &'static [&'static str],
    /// The places in which Tenon sets them.
    pub places: &'static [Place],
    /// Their content, as a phrase for the manual.
    pub content: &'static str,
}

/// All keys that Tenon sets itself.
pub const GENERATED_KEYS: &[GeneratedKeys] = &[
    GeneratedKeys {
        names: &["commit-author", "commit-title", "delivery", "main-branch", "pull-request-url"],
        places: RUNS,
        content: "The Git event of a run",
    },
    GeneratedKeys {
        names: &["review", "started-by", "started-with"],
        places: RUNS,
        content: "Who has started or permitted a run",
    },
    GeneratedKeys {
        names: &["parent-attempt", "parent-custom-run", "parent-run", "parent-task", "run-depth"],
        places: RUNS,
        content: "The parent of a nested run",
    },
    GeneratedKeys {
        names: &["isolation", "private-claims"],
        places: RUNS,
        content: "The settings that a nested run inherits",
    },
    GeneratedKeys {
        names: &["cache-key", "cache-run", "cache-status"],
        places: &[TaskRun],
        content: "How a task has used the cache",
    },
    GeneratedKeys {
        names: &["checkout-ref"],
        places: &[Task, TaskRun],
        content: "The ref that a checkout creates",
    },
    GeneratedKeys {
        names: &["signed-sums"],
        places: &[Task, Pipeline],
        content: "The checksums of a signed object",
    },
    GeneratedKeys {
        names: &["external-secret", "limited-secret", "repository-secret", "withheld-token"],
        places: &[Secret],
        content: "The source and the limits of a Secret",
    },
    GeneratedKeys {
        names: &["implicit-namespace", "run", "run-name"],
        places: &[PipelineRun, TaskRun, Secret, Other],
        content: "The run that an agent has sent to Kubernetes",
    },
    GeneratedKeys {
        names: &["of-cluster"],
        places: &[Other],
        content: "Marks a VerificationPolicy of the cluster",
    },
];
