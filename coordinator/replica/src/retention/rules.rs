//! Retention rules for finished runs. The rules are part of the replicated state, so that all
//! coordinators use the same ones.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};
use tenon_engine::origin::MAIN_BRANCH_LABEL;
use tenon_engine::{PipelineKey, RunId, Time};
use tenon_fault::{Fault, Result};
use tenon_labels::LabelSelector;

use crate::archive::ArchiveFolder;
use crate::codes;
use crate::replica::RunRecord;
use crate::retention::group::{RetentionGroup, SharedUsage};
use crate::retention::skipped::AgeClock;

/// Maximum number of retention rules in a cluster.
const MAX_RULES: usize = 100;
/// Maximum number of pinned runs, which are kept regardless of the retention rules.
pub const PINNED: usize = 10_000;
/// The properties by which runs are grouped if [`Rule::per`] is not set.
const DEFAULT_GROUPING: [&str; 3] = ["namespace", "pipeline", "branch"];
/// The prefix that marks an entry in [`Rule::per`] as a label key to group runs by.
const LABEL_PREFIX: &str = "label:";

/// A retention rule: the finished runs to which it applies, and how long they are kept.
///
/// Conditions and limits that are not set are ignored. If several rules match a run, only the first
/// one applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rule {
    /// The name of the rule. It is shown to users in the reason for a run's removal.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The namespaces to which the rule applies. An empty list stands for all namespaces.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The names of the Pipelines (or Tasks, for TaskRuns) to which the rule applies.
    ///
    /// A run with an inline Pipeline is matched by its own name, minus the `generateName` suffix.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pipelines: Vec<String>,
    /// The label selector for the runs to which the rule applies, in the syntax of `kubectl -l`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub labels: String,
    /// The final states of the runs to which the rule applies, such as `failed`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub status: Vec<String>,
    /// The number of latest runs that are kept in each group, or `None` for no limit. The field
    /// `per` defines the groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<u64>,
    /// The properties by which runs are grouped for the limit `keep`: `namespace`, `pipeline`,
    /// `branch` or `label:KEY`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub per: Vec<String>,
    /// The time in milliseconds for which runs are kept after they have ended, or `None` for no
    /// limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<i64>,
    /// The limit in bytes on the combined events and output of all matching runs, or `None` for no
    /// limit. The oldest runs are removed first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// A user's decision to keep a run regardless of the retention rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The time at which the run was pinned.
    pub time: Time,
    /// The user who has pinned the run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// The reason that the user gave for pinning the run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The replicated settings that determine which finished runs are kept, and the state of the
/// archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetentionSettings {
    /// The retention rules. If several rules match a run, only the first one applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// The pinned runs, which are kept regardless of the rules.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pinned: BTreeMap<RunId, Pin>,
    /// The folders of the archive that contain older parts of the event log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shelves: Vec<ArchiveFolder>,
    /// The number of the oldest remaining part in the latest archive folder. Parts with lower
    /// numbers have been deleted.
    pub cleared: u64,
}

impl RetentionSettings {
    /// Returns the index after the last event log record in the archive, or 0 if there is no
    /// archive.
    pub fn shelved_to(&self) -> u64 {
        self.shelves.last().map_or(0, |shelf| shelf.until)
    }
}

/// Returns an error if one of the retention rules is invalid.
pub fn check(rules: &[Rule]) -> Result<()> {
    let wrong = |at: usize, what: String| {
        Fault::new(codes::INVALID_RETENTION, format!("rule {}: {what}", at + 1)).field("rules")
    };
    if rules.len() > MAX_RULES {
        let message = format!("too many rules: {}; the maximum is {MAX_RULES}", rules.len());
        return Err(Fault::new(codes::INVALID_RETENTION, message).field("rules"));
    }
    for (at, rule) in rules.iter().enumerate() {
        LabelSelector::parse(&rule.labels)
            .map_err(|why| wrong(at, format!("invalid label selector {:?}: {why}", rule.labels)))?;
        let ends = ["succeeded", "failed", "infrafailed", "timeout", "cancelled"];
        if let Some(status) = rule.status.iter().find(|status| !ends.contains(&status.as_str())) {
            let what = format!("{status:?} is not the final status of a run");
            return Err(wrong(at, what).hint(format!("use one of {}", ends.join(", "))));
        }
        let is_strange = |per: &&String| {
            !DEFAULT_GROUPING.contains(&per.as_str()) && !per.starts_with(LABEL_PREFIX)
        };
        if let Some(per) = rule.per.iter().find(is_strange) {
            let what = format!("cannot group runs by {per:?}");
            return Err(wrong(at, what).hint("use namespace, pipeline, branch or label:KEY"));
        }
        if !rule.per.is_empty() && rule.keep.is_none() {
            let what = "`per` has no effect without `keep`";
            return Err(wrong(at, what.to_owned())
                .hint("set `keep` to the number of runs to keep in each group"));
        }
        if rule.age_ms.is_some_and(|age| age < 0) {
            return Err(wrong(at, "the age must not be negative".to_owned()));
        }
    }
    Ok(())
}

/// Applies the retention rules to a sequence of runs. Runs must be passed newest first, because the
/// rules keep the newest runs.
pub struct RuleEvaluator<'a> {
    /// The rules with their parsed label selectors. The selectors are `None` if this release cannot
    /// parse them.
    rules: Vec<(&'a Rule, Option<LabelSelector>)>,
    /// The number of runs seen so far, keyed by rule index, retention group and [`group_key`].
    groups: HashMap<(usize, RetentionGroup, Vec<String>), u64>,
    /// For each rule, the total size of the runs that were evaluated so far.
    bytes: Vec<SharedUsage>,
    clock: AgeClock,
}

