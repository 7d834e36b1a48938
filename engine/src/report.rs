//! The reports from agents about attempts. The coordinator creates them from protobuf messages.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::artifacts::SavedArtifact;
use crate::cluster_run::Observation;
use crate::directory_cache::{self, DirectoryCacheUse, SavedDirectoryCache};
use crate::host_use::HostUse;
use crate::preparation::Preparation;
use crate::task_cache::InputsUse;
use crate::test_summary::TestSummary;
use crate::usage::ResourceUsage;

/// The maximum length of a key, a digest or the ID of a snapshot in a report about caches, in bytes.
pub(crate) const MAX_ID_BYTES: usize = 128;
/// The maximum length of a message in a report about caches, in bytes.
pub(crate) const MAX_MESSAGE_BYTES: usize = 1024;

/// Shortens a text to at most `max_bytes`.
pub(crate) fn truncate(text: &mut String, max_bytes: usize) {
    text.truncate(text.floor_char_boundary(max_bytes));
}

/// A report from an agent about one attempt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Report {
    /// The agent has accepted the attempt and is preparing its containers.
    Started {
        /// The time at which the agent accepted the attempt, by the agent's clock.
        time: Time,
    },
    /// A step's command has started. Its container may have been created earlier, because the agent
    /// creates all containers up front.
    StepStarted {
        /// The start time of the command, by the agent's clock.
        time: Time,
        /// The name of the step, without the prefix `step-`.
        step: String,
    },
    /// Lines of output from a step or a sidecar.
    Output {
        /// The time at which the first of these lines was written, by the agent's clock.
        time: Time,
        /// The name of the step or sidecar, without the prefix `step-` or `sidecar-`.
        container: String,
        /// Whether the output is from a sidecar, and not from a step.
        sidecar: bool,
        /// The number of lines in `chunk`.
        lines: u32,
        /// The output lines, encoded by `tenon_journal::output`. They are stored as raw bytes
        /// alongside the JSON, not inside it.
        #[serde(skip)]
        chunk: Vec<u8>,
    },
    /// A step has ended, was skipped, or was cancelled before it started.
    StepEnded {
        /// The end time of the step, by the agent's clock.
        time: Time,
        /// The exit code, results and other details of the step.
        end: StepEnd,
    },
    /// The container of a sidecar has started.
    SidecarStarted {
        /// The start time of the sidecar, by the agent's clock.
        time: Time,
        /// The name of the sidecar, without the prefix `sidecar-`.
        sidecar: String,
    },
    /// A sidecar has ended.
    SidecarEnded {
        /// The end time of the sidecar, by the agent's clock.
        time: Time,
        /// The name of the sidecar, without the prefix `sidecar-`.
        sidecar: String,
        /// The exit code of the sidecar's process.
        exit_code: i32,
        /// Whether the agent stopped the sidecar because the last step had ended. The sidecar's
        /// exit code is then ignored.
        stopped: bool,
        /// Whether the kernel killed the process because it ran out of memory.
        oom_killed: bool,
        /// The image of the sidecar, as `name@sha256:DIGEST` or as an image ID.
        image_id: String,
        /// See [`StepEnd::image_fingerprint`].
        #[serde(default, skip_serializing_if = "String::is_empty")]
        image_fingerprint: String,
        /// The ID of the container, such as `docker://0123abcd`.
        container_id: String,
        /// The CPU time, memory and I/O of the sidecar. `None` if the agent could not measure them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        usage: Option<ResourceUsage>,
    },
    /// The agent has finished the preparation of the attempt, such as pulling images. Either the
    /// first step starts now, or the attempt ends without running a step.
    Prepared {
        /// The time at which the preparation ended, by the agent's clock.
        time: Time,
        /// The duration of the preparation, and the images that were pulled.
        prepared: Box<Preparation>,
    },
    /// The agent has a warning for the user.
    Warning {
        /// The time of the warning, by the agent's clock.
        time: Time,
        /// The text for users.
        message: String,
    },
    /// The agent has read the test reports that the task has written.
    Tested {
        /// The time at which the reports were read, by the agent's clock.
        time: Time,
        /// A summary of the test reports.
        tests: Box<TestSummary>,
    },
    /// The agent has listed the hosts that the task has tried to reach.
    Hosts {
        /// The time at which the steps had ended, by the agent's clock.
        time: Time,
        /// The contacted and the refused hosts.
        hosts: Box<HostUse>,
    },
    /// The agent has saved the files that the task keeps for download. The engine only keeps the
    /// totals for events, because the coordinator stores artifacts separately from runs.
    ArtifactsSaved {
        /// The time at which the files were saved, by the agent's clock.
        time: Time,
        /// The artifacts that the agent has saved, or tried to save.
        artifacts: Vec<SavedArtifact>,
        /// The time that saving all artifacts took.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        duration_ms: Option<u32>,
    },
    /// The agent has read a decision of Tekton from the objects on a Kubernetes cluster.
    Observed {
        /// The time at which the agent read the objects, by the agent's clock.
        time: Time,
        /// The decision.
        observation: Box<Observation>,
    },
    /// The attempt has ended, and the agent has removed everything that it created for the attempt.
    /// Only [`Report::DirectoryCachesSaved`] can follow.
    Ended {
        /// The end time of the attempt, by the agent's clock.
        time: Time,
        /// The reason for the end of the attempt, as reported by the agent.
        outcome: Outcome,
        /// The snapshots that the agent restored or saved for each PersistentVolumeClaim of the
        /// attempt.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        workspaces: Vec<WorkspaceUse>,
        /// How the agent has prepared the cached directories.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        directory_caches: Vec<DirectoryCacheUse>,
        /// What the agent has done for a task that declares its inputs.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        inputs: Option<Box<InputsUse>>,
    },
    /// The agent has saved the cached directories of a successful attempt. The engine ignores this
    /// report, because the coordinator stores these caches separately from runs.
    DirectoryCachesSaved {
        /// The time at which the directories were saved, by the agent's clock.
        time: Time,
        /// The directories that the agent has saved, or tried to save.
        caches: Vec<SavedDirectoryCache>,
    },
}

