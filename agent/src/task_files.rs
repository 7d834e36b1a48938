//! Maps paths in the containers of an attempt to directories on this machine, so that the agent can
//! read files that the steps have written.

use std::collections::BTreeSet;

use crate::pod::PodPlan;

/// The directory in which the steps of a task create its results.
const RESULTS_DIR: &str = "/tekton/results";
/// The directory that contains the workspaces of a task, unless the Task specifies another path.
const WORKSPACES_DIR: &str = "/workspace/";

/// The directories in which the steps of an attempt can write files that the agent may read.
pub struct WritableMounts {
    /// The paths of the directories in containers and on this machine, starting with the longest
    /// path.
    pub binds: Vec<(String, String)>,
    /// The directories in which a pattern without a leading slash is searched, in this order.
    pub bases: Vec<String>,
}

impl WritableMounts {
    /// Returns the writable mounts of all steps, except for `hostPath` volumes.
    pub fn from_plan(plan: &PodPlan) -> WritableMounts {
        let mut binds = BTreeSet::new();
        for bind in plan.steps.iter().flat_map(|step| &step.binds) {
            if let Some(source) = bind.source.to_str().filter(|_| !bind.read_only && !bind.on_host)
            {
                binds.insert((bind.target.clone(), source.to_owned()));
            }
        }
        let working = plan.steps.iter().filter_map(|step| step.working_dir.clone());
        let workspaces = binds.iter().map(|(target, _)| target.clone());
        let workspaces = workspaces.filter(|target| target.starts_with(WORKSPACES_DIR));
        let mut bases: Vec<String> = Vec::new();
        for base in working.chain(workspaces).chain([RESULTS_DIR.to_owned()]) {
            if !bases.contains(&base) {
                bases.push(base);
            }
        }
        let mut binds: Vec<_> = binds.into_iter().collect();
        binds.sort_by_key(|(target, _)| std::cmp::Reverse(target.len()));
        WritableMounts { binds, bases }
    }

    /// Converts the path of a file in containers to a directory on this machine and the path below
    /// it. Returns `None` if the file is not in one of the directories.
    pub fn find(&self, path: &str) -> Option<(&str, String)> {
        self.binds.iter().find_map(|(target, source)| {
            let rest = path.strip_prefix(target.trim_end_matches('/'))?;
            (rest.is_empty() || rest.starts_with('/'))
                .then(|| (source.as_str(), rest.trim_matches('/').to_owned()))
        })
    }
}
