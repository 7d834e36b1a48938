//! Maps paths in the containers of an attempt to directories on this machine, so that the agent can
//! read files that the steps have written.

use std::path::PathBuf;

use crate::cache_mounts::start_time;
use crate::pod::{Bind, PodDir, PodPlan};

/// The directory in which the steps of a task create its results.
const RESULTS_DIR: &str = "/tekton/results";
/// The home directory that the steps of a task share.
const HOME_DIR: &str = "/tekton/home";
/// The directory that contains the workspaces of a task, unless the Task specifies another path.
const WORKSPACES_DIR: &str = "/workspace/";

/// The directories in which the steps of an attempt can write files that the agent may read.
#[derive(Default)]
pub struct WritableMounts {
    /// The mounts of the directories, starting with the longest path in the containers.
    pub binds: Vec<Bind>,
    /// The directories in which a pattern without a leading slash is searched, in this order.
    pub bases: Vec<String>,
    /// The directory of the attempt on this machine.
    pub attempt_dir: PathBuf,
}

impl WritableMounts {
    /// Returns the writable mounts of all steps, except for `hostPath` volumes.
    pub fn from_plan(plan: &PodPlan, dir: &PodDir) -> WritableMounts {
        let all = plan.steps.iter().flat_map(|step| &step.binds);
        let mut binds: Vec<Bind> =
            all.filter(|bind| !bind.read_only && !bind.on_host).cloned().collect();
        binds.sort_by(|a, b| (&a.target, &a.source).cmp(&(&b.target, &b.source)));
        binds.dedup();
        let working = plan.steps.iter().filter_map(|step| step.working_dir.clone());
        let workspaces = binds.iter().filter(|bind| start_time(bind, dir.root()).is_none());
        let workspaces = workspaces.map(|bind| bind.target.clone());
        let workspaces = workspaces.filter(|target| target.starts_with(WORKSPACES_DIR));
        let mut bases: Vec<String> = Vec::new();
        for base in working.chain(workspaces).chain([RESULTS_DIR.to_owned()]) {
            if !bases.contains(&base) {
                bases.push(base);
            }
        }
        binds.sort_by_key(|bind| std::cmp::Reverse(bind.target.len()));
        WritableMounts { binds, bases, attempt_dir: dir.root().to_owned() }
    }

    /// Returns the directories on this machine in which steps leave artifacts and test reports.
    pub fn directories(&self) -> Vec<PathBuf> {
        let is_for_users = |bind: &&Bind| {
            !bind.target.starts_with("/tekton/") || [RESULTS_DIR, HOME_DIR].contains(&&*bind.target)
        };
        let sources = self.binds.iter().filter(is_for_users).map(|bind| bind.source.clone());
        let mut directories: Vec<PathBuf> = sources.collect();
        directories.sort();
        directories.dedup_by(|inner, outer| inner.starts_with(outer));
        directories
    }

    /// Returns the [`start_time`] of a cached directory, or `None` for another mount.
    pub fn start_time(&self, bind: &Bind) -> Option<(i64, i64)> {
        start_time(bind, &self.attempt_dir)
    }

    /// Converts the path of a file in containers to a mount and the path below it. Returns `None`
    /// if the file is not in one of the mounts.
    pub fn find(&self, path: &str) -> Option<(&Bind, String)> {
        self.binds.iter().find_map(|bind| {
            let rest = path.strip_prefix(bind.target.trim_end_matches('/'))?;
            (rest.is_empty() || rest.starts_with('/'))
                .then(|| (bind, rest.trim_matches('/').to_owned()))
        })
    }
}