impl Report {
    /// Creates the last report of an attempt that has used neither claims nor caches.
    pub fn ended(time: Time, outcome: Outcome) -> Report {
        Report::ended_with(time, outcome, Vec::new())
    }

    /// Creates the last report of an attempt that has used claims, but no caches.
    pub fn ended_with(time: Time, outcome: Outcome, workspaces: Vec<WorkspaceUse>) -> Report {
        Report::Ended { time, outcome, workspaces, directory_caches: Vec::new(), inputs: None }
    }

    /// Limits the size of the parts about cached directories and declared inputs. Secrets must be
    /// masked first, because a part of a Secret cannot be recognized.
    pub fn limit_cache_details(&mut self) {
        match self {
            Report::Ended { directory_caches, inputs, .. } => {
                directory_cache::limit_uses(directory_caches);
                inputs.iter_mut().for_each(|inputs| inputs.limit_values());
            }
            Report::DirectoryCachesSaved { caches, .. } => directory_cache::limit_saved(caches),
            _ => {}
        }
    }

    /// Corrects implausible times and durations, since an agent's clock may be wrong. Implausible
    /// times are replaced with `now`, the coordinator's time.
    pub(crate) fn correct_times(&mut self, now: Time) {
        let believe = |time: &mut Time| {
            if time.clamp_to_valid() != *time {
                *time = now;
            }
        };
        match self {
            Report::Started { time }
            | Report::StepStarted { time, .. }
            | Report::Output { time, .. }
            | Report::SidecarStarted { time, .. }
            | Report::Warning { time, .. }
            | Report::Hosts { time, .. }
            | Report::ArtifactsSaved { time, .. }
            | Report::DirectoryCachesSaved { time, .. }
            | Report::Observed { time, .. }
            | Report::Ended { time, .. } => believe(time),
            Report::SidecarEnded { time, usage, .. } => {
                believe(time);
                usage.iter_mut().for_each(ResourceUsage::remove_impossible_values);
            }
            Report::Prepared { time, prepared } => {
                believe(time);
                prepared.limit_values();
            }
            Report::Tested { time, tests } => {
                believe(time);
                tests.limit_values();
            }
            Report::StepEnded { time, end } => {
                believe(time);
                end.started_at.iter_mut().for_each(believe);
                end.usage.iter_mut().for_each(ResourceUsage::remove_impossible_values);
            }
        }
    }

    /// Returns the time at which the reported event happened, by the agent's clock.
    pub fn time(&self) -> Time {
        match self {
            Report::Started { time }
            | Report::StepStarted { time, .. }
            | Report::Output { time, .. }
            | Report::StepEnded { time, .. }
            | Report::SidecarStarted { time, .. }
            | Report::SidecarEnded { time, .. }
            | Report::Prepared { time, .. }
            | Report::Tested { time, .. }
            | Report::Warning { time, .. }
            | Report::Hosts { time, .. }
            | Report::ArtifactsSaved { time, .. }
            | Report::DirectoryCachesSaved { time, .. }
            | Report::Observed { time, .. }
            | Report::Ended { time, .. } => *time,
        }
    }
}

