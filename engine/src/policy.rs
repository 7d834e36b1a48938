//! The annotations (or labels) of a run that control its priority, its concurrency group and its
//! snapshots.
//!
//! | key | value |
//! |---|---|
//! | `tenon.dev/priority` | 0 to 100, default 50 |
//! | `tenon.dev/concurrency-key` | name of the concurrency group within the namespace; can contain `$(params.NAME)` |
//! | `tenon.dev/concurrency-limit` | maximum number of running runs in the group, default 1 |
//! | `tenon.dev/concurrency-policy` | what happens if the group is full: `queue` (default), `cancel-running` or `reject` |
//! | `tenon.dev/workspace-snapshots` | when claims are saved: `task-end` or `never`; the default is a setting of the cluster |
//! | `tenon.dev/separate-workspaces` | `true` if each task works on its own copy of the run's claims; default `false` |
//! | `tenon.dev/claim-scope` | who can write to the shared claims of a main branch: `repositories` (default) or `namespace` |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::v1::{Param, ParamValue};

use crate::{RunObject, Submission};

const PRIORITY: &str = "tenon.dev/priority";
const KEY: &str = "tenon.dev/concurrency-key";
const LIMIT: &str = "tenon.dev/concurrency-limit";
const POLICY: &str = "tenon.dev/concurrency-policy";
const SNAPSHOTS: &str = "tenon.dev/workspace-snapshots";
/// The annotation with which a main branch lets manual runs write to its shared claims.
pub const CLAIM_SCOPE: &str = "tenon.dev/claim-scope";
/// The annotation with which each task of a PipelineRun gets its own copy of the run's claims.
pub const SEPARATE_WORKSPACES: &str = "tenon.dev/separate-workspaces";
/// The reason that is shown for a run that is rejected because one of its `tenon.dev/` annotations
/// is invalid.
const INVALID_ANNOTATION: &str = "InvalidTenonAnnotation";

/// The priority of a run that does not have the annotation `tenon.dev/priority`.
pub const DEFAULT_PRIORITY: u8 = 50;
/// The maximum length of a concurrency group's name, in characters.
const MAX_KEY_LENGTH: usize = 253;

/// The settings for priority, concurrency and snapshots from the annotations of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunPolicy {
    /// The priority of the run in the queue for agents and in its concurrency group.
    pub(crate) priority: u8,
    /// The concurrency group, which limits how many of its runs can run at the same time. `None` if
    /// the run does not belong to a group.
    pub(crate) group: Option<GroupSettings>,
    /// Whether the run's PersistentVolumeClaims are saved at the end of each task. `None` means the
    /// default of the cluster.
    #[serde(default)]
    pub(crate) snapshots: Option<bool>,
    /// Whether manual runs may write to the shared claims that this run of a main branch uses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) shares_claims: bool,
    /// Whether each task works on its own copy of the claims from the run's templates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_separate: bool,
}

/// The concurrency group of a run, with the limit and the policy that the run sets for the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupSettings {
    /// The name of the concurrency group, which is unique within the namespace.
    pub(crate) key: String,
    /// The maximum number of runs of the group that can run at the same time.
    pub(crate) limit: u32,
    /// The action to take for this run if its concurrency group is full.
    pub(crate) policy: GroupFullPolicy,
}

/// The action to take for a new run if its concurrency group has reached its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GroupFullPolicy {
    /// The run waits until another run of the group has ended.
    Queue,
    /// The run replaces the others: all running and waiting runs of the group are cancelled.
    CancelRunning,
    /// The run is rejected and fails immediately.
    Reject,
}

impl Default for RunPolicy {
    fn default() -> Self {
        RunPolicy {
            priority: DEFAULT_PRIORITY,
            group: None,
            snapshots: None,
            shares_claims: false,
            is_separate: false,
        }
    }
}

impl RunPolicy {
    /// Returns the settings that a run requests, as far as its origin allows them.
    pub(crate) fn of(submission: &Submission) -> Result<RunPolicy, Rejection> {
        let run = &submission.run;
        let mut policy = RunPolicy::from_metadata(run.metadata(), run.params())?;
        if let (Some(group), Some(origin)) = (&mut policy.group, &submission.origin) {
            group.key = origin.concurrency_group(std::mem::take(&mut group.key));
        }
        if submission.origin.as_ref().is_some_and(|origin| origin.from_fork) {
            policy.priority = policy.priority.min(DEFAULT_PRIORITY);
        }
        if !submission.delegated {
            policy.is_separate = asks_for_separate_workspaces(submission, policy.snapshots)?;
        }
        Ok(policy)
    }

    /// Reads the settings from the annotations or labels of a run. `params` contains the values
    /// that the name of the concurrency group can refer to.
    fn from_metadata(metadata: &ObjectMeta, params: &[Param]) -> Result<RunPolicy, Rejection> {
        let said = |key: &str| {
            metadata.annotations.get(key).or_else(|| metadata.labels.get(key)).map(|it| it.trim())
        };
        let priority = match said(PRIORITY) {
            Some(text) => match text.parse::<u8>() {
                Ok(priority) if priority <= 100 => priority,
                _ => return Err(invalid(PRIORITY, text, "a whole number from 0 to 100")),
            },
            None => DEFAULT_PRIORITY,
        };
        let snapshots = match said(SNAPSHOTS) {
            None => None,
            Some("task-end") => Some(true),
            Some("never") => Some(false),
            Some(text) => return Err(invalid(SNAPSHOTS, text, "task-end or never")),
        };
        let shares_claims = match said(CLAIM_SCOPE) {
            None | Some("repositories") => false,
            Some("namespace") => true,
            Some(text) => return Err(invalid(CLAIM_SCOPE, text, "repositories or namespace")),
        };
        let Some(key) = said(KEY).filter(|key| !key.is_empty()) else {
            return Ok(RunPolicy { priority, snapshots, shares_claims, ..RunPolicy::default() });
        };
        let key = substitute_params(key, params)?;
        if key.chars().count() > MAX_KEY_LENGTH {
            return Err(invalid(KEY, &key, "at most 253 characters"));
        }
        let limit = match said(LIMIT) {
            Some(text) => match text.parse::<u32>() {
                Ok(limit) if limit > 0 => limit,
                _ => return Err(invalid(LIMIT, text, "a whole number of at least 1")),
            },
            None => 1,
        };
        let policy = match said(POLICY) {
            None | Some("queue") => GroupFullPolicy::Queue,
            Some("cancel-running") => GroupFullPolicy::CancelRunning,
            Some("reject") => GroupFullPolicy::Reject,
            Some(text) => return Err(invalid(POLICY, text, "queue, cancel-running or reject")),
        };
        let group = Some(GroupSettings { key, limit, policy });
        Ok(RunPolicy { priority, group, snapshots, shares_claims, is_separate: false })
    }
}

