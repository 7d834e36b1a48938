//! The lists of hosts that apply to the attempts of a run.

use tenon_tekton::hosts::{ALLOWED_HOSTS, HostLimits, ListSource};
use tenon_tekton::pod::Pod;

use super::Run;
use crate::task_cache::HIDDEN_SECRET_MARK;
use crate::{AttemptId, Engine, Submission};

/// Returns the limits of a run that apply to a Pod, which still has placeholders for secret values.
fn select_limits(of_run: &HostLimits, pod: &Pod) -> HostLimits {
    let has_ties = of_run.lists.iter().any(|list| matches!(list.source, ListSource::Secret(_)));
    let has_secret_values = has_ties
        && serde_json::to_string(pod).map_or(true, |json| json.contains(HIDDEN_SECRET_MARK));
    pod.select_host_limits(of_run, has_secret_values)
}

impl Submission {
    /// Returns the limits that an agent gets with a Pod of this run. The agent adds the Pod's own
    /// list.
    pub fn host_limits_of(&self, pod: &Pod) -> HostLimits {
        select_limits(&self.host_limits, pod)
    }

    /// Returns whether any task of the run can need the proxy of its agent.
    pub fn limits_hosts(&self) -> bool {
        // A script cannot match, because its quotes are escaped in JSON.
        let key = format!("\"{ALLOWED_HOSTS}\":");
        let documents = serde_json::to_string(&(&self.run, &self.pipelines, &self.tasks));
        self.host_limits.needs_proxy() || documents.map_or(true, |json| json.contains(&key))
    }
}

impl Run {
    /// Returns whether only agents that can enforce a list of hosts may get this Pod.
    pub(super) fn limits_hosts_of(&self, pod: &Pod) -> bool {
        let of_run = &self.materials.host_limits;
        pod.annotations.contains_key(ALLOWED_HOSTS)
            || of_run.needs_proxy() && select_limits(of_run, pod).needs_proxy()
    }
}

impl Engine {
    /// Returns whether an attempt needs an agent that can enforce a list of hosts.
    pub fn limits_hosts(&self, attempt: &AttemptId) -> bool {
        let found = self.runs.get(&attempt.run).zip(self.pod(attempt));
        found.is_some_and(|(run, pod)| run.limits_hosts_of(pod))
    }

    /// Like [`Submission::host_limits_of`], for an attempt that has a Pod.
    pub fn host_limits(&self, attempt: &AttemptId) -> Option<HostLimits> {
        let run = self.runs.get(&attempt.run)?;
        Some(select_limits(&run.materials.host_limits, self.pod(attempt)?))
    }
}
