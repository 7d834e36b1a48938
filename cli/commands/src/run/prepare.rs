//! Creates submissions of runs from the arguments and files of `tenon run`. The crate `intake`
//! implements the conversion; this module prints its warnings.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tenon_engine::command::RunObject;
use tenon_intake::{
    self as intake, FetchedReferencesByKey, PreparedRun, RequestOrigin, RunRequest, UnusedArgument,
    find_unmatched_values, unasked,
};
use tenon_tekton::load::{Document, Source};
use tenon_tekton::v1::ParamValue;

use super::{RunSettings, unused_secrets};
use crate::args::CommandLineOptions;
use crate::exit::{Exit, Failure};
use crate::input::secrets::is_secret_flag;
use crate::input::stored_paths::path_to_store;
use crate::protect::{Access, check_selected_directories, workspace_access};
use crate::references::RemarkPrinter;
use crate::{references, terminal};

/// The stored location of a Secret whose file was not selected by the user, but by a reference.
pub const REFERENCED_FILE: &str = "<referenced file>";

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
            &settings.args.resolvers,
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

/// Returns the names of all Secrets in the pipeline files, and for each one the file that contains
/// it.
pub fn find_secrets(request: &RunRequest) -> BTreeMap<String, String> {
    locate_secrets(request, |_| true)
}

/// Like [`find_secrets`], but only names the files that `is_selected` accepts. Secrets from other
/// files get the location [`REFERENCED_FILE`].
///
/// A rerun reads its Secrets from these locations. An annotation can give a referenced file any name,
/// so it could otherwise make a rerun read any file of the machine.
pub fn locate_secrets(
    request: &RunRequest,
    is_selected: impl Fn(&str) -> bool,
) -> BTreeMap<String, String> {
    let bundle = intake::check(&request.sources, &request.flags).bundle;
    let location = |document: &Document| match document.source.name.as_str() {
        name if !is_selected(name) => REFERENCED_FILE.to_owned(),
        name if name == "<stdin>" || is_secret_flag(name) => name.to_owned(),
        name => path_to_store(Path::new(name)).display().to_string(),
    };
    bundle.of_kind("Secret").map(|it| (it.name().to_owned(), location(it))).collect()
}

/// Creates a request to start runs from the arguments of `tenon run` and the pipeline files.
pub fn create_request(settings: &RunSettings, sources: Vec<Source>) -> Result<RunRequest, Failure> {
    let args = &settings.args;
    let params = args.param.iter().map(|text| {
        parse_pair(text).filter(|(key, _)| !key.is_empty()).ok_or_else(|| {
            Failure::new(Exit::Usage, format!("-p {text}: not of the form KEY=VALUE"))
                .hint("for example -p revision=main")
        })
    });
    let workspaces = args.workspace.iter().map(|text| {
        parse_pair(text).filter(|(name, source)| !name.is_empty() && !source.is_empty()).ok_or_else(
            || {
                Failure::new(Exit::Usage, format!("-w {text}: not of the form NAME=SOURCE")).hint(
                    "SOURCE is a directory, emptyDir, claim:NAME, configmap:NAME or secret:NAME",
                )
            },
        )
    });
    Ok(RunRequest {
        inherited_directories: Vec::new(),
        repository: None,
        sources,
        pipeline: args.pipeline.clone(),
        task: args.task.clone(),
        run: None,
        params: params.collect::<Result<_, _>>()?,
        workspaces: workspaces.collect::<Result<_, _>>()?,
        namespace: args.namespace.clone().unwrap_or_else(|| "default".to_owned()),
        timeout: args.timeout.clone(),
        parallel: args.parallel,
        cache: args.cache.mode().map(str::to_owned),
        records_hosts: args.record_hosts,
        for_cluster: None,
        // Programs that are started as part of a trace receive its context in this variable.
        traceparent: std::env::var("TRACEPARENT").ok(),
        tracestate: std::env::var("TRACESTATE").ok(),
        flags: settings.flags.clone(),
        front: RequestOrigin::CommandLine,
    })
}

fn parse_pair(text: &str) -> Option<(String, String)> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::RunArgs;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        run: RunArgs,
    }

    fn parsed(words: &[&str]) -> Result<RunRequest, Failure> {
        let line = Line::parse_from([&["run"], words].concat());
        let settings = RunSettings {
            args: line.run,
            state_dir: std::path::PathBuf::new(),
            flags: tenon_tekton::flags::FeatureFlags::default(),
            secrets: BTreeMap::new(),
            reported_errors: Vec::new(),
        };
        create_request(&settings, Vec::new())
    }

    #[test]
    fn params_and_workspaces_are_split_at_the_first_equals_sign() {
        let request = parsed(&["-p", "a=x=y", "-w", "src=."]).unwrap();
        assert_eq!(request.params, [("a".to_owned(), "x=y".to_owned())]);
        assert_eq!(request.workspaces, [("src".to_owned(), ".".to_owned())]);
        for (flag, bad) in [("-p", "novalue"), ("-p", "=x"), ("-w", "src"), ("-w", "src=")] {
            assert_eq!(parsed(&[flag, bad]).unwrap_err().exit, Exit::Usage, "{bad}");
        }
    }
}