/// The decision of the retention rules about a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetentionDecision {
    /// No retention rule applies to the run.
    NoRule,
    /// A retention rule applies to the run, and keeps it.
    Keep,
    /// The run must be removed. The value is the reason, which users see.
    Remove(String),
}

impl<'a> RuleEvaluator<'a> {
    /// Creates an evaluator for `rules`. `clock` is used to compute the age of runs.
    pub fn new(rules: &'a [Rule], clock: impl Into<AgeClock>) -> RuleEvaluator<'a> {
        let parsed = |rule: &'a Rule| (rule, LabelSelector::parse(&rule.labels).ok());
        RuleEvaluator {
            rules: rules.iter().map(parsed).collect(),
            groups: HashMap::new(),
            bytes: vec![SharedUsage::default(); rules.len()],
            clock: clock.into(),
        }
    }

    /// Decides whether to keep or remove a run. Each run must be older than the run in the previous
    /// call.
    pub fn evaluate(&mut self, run: &RunRecord) -> RetentionDecision {
        let applies_to_run = |(rule, labels): &(&Rule, Option<LabelSelector>)| {
            applies_to(rule, labels.as_ref(), run)
        };
        let Some(at) = self.rules.iter().position(applies_to_run) else {
            return RetentionDecision::NoRule;
        };
        let (rule, labels) = &self.rules[at];
        if labels.is_none() {
            // The rule comes from a newer release, so it is unknown whether it applies to the run.
            // Keep the run.
            return RetentionDecision::Keep;
        }
        let name = match rule.name.as_str() {
            "" => format!("rule {}", at + 1),
            name => format!("rule {name:?}"),
        };
        // Each limit counts all runs to which the rule applies, even if another limit removes some
        // of them.
        let group = RetentionGroup::of(&run.origin(), run.summary.status);
        let key = group_key(rule, run, group);
        let count = self.groups.entry((at, group, key.clone())).or_default();
        *count += 1;
        let count = *count;
        let bytes = self.bytes[at].add(group, run.bytes);
        if let Some(keep) = rule.keep.filter(|keep| count > *keep) {
            let of: Vec<String> = key.into_iter().filter(|part| !part.is_empty()).collect();
            let of = of.join(" / ");
            return RetentionDecision::Remove(format!(
                "there are newer runs of {of}, and {name} keeps only {keep}"
            ));
        }
        let is_old = |age: &i64| {
            let ended = run.summary.ended;
            ended.is_some_and(|ended| ended.plus_millis(*age) < self.clock.now_since(ended))
        };
        if rule.age_ms.is_some_and(|age| is_old(&age)) {
            return RetentionDecision::Remove(format!(
                "the run is older than the maximum age in {name}"
            ));
        }
        if rule.bytes.is_some_and(|most| bytes > most) {
            return RetentionDecision::Remove(format!(
                "newer runs already use the maximum size in {name}"
            ));
        }
        RetentionDecision::Keep
    }
}

fn applies_to(rule: &Rule, labels: Option<&LabelSelector>, run: &RunRecord) -> bool {
    let among = |wanted: &[String], is: &str| wanted.is_empty() || wanted.iter().any(|it| it == is);
    among(&rule.namespaces, &run.summary.namespace)
        && (among(&rule.pipelines, run.summary.pipeline_name())
            || among(&rule.pipelines, run.summary.pipeline.as_deref().unwrap_or_default()))
        && among(&rule.status, run.summary.status.as_str())
        && labels.is_none_or(|it| it.matches(|key| label_value(run, key)))
}

/// Returns the value of a label for the rules. The label for the main branch is derived from the
/// origin, because any run could claim it to be kept longer.
fn label_value<'a>(run: &'a RunRecord, key: &str) -> Option<&'a str> {
    if key == MAIN_BRANCH_LABEL {
        return run.origin().main_branch_label(&run.labels);
    }
    run.labels.get(key).map(String::as_str)
}

/// Returns the values that identify the group in which a rule counts a run. Pipelines and branches
/// of different repositories are always in different groups, even if they have the same name.
fn group_key(rule: &Rule, run: &RunRecord, retention_group: RetentionGroup) -> Vec<String> {
    let origin = run.origin();
    let key = PipelineKey::new(&origin, run.summary.pipeline_name());
    let part = |per: &str| match per {
        "namespace" => key.namespace.clone(),
        "pipeline" => key.name.clone(),
        "branch" => key.describe_branch(),
        label => {
            let label = label.strip_prefix(LABEL_PREFIX).unwrap_or(label);
            label_value(run, label).unwrap_or_default().to_owned()
        }
    };
    let properties: Vec<&str> = match rule.per.is_empty() {
        true => DEFAULT_GROUPING.to_vec(),
        false => rule.per.iter().map(String::as_str).collect(),
    };
    let mut group: Vec<String> = properties.iter().copied().map(part).collect();
    if let Some(at) = properties.iter().position(|per| matches!(*per, "pipeline" | "branch")) {
        group.insert(at, key.repository.clone());
    }
    if retention_group != RetentionGroup::Other && !properties.contains(&"branch") {
        group.push("main branch".to_owned());
    }
    group.extend(retention_group.qualifiers().map(str::to_owned));
    group
}
