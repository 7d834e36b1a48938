//! Stores the lists of hosts that operators set, and adds them to new runs.
//!
//! The lists are stored outside of all namespaces, so that deleting a namespace does not lift them.
//! The verified origin of a run selects its lists.

use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use tenon_engine::VerifiedOrigin;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::{PreparedRun, RunMaterials};
use tenon_replica::replica::{ObjectKey, StoredObject};
use tenon_service::blocking;
use tenon_service::object_keys::secret_key;
use tenon_tekton::hosts::{HostLimit, HostList, ListSource};

use crate::Handle;
use crate::external_keys::{ExternalKeys, keys_of_secret};

/// The kind of the stored lists.
pub const HOST_LIST: &str = "HostList";

/// The tasks to which an operator's list applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListTarget {
    /// Empty for the forks in all namespaces. With a repository, it only decides who sees the list.
    pub namespace: String,
    /// If not empty, the list applies to the runs of this repository, even after it has moved.
    pub repository: String,
    pub source: ListSource,
}

/// The content of a stored list.
#[derive(Serialize, Deserialize)]
pub struct StoredHostList {
    pub target: ListTarget,
    pub hosts: HostList,
    /// The entries that the Secret's ExternalSecret named when the list was set. A submitter can
    /// change that object, but not these.
    #[serde(default, rename = "externalKeys", skip_serializing_if = "ExternalKeys::is_empty")]
    pub external_keys: ExternalKeys,
}

impl StoredHostList {
    pub fn read(stored: &StoredObject) -> Result<StoredHostList> {
        StoredHostList::deserialize(&*stored.content).map_err(|_| {
            Fault::internal("a newer release has stored a list of hosts; upgrade this coordinator")
        })
    }
}

impl ListTarget {
    pub fn key(&self) -> ObjectKey {
        let owner = match &*self.repository {
            "" => format!("namespace/{}", self.namespace),
            repository => format!("repository/{repository}"),
        };
        let name = match &self.source {
            ListSource::Namespace | ListSource::Pipeline => owner,
            ListSource::Forks => format!("{owner}:forks"),
            ListSource::Secret(name) => format!("{owner}:secret/{name}"),
        };
        ObjectKey::new(HOST_LIST, "", &name)
    }
}

/// Returns the targets of all lists that can apply to a run.
fn find_targets(materials: &RunMaterials, origin: &VerifiedOrigin) -> Vec<ListTarget> {
    let target = |namespace: &str, repository: &str, source| ListTarget {
        namespace: namespace.to_owned(),
        repository: repository.to_owned(),
        source,
    };
    let namespace = origin.namespace.as_str();
    let mut targets = vec![target(namespace, "", ListSource::Namespace)];
    if origin.from_fork {
        targets.extend([namespace, ""].map(|namespace| target(namespace, "", ListSource::Forks)));
    }
    let is_withheld =
        |name: &str| materials.limited.get(name).is_some_and(|it| it.secret.is_none());
    for name in materials.secrets.keys().filter(|name| !is_withheld(name)) {
        let source = ListSource::Secret(name.clone());
        if origin.has_repository() {
            targets.push(target(namespace, &origin.repository, source.clone()));
        }
        targets.push(target(namespace, "", source));
    }
    targets
}

/// Returns the name and the entries of each external secret of a run.
fn find_external_secrets(materials: &RunMaterials) -> Vec<(String, ExternalKeys)> {
    let all = materials.secrets.iter().map(|(name, secret)| (name.clone(), keys_of_secret(secret)));
    all.filter(|(_, keys)| !keys.is_empty()).collect()
}

impl Handle {
    /// Adds the current lists of the operators to a new run.  Fails if its backend cannot enforce them.
    pub(crate) async fn add_host_lists(
        &self,
        run: &mut PreparedRun,
        origin: &VerifiedOrigin,
    ) -> Result<()> {
        let (handle, targets) = (self.clone(), find_targets(&run.materials, origin));
        let (external, origin) = (find_external_secrets(&run.materials), origin.clone());
        let read = move || handle.read_all_lists(&targets, &external, &origin);
        let submission = &mut run.submission;
        submission.host_limits.add_lists(blocking(read).await?);
        if let Some(list) = submission.host_limits.lists.first().filter(|_| submission.delegated) {
            let message = format!("a Kubernetes cluster cannot enforce {}", list.source);
            return Err(Fault::new(codes::INVALID_FOR_CLUSTER, message)
                .hint("use another backend; `tenon hosts list` shows the lists"));
        }
        Ok(())
    }

