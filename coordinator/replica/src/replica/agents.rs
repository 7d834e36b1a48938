//! The replicated data about agents: their capacity, the number of their last applied report, and
//! decisions of operators.
//!
//! The record of a removed agent is kept. If the agent connects again, its reports continue with
//! the next number, and earlier processes of the agent are still recognised as outdated.
//! Only the records of pool agents are deleted, see `agent_pools.rs`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_engine::report::Outcome;
use tenon_engine::{Report, Time};
use tenon_proto::agent::v1::Hello;

use super::Replica;
use super::command::AgentChange;
use crate::codes;

/// Maximum length in characters of an agent's "not ready" reason. Longer reasons are truncated.
const MAX_REASON_CHARS: usize = 300;

/// The replicated record of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentRecord {
    /// The ID of the agent's current process. Each process numbers its reports from 1.
    pub incarnation: String,
    /// The number of the last report from this process that was applied.
    pub last: u64,
    /// The capacity and properties that the agent has reported, such as CPU cores and labels.
    #[serde(default)]
    pub offer: Offer,
    /// The time of the last command that concerned this agent, such as its registration.
    #[serde(default)]
    pub seen: Time,
    /// True if the agent gets no new attempts, because an operator has cordoned it.
    #[serde(default)]
    pub cordoned: bool,
    /// The drain in progress on this agent, if any. A draining agent is also cordoned.
    #[serde(default)]
    pub drain: Option<Drain>,
    /// True if an operator has removed the agent. It returns to the cluster when it connects again.
    #[serde(default)]
    pub removed: bool,
    /// The longest lease in milliseconds that any leader has given to the agent's current process.
    /// 0 means that it has no lease.
    #[serde(default)]
    pub lease_ms: u64,
    /// True if the agent was declared lost and has not connected again.
    #[serde(default)]
    pub down: bool,
    /// True if the agent was shut down normally, instead of being lost because of a failure.
    #[serde(default)]
    pub stopped: bool,
    /// The time at which the agent was last declared lost. It is only set for pool agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_at: Option<Time>,
}

/// A request to drain an agent before shutdown. The agent receives no new attempts, and can be shut
/// down once its current attempts have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// The time at which the drain started.
    pub since: Time,
    /// The time at which the remaining attempts are stopped and placed on other agents. `None`
    /// means that the drain waits until they end.
    pub deadline: Option<Time>,
}

/// The capacity and properties that an agent has reported when it connected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    /// The number of attempts that the agent can execute at the same time.
    pub slots: u32,
    /// The CPU capacity that attempts can use, in thousandths of a core. 0 if unknown.
    pub cpu_millis: u64,
    /// The memory that attempts can use, in bytes. 0 if unknown.
    pub memory_bytes: u64,
    /// The labels of the agent, including those that are added automatically.
    pub labels: BTreeMap<String, String>,
    /// The taints of the agent. Only attempts that tolerate them are placed on it. The text format
    /// is that of [`tenon_engine::plan::Taint`].
    pub taints: Vec<String>,
    /// The backends with which the agent can run steps, in order of preference.
    pub backends: Vec<String>,
    /// The container images that the agent can run, as patterns with `*`. An empty list allows all
    /// images.
    pub allowed_images: Vec<String>,
    /// The additional permissions that Pods can have on this agent, in the text format of
    /// [`tenon_tekton::pod::HostPermission`].
    pub grants: Vec<String>,
    /// The name and version of the agent's software, which is shown to users.
    pub software: String,
    /// The reason why the agent cannot take new attempts, which is shown to users. Empty if the
    /// agent is ready.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub not_ready_because: String,
    /// Whether the agent can run tasks that write to separate workspaces.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub saves_layers: bool,
}

/// The first version of the agent protocol in which agents can save only the changes of a claim.
const MIN_LAYERS_PROTOCOL: u32 = 3;

impl Offer {
    /// Reads the capacity and properties from the first message of an agent. The labels
    /// `kubernetes.io/hostname` and `tenon.dev/backend-NAME` are added if the agent does not set
    /// them itself.
    pub fn of(hello: &Hello) -> Offer {
        let mut labels: BTreeMap<String, String> = hello.labels.clone().into_iter().collect();
        labels.entry("kubernetes.io/hostname".to_owned()).or_insert_with(|| hello.name.clone());
        for backend in &hello.backends {
            let label = format!("tenon.dev/backend-{backend}");
            labels.entry(label).or_insert_with(|| "true".to_owned());
        }
        Offer {
            slots: hello.slots,
            cpu_millis: hello.cpu_millis,
            memory_bytes: hello.memory_bytes,
            labels,
            taints: hello.taints.clone(),
            backends: hello.backends.clone(),
            allowed_images: hello.allowed_images.clone(),
            grants: hello.grants.clone(),
            software: hello.software.clone(),
            not_ready_because: not_ready_because(hello),
            saves_layers: hello.protocol >= MIN_LAYERS_PROTOCOL,
        }
    }

