//! Shared code for tests of the host backend: a backend with a temporary directory.

#![allow(dead_code, reason = "each test file uses its part")]

use std::path::Path;

use serde_json::json;
use tenon_linux_backend::HostBackend;
use tenon_proto::agent::v1::{AttemptId, RunSpec, TaskInvocation, ended::Outcome};
use tenon_task::backend::{Backend, BackendOptions};
use tenon_task::cancel::Cancel;
use tenon_task::owner::Owner;

use crate::reports::{Reports, TIMEOUT};

/// A host backend with a temporary directory.
pub struct Machine {
    pub data: tempfile::TempDir,
    pub backend: HostBackend,
}

impl Machine {
    pub fn new() -> Self {
        Machine::of(|_| Owner::Process)
    }

    /// Creates the backend of an agent in a cluster.
    pub fn of_agent() -> Self {
        Machine::of(|data| life(data, "life"))
    }

    fn of(owner: impl Fn(&Path) -> Owner) -> Self {
        let data = tempfile::tempdir().unwrap();
        let owner = owner(data.path());
        tenon_linux_backend::probe(data.path()).expect("the kernel lets this user make containers");
        Self { backend: backend(data.path(), owner), data }
    }

    pub fn attempt(&self) -> AttemptId {
        // The ID must be unique, because all agents of a user share one directory for private
        // files.
        let run_id = self.data.path().file_name().unwrap().to_string_lossy().into_owned();
        AttemptId { run_id, task_run: "t".into(), attempt: 1, placement: 1 }
    }

    pub async fn run(&self, pod: serde_json::Value, reports: &Reports, cancel: &Cancel) -> Outcome {
        let task = self.task(&pod).await;
        let outcome =
            tokio::time::timeout(TIMEOUT, self.backend.run_task(&task, reports, cancel)).await;
        let outcome = outcome.expect("the attempt ends within the bound");
        self.clean_up().await;
        outcome
    }

    /// Creates the run, and returns the invocation of its only task.
    pub async fn task(&self, pod: &serde_json::Value) -> TaskInvocation {
        let attempt = self.attempt();
        let run = RunSpec { run_id: attempt.run_id.clone(), ..RunSpec::default() };
        self.backend.prepare(&run).await.unwrap();
        TaskInvocation {
            attempt: Some(attempt),
            pod_json: pod.to_string(),
            ..TaskInvocation::default()
        }
    }

    /// Removes the attempt and the run, and checks that no files are left.
    pub async fn clean_up(&self) {
        let attempt = self.attempt();
        self.backend.forget(&attempt).await;
        self.backend.cleanup(&attempt.run_id, false).await.unwrap();
        assert!(is_empty(&self.data.path().join("pods")), "nothing is left of the attempt");
        assert!(is_empty(&self.data.path().join("runs")), "nothing is left of the run");
    }

    /// Returns the PIDs of all running launchers of this backend.
    pub fn launchers(&self) -> Vec<i32> {
        let wanted = format!("{}/", self.data.path().display());
        let launches = |pid: &i32| {
            // A process that has just ended has no arguments.
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.starts_with(wanted.as_bytes()) && line.ends_with(b"\0launch\0")
        };
        let names = std::fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.file_name());
        names.filter_map(|name| name.to_str()?.parse().ok()).filter(launches).collect()
    }

    pub async fn steps(&self, steps: serde_json::Value) -> Reports {
        let reports = Reports::default();
        let outcome = self.run(pod(steps, json!([])), &reports, &Cancel::default()).await;
        assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
        reports
    }
}

/// Returns the owner that stands for an incarnation of the agent in this directory.
pub fn life(data_dir: &Path, incarnation: &str) -> Owner {
    let data_dir = data_dir.display().to_string();
    Owner::Agent { incarnation: incarnation.to_owned(), data_dir }
}

/// Creates a host backend. It can use the directory of an earlier one, like a restarted agent.
pub fn backend(data_dir: &Path, owner: Owner) -> HostBackend {
    let options = BackendOptions { data_dir: data_dir.into(), owner, ..BackendOptions::default() };
    HostBackend::new(options).unwrap()
}

pub fn is_empty(path: &Path) -> bool {
    std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

#[expect(clippy::needless_pass_by_value, reason = "what json! makes is handed over")]
pub fn pod(steps: serde_json::Value, sidecars: serde_json::Value) -> serde_json::Value {
    json!({"name": "t-pod", "namespace": "default", "taskRun": "t", "steps": steps, "sidecars": sidecars,
           "results": ["r"], "maxResultSize": 4096})
}

pub fn step(name: &str, script: &str) -> serde_json::Value {
    json!({"name": name, "image": "ignored", "script": format!("#!/bin/sh\n{script}\n")})
}
