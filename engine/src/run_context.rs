//! The context of a run that its events show, such as its URL, labels and params.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::Budget;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::v1::{ParamSpec, ParamValue};

use crate::event::{Event, EventOrigin, Kind};
use crate::event_buffer::non_empty;
use crate::origin::{BRANCH_PREFIX, StarterKind};
use crate::resolved::task_run_reference;
use crate::run_warnings::RunWarning;
use crate::{Rules, RunId, RunObject, Submission, Time, VerifiedOrigin, trace_state};

/// The maximum size of one label or param in an event, in bytes.
const MAX_ENTRY_BYTES: usize = 1024;
/// The maximum size of all entries of one map of labels or params in an event, in bytes.
const MAX_MAP_BYTES: usize = 8192;
/// The bytes that each string needs in JSON besides its content.
const BYTES_PER_STRING: usize = 3;

/// What the coordinator knows about a run besides its verified origin. It never grants access.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunContext {
    /// The URL of the run's web page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The commit of the run. It is ignored if the origin has no repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitContext>,
    /// The task that has started the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<ParentTask>,
    /// The name for the run's Pipeline if it is inline. Nested runs have one, because their own
    /// names are random.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inline_name: Option<String>,
    /// See [`Submission::collect_labels_and_params`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// See [`Submission::collect_labels_and_params`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, ParamValue>,
    /// Whether labels or params were omitted because of their size.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_truncated: bool,
    /// True for all new runs. Without it, the previous release ignores caches and some limits.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_warm_caches: bool,
    /// The generation of the coordinators whose rules apply to the run. `None` in early releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u32>,
    /// The directory of the project, for local runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Whether the run belongs to `tenon run`, which deletes the snapshots of claims when it exits.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_local: bool,
    /// For a local run, the names of the claims of the machine that it can use.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub local_claims: BTreeSet<String>,
    /// The names of the PersistentVolumeClaims in the run's files. They are created if necessary.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub defined_claims: BTreeSet<String>,
    /// The warnings from the submission of the run, which `run-start` includes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<RunWarning>,
}

impl RunContext {
    /// Creates the context of a new run that follows these rules.
    pub fn with_rules(rules: Rules) -> RunContext {
        let mut context = RunContext::default();
        context.set_rules(rules);
        context
    }

    /// Selects the rules of a new run.
    pub fn set_rules(&mut self, rules: Rules) {
        self.generation = Some(rules.generation());
        self.has_warm_caches = true;
    }
}

/// The details of a commit, as Git reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommitContext {
    /// The web URL of the repository, without credentials.
    pub repository_url: String,
    /// The committer date.
    pub time: Option<Time>,
    /// The name of the author.
    pub author: String,
    /// The first line of the commit message.
    pub title: String,
}

/// The task that has started a nested run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentTask {
    pub run: RunId,
    /// The name of the task in its Pipeline.
    pub task: String,
}

impl Submission {
    /// See [`RunContext::generation`].
    pub fn generation(&self) -> Option<u32> {
        self.context.as_ref()?.generation
    }

    /// Returns the rules that the run follows.
    pub fn rules(&self) -> Rules {
        Rules::of_generation(self.generation())
    }

    /// See [`RunContext::defined_claims`].
    pub fn defined_claims(&self) -> BTreeSet<String> {
        self.context.as_ref().map(|context| context.defined_claims.clone()).unwrap_or_default()
    }