    /// Returns true if the agent can take new attempts, because its disk and its backend are ready.
    pub fn is_ready(&self) -> bool {
        self.not_ready_because.is_empty()
    }

    /// Returns true if the agent offers no slots, because it is about to exit.
    pub fn is_leaving(&self) -> bool {
        self.slots == 0
    }
}

/// Returns why an agent cannot accept new attempts, or an empty string if it is ready. The message
/// stays the same as long as the cause does.
pub fn not_ready_because(hello: &Hello) -> String {
    let floor = hello.disk_floor_bytes;
    // The reason comes from the agent and is replicated, so its length is limited.
    let said = hello.not_ready_because.chars().filter(|it| !it.is_control()).take(MAX_REASON_CHARS);
    match hello.disk_free_bytes {
        _ if !hello.not_ready_because.is_empty() => said.collect(),
        Some(free) if free < floor => {
            format!("less than {} MiB are free on its disk", floor >> 20)
        }
        _ => String::new(),
    }
}

impl AgentRecord {
    /// Returns true if the agent belongs to the cluster and was not declared lost.
    pub fn is_up(&self) -> bool {
        !self.down && !self.removed
    }

    /// Applies an operator's decision about the agent, such as a drain. Returns true if this has
    /// changed the record.
    pub fn decide(&mut self, time: Time, change: AgentChange) -> bool {
        let before = (self.cordoned, self.drain, self.removed);
        match change {
            AgentChange::Cordon => self.cordoned = true,
            AgentChange::Uncordon => (self.cordoned, self.drain) = (false, None),
            AgentChange::Drain { deadline } => {
                self.cordoned = true;
                let since = self.drain.map_or(time, |drain| drain.since);
                self.drain = Some(Drain { since, deadline });
            }
            AgentChange::Remove => {
                (self.cordoned, self.drain, self.removed) = (false, None, true);
            }
        }
        before != (self.cordoned, self.drain, self.removed)
    }

    /// Returns true if the deadline of the agent's drain has passed, so that its remaining attempts
    /// must be stopped.
    pub fn is_drain_deadline_passed(&self, now: Time) -> bool {
        self.drain.is_some_and(|drain| drain.deadline.is_some_and(|deadline| deadline <= now))
    }
}

impl Replica {
    /// Rewrites a report's outcome as an infrastructure failure if the attempt was stopped by the
    /// drain deadline. The attempt is then retried on another agent.
    pub(super) fn convert_drained_outcome(&self, agent: &str, time: Time, report: &mut Report) {
        let record = self.meta.agents.get(agent);
        let drained = record.is_some_and(|record| record.is_drain_deadline_passed(time));
        if let Report::Ended { outcome, .. } = report
            && *outcome == Outcome::Stopped
            && drained
        {
            // This text is part of a stored event and must not change between releases.
            let message = format!("agent {agent} was drained");
            *outcome = Outcome::Infra { reason: codes::INFRA_DRAINED.to_owned(), message };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decisions_change_the_state_of_an_agent() {
        let mut agent = AgentRecord::default();
        assert!(agent.decide(Time(1), AgentChange::Cordon));
        assert!(!agent.decide(Time(2), AgentChange::Cordon));
        assert!(agent.decide(Time(3), AgentChange::Drain { deadline: Some(Time(9)) }));
        assert!(agent.decide(Time(4), AgentChange::Drain { deadline: None }));
        assert_eq!(agent.drain, Some(Drain { since: Time(3), deadline: None }));
        assert!(!agent.is_drain_deadline_passed(Time(100)));
        agent.decide(Time(5), AgentChange::Drain { deadline: Some(Time(9)) });
        assert!(
            !agent.is_drain_deadline_passed(Time(8)) && agent.is_drain_deadline_passed(Time(9))
        );
        assert!(agent.decide(Time(6), AgentChange::Uncordon));
        assert_eq!(agent, AgentRecord::default());
    }

    #[test]
    fn agents_have_the_labels_of_kubernetes_nodes() {
        let hello = Hello {
            name: "a".to_owned(),
            backends: vec!["host".to_owned()],
            labels: [("kubernetes.io/hostname".to_owned(), "mine".to_owned())].into(),
            ..Hello::default()
        };
        let labels = Offer::of(&hello).labels;
        assert_eq!(labels["kubernetes.io/hostname"], "mine");
        assert_eq!(labels["tenon.dev/backend-host"], "true");
    }
}
