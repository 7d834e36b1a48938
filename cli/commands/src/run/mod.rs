//! The command `tenon run`: reads the files, selects the runs, executes them on this machine or a
//! cluster, and shows their progress.

mod cached_directories;
mod claims;
pub mod cluster_flags;
mod debug_lines;
mod display;
mod execute;
mod external_requests;
mod failure_hints;
mod kubernetes_flags;
mod missing_rights;
mod next_commands;
mod otlp_logs;
mod otlp_traces;
mod prepare;
mod submit_run;
mod unused_secrets;
mod watch;
mod worktree;

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::event::Status;
use tenon_engine::outcome::RunOutcome;
use tenon_history::Store;
use tenon_input::pipelines_as_code::{self, RunFiles, RunGroup};
use tenon_input::secrets::locate_secrets;
use tenon_input::{Project, references};
use tenon_intake::FetchedReferencesByKey;
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Source, load, replace_cluster_tasks};

use crate::args::{BackendChoice, RunArgs};
use crate::local_claims::create_if_missing;
use crate::remote;
use crate::run_request::create_request;
use crate::step_shell::on_failure::check_terminal;
use prepare::{PreparedRequest, PreparedRequests};

pub use execute::execute;

/// The settings that all runs of a `tenon run` command share.
pub struct RunSettings {
    /// The command-line arguments of `tenon run`.
    pub args: RunArgs,
    /// The directory in which the runs are stored.
    pub state_dir: std::path::PathBuf,
    /// The settings of Tekton that apply to the runs, such as its feature flags.
    pub flags: FeatureFlags,
    /// The names of the Secrets in the pipeline files, and the file that contains each one.
    pub secrets: BTreeMap<String, String>,
    /// The remote reference errors that were already printed, so that the run's result does not
    /// repeat them.
    pub reported_errors: Vec<String>,
}

/// Executes `tenon run`. The runs are executed by the cluster at `server`, or by this machine if
/// there is none.
pub fn execute_command(
    mut args: RunArgs,
    server: Option<&str>,
    state_dir: std::path::PathBuf,
) -> Result<Exit, Failure> {
    check_terminal(&args.on_failure, server)?;
    kubernetes_flags::check_flags(&args, server)?;
    if server.is_some() && args.otlp_endpoint.is_some() && !args.quiet {
        tenon_process::terminal::note(
            "warning: --otlp-endpoint has no effect with --server; give this option to the coordinators instead",
        );
    }
    if server.is_none() && (args.watch || watch::is_watched()) {
        watch::check_resolver_commands(&args)?;
    }
    if watch::is_watched() {
        watch::report_inputs(&args);
    } else if args.watch {
        return watch::watch_files(&args, server, &state_dir);
    }
    let stored = server.filter(|_| runs_stored_pipeline(&args));
    let bound = tenon_input::bound_directories(&args.workspace);
    let files = if stored.is_some() {
        Vec::new()
    } else {
        tenon_input::read_sources_of_run(&args.files.file, &bound)?
    };
    let sources = tenon_input::secrets::add_secrets(files, &args.secrets.secret)?;
    tenon_input::feature_flags::add_policies(&mut args.files.feature_flag, &sources)?;
    let flags = tenon_input::feature_flags::parse_flags(&args.files.feature_flag)?;
    if let Some(server) = stored {
        let settings = RunSettings {
            args,
            state_dir,
            flags,
            secrets: BTreeMap::new(),
            reported_errors: Vec::new(),
        };
        let mut request = create_request(&settings.args, &settings.flags, sources)?;
        request.for_cluster = kubernetes_flags::uses_kubernetes(&settings.args, stored);
        // Only the cluster knows the stored Pipeline, and which params it requires.
        let answers = FetchedReferencesByKey::new();
        let request = PreparedRequest { request, answers, runs: 1, clean_copies: Vec::new() };
        return remote::with_patient_cluster(server, settings.args.quiet, async |remote| {
            let namespace = settings.args.namespace.as_deref().unwrap_or_default();
            let sources = request.request.workspaces.iter().map(|(_, source)| source.as_str());
            for claim in sources.filter_map(tenon_intake::claim) {
                claims::create_in_cluster_if_missing(&remote, namespace, claim).await?;
            }
            submit_run::submit_runs(&remote, &settings, std::slice::from_ref(&request)).await
        });
    }
    let selected: BTreeSet<String> = sources.iter().map(|source| source.name.clone()).collect();
    let files = pipelines_as_code::prepare_files(
        &prepare::run_selection(&args),
        &flags,
        &state_dir,
        sources,
    )?;
    execute_files(args, flags, files, &selected, server, state_dir)
}