    /// Copies the labels and params of the run into its context, if it has one. Labels and default
    /// values of its Pipeline or Task are included. `mask` removes secrets from a text.
    pub fn collect_labels_and_params(&mut self, mask: impl Fn(&mut String)) {
        let Some(mut context) = self.context.take() else { return };
        let (metadata, declared) = self.definition();
        let inherited = metadata.into_iter().flat_map(|metadata| &metadata.labels);
        // Only the origin determines this label, and the run already has the correct value.
        let inherited = inherited.filter(|(key, _)| *key != crate::origin::MAIN_BRANCH_LABEL);
        let labels: BTreeMap<_, _> = inherited.chain(&self.run.metadata().labels).collect();
        let defaults = declared.iter().filter_map(|it| Some((&it.name, it.default.as_ref()?)));
        let given = self.run.params().iter().map(|param| (&param.name, &param.value));
        let params: BTreeMap<_, _> = defaults.chain(given).collect();
        context.is_truncated = false;
        context.labels = limit_size(labels, String::len, &mut context.is_truncated);
        context.params = limit_size(params, param_size, &mut context.is_truncated);
        mask_keys(&mut context.labels, &mask);
        context.labels.values_mut().for_each(&mask);
        mask_keys(&mut context.params, &mask);
        for value in context.params.values_mut() {
            match value {
                ParamValue::String(text) => mask(text),
                ParamValue::Array(items) => items.iter_mut().for_each(&mask),
                ParamValue::Object(entries) => {
                    mask_keys(entries, &mask);
                    entries.values_mut().for_each(&mask);
                }
            }
        }
        self.context = Some(context);
    }

    /// Returns the metadata and the declared params of the run's Pipeline or Task. An inline
    /// definition has no metadata.
    fn definition(&self) -> (Option<&ObjectMeta>, &[ParamSpec]) {
        let found = match &self.run {
            RunObject::PipelineRun(run) => match self.referenced_pipeline() {
                Some(pipeline) => Some((Some(&pipeline.metadata), &pipeline.spec.params[..])),
                None => run.spec.pipeline_spec.as_ref().map(|spec| (None, &spec.params[..])),
            },
            RunObject::TaskRun(run) => match &run.spec.task_ref {
                Some(reference) => {
                    let reference = task_run_reference(run, reference, &Budget::default());
                    let task = match reference.resolver.is_empty() {
                        true => self.tasks.get(&reference.name),
                        false => self.tasks.get(&crate::resolved::task_reference(&reference).key()),
                    };
                    task.map(|task| (Some(&task.metadata), &task.spec.params[..]))
                }
                None => run.spec.task_spec.as_ref().map(|spec| (None, &spec.params[..])),
            },
        };
        found.unwrap_or_default()
    }
}

/// Copies the entries that fit into an event, and sets `is_truncated` if some do not. Values are
/// never shortened, because a part of a secret could not be masked.
pub(crate) fn limit_size<'a, V: Clone + 'a>(
    entries: impl IntoIterator<Item = (&'a String, &'a V)>,
    size_of: impl Fn(&V) -> usize,
    is_truncated: &mut bool,
) -> BTreeMap<String, V> {
    let (mut kept, mut total) = (BTreeMap::new(), 0);
    for (key, value) in entries {
        let size = key.len() + size_of(value) + 2 * BYTES_PER_STRING;
        if size > MAX_ENTRY_BYTES || total + size > MAX_MAP_BYTES {
            *is_truncated = true;
            continue;
        }
        total += size;
        kept.insert(key.clone(), value.clone());
    }
    kept
}

/// Masks the keys of a map. If several keys become equal, the last entry remains.
fn mask_keys<V>(entries: &mut BTreeMap<String, V>, mask: impl Fn(&mut String)) {
    for (mut key, value) in std::mem::take(entries) {
        mask(&mut key);
        entries.insert(key, value);
    }
}

fn param_size(value: &ParamValue) -> usize {
    let size = |text: &String| text.len() + BYTES_PER_STRING;
    match value {
        ParamValue::String(text) => text.len(),
        ParamValue::Array(items) => items.iter().map(size).sum(),
        ParamValue::Object(entries) => entries.keys().chain(entries.values()).map(size).sum(),
    }
}

/// Returns a copy of a map, or `None` if it is empty, because events omit empty values.
pub(crate) fn non_empty_map<V: Clone>(map: &BTreeMap<String, V>) -> Option<BTreeMap<String, V>> {
    (!map.is_empty()).then(|| map.clone())
}

/// The keys that describe a run in its events.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunDescription {
    /// See [`Submission::pipeline_name`].
    pub(crate) pipeline_name: Option<String>,
    number: Option<u64>,
    origin: EventOrigin,
    context: RunContext,
    pub(crate) trace_state: Option<String>,
    /// The time at which the run was submitted.
    pub(crate) accepted: Time,
    /// The time between the submission and the start. `None` while the run waits.
    pub(crate) queued_ms: Option<i64>,
}

