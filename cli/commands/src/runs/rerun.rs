//! The command `tenon runs rerun`: starts a stored run again, on this machine or on a cluster.

use std::path::{Path, PathBuf};

use clap::Parser as _;
use tenon_engine::RunId;
use tenon_engine::rerun::RerunError;
use tenon_engine::task_cache::recipe::MODE;
use tenon_history::{RunFile, RunStatus, Store, Summary};
use tenon_input::{ResolvedPath, link_failure};
use tenon_intake::{self as intake, copy_directories, rebind};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_process::{random, terminal};
use tenon_protect::upload::SecretFiles;
use tenon_protect::{check_selected_directories, find_uncopied_directory, uncopied_directories};
use tenon_proto::control::v1::{RerunRunRequest, Run, RunWorkspace, WorkspaceSource};
use tenon_tekton::snapshots::directory_claim;

use crate::args::{Output, RunArgs, RunsRerunArgs};
use crate::local_claims::create_if_missing;
use crate::output::print_output;
use crate::remote::needs_cluster;
use crate::remote::upload::{self, find_clean_copies};
use crate::run::{RunSettings, execute};
use crate::run_request::{RunDefaults, create_change_request};
use crate::run_source::{ClusterRuns, RunOutput, RunSource, Workspace, find_run};
use crate::started_run::print_follow_hint;
use crate::stored_request::StoredRequest;
use crate::stored_request::secrets::find_secrets;

/// Parses the flags of `tenon runs rerun` that replace workspaces and Secrets of the original run.
///
/// `inherited` contains the directories to which the steps of the original run could write. No path
/// may leave them through a link.
fn parse_changes(
    args: &RunsRerunArgs,
    inherited: &[PathBuf],
) -> Result<intake::RunRequest, Failure> {
    let bindings = args.workspace.iter().filter_map(|workspace| workspace.split_once('='));
    let directories = bindings.filter(|(_, source)| intake::is_directory(source));
    let directories = directories.map(|(_, source)| ("workspace", intake::directory(source).0));
    let secret_files =
        tenon_input::secrets::secret_files(&args.secrets.secret).map(|path| ("secret", path));
    for (option, path) in directories.chain(secret_files) {
        let path = PathBuf::from(tenon_input::expand_home(path));
        if let Some(target) = ResolvedPath::pinned(&path).target_outside_project(inherited) {
            return Err(link_failure(&path, &target, option));
        }
    }
    let mut asked = create_change_request(&args.file, &args.workspace, inherited)?;
    asked.sources = tenon_input::secrets::add_secrets(asked.sources, &args.secrets.secret)?;
    Ok(asked)
}

/// Executes `tenon runs rerun`.
pub fn execute_rerun(
    runs: &dyn RunSource,
    args: &RunsRerunArgs,
    state_dir: &Path,
) -> Result<Exit, Failure> {
    if let Some(cluster) = runs.cluster() {
        return rerun_on_cluster(cluster, state_dir, &runs.find(&args.run)?, args);
    }
    let store = Store::new(state_dir);
    let run = find_run(&store, &args.run)?;
    if args.detach {
        return Err(needs_cluster("runs rerun --detach"));
    }
    rerun_locally(&store, state_dir, &run, args)
}

/// Starts a run of this machine again.
fn rerun_locally(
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

/// Asks a cluster to start one of its runs again.
fn rerun_on_cluster(
    cluster: &ClusterRuns,
    state_dir: &Path,
    run: &Run,
    args: &RunsRerunArgs,
) -> Result<Exit, Failure> {
    let named = parse_changes(args, &[])?.workspaces;
    print_workspace_origins(cluster, run, &named, args)?;
    let workspaces = cluster.ask(async {
        let mut signals = Signals::listen()?;
        let clean = if named.is_empty() {
            Vec::new()
        } else {
            find_clean_copies(&cluster.remote, &run.id).await?
        };
        let secrets = SecretFiles::update(state_dir, std::iter::empty())?;
        let (remote, secrets) = (&cluster.remote, &secrets);
        upload::upload_directories(
            remote,
            &named,
            &clean,
            secrets,
            state_dir,
            args.quiet,
            &mut signals,
        )
        .await
    })?;
    let sources = workspaces.into_iter();
    let request = RerunRunRequest {
        id: run.id.clone(),
        from_failed: args.from_failed,
        cache: args.cache.mode().map(str::to_owned),
        idempotency_key: args.idempotency_key.clone(),
        workspaces: sources.map(|(name, source)| WorkspaceSource { name, source }).collect(),
    };
    let run = cluster.ask(cluster.remote.client.rerun_run(request))?.run.unwrap_or_default();
    print_output(args.output, &RunOutput::new(&run), || format!("{}\n", run.id))?;
    // Scripts read the ID from stdout.
    if args.output == Output::Pretty && !args.quiet {
        print_follow_hint(&run);
    }
    Ok(Exit::Success)
}

/// Tells the user that a rerun uses the original run's workspace files, even if the local
/// directories have changed since.
fn print_workspace_origins(
    cluster: &ClusterRuns,
    run: &Run,
    named: &[(String, String)],
    args: &RunsRerunArgs,
) -> Result<(), Failure> {
    let directory = directory_claim("").metadata.name + "-";
    let workspaces = if args.quiet { Vec::new() } else { cluster.workspaces(run)? };
    for Workspace { known: RunWorkspace { name, claim, .. }, .. } in workspaces {
        if claim.starts_with(&directory) && named.iter().all(|(new, _)| *new != name) {
            let files = match args.from_failed {
                true => "in the state before the tasks that run again",
                false => "as they were uploaded",
            };
            terminal::note(&format!(
                "workspace {name} contains the files of run {}, {files}; -w {name}=DIR uploads a directory instead",
                run.name_or_id()
            ));
        }
    }
    Ok(())
}
