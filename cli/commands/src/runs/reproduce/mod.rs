//! The command `tenon runs reproduce`, which repeats a task of a cluster's run on this machine.
//!
//! The cluster describes the task, which becomes a local TaskRun on downloaded workspaces. Other
//! people can have written the task, so it only gets the permissions that the user grants. Whatever
//! is not the same as on the cluster is printed before the task, and again after a success.

mod changes;
mod local_run;
mod secrets;
mod workspaces;

use std::path::Path;
use std::process::Command;

use clap::Parser as _;
use tenon_engine::RunId;
use tenon_history::Store;
use tenon_input::pipelines_as_code::CheckoutChanges;
use tenon_process::exit::{Exit, Failure};
use tenon_process::{random, terminal};
use tenon_proto::control::v1::{GetReproductionRequest, Reproduction, Run};
use tenon_reporter::pretty::escape_controls;

use crate::args::{
    BackendChoice, OnFailureArgs, OnFailureChoice, ProtectArgs, ProtectMode, ReproductionBackend,
    RunArgs, RunsReproduceArgs,
};
use crate::run::{RunSettings, execute};
use crate::run_request::RunDefaults;
use crate::step_shell::on_failure::check_terminal;
use crate::{codes, remote};
use local_run::LocalRun;
use workspaces::Workspaces;

/// Executes `tenon runs reproduce`.
pub fn execute_reproduce(
    args: &RunsReproduceArgs,
    server: Option<&str>,
    state_dir: &Path,
) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| remote::needs_cluster("runs reproduce"))?;
    let run_args = to_run_args(args);
    if check_terminal(&run_args.on_failure, None).is_err() {
        return Err(Failure::new(Exit::Usage, "--shell requires a terminal").hint("omit --shell"));
    }
    let id = RunId(random::new_id());
    let (reproduction, local, _workspaces) = remote::with_cluster(server, async |remote| {
        let run = remote::find_run(&remote.client, &args.run).await?;
        let task = args.task.clone().unwrap_or_default();
        let request = GetReproductionRequest { id: run.id.clone(), task };
        let reproduction = remote.client.get_reproduction(request).await?;
        print_introduction(&run, &reproduction, args);
        // Everything that can be refused is checked before the download.
        let is_of_fork = run.origin.as_ref().is_some_and(|origin| origin.from_fork);
        let mut local = LocalRun::new(id, &reproduction, is_of_fork, args)?;
        let changes = args.changes.as_deref().map(|path| find_changes(path, &run)).transpose()?;
        let workspaces = Workspaces::create(state_dir, id, &reproduction, &mut local.task_run)?;
        workspaces.download(&remote, args.quiet).await?;
        if let Some(changes) = changes {
            let target = workspaces.find_checkout(args.changes_in.as_deref(), &run.commit)?;
            local.differences.extend(changes::apply_changes(&changes, &target)?);
        }
        Ok((reproduction, local, workspaces))
    })?;
    let (differences, sources) = (local.differences.clone(), local.secret_sources.clone());
    print_differences(&differences);
    let prepared = local.into_prepared();
    let settings = RunSettings {
        args: run_args,
        state_dir: state_dir.to_owned(),
        flags: prepared.submission.flags.clone(),
        secrets: sources,
        reported_errors: Vec::new(),
    };
    let exit = execute(&settings, vec![prepared])?;
    match exit {
        Exit::Success => {
            print_success(&reproduction, args);
            print_differences(&differences);
            if args.shell {
                open_shell(id, &reproduction.failed_step, state_dir);
            }
        }
        Exit::TaskFailed | Exit::Timeout => {
            let reason = Store::new(state_dir).summary(id)?.reason.unwrap_or_default();
            print_failure(&reproduction, &reason, args);
        }
        _ => {}
    }
    Ok(exit)
}

