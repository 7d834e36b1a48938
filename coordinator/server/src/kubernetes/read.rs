//! Handles `get` and `list` requests. Objects of active runs come from the watch cache, and objects
//! of older runs from the history.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tenon_engine::origin::MAIN_BRANCH_LABEL;
use tenon_engine::{RunId, Time};
use tenon_kubernetes::kinds::ObjectOrigin;
use tenon_kubernetes::options::ListOptions;
use tenon_kubernetes::path::ObjectPath;
use tenon_kubernetes::{ResourceKind, ResourceVersion, Status, convert};
use tenon_node::Handle;
use tenon_proto::control::v1::Run;
use tenon_query::IndexedRun;
use tenon_query::page_token::PageToken;
use tenon_replica::replica::ObjectKey;
use tenon_service::settings::TEKTON_NAMESPACE;

use super::cache::object::key_of;
use super::cache::{CachedObject, ObjectSource, WatchCache, load_run};
use super::errors::Result;
use super::{namespaces, quotas, settings};
use crate::access::{Caller, now};
use crate::results::SearchIndex;

/// Number of runs that are read from the history at once.
const RUNS_PER_BATCH: usize = 256;
/// A page of a list ends as soon as its objects take this number of bytes.
const PAGE_BYTES: usize = 4 << 20;
/// How long a run's Events remain in lists after the run ends, in milliseconds. Kubernetes deletes
/// Events after one hour by default.
const EVENT_RETENTION_MS: i64 = 3_600_000;
/// The label that contains the name of the PipelineRun. Tekton adds it to all objects of a run.
const PIPELINE_RUN_LABEL: &str = "tekton.dev/pipelineRun";

/// The objects that a client has requested with `list` or `watch`.
#[derive(Clone, Debug)]
pub struct ObjectSelection {
    /// The kind of the objects, in the requested API version.
    pub kind: &'static ResourceKind,
    /// The namespace of the objects. An empty string means all namespaces.
    pub namespace: String,
    /// The selectors and other options of the request.
    pub options: ListOptions,
    only: Option<ObjectKey>,
    /// The client. Objects in namespaces to which it has no access are omitted.
    pub caller: Caller,
}

impl ObjectSelection {
    pub fn new(
        at: &ObjectPath,
        options: ListOptions,
        parameters: &[(String, String)],
        caller: &Caller,
    ) -> Result<ObjectSelection> {
        options.fields.check(at.kind)?;
        let (kind, namespace, caller) = (at.kind, at.namespace.clone(), caller.clone());
        let only = single_run_object(at, parameters);
        Ok(ObjectSelection { kind, namespace, options, only, caller })
    }

    /// Returns whether an object matches the selectors of the request and the client has access to
    /// it.
    pub fn matches(&self, object: &Value) -> bool {
        let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
        let is_accessible = match self.kind.kind {
            namespaces::KIND => self.caller.can_access(text("name")),
            _ => !self.kind.namespaced || self.caller.can_access(text("namespace")),
        };
        self.options.labels.matches(|key| object["metadata"]["labels"][key].as_str())
            && self.options.fields.matches(object)
            && is_accessible
    }

    /// Returns whether objects of the requested kind are created by runs.
    fn is_of_runs(&self) -> bool {
        self.kind.home == ObjectOrigin::Run || ["Pod", "Event"].contains(&self.kind.kind)
    }
}

/// Detects selectors that can only match a single run, so that other runs need not be read. Returns
/// the key of one of that run's objects, or `None` for other selectors.
fn single_run_object(at: &ObjectPath, parameters: &[(String, String)]) -> Option<ObjectKey> {
    let value = |selector: &str, wanted: &str| {
        let (_, text) = parameters.iter().find(|(name, _)| name == selector)?;
        let mut equations = text.split(',').filter_map(|it| it.split_once('='));
        let (_, value) = equations.find(|(name, _)| name.trim() == wanted)?;
        Some(value.trim_start_matches('=').trim().to_owned())
    };
    let field = |name: &str| value("fieldSelector", name);
    let (kind, name) = match at.kind.kind {
        "Event" => (field("involvedObject.kind")?, field("involvedObject.name")?),
        kind => match field("metadata.name") {
            Some(name) => (kind.to_owned(), name),
            None => ("PipelineRun".to_owned(), value("labelSelector", PIPELINE_RUN_LABEL)?),
        },
    };
    (!at.namespace.is_empty()).then(|| ObjectKey::new(&kind, &at.namespace, &name))
}

