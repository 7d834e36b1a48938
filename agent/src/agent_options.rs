//! The settings of an agent.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tenon_task::housekeeping::disk::FreeSpaceLimit;
use tenon_task::store_waits::StoreWaits;
use tenon_tekton::pod::HostPermission;
use tokio::sync::RwLock;

/// The settings of an agent: its name, its capacity for attempts, and its local limits.
#[derive(Clone, Debug, Default)]
pub struct AgentOptions {
    /// The name of the agent, which is unique in the cluster.
    pub name: String,
    /// The number of attempts that the agent can execute at the same time.
    pub slots: usize,
    /// The ULID of this agent instance (its incarnation). It survives restarts as long as the
    /// agent's stored reports do. Report numbers restart at 1 for each new incarnation.
    pub incarnation: String,
    /// Labels of the agent, which a Pod's `nodeSelector` can match.
    pub labels: HashMap<String, String>,
    /// Taints of the agent, as `KEY[=VALUE]:EFFECT`. Only attempts that tolerate them are placed on
    /// this agent.
    pub taints: Vec<String>,
    /// The number of CPUs that attempts can request in total, in thousandths of a CPU. 0 if
    /// unknown.
    pub cpu_millis: u64,
    /// The memory that attempts can request in total, in bytes. 0 if unknown.
    pub memory_bytes: u64,
    /// Container images that are already on this machine. The list can be incomplete.
    pub images: Vec<String>,
    /// Patterns of the images that this agent may run, with `*` as wildcard. If empty, all images
    /// are allowed.
    pub allowed_images: Vec<String>,
    /// The special permissions that Pods can have on this agent, in addition to the defaults.
    pub grants: Vec<HostPermission>,
    /// The free disk space that the agent needs before it accepts new work.
    pub floor: FreeSpaceLimit,
    /// Whether the agent accepts new work. [`Agent::serve`](crate::Agent::serve) sets this.
    pub readiness: tenon_task::health::Health,
    /// The interval at which the agent deletes unused data. `None` means never.
    pub house_every: Option<Duration>,
    /// The maximum number of shells that users of the cluster can have open on this agent at the
    /// same time.
    pub shells: usize,
    /// The sources of ID tokens and external secrets.
    pub credentials: tenon_task::CredentialSources,
    /// The forwarder for the spans of steps. With `None`, steps get no OTLP endpoint.
    pub span_forwarder: Option<tenon_task::step_spans::SpanForwarder>,
    /// The attempts that only wait for the store, and therefore need no slot.
    pub store_waits: StoreWaits,
    /// Locked for reading by each attempt that has ended while its sidecars are still stopping.
    pub stopping_sidecars: Arc<RwLock<()>>,
    /// The metrics that the agent updates.
    pub metrics: crate::AgentMetrics,
}
