//! The command `tenon listeners try`: evaluates an EventListener in local files for one payload.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::{Value, json};
use tenon_forge::Proposal;
use tenon_installation::{Installation, Planner, Start};
use tenon_process::exit::{Exit, Failure};
use tenon_process::{random, terminal};
use tenon_reporter::pretty::{Paint, Style};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Bundle, Diagnostic, Document, Severity, Source, load, remove_objects};
use tenon_tekton::object::Object;
use tenon_tekton::yaml_out::to_yaml;
use tenon_triggers::{
    Listener, Reach, Request, SecretKey, Secrets, TriggerFiles, TriggerOutcome, TriggerResult,
    resolve,
};

use super::RunOptionParser;
use crate::args::{ListenersTryArgs, Output, RunArgs};
use crate::output::print_output;
use crate::run;

/// The result of one trigger in the output.
#[derive(Serialize)]
struct TriggerReport {
    trigger: String,
    namespace: String,
    result: Verdict,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    runs: Vec<Value>,
    companions: Vec<Value>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Verdict {
    Matched,
    NotMatched,
    Failed,
}

/// Executes the command `tenon listeners try`.
pub fn try_payload(
    args: &ListenersTryArgs,
    server: Option<&str>,
    state_dir: PathBuf,
    parse_run_options: RunOptionParser<'_>,
) -> Result<Exit, Failure> {
    check_options(args)?;
    let run_args = parse_run_options(&args.run_options)?;
    let flags = tenon_input::feature_flags::parse_flags(&run_args.files.feature_flag)?;
    let bound = tenon_input::bound_directories(&run_args.workspace);
    let sources = tenon_input::read_sources_of_run(&args.file, &bound)?;
    let sources = tenon_input::secrets::add_secrets(sources, &args.secrets.secret)?;
    let files = TriggerFiles::load(&sources);
    let sources = files.remove_from(&sources);
    warn_about_errors(&files.diagnostics);
    let listener = find_listener(&files, args)?;
    let bundle = load(&sources, &flags).bundle;

    let request = read_request(args)?;
    listener.check_body(&request).map_err(|problem| {
        let message = format!("{}: {}", args.payload.display(), problem.message);
        Failure::new(Exit::Validation, message)
    })?;
    let body = serde_json::from_str::<Value>(&request.body).unwrap_or_default();
    let is_from_fork = Proposal::find(&body).is_some_and(|proposal| proposal.from_fork);
    let secrets = find_secrets(&listener, &bundle);
    let id = args.event_id.clone().unwrap_or_else(random_uuid);
    let outcomes = listener.evaluate(&listener.assume_signed(request, &secrets), &id, &secrets);
    let mut reports: Vec<_> =
        outcomes.into_iter().map(|outcome| TriggerReport::new(outcome, &flags)).collect();
    // With --run, the engine checks the runs itself, after the options have changed them.
    if !args.run {
        let objects = Installation::read(&sources, &[], None);
        let planner = Planner::new(
            &objects,
            &run_args.files.feature_flag,
            tenon_intake::FetchedReferencesByKey::new(),
        );
        reports.iter_mut().for_each(|report| report.check_start(&planner));
    }
    let has = |verdict| reports.iter().any(|report| report.result == verdict);
    let exit = if has(Verdict::Failed) { Exit::Validation } else { Exit::Success };
    if is_from_fork && has(Verdict::Matched) {
        terminal::note(
            "the payload is from a fork, so a cluster only starts its runs after `tenon listeners \
             allow --forks`, and gives them no Secrets",
        );
    }

    if !args.run {
        let value = json!({
            "listener": listener.name,
            "namespace": listener.namespace,
            "eventID": id,
            "signaturesChecked": false,
            "triggers": reports,
        });
        print_output(args.output, &value, || {
            let objects = reports.iter().map(TriggerReport::to_yaml);
            format_reports(&listener, &reports, terminal::stdout_style())
                + &objects.collect::<String>()
        })?;
        return Ok(exit);
    }
    terminal::remark(format_reports(&listener, &reports, terminal::stderr_style()).trim_end());
    if !has(Verdict::Matched) {
        return Ok(exit);
    }
    let sources = replace_runs(&sources, &bundle, &reports);
    let run_args = adapt_run_args(run_args, args, &listener);
    let run_exit = run::execute_sources(run_args, sources, server, state_dir)?;
    Ok(if run_exit == Exit::Success { exit } else { run_exit })
}

fn check_options(args: &ListenersTryArgs) -> Result<(), Failure> {
    let stdin = Path::new("-");
    if !args.run && !args.run_options.is_empty() {
        Err(Failure::new(Exit::Usage, "the options after `--` are for `tenon run`")
            .hint("add --run"))
    } else if args.payload == stdin && args.file.iter().any(|file| file == stdin) {
        Err(Failure::new(Exit::Usage, "only one of --file and --payload can read stdin"))
    } else {
        Ok(())
    }
}

/// Prints the errors in the files as warnings, because they can belong to another listener. An
/// error that affects a trigger also makes it fail.
fn warn_about_errors(diagnostics: &[Diagnostic]) {
    for error in diagnostics.iter().filter(|found| found.severity == Severity::Error) {
        let warning = Diagnostic { severity: Severity::Warning, ..error.clone() };
        terminal::remark(&warning.render(terminal::stderr_style().has_color()));
    }
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or("")
}

fn namespace_of(object: &Value) -> Option<&str> {
    object["metadata"]["namespace"].as_str().filter(|name| !name.is_empty())
}

/// Selects the listener, and resolves its references in the files.
fn find_listener(files: &TriggerFiles, args: &ListenersTryArgs) -> Result<Listener, Failure> {
    let all = || files.documents.iter().map(|document| &document.object);
    // As with `kubectl apply`, a later object replaces an earlier one with the same name.
    let listeners: BTreeMap<_, _> = all()
        .filter(|object| object["kind"] == "EventListener")
        .map(|object| ((name_of(object), namespace_of(object)), object))
        .collect();
    let selected = listeners.iter().filter(|((name, namespace), _)| {
        args.name.as_deref().is_none_or(|wanted| wanted == *name)
            && args.namespace.as_deref().zip(*namespace).is_none_or(|(wanted, own)| wanted == own)
    });
    let [listener] = selected.map(|(_, object)| *object).collect::<Vec<_>>()[..] else {
        return Err(selection_failure(&listeners));
    };
    let written: BTreeSet<&str> = all().filter_map(namespace_of).collect();
    let only_written = written.first().copied().filter(|_| written.len() == 1);
    let namespace = args.namespace.as_deref().or(namespace_of(listener)).or(only_written);
    let with_namespace = |object: &Value| {
        let mut object = object.clone();
        if namespace_of(&object).is_none() && object["metadata"].is_object() {
            object["metadata"]["namespace"] = namespace.unwrap_or("default").into();
        }
        object
    };
    let reach = if args.other_namespaces { Reach::AllNamespaces } else { Reach::OwnNamespace };
    Ok(resolve(&with_namespace(listener), &all().map(with_namespace).collect::<Vec<_>>(), reach))
}

fn selection_failure(listeners: &BTreeMap<(&str, Option<&str>), &Value>) -> Failure {
    if listeners.is_empty() {
        return Failure::new(Exit::Usage, "the files contain no EventListener")
            .hint("select the files with -f");
    }
    let names = listeners.keys().map(|(name, namespace)| match namespace {
        Some(namespace) => format!("{name} -n {namespace}"),
        None => (*name).to_owned(),
    });
    Failure::new(Exit::Usage, "the arguments do not select exactly one EventListener")
        .hint(format!("name one of: {}", names.collect::<Vec<_>>().join(", ")))
}

fn read_request(args: &ListenersTryArgs) -> Result<Request, Failure> {
    let body = tenon_input::read_text(&args.payload).map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot read {}: {error}", args.payload.display()))
    })?;
    Ok(Request { url: args.url.clone(), headers: args.header.clone(), body })
}