fn to_run_args(args: &RunsReproduceArgs) -> RunArgs {
    let on_failure = if args.shell { OnFailureChoice::Shell } else { OnFailureChoice::End };
    RunArgs {
        backend: match args.backend {
            ReproductionBackend::Auto => BackendChoice::Auto,
            ReproductionBackend::Docker => BackendChoice::Docker,
            ReproductionBackend::Containers => BackendChoice::Containers,
            ReproductionBackend::Host => BackendChoice::Host,
        },
        image_map: args.image_map.clone(),
        policy: args.policy.clone(),
        output: args.output,
        quiet: args.quiet,
        on_failure: OnFailureArgs { on_failure },
        // The workspaces are temporary, so they need no backup.
        protect: ProtectArgs { protect: ProtectMode::No, ..ProtectArgs::default() },
        is_reproduction: true,
        ..RunDefaults::parse_from(["run"]).run
    }
}

fn find_changes(directory: &Path, run: &Run) -> Result<CheckoutChanges, Failure> {
    if run.commit.is_empty() {
        let message = format!("--changes: run {} has no commit to compare with", run.name_or_id());
        return Err(Failure::new(Exit::Usage, message)
            .code(codes::REPRODUCE_CHANGES)
            .hint("only runs of a repository have one; edit the files with --shell instead"));
    }
    CheckoutChanges::find(directory, &run.commit)
}

/// Prints a note with names that the author of the task has chosen.
fn note(text: &str) {
    terminal::note(&escape_controls(text));
}

fn print_introduction(run: &Run, reproduction: &Reproduction, args: &RunsReproduceArgs) {
    let (task, name) = (&reproduction.task, run.name_or_id());
    match run.commit.as_str() {
        _ if args.quiet => {}
        "" => note(&format!("reproducing task {task} of run {name}")),
        commit => note(&format!("reproducing task {task} of run {name} at commit {commit:.7}")),
    }
}

fn print_differences(differences: &[String]) {
    for difference in differences {
        note(&format!("differs from the cluster: {difference}"));
    }
}

fn print_success(reproduction: &Reproduction, args: &RunsReproduceArgs) {
    let outcome = match (&args.changes, reproduction.failed) {
        (Some(_), _) => "succeeded with your changes; earlier tasks did not run again",
        (None, true) => "succeeded here, so its failure was not reproduced; it may be flaky",
        (None, false) => "succeeded, as on the cluster",
    };
    note(&format!("task {} {outcome}", reproduction.task));
}

fn print_failure(reproduction: &Reproduction, reason: &str, args: &RunsReproduceArgs) {
    let task = &reproduction.task;
    let is_failure_of_steps = reason.starts_with("Step")
        || matches!(reason, "Failed" | "TaskRunTimeout" | "TestReportsIncomplete");
    if !is_failure_of_steps {
        note(&format!("task {task} ended here with the reason {reason}"));
        if reason == "TaskRunImagePullFailed" && !args.image_tags {
            terminal::remark("\nuse the names of the images instead of digests: add --image-tags");
        }
        return;
    }
    let outcome = match (&args.changes, reproduction.failed) {
        (Some(_), _) => "failed with your changes; earlier tasks did not run again",
        (None, true) => "failed here too",
        (None, false) => "failed here, but succeeded on the cluster",
    };
    note(&format!("task {task} {outcome}"));
    if args.quiet || args.shell {
        return;
    }
    terminal::remark("\nopen a shell in the failed step: add --shell");
    if args.changes.is_none() {
        terminal::remark("try the fix in your checkout: add --changes");
    }
}

/// Opens a shell after a success, in the step that has failed on the cluster. `tenon shell` ends its
/// process with the exit code of the shell, so it needs one of its own.
fn open_shell(run: RunId, step: &str, state_dir: &Path) {
    let opened = std::env::current_exe().and_then(|program| {
        let mut command = Command::new(program);
        command.args(["shell", &run.to_string(), "--server=", "--state-dir"]).arg(state_dir);
        command.args((!step.is_empty()).then(|| format!("--step={step}"))).status()
    });
    if let Err(error) = opened {
        terminal::note(&format!("cannot open a shell: {error}"));
    }
}
