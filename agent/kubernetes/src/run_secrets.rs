//! The list of a run's Secrets, which decides what is copied to the cluster, renamed and masked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::Value;
use tenon_proto::agent::v1::Delegation;
use tenon_tekton::k8s::Secret;
use tenon_tekton::substitute::can_expand_to;

use super::api::{Api, Resource};
use super::error::{ApiError, ApiErrorKind};
use super::facts::items;
use super::masked_values::MaskedValues;
use super::run::{RUN_LABEL, RunLocation, RunView};
use super::secret_references::{PossibleNames, account_names, visit_fields, visit_run};
use super::state::parse_time;

/// The maximum length of a name that can get a suffix. Kubernetes allows 253 characters.
const MAX_NAME_LENGTH: usize = 200;
/// The maximum number of the cluster's Secrets that are read for masking before each task.
const MAX_CLUSTER_SECRETS: usize = 256;
/// The type of the Secrets with a ServiceAccount's own token. Tekton never mounts them for an account.
const ACCOUNT_TOKEN_TYPE: &str = "kubernetes.io/service-account-token";

/// How a Secret reaches the steps of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    /// The Secret is copied under a name that other runs cannot guess.
    Private,
    /// The Secret is copied under its own name.
    Shared,
    /// The run does not bring the Secret, so it can only come from the cluster.
    Cluster,
    /// Like `Cluster`, but only a ServiceAccount lists the Secret.
    ClusterAccount,
}

/// The Secrets that a run uses.
#[derive(Default)]
pub(super) struct RunSecrets {
    list: Mutex<SecretList>,
    /// The Pods whose Secrets are in the list, each with a warning if some may be missing. The lock
    /// makes concurrent attempts wait until the list is complete.
    pods: tokio::sync::Mutex<BTreeMap<String, Option<String>>>,
}

#[derive(Default)]
struct SecretList {
    secrets: BTreeMap<String, Delivery>,
    /// The ServiceAccounts whose Secrets are in the list.
    accounts: BTreeSet<String>,
    /// The warnings that no attempt has reported yet.
    warnings: Vec<String>,
}

impl SecretList {
    /// `brought` contains the Secrets that the coordinators offer, and `of_accounts` those that the
    /// ServiceAccounts of the run list.
    fn new(run: &mut Value, brought: &BTreeSet<String>, of_accounts: &BTreeSet<String>) -> Self {
        let mut references: Vec<PossibleNames> = Vec::new();
        visit_run(run, &mut |_, possible| references.push(possible));
        let named: BTreeSet<&String> = references.iter().flat_map(|names| &names.exact).collect();
        let is_fixed = |name: &&String| !brought.contains(*name) || name.len() > MAX_NAME_LENGTH;
        let mut unchanged: BTreeSet<&String> = named.iter().copied().filter(is_fixed).collect();
        unchanged.extend(of_accounts);
        // A reference gets its suffix for all of its names or for none.
        let mut renamed: Vec<&PossibleNames> = references.iter().collect();
        loop {
            let is_blocked = |names: &mut &PossibleNames| {
                names.exact.iter().any(|name| unchanged.contains(name))
            };
            let blocked: Vec<&PossibleNames> = renamed.extract_if(.., is_blocked).collect();
            if blocked.is_empty() {
                break;
            }
            unchanged.extend(blocked.into_iter().flat_map(|names| &names.exact));
        }
        let mut list = SecretList::default();
        for name in named.iter().copied().chain(of_accounts) {
            let delivery = match (brought.contains(name), unchanged.contains(name)) {
                (true, false) => Delivery::Private,
                (true, true) => Delivery::Shared,
                (false, _) if named.contains(name) => Delivery::Cluster,
                (false, _) => Delivery::ClusterAccount,
            };
            list.secrets.insert(name.clone(), delivery);
        }
        let patterns: BTreeSet<&String> =
            renamed.iter().flat_map(|names| &names.patterns).collect();
        for pattern in patterns {
            let can_be_private = |name: &&String| !unchanged.contains(name) && !is_fixed(name);
            let matching = brought.iter().filter(can_be_private);
            let matching: Vec<_> = matching.filter(|name| can_expand_to(pattern, name)).collect();
            if !matching.is_empty() {
                list.warnings.push(format!(
                    "the Secret name {pattern} is only known during the run, so all {} matching \
                     Secrets are copied to Kubernetes, and it can select no others: use a param \
                     for the name",
                    matching.len()
                ));
            }
            list.secrets.extend(matching.into_iter().map(|name| (name.clone(), Delivery::Private)));
        }
        list
    }

    fn names(&self, is_wanted: impl Fn(Delivery) -> bool) -> BTreeSet<String> {
        let wanted = self.secrets.iter().filter(|(_, delivery)| is_wanted(**delivery));
        wanted.map(|(name, _)| name.clone()).collect()
    }

