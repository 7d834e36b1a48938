//! The list of a run's Secrets, which decides what is copied to the cluster, renamed and masked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::Value;
use tenon_proto::agent::v1::Delegation;
use tenon_tekton::k8s::Secret;
use tenon_tekton::substitute::can_expand_to;

use super::api::{Api, Resource};
use super::error::{ApiError, ApiErrorKind};
use super::secret_references::{PossibleNames, account_names, visit_fields, visit_run};
use crate::backend::Sink;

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
pub(super) struct RunSecrets(Mutex<SecretList>);

#[derive(Default)]
struct SecretList {
    secrets: BTreeMap<String, Delivery>,
    /// The ServiceAccounts whose Secrets are in the list.
    accounts: BTreeSet<String>,
    /// The references whose variables only get their values during the run.
    patterns: BTreeSet<String>,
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
        list.patterns = references.iter().flat_map(|names| &names.patterns).cloned().collect();
        list
    }

    fn names(&self, is_wanted: impl Fn(Delivery) -> bool) -> BTreeSet<String> {
        let wanted = self.secrets.iter().filter(|(_, delivery)| is_wanted(**delivery));
        wanted.map(|(name, _)| name.clone()).collect()
    }

    /// Adds the names that patterns have produced in the Pod of an attempt.
    fn add_names_of_pod(&mut self, pod_json: &str) {
        let SecretList { secrets, patterns, .. } = self;
        visit_fields(&mut serde_json::from_str(pod_json).unwrap_or_default(), &mut |name| {
            if !name.contains("$(") && patterns.iter().any(|text| can_expand_to(text, name)) {
                secrets.entry(name.clone()).or_insert(Delivery::Cluster);
            }
        });
    }
}

fn object_name(object: &Value) -> Option<String> {
    object["metadata"]["name"].as_str().map(str::to_owned)
}

fn parse_objects(texts: &[String]) -> impl Iterator<Item = Value> {
    texts.iter().filter_map(|text| serde_json::from_str(text).ok())
}

fn secrets_of_account(mut account: Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    visit_fields(&mut account, &mut |name| names.extend([name.clone()]));
    names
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
            of_accounts.extend(secrets_of_account(account));
        }
        let brought = parse_objects(&delegation.secrets_json);
        let brought = brought.filter_map(|secret| object_name(&secret)).collect();
        let mut list = SecretList::new(&mut run, &brought, &of_accounts);
        list.accounts = accounts;
        list.warnings.append(&mut warnings);
        RunSecrets(Mutex::new(list))
    }

    fn list(&self) -> MutexGuard<'_, SecretList> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the names of the Secrets that are copied to the cluster.
    pub fn copied_names(&self) -> BTreeSet<String> {
        self.list().names(|delivery| matches!(delivery, Delivery::Private | Delivery::Shared))
    }

    /// Returns the names of the copied Secrets that get a suffix.
    pub fn private_names(&self) -> BTreeSet<String> {
        self.list().names(|delivery| delivery == Delivery::Private)
    }

    /// Reads the values of all Secrets that come from the cluster, to mask them in an attempt.
    /// Results and volumes can pass them between tasks, and an earlier task can have changed them.
    pub async fn read_cluster_values(
        &self,
        api: &Api,
        namespace: &str,
        pod_json: &str,
        sink: &dyn Sink,
    ) -> Vec<Vec<u8>> {
        self.list().add_names_of_pod(pod_json);
        let earlier = std::mem::take(&mut self.list().warnings);
        let (values, warnings) = self.read_values(api, namespace).await;
        for warning in earlier.into_iter().chain(warnings) {
            sink.note(&format!("warning: {warning}")).await;
        }
        values
    }

    /// Returns the values of the Secrets that come from the cluster, and warnings about unread ones.
    pub async fn read_values(&self, api: &Api, namespace: &str) -> (Vec<Vec<u8>>, Vec<String>) {
        let mut secrets = self.list().secrets.clone();
        let mut warnings = Vec::new();
        secrets.retain(|_, from| matches!(from, Delivery::Cluster | Delivery::ClusterAccount));
        if secrets.len() > MAX_CLUSTER_SECRETS {
            warnings.push(format!(
                "the run uses {} Secrets of the cluster, but only {MAX_CLUSTER_SECRETS} are masked",
                secrets.len()
            ));
        }
        let mut values = Vec::new();
        for (name, delivery) in secrets.into_iter().take(MAX_CLUSTER_SECRETS) {
            let problem = match api.get(&Resource::Secrets.object_path(namespace, &name)).await {
                Err(error) if error.kind == ApiErrorKind::NotFound => continue,
                Err(error) => error.message,
                Ok(secret) => {
                    if delivery == Delivery::ClusterAccount && secret["type"] == ACCOUNT_TOKEN_TYPE
                    {
                        continue;
                    }
                    // The errors of the parsers could contain a part of the Secret.
                    let secret = serde_json::from_value::<Secret>(secret).ok();
                    match secret.and_then(|secret| tenon_tekton::secrets::values(&secret).ok()) {
                        Some(found) => {
                            values.extend(found.into_values());
                            continue;
                        }
                        None => "the Secret is invalid".to_owned(),
                    }
                }
            };
            warnings.push(format!("the values of Secret {name} are not masked: {problem}"));
        }
        (values, warnings)
    }

    /// Adds the Secrets of a ServiceAccount that a TaskRun has got, unless the run names this
    /// account. Tekton's `default-service-account` is unknown until then. Returns whether the
    /// account is new and may have Secrets.
    pub async fn learn_account(&self, api: &Api, namespace: &str, name: &str) -> bool {
        if name.is_empty() || self.list().accounts.contains(name) {
            return false;
        }
        let account = api.get(&Resource::ServiceAccounts.object_path(namespace, name)).await;
        let secrets = account.map(secrets_of_account);
        let mut list = self.list();
        // Concurrent attempts must not skip the account before its Secrets are in the list.
        let is_new = list.accounts.insert(name.to_owned());
        let has_secrets = !secrets.as_ref().is_ok_and(BTreeSet::is_empty);
        match secrets {
            Ok(secrets) => secrets.into_iter().for_each(|secret| {
                list.secrets.entry(secret).or_insert(Delivery::ClusterAccount);
            }),
            Err(error) if is_new && error.kind != ApiErrorKind::NotFound => {
                list.warnings.push(unreadable_account_warning(name, &error));
            }
            Err(_) => {}
        }
        is_new && has_secrets
    }

    /// Like [`RunSecrets::learn_account`] after an attempt, whose output was not masked.
    pub async fn add_account(&self, api: &Api, namespace: &str, name: &str, sink: &dyn Sink) {
        if !self.learn_account(api, namespace, name).await {
            return;
        }
        let warning = format!(
            "warning: Tekton has chosen the ServiceAccount {name}, whose Secrets were not masked in \
             this task: set serviceAccountName in the run"
        );
        sink.note(&warning).await;
    }
}

#[cfg(test)]
mod tests;