/// One page of a list of Kubernetes objects.
pub struct ListPage {
    pub items: Vec<Arc<CachedObject>>,
    /// The `resourceVersion` of the list.
    pub version: ResourceVersion,
    /// The token for the next page, or an empty string after the last page.
    pub next: String,
    /// The watch cache position at which the changes newer than this list begin.
    pub end: u64,
}

/// Creates the token with which a client requests the next page of a list. It contains the version
/// of the first page, and the last run on the current page.
fn encode_page_token(version: u64, last: RunId) -> String {
    PageToken { run: last, numbers: [version] }.encode(&[])
}

fn parse_page_token(token: &str) -> Result<(u64, RunId)> {
    let token: PageToken<1> = PageToken::decode(token, &[])
        .map_err(|_| Status::bad_request("continue key is not valid"))?;
    Ok((token.numbers[0], token.run))
}

/// Returns one page of a list of Kubernetes objects. A page can exceed `limit`, because a run's
/// objects are never split across pages. A page of large objects ends before `limit`.
///
/// Blocks the thread. The caller must update the watch cache first.
pub fn read_page(
    node: &Handle,
    search_index: &SearchIndex,
    cache: &WatchCache,
    wanted: &ObjectSelection,
    limit: Option<usize>,
    after: &str,
) -> Result<ListPage> {
    let kind = wanted.kind.kind;
    let mut by_run: BTreeMap<RunId, Vec<Arc<CachedObject>>> = BTreeMap::new();
    let mut items = Vec::new();
    let (index, end, cached) = cache.read(|state| {
        for (shown, source) in state.list(kind, &wanted.namespace) {
            match source {
                ObjectSource::Run(run) => by_run.entry(*run).or_default().push(shown.clone()),
                _ => items.push(shown.clone()),
            }
        }
        (state.index(), state.end(), state.runs().collect::<BTreeSet<RunId>>())
    })?;
    if !wanted.is_of_runs() {
        let implicit_object = |object| implicit_object(node, object);
        items.retain(|shown| wanted.matches(shown.outline()));
        let has_default = items.iter().any(|it| it.outline()["metadata"]["name"] == "default");
        if kind == "ServiceAccount" && !wanted.namespace.is_empty() && !has_default {
            let account = namespaces::default_account(&wanted.namespace);
            items.extend(Some(account).filter(|it| wanted.matches(it)).map(implicit_object));
        }
        if kind == "ConfigMap" {
            let mut own = settings::default_config_maps(&wanted.namespace);
            own.retain(|it| {
                items
                    .iter()
                    .all(|known| known.outline()["metadata"]["name"] != it["metadata"]["name"])
            });
            items.extend(own.into_iter().filter(|it| wanted.matches(it)).map(implicit_object));
        }
        if kind == namespaces::KIND {
            // A user with a token for certain namespaces sees them even if they are empty.
            let mut own = wanted.caller.namespaces();
            own.retain(|name| items.iter().all(|it| it.outline()["metadata"]["name"] != **name));
            let own = own.iter().map(|name| namespaces::implicit_namespace(name));
            items.extend(own.filter(|it| wanted.matches(it)).map(implicit_object));
        }
        let items = items.into_iter().map(|it| quotas::with_usage(node, it));
        let items = items.collect::<Result<_, _>>()?;
        let version = ResourceVersion::complete(index);
        return Ok(ListPage { items, version, next: String::new(), end });
    }
    let (mut index, mut before) = (index, None);
    if !after.is_empty() {
        let (first, last) = parse_page_token(after)?;
        (index, before) = (index.min(first), Some(last));
    }
    let list = RunObjectList { node, wanted, cached, by_run, index, now: Time(now()) };
    let version = ResourceVersion::complete(index);
    if let Some(key) = &wanted.only {
        if let Some(run) = node.find_run_of_object(key)? {
            list.add_run_objects(run, &mut items)?;
        }
        return Ok(ListPage { items, version, next: String::new(), end });
    }
    let limit = limit.unwrap_or(usize::MAX);
    let (mut taken, mut bytes) = (None, 0);
    let uses_index = wanted.kind.home == ObjectOrigin::Run
        && wanted.options.labels.keys_and_values().next().is_some();
    if uses_index {
        search_index.update(node)?;
    }
    loop {
        let mut runs = Vec::new();
        let mut last = None;
        let mut visit = |run: Run| {
            last = run.id.parse::<RunId>().ok();
            if list.may_match(&run) {
                runs.extend(last);
            }
            if runs.len() == RUNS_PER_BATCH {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        if uses_index {
            search_index.visit_wanted(node, &|it| list.may_have_labels(it), before, &mut visit)?;
        } else {
            node.visit_runs(&|it| list.includes_namespace(it), before, &mut visit)?;
        }
        let is_end = runs.len() < RUNS_PER_BATCH;
        for run in runs {
            if let Some(taken) = taken.filter(|_| items.len() >= limit || bytes >= PAGE_BYTES) {
                return Ok(ListPage { items, version, next: encode_page_token(index, taken), end });
            }
            let known = items.len();
            list.add_run_objects(run, &mut items)?;
            bytes += items[known..].iter().map(|object| object.size).sum::<usize>();
            taken = Some(run);
        }
        match last {
            Some(last) if !is_end => before = Some(last),
            _ => return Ok(ListPage { items, version, next: String::new(), end }),
        }
    }
}

/// Like [`read_page`], but for definitions such as Pipelines, which are too many for one page. The
/// token contains the version of the first page, and the namespace and name of the last object.
pub fn read_definitions_page(
    cache: &WatchCache,
    wanted: &ObjectSelection,
    limit: Option<usize>,
    after: &str,
) -> Result<ListPage> {
    let kind = wanted.kind.kind;
    let (mut index, end, all) = cache.read(|state| {
        let all = state.list(kind, &wanted.namespace).map(|(object, _)| object.clone());
        (state.index(), state.end(), all.collect::<Vec<_>>())
    })?;
    let mut start = 0;
    if !after.is_empty() {
        let json = URL_SAFE_NO_PAD.decode(after).unwrap_or_default();
        let (first, namespace, name): (u64, String, String) = serde_json::from_slice(&json)
            .map_err(|_| Status::bad_request("continue key is not valid"))?;
        let last = ObjectKey::new(kind, &namespace, &name);
        start = all.partition_point(|object| key_of(object.outline()) <= last);
        index = index.min(first);
    }
    let mut matching =
        all.into_iter().skip(start).filter(|object| wanted.matches(object.outline()));
    let (mut items, mut bytes) = (Vec::new(), 0);
    while bytes < PAGE_BYTES
        && limit.is_none_or(|limit| items.len() < limit)
        && let Some(object) = matching.next()
    {
        bytes += object.kept_bytes();
        items.push(object);
    }
    let next = items.last().filter(|_| matching.next().is_some()).map(|last| {
        let ObjectKey { namespace, name, .. } = key_of(last.outline());
        URL_SAFE_NO_PAD.encode(json!([index, namespace, name]).to_string())
    });
    let version = ResourceVersion::complete(index);
    Ok(ListPage { items, version, next: next.unwrap_or_default(), end })
}

/// Adds the standard metadata to a built-in object, which exists in every cluster without being
/// created. Its `resourceVersion` never changes.
fn implicit_object(node: &Handle, mut object: Value) -> Arc<CachedObject> {
    namespaces::add_creation_time(node, &mut object);
    CachedObject::new(object, ResourceVersion::complete(1))
}

/// The working state for listing Kubernetes objects that belong to runs.
struct RunObjectList<'a> {
    node: &'a Handle,
    wanted: &'a ObjectSelection,
    /// Runs whose objects are all in the watch cache.
    cached: BTreeSet<RunId>,
    /// The matching objects of each run in the watch cache.
    by_run: BTreeMap<RunId, Vec<Arc<CachedObject>>>,
    index: u64,
    /// The time of the request.
    now: Time,
}

impl RunObjectList<'_> {
    /// Returns whether a run can have matching objects. This only checks the summary of the run,
    /// which is faster than reading the objects.
    fn may_match(&self, run: &Run) -> bool {
        let kind = self.wanted.kind.kind;
        (run.kind == "PipelineRun" || !["PipelineRun", "CustomRun"].contains(&kind))
            && (kind != "Event" || has_events(run.ended_at.as_deref(), self.now))
    }

    /// Returns whether a run can have an object with the selected labels. The index only contains
    /// the labels of the run's own object, and these are only complete when the run has ended.
    fn may_have_labels(&self, run: IndexedRun<'_>) -> bool {
        let (kind, selector) = (self.wanted.kind.kind, &self.wanted.options.labels);
        let can_differ = |key: &str| {
            key == MAIN_BRANCH_LABEL || key.starts_with("tekton.dev/") && run.label(key).is_none()
        };
        let may_match_itself = || {
            run.may_have_labels(selector) || selector.keys_and_values().any(|it| can_differ(it.0))
        };
        self.includes_namespace(run.namespace())
            && (!run.has_ended()
                || self.cached.contains(&run.id())
                || run.may_have_children(kind)
                || run.kind() == kind && may_match_itself())
    }

    fn includes_namespace(&self, namespace: &str) -> bool {
        (self.wanted.namespace.is_empty() || self.wanted.namespace == namespace)
            && self.wanted.caller.can_access(namespace)
    }

    /// Adds the matching objects of a run to `items`.
    fn add_run_objects(&self, run: RunId, items: &mut Vec<Arc<CachedObject>>) -> Result<()> {
        let admits = |shown: &&Arc<CachedObject>| self.wanted.matches(shown.outline());
        if self.cached.contains(&run) {
            items.extend(self.by_run.get(&run).into_iter().flatten().filter(admits).cloned());
            return Ok(());
        }
        let found = load_run(self.node, run, Some(self.wanted.kind.kind))?;
        // Changes that are newer than this list are sent to clients that watch from its version.
        if found.newest_index <= self.index {
            let version = ResourceVersion::complete(found.newest_index);
            let objects = found.objects.into_iter().map(|value| CachedObject::new(value, version));
            items.extend(objects.filter(|shown| admits(&shown)));
        }
        Ok(())
    }
}