    /// Adds the Secrets that a part of an object in the cluster names. Returns whether all names
    /// are free of variables.
    fn add_names(&mut self, part: &Value) -> bool {
        let mut is_complete = true;
        for name in secret_names(part.clone()) {
            if name.contains("$(") {
                is_complete = false;
            } else if matches!(self.secrets.get(&name), None | Some(Delivery::ClusterAccount)) {
                self.secrets.insert(name, Delivery::Cluster);
            }
        }
        is_complete
    }

    /// Adds the Secrets of a TaskRun whose Pod cannot be read, like [`SecretList::add_names`].
    fn add_names_of_task_run(&mut self, task_run: &Value) -> bool {
        let spec = &task_run["spec"];
        // Tekton has substituted the variables in the status.
        let task = task_run.pointer("/status/taskSpec").unwrap_or(&spec["taskSpec"]);
        self.add_names(task)
            & self.add_names(&spec["workspaces"])
            & self.add_names(&spec["podTemplate"])
    }

    /// Adds the Secrets of a ServiceAccount that Tekton has chosen after the run was created.
    fn add_chosen_account(&mut self, account: &str, secrets: BTreeSet<String>) {
        for name in secrets {
            let delivery = self.secrets.entry(name.clone()).or_insert(Delivery::ClusterAccount);
            if *delivery == Delivery::Private {
                self.warnings.push(format!(
                    "Tekton has chosen the ServiceAccount {account}, which does not get the run's \
                     Secret {name}, because the copy has another name: set serviceAccountName in \
                     the run"
                ));
            }
        }
    }
}

/// Returns the names of the Pods of all attempts of a TaskRun.
fn pod_names(task_run: &Value) -> impl Iterator<Item = &str> {
    let status = &task_run["status"];
    let attempts = status["retriesStatus"].as_array().into_iter().flatten().chain([status]);
    attempts.filter_map(|attempt| attempt["podName"].as_str()).filter(|name| !name.is_empty())
}

fn object_name(object: &Value) -> Option<String> {
    object["metadata"]["name"].as_str().map(str::to_owned)
}

fn parse_objects(texts: &[String]) -> impl Iterator<Item = Value> {
    texts.iter().filter_map(|text| serde_json::from_str(text).ok())
}

fn secret_names(mut object: Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    visit_fields(&mut object, &mut |name| names.extend([name.clone()]));
    names
}

/// Returns the time of an object's last change, as far as Kubernetes has recorded it.
fn last_change_ms(object: &Value) -> Option<i64> {
    let metadata = &object["metadata"];
    let changes = items(&metadata["managedFields"]).iter().map(|fields| &fields["time"]);
    changes
        .chain([&metadata["creationTimestamp"]])
        .filter_map(|time| parse_time(time.as_str()))
        .max()
}

fn unread_value_warning(name: &str, change: &str) -> String {
    format!(
        "Secret {name} {change}, and Tenon reads this task late: a value that it had in the \
         meantime may not be masked"
    )
}

fn unreadable_account_warning(name: &str, error: &ApiError) -> String {
    format!(
        "cannot read ServiceAccount {name}, so its Secrets may be missing or appear in the output; \
         permit `get` for serviceaccounts: {error}"
    )
}

impl RunSecrets {
    /// Determines the Secrets of a run. Reads its ServiceAccounts from `namespace` of the cluster.
    pub async fn determine(api: &Api, namespace: &str, delegation: &Delegation) -> RunSecrets {
        let mut run: Value = serde_json::from_str(&delegation.run_json).unwrap_or_default();
        let accounts = account_names(&run);
        let (mut of_accounts, mut warnings) = (BTreeSet::new(), Vec::new());
        for name in &accounts {
            let read = api.get(&Resource::ServiceAccounts.object_path(namespace, name)).await;
            let account = read.unwrap_or_else(|error| {
                if error.kind != ApiErrorKind::NotFound {
                    warnings.push(unreadable_account_warning(name, &error));
                }
                let mut submitted = parse_objects(&delegation.service_accounts_json);
                let is_named = |account: &Value| object_name(account).as_ref() == Some(name);
                submitted.find(is_named).unwrap_or_default()
            });
            of_accounts.extend(secret_names(account));
        }
        let brought = parse_objects(&delegation.secrets_json);
        let brought = brought.filter_map(|secret| object_name(&secret)).collect();
        let mut list = SecretList::new(&mut run, &brought, &of_accounts);
        list.accounts = accounts;
        list.warnings.append(&mut warnings);
        RunSecrets { list: Mutex::new(list), ..RunSecrets::default() }
    }

    fn list(&self) -> MutexGuard<'_, SecretList> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the names of the Secrets that are copied to the cluster.
    pub fn copied_names(&self) -> BTreeSet<String> {
        self.list().names(|delivery| matches!(delivery, Delivery::Private | Delivery::Shared))
    }

    /// Returns the names of the copied Secrets that get a suffix.
    pub fn private_names(&self) -> BTreeSet<String> {
        self.list().names(|delivery| delivery == Delivery::Private)
    }