    /// Returns the current lists for a run that already exists. Blocks the thread.
    pub(crate) fn read_lists_of_run(
        &self,
        materials: &RunMaterials,
        origin: &VerifiedOrigin,
    ) -> Result<Vec<HostLimit>> {
        let external = find_external_secrets(materials);
        self.read_all_lists(&find_targets(materials, origin), &external, origin)
    }

    /// Returns the lists to which these Secrets of a namespace are tied. Blocks the thread.
    pub(crate) fn read_lists_of_secrets(
        &self,
        namespace: &str,
        names: &[String],
    ) -> Result<Vec<HostLimit>> {
        let target = |name: &String| ListTarget {
            namespace: namespace.to_owned(),
            repository: String::new(),
            source: ListSource::Secret(name.clone()),
        };
        self.read_host_lists(&names.iter().map(target).collect::<Vec<_>>())
    }

    /// Returns the lists of the targets, and those that follow the entries of the run's external
    /// secrets. Blocks the thread.
    fn read_all_lists(
        &self,
        targets: &[ListTarget],
        external: &[(String, ExternalKeys)],
        origin: &VerifiedOrigin,
    ) -> Result<Vec<HostLimit>> {
        let mut lists = self.read_host_lists(targets)?;
        if external.is_empty() {
            return Ok(lists);
        }
        let stored_keys = self.read_external_keys(&origin.namespace)?;
        let known: ExternalKeys = stored_keys.values().flatten().cloned().collect();
        for list in self.read_lists_of_owners(origin)? {
            let StoredHostList { target, hosts, external_keys: mut tied } = list;
            let ListSource::Secret(tied_name) = &target.source else { continue };
            tied.extend(stored_keys.get(tied_name).into_iter().flatten().cloned());
            // If only the files of runs define the Secret, any entry in such files can be its value.
            let is_undefined =
                tied.is_empty() && !self.has_secret(origin, &target.repository, tied_name)?;
            for (name, keys) in external {
                let limit =
                    HostLimit { source: ListSource::Secret(name.clone()), hosts: hosts.clone() };
                let applies = !keys.is_disjoint(&tied) || (is_undefined && !keys.is_subset(&known));
                if applies && !lists.contains(&limit) {
                    lists.push(limit);
                }
            }
        }
        Ok(lists)
    }

    /// Returns all lists of a run's namespace and repository. Blocks the thread.
    fn read_lists_of_owners(&self, origin: &VerifiedOrigin) -> Result<Vec<StoredHostList>> {
        let mut prefixes = vec![format!("namespace/{}:", origin.namespace)];
        prefixes
            .extend(origin.has_repository().then(|| format!("repository/{}:", origin.repository)));
        let mut lists = Vec::new();
        self.visit_stored_objects(HOST_LIST, None, &mut |stored| {
            if prefixes.iter().any(|prefix| stored.key.name.starts_with(prefix)) {
                lists.push(StoredHostList::read(&stored));
            }
            ControlFlow::Continue(())
        })?;
        lists.into_iter().collect()
    }

    /// Returns whether the cluster stores a Secret for a repository, or for the namespace of a run.
    fn has_secret(&self, origin: &VerifiedOrigin, repository: &str, name: &str) -> Result<bool> {
        let exists = |repository: &str| {
            self.stored_object(&secret_key(&origin.namespace, repository, name))
                .map(|it| it.is_some())
        };
        Ok(exists(repository)? || exists("")?)
    }

    /// Returns those of the lists that exist. Blocks the thread.
    fn read_host_lists(&self, targets: &[ListTarget]) -> Result<Vec<HostLimit>> {
        let mut lists = Vec::new();
        for target in targets {
            let Some(stored) = self.stored_object(&target.key())? else { continue };
            let stored = StoredHostList::read(&stored)?;
            lists.push(HostLimit { source: target.source.clone(), hosts: stored.hosts });
        }
        Ok(lists)
    }
}
