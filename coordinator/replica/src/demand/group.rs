//! Decides which agents and which waiting tasks count for the demand of a group of agents.

use std::collections::BTreeMap;

use tenon_engine::plan::{Effect, Taint, Term};
use tenon_engine::work::Requirements;
use tenon_labels::LabelSelector;
use tenon_trust::{POOL_LABEL, PoolToken};

type Labels = BTreeMap<String, String>;

/// A group of agents that an autoscaler manages.
#[derive(Clone, Debug, Default)]
pub struct AgentGroup {
    /// The selector for the labels of agents, and for the labels that waiting tasks require.
    pub selector: LabelSelector,
    /// The current token of the pool to which the group is limited, if any.
    pub pool: Option<PoolToken>,
}

impl AgentGroup {
    /// Returns whether an agent with these labels belongs to the group.
    pub(super) fn contains(&self, labels: &Labels) -> bool {
        self.selector.matches(|key| labels.get(key).map(String::as_str))
            && self.pool.as_ref().is_none_or(|token| labels.get(POOL_LABEL) == Some(&token.pool))
    }

    /// Returns whether a waiting task with these requirements counts for the group.
    pub(super) fn can_run(&self, requirements: &Requirements) -> bool {
        let matches = |term: Option<&Term>| {
            let required = self.required_labels(requirements, term);
            self.selector.matches(|key| required.get(key).map(String::as_str))
                && self.pool.as_ref().is_none_or(|it| pool_fits(it, requirements, term, required))
        };
        match requirements.affinity.as_slice() {
            [] => matches(None),
            terms => terms.iter().any(|term| matches(Some(term))),
        }
    }

    /// Returns the number of slots of each agent in the pool, or 0 if it is unknown.
    pub(super) fn slots(&self) -> u32 {
        self.pool.as_ref().map_or(0, |token| token.limits.slots)
    }

    pub(super) fn max_agents(&self) -> u32 {
        self.pool.as_ref().map_or(u32::MAX, |token| token.limits.max_agents)
    }

    /// Returns the labels that a task requires in its node selector and in one term of its node
    /// affinity. If the term allows several values, one that the selector lists is preferred.
    fn required_labels(&self, requirements: &Requirements, term: Option<&Term>) -> Labels {
        let mut labels = requirements.node_selector.clone();
        let expressions = term.into_iter().flat_map(|term| &term.match_expressions);
        for expression in expressions.filter(|it| matches!(&*it.operator, "In" | "Exists")) {
            let listed = self.selector.keys_and_values().filter(|(key, _)| *key == expression.key);
            let mut listed = listed.flat_map(|(_, values)| values);
            let allowed = &expression.values;
            let value = listed.find(|value| allowed.is_empty() || allowed.contains(value));
            let value = value.or(allowed.first()).cloned().unwrap_or_default();
            labels.entry(expression.key.clone()).or_insert(value);
        }
        labels
    }
}

/// Returns whether each agent sets this label itself to describe its machine.
fn is_machine_label(key: &str) -> bool {
    matches!(key, "kubernetes.io/os" | "kubernetes.io/arch")
        || key.starts_with("tenon.dev/backend-")
}

/// Returns whether a new agent of a pool could run a task. Labels that describe the machine are
/// assumed to have the required values, unless the pool token sets them.
fn pool_fits(
    token: &PoolToken,
    requirements: &Requirements,
    term: Option<&Term>,
    mut labels: Labels,
) -> bool {
    labels.retain(|key, _| is_machine_label(key));
    labels.extend(token.limits.labels.clone());
    let mut taints = token.limits.taints.iter().filter_map(|taint| taint.parse::<Taint>().ok());
    let is_tolerated = |taint: Taint| {
        taint.effect == Effect::PreferNoSchedule
            || requirements.tolerations.iter().any(|toleration| toleration.covers(&taint))
    };
    requirements.node_selector.iter().all(|(key, value)| labels.get(key) == Some(value))
        && term.is_none_or(|term| term.matches("", &labels))
        && taints.all(is_tolerated)
}