impl RunDescription {
    /// Describes a run that has not started yet. Returns `None` if it has no context.
    pub(crate) fn new(submission: &Submission, accepted: Time) -> Option<Box<RunDescription>> {
        let context = submission.context.as_deref()?;
        let unknown = VerifiedOrigin::default();
        let origin = submission.origin.as_deref().unwrap_or(&unknown);
        let rerun_of = submission.rerun.as_ref().map(|rerun| rerun.of);
        Some(Box::new(RunDescription {
            pipeline_name: submission.pipeline_name(),
            number: origin.number,
            origin: describe_origin(origin, context, rerun_of),
            context: RunContext { commit: None, parent: None, ..context.clone() },
            trace_state: trace_state::read(&submission.run),
            accepted,
            queued_ms: None,
        }))
    }

    pub(crate) fn generation(&self) -> Option<u32> {
        self.context.generation
    }

    pub(crate) fn is_local(&self) -> bool {
        self.context.is_local
    }

    pub(crate) fn has_local_claim(&self, name: &str) -> bool {
        self.context.local_claims.contains(name)
    }

    pub(crate) fn defines_claim(&self, name: &str) -> bool {
        self.context.defined_claims.contains(name)
    }

    pub(crate) fn parent_run(&self) -> Option<RunId> {
        self.origin.parent_run
    }

    pub(crate) fn project(&self) -> Option<&str> {
        self.context.project.as_deref()
    }

    /// Adds the description to `run-queued`, `run-start` or `run-end`.
    pub(crate) fn add_to(&self, event: &mut Event) {
        event.history_name.clone_from(&self.pipeline_name);
        event.run_number = self.number;
        event.url.clone_from(&self.context.url);
        event.origin = Some(Box::new(self.origin.clone()));
        event.labels = non_empty_map(&self.context.labels);
        event.params = non_empty_map(&self.context.params);
        event.truncated = self.context.is_truncated;
        event.queued_ms = self.queued_ms;
        if event.kind == Kind::RunStart {
            event.warnings.clone_from(&self.context.warnings);
        }
    }
}

fn describe_origin(
    origin: &VerifiedOrigin,
    context: &RunContext,
    rerun_of: Option<RunId>,
) -> EventOrigin {
    let commit = context.commit.as_ref().filter(|_| origin.has_repository());
    let (kind, name) = (origin.starter.kind, non_empty(&origin.starter.name));
    let (started_by, schedule) = match kind {
        StarterKind::Schedule => (None, name),
        StarterKind::ParentRun | StarterKind::Listener => (None, None),
        _ => (name, None),
    };
    let branch = match origin.pull_request {
        Some(_) => Some(origin.source_branch.as_str()),
        None => origin.git_ref.strip_prefix(BRANCH_PREFIX),
    };
    EventOrigin {
        // Without a cluster, the origin of every run is anonymous.
        trigger: match kind {
            StarterKind::Anonymous if context.parent.is_some() => StarterKind::ParentRun,
            StarterKind::Anonymous if rerun_of.is_some() => StarterKind::Rerun,
            StarterKind::Listener => StarterKind::Token,
            kind => kind,
        },
        started_by,
        repository: non_empty(&origin.repository),
        repository_url: commit.and_then(|commit| non_empty(&commit.repository_url)),
        git_ref: non_empty(&origin.git_ref),
        branch: branch.and_then(non_empty),
        tag: origin.git_ref.strip_prefix("refs/tags/").and_then(non_empty),
        main_branch: origin.is_main_branch,
        commit: non_empty(&origin.commit),
        commit_time: commit.and_then(|commit| commit.time),
        author: commit.and_then(|commit| non_empty(&commit.author)),
        title: commit.and_then(|commit| non_empty(&commit.title)),
        pull_request: origin.pull_request,
        fork: origin.from_fork,
        schedule,
        listener: non_empty(&origin.listener),
        parent_run: context.parent.as_ref().map(|parent| parent.run),
        parent_task: context.parent.as_ref().and_then(|parent| non_empty(&parent.task)),
        rerun_of,
    }
}
