//! Tests of the demand for agents.

use tenon_engine::plan::{Expression, Term, Toleration};
use tenon_labels::LabelSelector;
use tenon_trust::{Fingerprint, PoolLimits, PoolToken, SecretHash, Token, TokenKind};

use super::*;

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn workload(tasks: Vec<Requirements>) -> Workload {
    let waiting = tasks.into_iter().map(|task| (Time(1_000), Arc::new(task))).collect();
    Workload { now: Time(31_000), waiting, agents: Vec::new() }
}

fn agent(slots: u32, attempts: u32) -> (AgentRecord, Usage) {
    let record = AgentRecord { offer: Offer { slots, ..Offer::default() }, ..Default::default() };
    (record, Usage { attempts, ..Usage::default() })
}

fn selecting(selector: &str) -> AgentGroup {
    AgentGroup { selector: LabelSelector::parse(selector).unwrap(), pool: None }
}

#[test]
fn waiting_tasks_fill_free_slots_before_new_agents_are_wanted() {
    let mut load = workload(vec![Requirements::default(); 11]);
    // The third agent is leaving, so it accepts no more tasks.
    load.agents = vec![agent(4, 3), agent(4, 0), agent(0, 1)];
    let demand = load.demand(&selecting(""), AgentSize::default());
    assert_eq!((demand.busy_agents, demand.idle_agents, demand.wanted), (2, 1, 5));
    assert_eq!((demand.waiting_tasks, demand.longest_wait_seconds), (11, 30));

    load.waiting.clear();
    assert_eq!(load.demand(&selecting(""), AgentSize::default()).wanted, 2);
}

#[test]
fn cpu_requests_limit_the_tasks_on_each_new_agent() {
    let task = |cpu_millis| Requirements { cpu_millis, ..Requirements::default() };
    let load = workload([3000, 3000, 3000, 1000, 1000, 9000].map(task).into());
    let size = AgentSize { slots: 8, cpu_millis: 4000, memory_bytes: 0 };
    let demand = load.demand(&selecting(""), size);
    assert_eq!((demand.wanted, demand.oversized_tasks, demand.waiting_cpu_millis), (3, 1, 20_000));
}

#[test]
fn a_selector_matches_the_node_selector_and_the_affinity_of_tasks() {
    let values = vec!["a100".to_owned(), "t4".to_owned()];
    let expression = Expression { key: "gpu".to_owned(), operator: "In".to_owned(), values };
    let affinity = vec![Term { match_expressions: vec![expression], ..Term::default() }];
    let load = workload(vec![
        Requirements::default(),
        Requirements { node_selector: labels(&[("gpu", "t4")]), ..Requirements::default() },
        Requirements { affinity, ..Requirements::default() },
    ]);
    for (selector, tasks) in [("", 3), ("gpu=t4", 2), ("gpu=a100", 1), ("!gpu", 1), ("zone=b", 0)] {
        let demand = load.demand(&selecting(selector), AgentSize::default());
        assert_eq!((demand.waiting_tasks, demand.wanted), (tasks, tasks), "{selector}");
    }
}

#[test]
fn a_pool_counts_tasks_that_tolerate_its_taints_up_to_its_limit() {
    let secret = Token::random(TokenKind::Join, Fingerprint::of(b"ca")).unwrap().secret;
    let limits = PoolLimits {
        max_agents: 2,
        slots: 2,
        labels: labels(&[("gpu", "true")]),
        taints: vec!["gpu=true:NoSchedule".to_owned()],
        ..PoolLimits::default()
    };
    let token = PoolToken {
        pool: "gpu".to_owned(),
        hash: SecretHash::of(&secret),
        limits,
        created: 0,
        expires: 0,
        created_by: String::new(),
        revoked: false,
    };
    let tolerant = |selector: &[(&str, &str)]| Requirements {
        node_selector: labels(selector),
        tolerations: vec![Toleration { operator: "Exists".to_owned(), ..Toleration::default() }],
        ..Requirements::default()
    };
    let mut tasks = vec![tolerant(&[("gpu", "true"), ("kubernetes.io/os", "linux")]); 7];
    tasks.extend([Requirements::default(), tolerant(&[("zone", "b")])]);
    let group = AgentGroup { pool: Some(token), ..AgentGroup::default() };
    let demand = workload(tasks).demand(&group, AgentSize::default());
    assert_eq!((demand.waiting_tasks, demand.wanted), (7, 2));
}
