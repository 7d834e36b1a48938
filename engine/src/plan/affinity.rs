//! The node affinity of Pods (`nodeAffinity`). At least one required term must match an agent.
//! Preferred terms are compared by their weight. Affinity between Pods is ignored.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A list of conditions for agents, which must all be true. As in Kubernetes, an empty list matches
/// no agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Term {
    /// The conditions for the labels of an agent.
    pub match_expressions: Vec<Expression>,
    /// The conditions for other fields of an agent. The only supported field is `metadata.name`.
    pub match_fields: Vec<Expression>,
}

/// A condition for the value of an agent's label or field.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Expression {
    /// The name of the agent's label or field.
    pub key: String,
    /// The operator: `In`, `NotIn`, `Exists`, `DoesNotExist`, `Gt` or `Lt`. A condition with
    /// another operator is never true.
    pub operator: String,
    /// The values with which the operator compares the label or field.
    pub values: Vec<String>,
}

/// Extracts the required node affinity terms from a podTemplate's `affinity`. An agent must match
/// at least one term, unless the list is empty. A malformed term matches no agent, so that it is
/// not silently ignored.
pub fn required_terms(affinity: &Value) -> Vec<Term> {
    let terms = &affinity["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    let Value::Array(terms) = terms else { return Vec::new() };
    terms.iter().map(|term| Term::deserialize(term).unwrap_or_default()).collect()
}

/// A preference for certain agents, from the node affinity of a Pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Preference {
    /// The weight of the preference, from 1 to 100.
    pub weight: u32,
    /// The conditions that an agent must meet to be preferred.
    pub preference: Term,
}

/// Returns the preferences for agents from the `affinity` of a podTemplate. Malformed terms are
/// ignored.
pub fn preferences(affinity: &Value) -> Vec<Preference> {
    let said = &affinity["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
    let Value::Array(said) = said else { return Vec::new() };
    said.iter().filter_map(|one| Preference::deserialize(one).ok()).collect()
}

impl Term {
    /// Returns whether an agent with this name and these labels meets all conditions of the term.
    pub fn matches(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        let label = |expression: &Expression| {
            expression.holds(labels.get(&expression.key).map(String::as_str))
        };
        let field = |expression: &Expression| {
            expression.holds((expression.key == "metadata.name").then_some(name))
        };
        let says_something = !self.match_expressions.is_empty() || !self.match_fields.is_empty();
        says_something
            && self.match_expressions.iter().all(label)
            && self.match_fields.iter().all(field)
    }
}

impl Expression {
    fn holds(&self, value: Option<&str>) -> bool {
        let number = |text: &str| text.parse::<i64>().ok();
        let limit = self.values.first().and_then(|limit| number(limit));
        match (self.operator.as_str(), value) {
            ("In", Some(value)) => self.values.iter().any(|known| known == value),
            ("NotIn", Some(value)) => self.values.iter().all(|known| known != value),
            ("NotIn" | "DoesNotExist", None) | ("Exists", Some(_)) => true,
            ("Gt", Some(value)) => number(value).zip(limit).is_some_and(|(v, limit)| v > limit),
            ("Lt", Some(value)) => number(value).zip(limit).is_some_and(|(v, limit)| v < limit),
            _ => false,
        }
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.match_expressions.iter().chain(&self.match_fields);
        let words: Vec<String> = all
            .map(|it| match it.values.as_slice() {
                [] => format!("{} {}", it.key, it.operator),
                values => format!("{} {} [{}]", it.key, it.operator, values.join(", ")),
            })
            .collect();
        f.write_str(&words.join(" and "))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn expressions_hold_as_in_kubernetes() {
        let labels = BTreeMap::from([
            ("zone".to_owned(), "b".to_owned()),
            ("cores".to_owned(), "16".to_owned()),
        ]);
        for (key, operator, values, expected) in [
            ("zone", "In", &["a", "b"][..], true),
            ("zone", "In", &["a"], false),
            ("gpu", "In", &["true"], false),
            ("zone", "NotIn", &["a"], true),
            ("gpu", "NotIn", &["true"], true),
            ("zone", "Exists", &[], true),
            ("gpu", "Exists", &[], false),
            ("gpu", "DoesNotExist", &[], true),
            ("cores", "Gt", &["8"], true),
            ("cores", "Gt", &["16"], false),
            ("cores", "Lt", &["32"], true),
            ("zone", "Gt", &["8"], false),
            ("zone", "Like", &["b"], false),
        ] {
            let affinity = json!({"nodeAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
                    {"matchExpressions": [{"key": key, "operator": operator, "values": values}]},
                ]},
            }});
            let terms = required_terms(&affinity);
            assert_eq!(terms[0].matches("a1", &labels), expected, "{}", terms[0]);
        }
        let named = Term {
            match_fields: vec![Expression {
                key: "metadata.name".to_owned(),
                operator: "In".to_owned(),
                values: vec!["a1".to_owned()],
            }],
            ..Term::default()
        };
        assert!(named.matches("a1", &labels) && !named.matches("a2", &labels));
        assert!(!Term::default().matches("a1", &labels), "an empty term matches nothing");
        assert_eq!(required_terms(&json!({"podAffinity": {}})), []);
        assert_eq!(required_terms(&Value::Null), []);
    }
}