/// The snapshots that an agent restored and saved for one PersistentVolumeClaim of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WorkspaceUse {
    /// The name of the PersistentVolumeClaim, without the namespace.
    pub claim: String,
    /// The snapshot from which the agent restored the PersistentVolumeClaim before the first step.
    /// `None` if this was not necessary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<Transfer>,
    /// The snapshot in which the agent saved the PersistentVolumeClaim after the last step. `None`
    /// if the claim was not saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved: Option<Transfer>,
    /// The reason why the PersistentVolumeClaim was not saved, or why its snapshot is incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// The transfer of a snapshot that an agent saved or restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Transfer {
    /// The ID of the snapshot.
    pub snapshot: String,
    /// The total size of the files in the snapshot, in bytes.
    pub bytes: u64,
    /// The number of bytes that were sent or received over the network, after compression.
    pub new_bytes: u64,
    /// The duration of the transfer, in milliseconds.
    pub duration_ms: i64,
}

/// The outcome of a single step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StepEnd {
    /// The name of the step, without the prefix `step-`.
    pub step: String,
    /// The exit code of the step's process, even if `onError: continue` ignores it. The exit code
    /// is 1 if the step timed out or was skipped after a failure, and 0 if its `when` was false.
    pub exit_code: i32,
    /// The reason why the step ended.
    pub ending: Ending,
    /// The start time of the step's command. `None` if the command never started.
    pub started_at: Option<Time>,
    /// The results of the task that exist after this step. Each name is mapped to the unparsed
    /// content of the result file.
    pub task_results: BTreeMap<String, String>,
    /// The results of the step itself. Each name is mapped to the unparsed content of the result
    /// file.
    pub step_results: BTreeMap<String, String>,
    /// A message for users that explains why the step ended. Empty if the exit code is sufficient.
    pub message: String,
    /// The image of the step, as `name@sha256:DIGEST` or as an image ID.
    pub image_id: String,
    /// A hash of the image's content, which is the same on all backends. Empty if it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub image_fingerprint: String,
    /// The ID of the step's container, such as `docker://0123abcd`.
    pub container_id: String,
    /// The CPU time, memory and I/O of the step. `None` if the agent could not measure them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<ResourceUsage>,
    /// The artifacts that the step declared, which are its input and output files with their
    /// digests. `None` if the step declared none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifacts: Option<Box<ArtifactFiles>>,
}

/// The contents of the two files in which a step declares its artifacts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ArtifactFiles {
    /// The content of `$(step.artifacts.path)`, which lists the artifacts of the step.
    pub step: String,
    /// The content of `$(artifacts.path)`, which lists the artifacts of the task.
    pub task: String,
}

/// The reason why a step ended. The names are Tekton's values for `terminationReason`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// The command returned exit code 0.
    #[default]
    Completed,
    /// The command returned a non-zero exit code, or could not be started.
    Error,
    /// The command returned a non-zero exit code, but the step has `onError: continue`.
    Continued,
    /// The kernel killed the command because it ran out of memory.
    OomKilled,
    /// The step was skipped, either because an earlier step failed (exit code 1) or because its
    /// `when` was false (exit code 0).
    Skipped,
    /// The timeout of the step expired.
    TimeoutExceeded,
    /// The attempt was stopped before the step had ended.
    Cancelled,
}

impl Ending {
    /// Returns Tekton's name for the reason, such as `OOMKilled`.
    pub fn as_str(self) -> &'static str {
        match self {
            Ending::Completed => "Completed",
            Ending::Error => "Error",
            Ending::Continued => "Continued",
            Ending::OomKilled => "OOMKilled",
            Ending::Skipped => "Skipped",
            Ending::TimeoutExceeded => "TimeoutExceeded",
            Ending::Cancelled => "Cancelled",
        }
    }
}

/// How an attempt ended, as reported by the agent. The engine computes Tekton's status from this
/// value and from the exit codes of the steps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// All steps have ended. Their exit codes decide whether the attempt succeeded.
    Ran,
    /// The agent stopped the attempt at the request of the coordinator.
    Stopped,
    /// The attempt could not start because its specification is wrong, for example because an image
    /// does not exist.
    Refused {
        /// Tekton's reason, such as `PullImageFailed`, `CreateContainerConfigError` or
        /// `PodCreationFailed`.
        reason: String,
        /// The error message, which also says how to fix the problem.
        message: String,
    },
    /// The agent skipped all steps because a cached result applies. The agent's images match the
    /// ones that produced that result (see [`crate::Engine::cached_images`]).
    Known,
    /// The attempt was interrupted by an infrastructure failure, such as a crashed Docker daemon or
    /// a full disk. Such failures do not use up the task's `retries`.
    Infra {
        /// A stable code for the failure, such as `infra/agent-lost`.
        reason: String,
        /// The error message, which also says how to fix the problem.
        message: String,
    },
}