/// Returns the values of the listener's Secrets that are in the files.
fn find_secrets(listener: &Listener, bundle: &Bundle) -> Secrets {
    let find = |key: SecretKey| {
        let Object::Secret(secret) = &bundle.find("Secret", &key.name)?.object else { return None };
        let value = tenon_tekton::secrets::values(secret).ok()?.remove(&key.key)?;
        Some((key, value))
    };
    listener.secret_keys().into_iter().filter_map(find).collect()
}

fn random_uuid() -> String {
    let digits = format!("{:016x}{:016x}", random::random(), random::random());
    let group = |range: std::ops::Range<usize>| &digits[range];
    format!(
        "{}-{}-4{}-8{}-{}",
        group(0..8),
        group(8..12),
        group(13..16),
        group(17..20),
        group(20..32)
    )
}

impl TriggerReport {
    /// Converts an outcome. A trigger also fails if a cluster would refuse one of its objects.
    fn new(outcome: TriggerOutcome, flags: &FeatureFlags) -> TriggerReport {
        let TriggerOutcome { trigger, namespace, result } = outcome;
        let (result, reason, runs, companions) = match result {
            TriggerResult::Matched { runs, companions } => {
                (Verdict::Matched, String::new(), runs, companions)
            }
            TriggerResult::NotMatched(reason) => {
                (Verdict::NotMatched, reason, Vec::new(), Vec::new())
            }
            TriggerResult::Failed(reason) => (Verdict::Failed, reason, Vec::new(), Vec::new()),
        };
        let mut report = TriggerReport { trigger, namespace, result, reason, runs, companions };
        let diagnostics = tenon_intake::check(&[report.to_source()], flags).diagnostics;
        if let Some(error) = diagnostics.iter().find(|found| found.severity == Severity::Error) {
            report.result = Verdict::Failed;
            report.reason = format!("the template creates an invalid object: {}", error.text());
        }
        report
    }