/// Executes all runs in files that another command has prepared. Placeholders of Pipelines-as-Code
/// are not replaced.
pub fn execute_sources(
    mut args: RunArgs,
    sources: Vec<Source>,
    server: Option<&str>,
    state_dir: std::path::PathBuf,
) -> Result<Exit, Failure> {
    check_terminal(&args.on_failure, server)?;
    kubernetes_flags::check_flags(&args, server)?;
    let sources = tenon_input::secrets::add_secrets(sources, &args.secrets.secret)?;
    tenon_input::feature_flags::add_policies(&mut args.files.feature_flag, &sources)?;
    let flags = tenon_input::feature_flags::parse_flags(&args.files.feature_flag)?;
    let selected = sources.iter().map(|source| source.name.clone()).collect();
    let files = RunFiles { files: vec![RunGroup { sources, run: None }], ..RunFiles::default() };
    execute_files(args, flags, files, &selected, server, state_dir)
}

/// Checks and executes the runs in the files. `selected` contains the names of the files that the
/// user has selected.
fn execute_files(
    mut args: RunArgs,
    flags: FeatureFlags,
    files: RunFiles,
    selected: &BTreeSet<String>,
    server: Option<&str>,
    state_dir: std::path::PathBuf,
) -> Result<Exit, Failure> {
    let RunFiles { files, mut given, mut failures, pipeline } = files;
    args.pipeline = args.pipeline.or(pipeline);
    if files.is_empty() && failures.is_empty() {
        return Ok(Exit::Success);
    }
    // A cluster may have stored the Tasks that are missing in the files.
    if server.is_none() && !args.resolvers.fetch_tasks {
        let groups = files.iter().map(|group| &group.sources[..]);
        let (pipeline, task) = (args.pipeline.as_deref(), args.task.as_deref());
        args.resolvers.fetch_tasks = references::offer_missing_tasks(
            &args.resolvers.to_options(),
            pipeline,
            task,
            &flags,
            groups,
        );
    }
    let settings = RunSettings {
        args,
        state_dir,
        flags,
        secrets: BTreeMap::new(),
        reported_errors: Vec::new(),
    };
    // All errors in the files are reported here with their positions, before anything is sent.
    let mut ready = PreparedRequests::default();
    for group in files {
        let mut sources = group.sources;
        if settings.args.resolvers.fetch_tasks {
            sources = sources.iter().map(replace_cluster_tasks).collect();
            let resolvers = settings.args.resolvers.to_options();
            let bundle = load(&sources, &settings.flags).bundle;
            sources.extend(references::fetch_missing_tasks(
                &resolvers,
                &settings.state_dir,
                &bundle,
            )?);
        }
        let mut request = create_request(&settings.args, &settings.flags, sources)?;
        request.run = group.run;
        // The selected task or pipeline does not need to use the param.
        if watch::enable_incremental_builds(&mut request)
            && given.insert(watch::INCREMENTAL_PARAM.to_owned())
        {
            tenon_process::terminal::note(
                "--watch builds incrementally; for the result of a fresh clone, add -p incremental=false",
            );
        }
        request.for_cluster = kubernetes_flags::uses_kubernetes(&settings.args, server);
        failures.extend(ready.add(request, &settings, server.is_some()).err());
    }
    let rejected = report_invalid_runs(failures, &settings.args, &ready)?;
    let exit = execute_requests(settings, server, ready, &given, selected)?;
    Ok(rejected.filter(|_| exit == Exit::Success).unwrap_or(exit))
}

/// Prints the errors of invalid runs and returns the exit code of the last one.
///
/// The valid runs only start if they were selected by an event. In all other cases, or if no run is
/// valid, this function fails.
fn report_invalid_runs(
    mut failures: Vec<Failure>,
    args: &RunArgs,
    ready: &PreparedRequests,
) -> Result<Option<Exit>, Failure> {
    let Some(last) = failures.pop() else { return Ok(None) };
    failures.iter().for_each(tenon_process::exit::print_failure);
    if args.event.event.is_none() || ready.runs.is_empty() {
        return Err(last);
    }
    tenon_process::exit::print_failure(&last);
    Ok(Some(last.exit))
}

