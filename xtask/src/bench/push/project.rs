//! A developer's checkout of a repository that is connected to the cluster.

use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};

use super::cluster::Cluster;
use super::gitea::USER;
use super::timeline;
use crate::bench::http;
use crate::command::Result;
use crate::files::write_file;
use crate::journeys::toolchain::{commit_all, git};

const SUMMARY_STATUS: &str = "Pipelines as Code CI / all checks";
const RUN_TIMEOUT: Duration = Duration::from_secs(900);
/// The number of lines that are shown from the log of a failed run.
const SHOWN_LINES: usize = 20;

pub struct Project<'a> {
    cluster: &'a Cluster<'a>,
    name: String,
    pub dir: PathBuf,
    /// Whether pushes also measure the first commit status, which slows down the start of their runs.
    pub measures_first_status: bool,
}

/// A push whose run has succeeded.
pub struct Push {
    /// The time from the start of `git push` until Gitea had the final commit status.
    pub seconds: f64,
    /// The time from the start of `git push` until the cluster received the webhook.
    pub webhook_seconds: f64,
    /// The time from the arrival of the webhook until a commit status was first seen.
    pub first_status_seconds: f64,
    /// The time at which the cluster received the webhook, as in its JSON output.
    pub received_at: Value,
    pub events: Vec<Value>,
}

impl<'a> Project<'a> {
    /// Creates a repository for the files in `dir`. Each push starts a PipelineRun with `spec`. If
    /// `has_source` is true, the run gets the commit in the workspace `source`.
    pub fn create(
        cluster: &'a Cluster<'a>,
        name: &str,
        dir: PathBuf,
        spec: Value,
        has_source: bool,
    ) -> Result<Project<'a>> {
        let mut run = json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "PipelineRun",
            "metadata": {"name": "push", "annotations": {
                "pipelinesascode.tekton.dev/on-event": "push",
                "pipelinesascode.tekton.dev/on-target-branch": "main",
            }},
        });
        run["spec"] = spec;
        if has_source {
            run["metadata"]["annotations"]["tenon.dev/checkout"] = json!("source");
            run["spec"]["workspaces"] =
                json!([{"name": "source", "volumeClaimTemplate": {"spec": {}}}]);
        }
        write_file(&dir.join(".tekton/push.yaml"), &format!("{run:#}"))?;
        git(&dir, &["init", "--quiet", "--initial-branch=main"])?;
        Project::connect(cluster, name, dir)
    }

    /// Connects the Git repository in `dir`, which has its own triggers.
    pub fn connect(cluster: &'a Cluster<'a>, name: &str, dir: PathBuf) -> Result<Project<'a>> {
        cluster.add_repository(name)?;
        Ok(Project { cluster, name: name.to_owned(), dir, measures_first_status: false })
    }

    pub fn write(&self, path: &str, content: &str) -> Result {
        write_file(&self.dir.join(path), content)
    }

    /// Commits and pushes all changes, and waits until the cluster has nothing left to do for them.
    /// `purpose` is the heading of the timeline.
    pub fn push(&self, purpose: &str) -> Result<Push> {
        commit_all(&self.dir, purpose)?;
        let commit = git(&self.dir, &["rev-parse", "HEAD"])?;
        let request = format!("GET /repos/{USER}/{}/commits/{}/status", self.name, commit.trim());
        let gitea = &self.cluster.gitea;

        let start_time = SystemTime::now();
        let start = Instant::now();
        git(&self.dir, &["push", "--quiet", &gitea.push_url(&self.name), "main"])?;
        let push_seconds = start.elapsed().as_secs_f64();
        let mut first_status = None;
        let status = http::poll("the commit status", RUN_TIMEOUT, || {
            // Gitea starts five processes for each request, which would slow down the run.
            let awaits_first = self.measures_first_status && first_status.is_none();
            if !awaits_first && !self.cluster.has_ended_run(commit.trim())? {
                return Ok(None);
            }
            let combined = gitea.call(&request, &Value::Null)?;
            let statuses = combined["statuses"].as_array().map_or(&[][..], Vec::as_slice);
            if !statuses.is_empty() {
                first_status.get_or_insert(start.elapsed().as_secs_f64());
            }
            let have_ended = statuses.iter().all(|status| status["status"] != "pending");
            let of_run = statuses.iter().find(|status| status["context"] != SUMMARY_STATUS);
            Ok(of_run.filter(|_| have_ended).cloned())
        })?;
        let seconds = start.elapsed().as_secs_f64();

        let run = status["target_url"].as_str().and_then(|url| url.rsplit('/').next());
        let run = run.unwrap_or_default();
        if status["status"] != "success" {
            let log = self.cluster.tenon(&["logs", run]).unwrap_or_else(|error| error);
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n");
            return Err(format!("the run has failed: {}\n{end}", status["description"]));
        }
        let events = self.cluster.tenon(&["logs", run, "--output", "json"])?;
        let events = events.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        eprintln!("{}, {purpose}: {seconds:.2} s", self.name);
        let deliveries = self.cluster.tenon(&["repos", "deliveries", &self.name, "-o", "json"])?;
        let deliveries: Value = serde_json::from_str(&deliveries).unwrap_or_default();
        let received = timeline::seconds_since(start_time, &deliveries[0]["receivedAt"]);
        let received = received.ok_or("the cluster does not list the delivery of the push")?;
        let first_status_seconds = first_status.unwrap_or(seconds) - received;
        let received_at = deliveries[0]["receivedAt"].clone();
        let push =
            Push { seconds, webhook_seconds: received, first_status_seconds, received_at, events };
        eprint!("{}", timeline::format(&push, &deliveries[0], start_time, push_seconds));
        let cached_directories = push.cached_directories().count();
        if cached_directories > 0 {
            self.cluster.wait_for_saves(run, cached_directories)?;
            eprintln!("{:>8.2}  caches saved", start.elapsed().as_secs_f64());
        }
        Ok(push)
    }
}

impl Push {
    /// Returns the reports about the cached directories of all tasks.
    pub fn cached_directories(&self) -> impl Iterator<Item = &Value> {
        let ends = self.events.iter().filter(|event| event["kind"] == "task-end");
        ends.filter_map(|event| event["directoryCaches"].as_array()).flatten()
    }
}