    /// Fails a matched trigger if one of its runs has a task that cannot start.
    fn check_start(&mut self, planner: &Planner<'_>) {
        if self.result != Verdict::Matched {
            return;
        }
        for run in &self.runs {
            match planner.plan(run, &self.companions, Some(&self.namespace)).into_start() {
                Start::Accepted => {}
                Start::Unknown(reason) => {
                    self.reason = format!("not checked whether the run can start: {reason}");
                }
                Start::Rejected(reason) => {
                    self.result = Verdict::Failed;
                    self.reason = format!("the run cannot start: {reason}");
                    return;
                }
            }
        }
    }

    fn to_yaml(&self) -> String {
        self.companions
            .iter()
            .chain(&self.runs)
            .map(|object| format!("---\n{}", to_yaml(object)))
            .collect()
    }

    fn to_source(&self) -> Source {
        Source { name: format!("<trigger {}>", self.trigger), text: self.to_yaml().into() }
    }
}

fn format_reports(listener: &Listener, reports: &[TriggerReport], style: Style) -> String {
    let mut text = format!("EventListener {} (signatures are taken as valid)\n", listener.name);
    if reports.is_empty() {
        text += "  The listener selects no Triggers in the files.\n";
    }
    for report in reports {
        let (mark, verdict) = match report.result {
            Verdict::Matched => (style.paint(Paint::GOOD, "✓"), "matched"),
            Verdict::NotMatched => ("-".to_owned(), "did not match"),
            Verdict::Failed => (style.paint(Paint::BAD, "✗"), "failed"),
        };
        let is_foreign = report.namespace != listener.namespace;
        let prefix = if is_foreign { format!("{}/", report.namespace) } else { String::new() };
        text += &format!("  {mark} {prefix}{} {verdict}\n", report.trigger);
        if !report.reason.is_empty() {
            text += &terminal::indent_text(&report.reason, 4);
        }
    }
    text
}

/// Returns the files with the objects of the matched triggers, instead of their own runs and of
/// their objects with the same names.
fn replace_runs(sources: &[Source], bundle: &Bundle, reports: &[TriggerReport]) -> Vec<Source> {
    let matched = || reports.iter().filter(|report| report.result == Verdict::Matched);
    let is_replaced = |document: &&Document| {
        let kind = document.object.kind();
        let mut companions = matched().flat_map(|report| &report.companions);
        ["PipelineRun", "TaskRun", "CustomRun"].contains(&kind)
            || companions.any(|object| object["kind"] == kind && name_of(object) == document.name())
    };
    let replaced: Vec<&Document> = bundle.documents.iter().filter(is_replaced).collect();
    let remaining = sources.iter().map(|source| {
        let documents = replaced.iter().filter(|document| *document.source == *source);
        remove_objects(source, &documents.map(|document| document.root.span).collect::<Vec<_>>())
    });
    remaining.chain(matched().map(TriggerReport::to_source)).collect()
}

/// Removes the defaults of `tenon run` that would select other runs, or replace the params and
/// workspaces of a template.
fn adapt_run_args(mut run_args: RunArgs, args: &ListenersTryArgs, listener: &Listener) -> RunArgs {
    if !run_args.typed.params {
        run_args.param.clear();
    }
    if !run_args.typed.workspaces {
        run_args.workspace.clear();
    }
    if args.output != Output::Pretty {
        run_args.output = args.output;
    }
    let namespace = Some(listener.namespace.clone());
    RunArgs { pipeline: None, task: None, namespace, event: Default::default(), ..run_args }
}