/// Returns a Kubernetes object in its storage API version. Blocks the thread. The caller must
/// update the watch cache first.
pub fn read_object(
    node: &Handle,
    cache: &WatchCache,
    caller: &Caller,
    at: &ObjectPath,
) -> Result<Arc<CachedObject>> {
    let key = ObjectKey::new(at.kind.kind, &at.namespace, &at.name);
    if let Some(shown) = cache.read(|state| state.get(&key).cloned())? {
        return Ok(shown);
    }
    match at.kind.kind {
        // The cache contains all namespaces that are in use. Helm must not find any others.
        namespaces::KIND
            if at.name == TEKTON_NAMESPACE || caller.namespaces().contains(&at.name) =>
        {
            return Ok(implicit_object(node, namespaces::implicit_namespace(&at.name)));
        }
        "ServiceAccount" if at.name == "default" => {
            return Ok(implicit_object(node, namespaces::default_account(&at.namespace)));
        }
        "ConfigMap" => {
            let mut own = settings::default_config_maps(&at.namespace).into_iter();
            if let Some(found) = own.find(|it| it["metadata"]["name"] == *at.name) {
                return Ok(implicit_object(node, found));
            }
        }
        "PipelineRun" | "TaskRun" | "CustomRun" | "Pod" => {
            if let Some(run) = node.find_run_of_object(&key)? {
                let found = load_run(node, run, Some(at.kind.kind))?;
                let version = ResourceVersion::complete(found.newest_index);
                let mut objects = found.objects.into_iter();
                if let Some(value) = objects.find(|it| it["metadata"]["name"] == *at.name) {
                    return Ok(CachedObject::new(value, version));
                }
            }
        }
        _ => {}
    }
    Err(Status::not_found(at.kind, &at.name).into())
}

/// Converts a Kubernetes object to the API version of `kind`.
pub fn to_api_version(kind: &'static ResourceKind, value: &Value) -> Value {
    convert::shown(kind, value.clone())
}

/// Returns whether lists still contain the Events of a run. `ended_at` is `None` while the run is
/// active.
fn has_events(ended_at: Option<&str>, now: Time) -> bool {
    // Both times have the same format and time zone, so their texts can be compared.
    ended_at.is_none_or(|end| *end >= *now.plus_millis(-EVENT_RETENTION_MS).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_listed_until_an_hour_after_the_end_of_their_run() {
        let end = Time(1_700_000_000_000);
        let after_minutes = |minutes: i64| end.plus_millis(minutes * 60_000);
        assert!(has_events(Some(&end.to_string()), after_minutes(60)));
        assert!(!has_events(Some(&end.to_string()), after_minutes(61)));
        assert!(has_events(None, after_minutes(600)));
    }
}