impl Submission {
    /// Returns whether each task works on its own copy of the claims from the run's templates.
    pub fn has_separate_workspaces(&self) -> bool {
        !self.delegated && asks_for_separate_workspaces(self, None) == Ok(true)
    }
}

/// Reads [`SEPARATE_WORKSPACES`] from a PipelineRun, or else from its Pipeline.
fn asks_for_separate_workspaces(
    submission: &Submission,
    snapshots: Option<bool>,
) -> Result<bool, Rejection> {
    let RunObject::PipelineRun(run) = &submission.run else { return Ok(false) };
    let of_pipeline = submission.referenced_pipeline().map(|pipeline| &pipeline.metadata);
    let value = [&run.metadata].into_iter().chain(of_pipeline).find_map(|metadata| {
        metadata.annotations.get(SEPARATE_WORKSPACES).or(metadata.labels.get(SEPARATE_WORKSPACES))
    });
    match value.map(|value| value.trim()) {
        None | Some("false") => Ok(false),
        Some("true") if snapshots == Some(false) => Err(invalid(
            SNAPSHOTS,
            "never",
            &format!("task-end, because {SEPARATE_WORKSPACES} needs snapshots"),
        )),
        Some("true") => Ok(true),
        Some(text) => Err(invalid(SEPARATE_WORKSPACES, text, "true or false")),
    }
}

fn invalid(key: &str, value: &str, expected: &str) -> Rejection {
    let value: String = value.chars().take(2 * MAX_KEY_LENGTH).collect();
    Rejection::new(
        INVALID_ANNOTATION,
        format!("{key} has the invalid value {value:?}: use {expected}"),
    )
}

/// Replaces variables such as `$(params.NAME)` in the name of a concurrency group by the params of
/// the run.
fn substitute_params(key: &str, params: &[Param]) -> Result<String, Rejection> {
    let values: BTreeMap<&str, &str> = params
        .iter()
        .filter_map(|param| match &param.value {
            ParamValue::String(value) => Some((param.name.as_str(), value.as_str())),
            _ => None,
        })
        .collect();
    let mut out = String::new();
    let mut rest = key;
    while let Some((before, after)) = rest.split_once("$(params.") {
        out.push_str(before);
        let (name, after) = after.split_once(')').unwrap_or((after, ""));
        let Some(value) = values.get(name) else {
            let expected =
                format!("only string params of the run; {name} is missing or not a string");
            return Err(invalid(KEY, key, &expected));
        };
        out.push_str(value);
        // A character has at most four bytes.
        if out.len() > 4 * MAX_KEY_LENGTH {
            return Err(invalid(
                KEY,
                key,
                "at most 253 characters, including the values of params",
            ));
        }
        rest = after;
    }
    out.push_str(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(annotations: &[(&str, &str)]) -> Result<RunPolicy, String> {
        let annotations =
            annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let metadata = ObjectMeta { annotations: annotations.collect(), ..ObjectMeta::default() };
        let value = ParamValue::String("main".to_owned());
        let params = [Param { name: "branch".to_owned(), value }];
        RunPolicy::from_metadata(&metadata, &params).map_err(|rejection| rejection.message)
    }

    #[test]
    fn annotations_and_labels_are_parsed() {
        assert_eq!(policy(&[]), Ok(RunPolicy::default()));
        assert_eq!(policy(&[(PRIORITY, " 7 ")]).unwrap().priority, 7);
        let group = policy(&[(KEY, "deploy-$(params.branch)"), (POLICY, "reject"), (LIMIT, "2")]);
        let key = "deploy-main".to_owned();
        let expected = GroupSettings { key, limit: 2, policy: GroupFullPolicy::Reject };
        assert_eq!(group.unwrap().group, Some(expected));
        assert_eq!(policy(&[(SNAPSHOTS, "never")]).unwrap().snapshots, Some(false));
        let labels = [(KEY.to_owned(), "k".to_owned())].into();
        let metadata = ObjectMeta { labels, ..ObjectMeta::default() };
        assert_eq!(RunPolicy::from_metadata(&metadata, &[]).unwrap().group.unwrap().limit, 1);
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (key, value, says) in [
            (PRIORITY, "101", "from 0 to 100"),
            (PRIORITY, "high", "\"high\""),
            (LIMIT, "0", "at least 1"),
            (POLICY, "cancel", "queue, cancel-running or reject"),
            (SNAPSHOTS, "always", "task-end or never"),
            (KEY, "$(params.other)", "other"),
            (KEY, &"x".repeat(254), "253"),
        ] {
            let message = policy(&[(KEY, "k"), (key, value)]).unwrap_err();
            assert!(message.contains(says) && message.contains(key), "{message}");
        }
    }
}
