//! The data that is stored for each run of this machine, so that a rerun or a shell can recreate
//! its environment.

pub mod secrets;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_common::rerun::StoredRunInput;
use tenon_engine::RunId;
use tenon_history::{RunFile, Store, Summary};
use tenon_input::stored_paths::path_to_store;
use tenon_input::{ResolvedPath, link_failure};
use tenon_intake::{self as intake, PreparedRun};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_protect::uncopied_directories;
use tenon_task::housekeeping::HousekeepingOptions;
use tenon_task::owner::Owner;
use tenon_task::policy::Policy;

use crate::args::{BackendChoice, KubeArgs, PolicyArgs, ProtectArgs, RunArgs};
use crate::backend::BackendConfig;
use crate::local_claims::ClaimAccess;
use crate::policy::{add_workspaces, create_policy, granted_directories};

/// The data that is stored for each run, so that it can be started again: its input, and the
/// options with which it was executed.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredRequest {
    /// The documents and params with which the run was started.
    pub original: StoredRunInput,
    /// The backend that executed the steps of the run, such as Docker.
    pub backend: BackendChoice,
    /// The Kubernetes cluster that executed the steps, if the run used one.
    #[serde(default)]
    pub kube: KubeArgs,
    pub image_map: Option<PathBuf>,
    pub policy: PolicyArgs,
    /// The real paths that the values of `--allow-host-path` had when the run started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    allowed_targets: Vec<PathBuf>,
    #[serde(default)]
    pub protect: ProtectArgs,
    /// The claims that the run may use. Earlier releases did not store this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    claim_access: Option<ClaimAccess>,
}

impl StoredRequest {
    /// Collects the data of a run that is about to start, so that it can be repeated later.
    /// `secrets` contains the file of each Secret.
    pub fn new(
        prepared: &PreparedRun,
        args: &RunArgs,
        secrets: &BTreeMap<String, String>,
    ) -> StoredRequest {
        let file = |name: &str| secrets.get(name).cloned().unwrap_or_default();
        let mut policy = args.policy.clone();
        policy.allow_host_path.extend(granted_directories(&args.workspace, &prepared.submission));
        StoredRequest {
            original: StoredRunInput::new(prepared, file),
            backend: args.backend,
            kube: args.kube.clone(),
            image_map: args.image_map.as_deref().map(path_to_store),
            policy,
            allowed_targets: args
                .policy
                .allow_host_path
                .iter()
                .map(|path| path_to_store(Path::new(path)))
                .collect(),
            protect: args.protect.clone(),
            claim_access: Some(args.claims.clone()),
        }
    }

    /// Returns the claims that the run may use, whichever project the user is in now.
    pub fn claim_access(&self, run: &Summary) -> ClaimAccess {
        let of_project = || ClaimAccess { project: run.project.clone(), ..ClaimAccess::default() };
        self.claim_access.clone().unwrap_or_else(of_project)
    }

    /// Fails if a new link leads a path of `--allow-host-path` or `--image-map` out of the project.
    pub fn check_allowed_paths(&self) -> Result<(), Failure> {
        let bound = intake::local_directories(&self.original.submission.run);
        let bound: Vec<PathBuf> = bound.into_iter().map(PathBuf::from).collect();
        if let Some(path) = &self.image_map
            && let Some(target) = ResolvedPath::pinned(path).target_outside_project(&bound)
        {
            return Err(link_failure(path, &target, "image-map"));
        }
        let mut allowed: Vec<PathBuf> =
            self.policy.allow_host_path.iter().map(PathBuf::from).collect();
        // The stored policy also has one entry for each workspace directory. These are skipped,
        // because `-w` may replace them. The remaining ones are checked when the run starts.
        for directory in uncopied_directories(&self.original.submission) {
            if let Some(position) = allowed.iter().rposition(|path| *path == directory) {
                allowed.remove(position);
            }
        }
        for path in allowed {
            if let Some(target) = ResolvedPath::pinned(&path).target_outside_project(&bound)
                && !self.allowed_targets.contains(&target)
            {
                return Err(link_failure(&path, &target, "allow-host-path"));
            }
        }
        Ok(())
    }

    /// Loads the data that is needed to repeat a run. Returns `None` if it was not stored.
    pub fn load(store: &Store, run: RunId) -> Result<Option<StoredRequest>, Failure> {
        let Some(request) = store.get(run, RunFile::Request)? else { return Ok(None) };
        serde_json::from_slice(&request).map(Some).map_err(|error| {
            let message = format!("cannot read the stored request of run {run}: {error}");
            Failure::new(Exit::Internal, message)
        })
    }

    /// Returns the configuration of the backend that executed the run, so that `tenon shell` can
    /// start the same environment.
    pub fn backend(&self, state_dir: &Path, run: RunId) -> Result<StoredBackend, Failure> {
        self.check_allowed_paths()?;
        let mut policy = create_policy(&self.policy, self.backend, "tenon run")?;
        add_workspaces(&mut policy, state_dir, run, &self.original.submission.run);
        Ok(StoredBackend {
            data_dir: state_dir.join("agent"),
            image_map: self.image_map.clone(),
            backend: self.backend,
            kube: self.kube.clone(),
            policy,
        })
    }

    /// Stores the data that is needed to repeat the run. If this fails, only prints a note, because
    /// the run itself can continue.
    pub fn store(&self, store: &Store, run: RunId) {
        let stored = serde_json::to_vec(self).map_err(|error| error.to_string()).and_then(|it| {
            store.put(run, RunFile::Request, &it).map_err(|error| error.to_string())
        });
        if let Err(error) = stored {
            terminal::note(&format!(
                "cannot store the request of this run, so `tenon runs rerun` will not find it: {error}"
            ));
        }
    }
}

/// The configuration of the backend that executed a stored run.
pub struct StoredBackend {
    data_dir: PathBuf,
    image_map: Option<PathBuf>,
    backend: BackendChoice,
    kube: KubeArgs,
    policy: Policy,
}

impl StoredBackend {
    /// Returns the configuration in the form that is needed to start the backend.
    pub fn to_config(&self) -> BackendConfig<'_> {
        BackendConfig {
            data_dir: self.data_dir.clone(),
            owner: Owner::Process,
            keep: false,
            image_map: self.image_map.as_deref(),
            backend: self.backend,
            kube: self.kube.clone(),
            policy: self.policy.clone(),
            house: HousekeepingOptions::default(),
            tell: false,
            on_failure: None,
        }
    }
}
