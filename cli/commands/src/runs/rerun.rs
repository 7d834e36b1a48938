//! The command `tenon runs rerun` for runs of this machine. Also stores the data of each run that
//! the command needs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Parser;
use serde::{Deserialize, Serialize};
use tenon_common::rerun::StoredRunInput;
use tenon_engine::RunId;
use tenon_engine::rerun::RerunError;
use tenon_engine::task_cache::recipe::MODE;
use tenon_history::{RunFile, RunStatus, Store, Summary};
use tenon_intake::{self as intake, PreparedRun, copy_directories, rebind};
use tenon_task::housekeeping::HousekeepingOptions;
use tenon_task::owner::Owner;
use tenon_task::policy::Policy;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::k8s::Secret;
use tenon_tekton::object::Object;

use crate::args::{BackendChoice, KubeArgs, PolicyArgs, ProtectArgs, RunArgs, RunsRerunArgs};
use crate::claims::{ClaimAccess, create_if_missing};
use crate::config::link_failure;
use crate::exit::{Exit, Failure};
use crate::input::ResolvedPath;
use crate::input::secrets::is_secret_flag;
use crate::input::stored_paths::path_to_store;
use crate::policy::{add_workspaces, create_policy};
use crate::protect::{check_selected_directories, find_uncopied_directory, uncopied_directories};
use crate::run::backend::BackendConfig;
use crate::run::{RunSettings, execute, granted_directories, prepare};
use crate::{input, pipelines_as_code, random, terminal};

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
    image_map: Option<PathBuf>,
    policy: PolicyArgs,
    /// The real paths that the values of `--allow-host-path` had when the run started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    allowed_targets: Vec<PathBuf>,
    #[serde(default)]
    protect: ProtectArgs,
    /// The claims that the run may use. Earlier releases did not store this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    claim_access: Option<ClaimAccess>,
}

