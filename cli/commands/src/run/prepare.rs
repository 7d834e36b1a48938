//! Creates submissions of runs from the arguments and files of `tenon run`. The crate `intake`
//! implements the conversion; this module prints its warnings.

use std::collections::BTreeSet;

use tenon_engine::command::RunObject;
use tenon_input::pipelines_as_code::RunSelection;
use tenon_input::references::{self, RemarkPrinter};
use tenon_intake::as_code::TriggerKind;
use tenon_intake::{
    self as intake, FetchedReferencesByKey, PreparedRun, RunRequest, UnusedArgument,
    find_unmatched_values, unasked,
};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_protect::{Access, check_selected_directories, workspace_access};
use tenon_tekton::v1::ParamValue;

use super::{RunSettings, unused_secrets};
use crate::args::{CommandLineOptions, EventChoice, RunArgs};

/// All requests of a `tenon run` command after their files have been checked, and the runs that
/// they start.
#[derive(Default)]
pub struct PreparedRequests {
    pub requests: Vec<PreparedRequest>,
    /// The runs that all requests start, in the order of the requests.
    pub runs: Vec<PreparedRun>,
    printer: RemarkPrinter,
}

/// A request to start runs, with the content of the remote references in its files.
pub struct PreparedRequest {
    pub request: RunRequest,
    pub answers: FetchedReferencesByKey,
    /// The number of runs that the request starts.
    pub runs: usize,
    /// The workspaces of which tasks get clean copies.
    pub clean_copies: Vec<String>,
}

impl PreparedRequests {
    /// Checks a request, and adds it and the runs that it starts. Fetches remote references, and
    /// prints warnings and notes.
    pub fn add(
        &mut self,
        request: RunRequest,
        settings: &RunSettings,
        is_remote: bool,
    ) -> Result<(), Failure> {
        let (prepared, answers) = references::prepare_runs(
            &request,
            is_remote,
            &settings.args.resolvers.to_options(),
            &settings.state_dir,
            &mut self.printer,
        )?;
        for run in &prepared {
            check_selected_directories(&request.workspaces, &run.submission)?;
        }
        let copied = prepared.iter().flat_map(|run| intake::clean_copies(&run.submission));
        let clean_copies = copied.map(str::to_owned).collect();
        let runs = prepared.len();
        self.requests.push(PreparedRequest { request, answers, runs, clean_copies });
        self.runs.extend(prepared);
        Ok(())
    }
}

/// Checks that at least one run uses each param, workspace and Secret from the command line.
///
/// `request` can be any of the requests, because all have the same params and workspaces. `given`
/// contains params that were already inserted into the files, so that no run needs to declare them.
pub fn check_inputs(
    request: &RunRequest,
    prepared: &[PreparedRun],
    settings: &RunSettings,
    is_remote: bool,
    given: &BTreeSet<String>,
) -> Result<(), Failure> {
    let typed = settings.args.typed;
    let mut asked = request.clone();
    asked.params.retain(|(name, _)| !given.contains(name));
    check_unused_inputs(&asked, prepared, typed)?;
    if !is_remote {
        unused_secrets::check_unused_secrets(
            &settings.args.secrets.secret,
            typed.secrets,
            prepared,
        )?;
    }
    let is_unused = |name: &str| {
        prepared.iter().all(|run| workspace_access(&run.submission, name) == Access::Unused)
    };
    // Workspaces from a config file may be meant for other pipelines.
    let bound = request.workspaces.iter().filter(|_| typed.workspaces);
    for (name, _) in bound.filter(|(name, _)| is_unused(name)) {
        terminal::note(&format!(
            "workspace {name} is bound, but no task uses it; list it in a task's `workspaces`"
        ));
    }
    for note in notes_about_commas(&request.params, prepared) {
        terminal::note(&note);
    }
    Ok(())
}

/// Returns notes for users who have probably tried to set several items of an array param with
/// commas, as in other tools. Tenon expects one flag for each item.
fn notes_about_commas(given: &[(String, String)], prepared: &[PreparedRun]) -> Vec<String> {
    let is_one_item = |name: &str, text: &str| {
        let params = prepared.iter().flat_map(|run| match &run.submission.run {
            RunObject::PipelineRun(run) => &run.spec.params,
            RunObject::TaskRun(run) => &run.spec.params,
        });
        let mut values = params.filter(|param| param.name == name).map(|param| &param.value);
        values.any(|value| matches!(value, ParamValue::Array(items) if items[..] == [text]))
    };
    let with_commas = given.iter().filter(|(_, text)| text.contains(','));
    let of_lists = with_commas.filter(|(name, text)| is_one_item(name, text));
    let note = |(name, text): &(String, String)| {
        format!("-p {name} sets a single item, {text:?}; for several items, repeat -p {name}=ITEM")
    };
    of_lists.map(note).collect()
}

/// Fails if no run uses a param or workspace from the command line, because its name is probably
/// misspelt.
///
/// For values from environment variables and config files, only prints a note, because they may be
/// meant for other pipelines.
fn check_unused_inputs(
    request: &RunRequest,
    prepared: &[PreparedRun],
    typed: CommandLineOptions,
) -> Result<(), Failure> {
    let is_typed = |it: &UnusedArgument| match it.field {
        "params" => typed.params,
        _ => typed.workspaces,
    };
    let (faults, notes): (Vec<_>, Vec<_>) =
        unasked(request, prepared).into_iter().partition(is_typed);
    notes.iter().for_each(|it| terminal::note(&it.message));
    let unmatched = prepared.iter().flat_map(|run| find_unmatched_values(request, &run.submission));
    unmatched.for_each(|message| terminal::note(&message));
    let faults: Vec<String> = faults.into_iter().map(|it| it.message).collect();
    match faults.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(Exit::Usage, faults.join("\n"))
            .hint("`tenon list` with the same files shows the valid names")),
    }
}

/// Returns the options that select runs in files for Pipelines-as-Code.
pub fn run_selection(args: &RunArgs) -> RunSelection {
    RunSelection {
        files: args.files.file.clone(),
        pipeline: args.pipeline.clone(),
        task: args.task.clone(),
        run: args.event.run.clone(),
        event: args.event.event.map(|event| match event {
            EventChoice::Push => TriggerKind::Push,
            EventChoice::PullRequest => TriggerKind::PullRequest,
        }),
        branch: args.event.branch.clone(),
        payload: args.event.payload.clone(),
        params: args.param.clone(),
        namespace: args.namespace.clone(),
        resolvers: args.resolvers.to_options(),
    }
}