    /// Adds the Secrets of an attempt's Pod to the list. Returns the warnings for the attempt.
    pub async fn learn_pod(&self, api: &Api, view: &RunView, pod: Option<&str>) -> Vec<String> {
        self.learn(api, view).await;
        let of_pod = self.pods.lock().await.get(pod.unwrap_or_default()).cloned().flatten();
        let earlier = std::mem::take(&mut self.list().warnings);
        earlier.into_iter().chain(of_pod).collect()
    }

    /// Adds the current values of all Secrets that come from the cluster to `masked`, because results
    /// and volumes can pass them between tasks. Returns warnings about values that may be missing.
    /// `unread_since_ms` is the start time of an attempt whose steps have run without this agent.
    pub async fn read_values(
        &self,
        api: &Api,
        place: &RunLocation,
        masked: &MaskedValues,
        unread_since_ms: Option<i64>,
    ) -> Vec<String> {
        let namespace = &place.namespace;
        let mut secrets = self.list().secrets.clone();
        let mut warnings = Vec::new();
        secrets.retain(|_, from| matches!(from, Delivery::Cluster | Delivery::ClusterAccount));
        if secrets.len() > MAX_CLUSTER_SECRETS {
            warnings.push(format!(
                "the run uses {} Secrets of the cluster, but only {MAX_CLUSTER_SECRETS} are masked",
                secrets.len()
            ));
        }
        for (name, delivery) in secrets.into_iter().take(MAX_CLUSTER_SECRETS) {
            let problem = match api.get(&Resource::Secrets.object_path(namespace, &name)).await {
                Err(error) if error.kind == ApiErrorKind::NotFound => {
                    if unread_since_ms.is_some() && delivery == Delivery::Cluster {
                        warnings.push(unread_value_warning(&name, "does not exist"));
                    }
                    continue;
                }
                Err(error) => error.message,
                // The coordinators know and mask the values of the run's own copies.
                Ok(secret) if secret["metadata"]["labels"][RUN_LABEL] == place.run => continue,
                Ok(secret) => {
                    if delivery == Delivery::ClusterAccount && secret["type"] == ACCOUNT_TOKEN_TYPE
                    {
                        continue;
                    }
                    if unread_since_ms.is_some() && last_change_ms(&secret) > unread_since_ms {
                        warnings.push(unread_value_warning(&name, "has changed"));
                    }
                    // The errors of the parsers could contain a part of the Secret.
                    let secret = serde_json::from_value::<Secret>(secret).ok();
                    match secret.and_then(|secret| tenon_tekton::secrets::values(&secret).ok()) {
                        Some(found) => {
                            warnings.extend(masked.add(found.into_values()));
                            continue;
                        }
                        None => "the Secret is invalid".to_owned(),
                    }
                }
            };
            warnings.push(format!("the values of Secret {name} are not masked: {problem}"));
        }
        warnings.extend(masked.synchronize(api, place).await);
        warnings.dedup();
        warnings
    }

    /// Adds the Secrets of all Pods and ServiceAccounts that Tekton has given to the run so far.
    /// Variables and the defaults of the cluster make them unpredictable.
    pub async fn learn(&self, api: &Api, view: &RunView) {
        let namespace = &view.place.namespace;
        let mut pods = self.pods.lock().await;
        for task_run in view.own_task_runs() {
            let account = task_run["spec"]["serviceAccountName"].as_str().unwrap_or_default();
            self.learn_account(api, namespace, account).await;
            for name in pod_names(&task_run) {
                if !pods.contains_key(name) {
                    let pod = api.get(&Resource::Pods.object_path(namespace, name)).await;
                    pods.insert(name.to_owned(), self.add_pod(name, pod, &task_run));
                }
            }
        }
    }

    /// Adds the Secrets of a Pod. Returns a warning if some of them may be missing.
    fn add_pod(
        &self,
        name: &str,
        pod: Result<Value, ApiError>,
        task_run: &Value,
    ) -> Option<String> {
        let error = match pod {
            Ok(pod) => {
                self.list().add_names(&pod["spec"]);
                return None;
            }
            Err(error) => error,
        };
        let is_complete = self.list().add_names_of_task_run(task_run);
        let warning = format!("cannot read Pod {name}, so some of its Secrets may not be masked");
        match error.kind {
            // Tekton deletes the Pods of cancelled TaskRuns, and their logs with them.
            ApiErrorKind::NotFound if is_complete => None,
            ApiErrorKind::Forbidden => Some(format!("{warning}; permit `get` for pods: {error}")),
            _ => Some(format!("{warning}: {error}")),
        }
    }

    async fn learn_account(&self, api: &Api, namespace: &str, name: &str) {
        if name.is_empty() || self.list().accounts.contains(name) {
            return;
        }
        let account = api.get(&Resource::ServiceAccounts.object_path(namespace, name)).await;
        let mut list = self.list();
        list.accounts.insert(name.to_owned());
        match account {
            Ok(account) => list.add_chosen_account(name, secret_names(account)),
            Err(error) if error.kind == ApiErrorKind::NotFound => {}
            Err(error) => list.warnings.push(unreadable_account_warning(name, &error)),
        }
    }
}

#[cfg(test)]
mod tests;
