//! Metrics of the agents, which only the leader reports.
//!
//! The agents of a pool get new names all the time. They therefore share the time series of their
//! pool, in which the label `agent` is empty.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};
use tenon_proto::agent::v1::DiskSpace;

use super::lock;
use super::names::MAX_NAMED_SERIES;

/// The states of an agent, as in OpenTelemetry's attribute `cicd.worker.state`.
const STATES: [&str; 3] = ["available", "busy", "offline"];

/// One agent at the time of a measurement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentSample {
    pub name: String,
    /// The pool through which the agent has joined, if any.
    pub pool: Option<String>,
    pub is_connected: bool,
    /// Whether the agent is connected, ready and not cordoned.
    pub accepts_tasks: bool,
    pub slots: u32,
    pub running_tasks: u32,
    /// The agent's fullest disk, if it reports one.
    pub disk: Option<DiskSpace>,
}

/// The sums of the agents that share their labels.
#[derive(Default)]
struct Totals {
    /// The number of agents in each of [`STATES`].
    states: [u64; 3],
    slots: u64,
    running_tasks: u64,
    /// The disk with the least free space.
    disk: Option<DiskSpace>,
}

type GaugeDefinition = (&'static str, &'static str, fn(&Totals) -> Option<u64>);

const GAUGES: [GaugeDefinition; 4] = [
    ("tenon_fleet_slots", "Slots of the connected agents; only on the leader", |totals| {
        Some(totals.slots)
    }),
    ("tenon_fleet_running_tasks", "Tasks on the connected agents; only on the leader", |totals| {
        Some(totals.running_tasks)
    }),
    (
        "tenon_fleet_disk_free_bytes",
        "Free space on the fullest disk of an agent or pool; only on the leader",
        |totals| Some(totals.disk?.free_bytes),
    ),
    (
        "tenon_fleet_disk_size_bytes",
        "Total size of the fullest disk of an agent or pool; only on the leader",
        |totals| Some(totals.disk?.total_bytes),
    ),
];

/// The latest measurement of the agents, by the labels `agent` and `pool`.
#[derive(Clone, Default)]
pub struct FleetGauges(Arc<Mutex<BTreeMap<(String, String), Totals>>>);

impl FleetGauges {
    pub(super) fn new(meter: &Meter) -> FleetGauges {
        let gauges = FleetGauges::default();
        for (name, help, value) in GAUGES {
            let groups = Arc::clone(&gauges.0);
            let observe = move |gauge: &dyn AsyncInstrument<u64>| {
                for (key, totals) in lock(&groups).iter() {
                    if let Some(value) = value(totals) {
                        gauge.observe(value, &labels(key));
                    }
                }
            };
            meter.u64_observable_gauge(name).with_description(help).with_callback(observe).build();
        }
        let groups = Arc::clone(&gauges.0);
        let observe = move |gauge: &dyn AsyncInstrument<u64>| {
            for (key, totals) in lock(&groups).iter() {
                for (state, count) in STATES.into_iter().zip(totals.states) {
                    let [agent, pool] = labels(key);
                    gauge.observe(count, &[agent, pool, KeyValue::new("state", state)]);
                }
            }
        };
        meter
            .u64_observable_gauge("tenon_fleet_agents")
            .with_description("Agents by state: available, busy or offline; only on the leader")
            .with_callback(observe)
            .build();
        gauges
    }

    /// Replaces the measurement.
    pub fn set(&self, agents: Vec<AgentSample>) {
        let mut groups = BTreeMap::<_, Totals>::new();
        for agent in agents {
            let mut key = match agent.pool {
                Some(pool) => (String::new(), pool),
                None => (agent.name, String::new()),
            };
            if groups.len() >= MAX_NAMED_SERIES && !groups.contains_key(&key) {
                key = ("other".to_owned(), String::new());
            }
            let totals = groups.entry(key).or_default();
            let [available, busy, offline] = &mut totals.states;
            if agent.is_connected && agent.running_tasks > 0 {
                *busy += 1;
            } else if agent.accepts_tasks {
                *available += 1;
            } else {
                *offline += 1;
            }
            if agent.is_connected {
                totals.slots += u64::from(agent.slots);
                totals.running_tasks += u64::from(agent.running_tasks);
                let disks = totals.disk.into_iter().chain(agent.disk);
                totals.disk = disks.min_by_key(|disk| disk.free_bytes);
            }
        }
        *lock(&self.0) = groups;
    }

    /// Returns the number of all agents in each state.
    pub(super) fn count_by_state(&self) -> Vec<(&'static str, u64)> {
        let groups = lock(&self.0);
        let count = |index: usize| groups.values().map(|totals| totals.states[index]).sum::<u64>();
        STATES.into_iter().enumerate().map(|(index, state)| (state, count(index))).collect()
    }
}

fn labels((agent, pool): &(String, String)) -> [KeyValue; 2] {
    [KeyValue::new("agent", agent.clone()), KeyValue::new("pool", pool.clone())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Gauges, Metrics};

    #[test]
    fn agents_of_a_pool_and_surplus_agents_share_their_series() {
        let agent = |name: String, pool: Option<&str>, running_tasks| AgentSample {
            name,
            pool: pool.map(str::to_owned),
            is_connected: true,
            accepts_tasks: true,
            slots: 4,
            running_tasks,
            disk: pool
                .map(|_| DiskSpace { free_bytes: 9 - u64::from(running_tasks), total_bytes: 10 }),
        };
        let mut agents = vec![AgentSample { name: "gone".to_owned(), ..AgentSample::default() }];
        agents.extend((0..3).map(|tasks| agent(format!("spot-{tasks}"), Some("spot"), tasks)));
        agents.extend((0..MAX_NAMED_SERIES).map(|number| agent(format!("a{number}"), None, 0)));
        let metrics = Metrics::new();
        metrics.fleet.set(agents);
        let text = metrics.text(&Gauges::default());
        for line in [
            r#"tenon_fleet_agents{agent="gone",pool="",state="offline"} 1"#,
            r#"tenon_fleet_agents{agent="",pool="spot",state="busy"} 2"#,
            r#"tenon_fleet_running_tasks{agent="",pool="spot"} 3"#,
            r#"tenon_fleet_disk_free_bytes{agent="",pool="spot"} 7"#,
            r#"tenon_fleet_slots{agent="other",pool=""} 8"#,
        ] {
            assert!(text.lines().any(|it| it == line), "{line}\n{text}");
        }
        metrics.fleet.set(Vec::new());
        assert!(!metrics.text(&Gauges::default()).contains("spot"));
    }
}