/// Executes the runs of all requests, either on the cluster at `server` or on this machine.
/// `selected` contains the names of the files that the user has selected.
fn execute_requests(
    mut settings: RunSettings,
    server: Option<&str>,
    ready: PreparedRequests,
    given: &BTreeSet<String>,
    selected: &BTreeSet<String>,
) -> Result<Exit, Failure> {
    let PreparedRequests { requests, runs: prepared, .. } = ready;
    let Some(PreparedRequest { request, .. }) = requests.first() else { return Ok(Exit::Success) };
    prepare::check_inputs(request, &prepared, &settings, server.is_some(), given)?;
    settings.reported_errors = references::reference_errors(&prepared);
    let mut claims = claims::bound_claims(request, &prepared);
    if prepared.iter().all(|run| run.submission.delegated) {
        // The claims belong to the Kubernetes cluster, and not to Tenon.
        claims.clear();
    }
    match server {
        Some(server) => remote::with_patient_cluster(server, settings.args.quiet, async |remote| {
            for (namespace, claim) in &claims {
                // Without a namespace, the cluster selects the default one.
                let is_named = settings.args.namespace.is_some() || *namespace != "default";
                claims::create_in_cluster_if_missing(
                    &remote,
                    if is_named { namespace } else { "" },
                    claim,
                )
                .await?;
            }
            submit_run::submit_runs(&remote, &settings, &requests).await
        }),
        None if settings.args.detach => Err(remote::needs_cluster("run --detach")),
        None => {
            settings.args.backend =
                kubernetes_flags::select_backend(&settings.args, &prepared, selected)?;
            if prepared.iter().any(|run| run.submission.snapshots().next().is_some()) {
                let message = "a workspace uses a snapshot, which only exists in a cluster";
                return Err(Failure::new(Exit::Usage, message).hint(
                    "bind the workspace to a directory with -w NAME=DIR, or select the cluster with --server URL",
                ));
            }
            let access = &mut settings.args.claims;
            access.project = Project::current().map(|project| project.directory());
            for (namespace, claim) in claims {
                let project = access.project.as_deref();
                create_if_missing(&settings.state_dir, namespace, claim, project)?;
                if settings.args.typed.workspaces {
                    access.named.insert(format!("{namespace}/{claim}"));
                }
            }
            for run in prepared.iter().map(|run| &run.submission).filter(|run| !run.delegated) {
                for claim in run.defined_claims() {
                    let namespace = &run.run.metadata().namespace;
                    let project = access.project.as_deref();
                    create_if_missing(&settings.state_dir, namespace, &claim, project)?;
                }
            }
            if prepared.iter().any(|run| !run.materials.secrets.is_empty()) {
                let is_selected = |name: &str| selected.contains(name);
                let secrets = requests.iter().map(|it| locate_secrets(&it.request, is_selected));
                settings.secrets = secrets.flatten().collect();
            }
            if settings.args.host_fallback && execute::needs_host(&settings, &prepared)? {
                settings.args.backend = BackendChoice::Host;
                settings.args.has_fallen_back = true;
            }
            execute(&settings, prepared)
        }
    }
}

/// Returns whether the command refers to a Pipeline or Task stored in the cluster. This is true if
/// it gives a name but no files, and the local project does not define that name.
fn runs_stored_pipeline(args: &RunArgs) -> bool {
    let name = args.pipeline.as_ref().or(args.task.as_ref());
    args.files.file.is_empty() && name.is_some_and(|name| !tenon_input::may_define(name))
}

/// Returns the exit code of `tenon run` for the result of a run. docs/reference/events.md describes the
/// codes.
pub fn exit_code(outcome: &RunOutcome) -> Exit {
    if outcome.rejected {
        return Exit::Validation;
    }
    match outcome.status {
        Status::Succeeded | Status::Skipped => Exit::Success,
        Status::Cancelled => Exit::Cancelled,
        Status::Timeout => Exit::Timeout,
        Status::InfraFailed => Exit::Environment,
        Status::Failed | Status::NotRun if outcome.timed_out => Exit::Timeout,
        Status::Failed | Status::NotRun => Exit::TaskFailed,
    }
}

/// Opens the store that contains all runs in a state directory.
pub fn open_store(state_dir: &std::path::Path) -> Store {
    Store::new(state_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_match_the_documentation() {
        let outcome = |status, rejected, timed_out| RunOutcome {
            status,
            reason: String::new(),
            message: String::new(),
            rejected,
            timed_out,
        };
        for (status, rejected, timed_out, want) in [
            (Status::Succeeded, false, false, 0),
            (Status::Failed, false, false, 5),
            (Status::Failed, true, false, 4),
            (Status::Failed, false, true, 6),
            (Status::Timeout, false, true, 6),
            (Status::Cancelled, false, false, 130),
            (Status::InfraFailed, false, false, 3),
        ] {
            assert_eq!(exit_code(&outcome(status, rejected, timed_out)) as u8, want, "{status:?}");
        }
    }
}
