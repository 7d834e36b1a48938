//! Finds what a planned Pod needs from the cluster and its agents, and whether an agent would start it.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tenon_engine::Requirements;
use tenon_engine::plan::Term;
use tenon_task::pod::{BuildError, KeysByName, PodPlan, dry_run};
use tenon_tekton::pod::{HostPermission, Pod, Requests};

use crate::category::Category;
use crate::cluster_credentials::container_uses_cluster;
use crate::missing_objects::DataReference;
use crate::objects::{Installation, fields, items};
use crate::samples::is_known;

/// The objects and the agent that a task needs.
pub struct TaskNeeds {
    /// `None` if the name is not known.
    pub service_account: Option<String>,
    pub claims: BTreeSet<String>,
    /// The Secrets and ConfigMaps, except for optional ones that are not in the files.
    pub data: BTreeSet<DataReference>,
    /// The Secrets that the task gets from its ServiceAccount.
    pub credentials: Vec<String>,
    /// Whether a container seems to use the Pod's access to Kubernetes.
    pub uses_cluster: bool,
    pub agent: AgentNeeds,
    pub requests: Requests,
}

/// The properties that an agent must have to take a task.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AgentNeeds {
    pub permissions: BTreeSet<HostPermission>,
    /// Whether the task needs a user namespace of its own.
    pub has_own_users: bool,
    pub labels: BTreeMap<String, String>,
    pub affinity: Vec<Term>,
}

/// The result of preparing a Pod as an agent would.
pub enum AgentVerdict {
    Starts,
    /// Every agent refuses the Pod with this message.
    Refuses(String),
    /// The Pod could not be prepared on this machine, for this reason.
    Unknown(String),
}

impl TaskNeeds {
    /// `namespace` is that of the run, if the files name one. The number of temporary files that the
    /// Pod needs is added to `files`.
    pub fn find(
        pod: &Pod,
        requirements: &Requirements,
        installation: &Installation,
        namespace: Option<&str>,
        files: &Cell<usize>,
    ) -> (TaskNeeds, AgentVerdict) {
        let account = Some(&*pod.service_account_name).filter(|name| !name.is_empty());
        let account = account.unwrap_or("default");
        let json = json!(pod);
        let references = fields(&json).into_iter();
        let mut data: BTreeSet<DataReference> = references
            .filter_map(|(field, value)| DataReference::parse(field, value))
            .filter(|found| !found.is_generated_for(account))
            .collect();
        data.retain(|found| {
            !found.is_optional || installation.find(found.kind, &found.name, namespace).is_some()
        });
        let keys = |kind| available_keys(kind, &data, installation, namespace);
        let prepared = prepare(pod, &keys("ConfigMap"), &keys("Secret"), files);

        let mut permissions = requirements.demands.clone();
        let uses_machine = permissions.iter().any(|permission| {
            matches!(permission, HostPermission::Privileged | HostPermission::Capability(_))
        });
        let builds_images = |plan: &PodPlan| plan.containers().any(|one| one.rights.adds_setfcap);
        if !uses_machine && prepared.as_ref().is_ok_and(builds_images) {
            permissions.insert(HostPermission::UserNamespaces);
        }
        let mut containers = items(&json["steps"]).iter().chain(items(&json["sidecars"]));
        let needs = TaskNeeds {
            service_account: Some(account.to_owned()),
            claims: requirements.claims.clone(),
            data,
            credentials: pod.credential_secrets.clone(),
            uses_cluster: containers.any(container_uses_cluster),
            agent: AgentNeeds {
                permissions,
                has_own_users: pod.own_users,
                labels: requirements.node_selector.clone(),
                affinity: requirements.affinity.clone(),
            },
            requests: pod.requests(),
        };
        let verdict = match prepared {
            Ok(_) => AgentVerdict::Starts,
            Err(BuildError::Io(error)) => AgentVerdict::Unknown(format!(
                "cannot prepare it in a temporary directory: {error}"
            )),
            Err(refusal) => AgentVerdict::Refuses(refusal.to_string()),
        };
        (needs, verdict)
    }

    /// Removes the needs that depend on unknown values, and returns a description of each kind.
    pub fn remove_unknown(&mut self) -> BTreeSet<&'static str> {
        let mut removed = BTreeSet::new();
        let mut keep = |text: &str, subject| {
            removed.extend((!is_known(text)).then_some(subject));
            is_known(text)
        };
        self.service_account.take_if(|name| !keep(name, "the name of its ServiceAccount"));
        self.claims.retain(|name| keep(name, "the name of a claim"));
        self.data.retain(|found| keep(&found.name, "the name of a Secret or ConfigMap"));
        let AgentNeeds { permissions, labels, affinity, .. } = &mut self.agent;
        permissions.retain(|permission| keep(&permission.to_string(), "a permission of its agent"));
        labels.retain(|key, value| keep(&format!("{key}={value}"), "a label of its agent"));
        affinity.retain(|term| keep(&term.to_string(), "a label of its agent"));
        removed
    }
}

fn prepare(
    pod: &Pod,
    maps: &KeysByName,
    secrets: &KeysByName,
    files: &Cell<usize>,
) -> Result<PodPlan, BuildError> {
    let scratch = tempfile::tempdir()?;
    let plan = dry_run(scratch.path(), pod, maps, secrets);
    let mut directories = vec![scratch.path().to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            files.set(files.get() + 1);
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push(entry.path());
            }
        }
    }
    plan
}

/// Returns the keys that the objects of a kind have after the steps of the report. An object that is
/// not in the files gets all keys that the Pod reads.
fn available_keys(
    kind: &str,
    references: &BTreeSet<DataReference>,
    installation: &Installation,
    namespace: Option<&str>,
) -> KeysByName {
    let mut objects = KeysByName::new();
    for reference in references.iter().filter(|found| found.kind == kind) {
        let keys = objects.entry(reference.name.clone()).or_default();
        let stored = installation.find(kind, &reference.name, namespace);
        let stored = stored.filter(|object| object.category == Category::Supported);
        let assumed = reference.keys.iter().filter(|key| stored.is_none() || !is_known(key));
        keys.extend(assumed.cloned());
        for field in ["data", "stringData", "binaryData"] {
            let entries = stored.and_then(|object| object.json[field].as_object());
            keys.extend(entries.into_iter().flat_map(|entries| entries.keys().cloned()));
        }
    }
    objects
}