impl StoredRequest {
    /// Collects the data of a run that is about to start, so that it can be repeated later.
    pub fn new(prepared: &PreparedRun, settings: &RunSettings) -> StoredRequest {
        let file = |name: &str| settings.secrets.get(name).cloned().unwrap_or_default();
        let args = &settings.args;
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
    fn check_allowed_paths(&self) -> Result<(), Failure> {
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

/// The default values of all flags of `tenon run`.
#[derive(Parser)]
pub struct RunDefaults {
    #[command(flatten)]
    pub run: RunArgs,
}

/// Parses the flags of `tenon runs rerun` that replace workspaces and Secrets of the original run.
///
/// `inherited` contains the directories to which the steps of the original run could write. No path
/// may leave them through a link.
pub fn parse_changes(
    args: &RunsRerunArgs,
    inherited: &[PathBuf],
) -> Result<intake::RunRequest, Failure> {
    let bindings = args.workspace.iter().filter_map(|workspace| workspace.split_once('='));
    let directories = bindings.filter(|(_, source)| intake::is_directory(source));
    let directories = directories.map(|(_, source)| ("workspace", intake::directory(source).0));
    let secret_files = input::secrets::secret_files(&args.secrets).map(|path| ("secret", path));
    for (option, path) in directories.chain(secret_files) {
        let path = PathBuf::from(input::expand_home(path));
        if let Some(target) = ResolvedPath::pinned(&path).target_outside_project(inherited) {
            return Err(link_failure(&path, &target, option));
        }
    }
    let mut asked = create_request(&args.file, &args.workspace, inherited)?;
    asked.sources = input::secrets::add_secrets(asked.sources, &args.secrets)?;
    Ok(asked)
}

fn create_request(
    files: &[PathBuf],
    workspaces: &[String],
    inherited: &[PathBuf],
) -> Result<intake::RunRequest, Failure> {
    let bound = [&input::bound_directories(workspaces), inherited].concat();
    let defaults = RunDefaults::parse_from(["run"]).run;
    let settings = RunSettings {
        args: RunArgs { workspace: workspaces.to_vec(), ..defaults },
        state_dir: PathBuf::new(),
        flags: FeatureFlags::default(),
        secrets: BTreeMap::new(),
        reported_errors: Vec::new(),
    };
    let sources =
        if files.is_empty() { Vec::new() } else { input::read_sources_of_run(files, &bound)? };
    prepare::create_request(&settings, sources)
}

/// Executes `tenon runs rerun` for a run of this machine.
pub fn rerun(
    store: &Store,
    state_dir: &Path,
    run: &Summary,
    args: &RunsRerunArgs,
) -> Result<Exit, Failure> {
    let request = StoredRequest::load(store, run.id)?.ok_or_else(|| {
        Failure::new(Exit::Usage, format!("the request of run {} was not stored", run.id))
            .hint("use `tenon run` with the original files instead")
    })?;
    request.check_allowed_paths()?;
    let mut access = request.claim_access(run);
    let StoredRequest { mut original, backend, kube, image_map, mut policy, protect, .. } = request;
    let inherited: Vec<PathBuf> = uncopied_directories(&original.submission).collect();
    let asked = parse_changes(args, &inherited)?;
    // The stored policy lets steps mount each bound directory. If `-w` replaces a directory, remove
    // its entry. A second entry from the user's own `--allow-host-path` stays.
    let replaced = asked.workspaces.iter().map(|(name, _)| name);
    for path in replaced.filter_map(|name| find_uncopied_directory(&original.submission, name)) {
        let allowed = &mut policy.allow_host_path;
        if let Some(position) = allowed.iter().rposition(|entry| Path::new(entry) == path) {
            allowed.remove(position);
        }
    }
    rebind(asked.front, &asked.workspaces, &mut original.submission.run)?;
    check_selected_directories(&asked.workspaces, &original.submission)?;
    if let Some(mode) = args.cache.mode() {
        original.submission.run.metadata_mut().annotations.insert(MODE.to_owned(), mode.to_owned());
    }
    if original.submission.delegated {
        copy_directories(&mut original.submission.run);
    }
    let sources = asked.workspaces.iter().map(|(_, source)| source.as_str());
    let asked_claims: Vec<String> = sources.filter_map(intake::claim).map(str::to_owned).collect();
    let (secrets, files) = find_secrets(&original.secrets, asked)?;
    let (parallel, flags) = (original.submission.parallel, original.submission.flags.clone());
    let named = asked_claims.iter().filter(|_| !original.submission.delegated);
    for claim in named {
        create_if_missing(state_dir, &run.namespace, claim, access.project.as_deref())?;
        access.named.insert(format!("{}/{claim}", run.namespace));
    }
    let (claims, _held) = access.directories(state_dir)?;
    let claims =
        claims.keys().filter_map(|claim| claim.strip_prefix(&run.namespace)?.strip_prefix('/'));
    original.claims = claims.map(str::to_owned).collect();
    original.is_latest = store.ids()?.first() == Some(&run.id);
    let id = RunId(random::new_id());
    let again = match args.from_failed {
        false => original.whole(id, secrets),
        true => {
            let objects = load_final_objects(store, run)?;
            original.from_failed(id, secrets, &objects).map_err(|why| rerun_failure(run, why))?
        }
    };
    if !again.not_kept.is_empty() {
        let names: Vec<&str> = again.not_kept.iter().map(String::as_str).collect();
        terminal::note(&format!(
            "{} succeeded but must run again, because volumes of local runs and secrets in results are deleted \
             with the run",
            names.join(", ")
        ));
    }
    let defaults = RunDefaults::parse_from(["run"]).run;
    let (output, quiet, workspace) = (args.output, args.quiet, args.workspace.clone());
    let args = RunArgs {
        backend,
        kube,
        image_map,
        policy,
        protect,
        parallel,
        output,
        quiet,
        workspace,
        claims: access,
        ..defaults
    };
    let state_dir = state_dir.to_owned();
    let settings =
        RunSettings { args, state_dir, flags, secrets: files, reported_errors: Vec::new() };
    execute(&settings, vec![again.prepared])
}

/// Returns the final objects of a completed run. They show which tasks `--from-failed` must repeat.
fn load_final_objects(store: &Store, run: &Summary) -> Result<Vec<u8>, Failure> {
    match (run.status, store.get(run.id, RunFile::Objects)?) {
        (_, Some(objects)) => Ok(objects),
        (RunStatus::Succeeded, None) => Err(rerun_failure(run, RerunError::Succeeded)),
        (RunStatus::Interrupted, None) => Err(rerun_failure(run, RerunError::NotOver)
            .hint("the process of the run was killed; the next `tenon run` records its end")),
        (_, None) => Err(rerun_failure(run, RerunError::NotOver)),
    }
}

fn rerun_failure(run: &Summary, why: RerunError) -> Failure {
    Failure::new(Exit::Usage, format!("run {}: {why} [{}]", run.id, why.code()))
}

/// Loads the Secrets of a stored run again, because their values are never stored. Reads them from
/// `files`, or from the original files if `files` is empty. For `inherited`, see [`parse_changes`].
pub fn load_secrets(
    known: &BTreeMap<String, String>,
    files: &[PathBuf],
    inherited: &[PathBuf],
) -> Result<BTreeMap<String, Secret>, Failure> {
    match known.is_empty() {
        true => Ok(BTreeMap::new()),
        false => {
            find_secrets(known, create_request(files, &[], inherited)?).map(|(values, _)| values)
        }
    }
}

/// The Secrets of a run by their names, and the name of the file that contains each Secret.
type LoadedSecrets = (BTreeMap<String, Secret>, BTreeMap<String, String>);

/// Loads the Secrets of a stored run from the original files. If the user has given other files,
/// loads all Secrets from these instead.
fn find_secrets(
    known: &BTreeMap<String, String>,
    mut asked: intake::RunRequest,
) -> Result<LoadedSecrets, Failure> {
    let is_named = !asked.sources.is_empty();
    let paths = known.values().map(PathBuf::from);
    let mut paths: Vec<_> = paths.filter(|path| path.is_absolute() && path.is_file()).collect();
    paths.dedup();
    if !is_named && !paths.is_empty() {
        paths.iter().try_for_each(|path| input::stored_paths::check_stored_path(path, "-f"))?;
        asked.sources = input::read_sources(&paths)?;
    }
    let given = prepare::find_secrets(&asked);
    let is_left = |name: &String| !is_named || !given.contains_key(name);
    for (_, flag) in known.iter().filter(|(name, from)| is_secret_flag(from) && is_left(name)) {
        asked.sources = input::secrets::add_stored_secrets(asked.sources, flag)?;
    }
    if known.contains_key(pipelines_as_code::NO_CREDENTIALS_SECRET) {
        asked.sources.push(pipelines_as_code::no_credentials_secret());
    }
    let mut files = prepare::find_secrets(&asked);
    files.retain(|name, _| is_named || known.contains_key(name));
    let bundle = intake::check(&asked.sources, &asked.flags).bundle;
    let value = |name: &String| match &bundle.find("Secret", name)?.object {
        Object::Secret(secret) => Some((name.clone(), (**secret).clone())),
        _ => None,
    };
    let secrets: BTreeMap<_, _> = files.keys().filter_map(value).collect();
    let Some((name, file)) = known.iter().find(|(name, _)| !secrets.contains_key(*name)) else {
        return Ok((secrets, files));
    };
    let place = match (is_named, file.as_str()) {
        (false, "<stdin>") => "this one was read from stdin".to_owned(),
        (false, prepare::REFERENCED_FILE) => "this one came from a referenced file".to_owned(),
        (false, file) => format!("it is no longer in {file}"),
        (true, _) => "the given files do not contain it".to_owned(),
    };
    let message = format!("Secret \"{name}\": values of Secrets are not stored, and {place}");
    Err(Failure::new(Exit::Usage, message).hint("select the file that contains it with -f PATH"))
}
