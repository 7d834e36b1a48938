//! The commands `tenon validate`, `tenon list` and `tenon version`.

use std::path::Path;

use serde::Serialize;
use serde_json::{Value, json};
use tenon_input::{pipelines_as_code, references};
use tenon_installation::{Installation, Planner, Plans};
use tenon_intake::FetchedReferencesByKey;
use tenon_intake::as_code::{check_schedules, find_misspelt_triggers};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_reporter::pretty::Paint;
use tenon_tekton::load::Diagnostic;
use tenon_tekton::object::Object;
use tenon_tekton::v1::{ParamSpec, ParamValue};
use tenon_triggers::TriggerFiles;

use crate::args::{ListArgs, Output, ValidateArgs, VersionArgs};
use crate::output::{format_table, print_output};

/// An error or warning in the output of `tenon validate -o json`.
#[derive(Serialize)]
struct DiagnosticEntry<'a> {
    severity: &'static str,
    code: &'a str,
    message: &'a str,
    path: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    details: &'a str,
    file: &'a str,
    line: u32,
    column: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    help: Option<&'a str>,
}

impl<'a> DiagnosticEntry<'a> {
    fn new(found: &'a Diagnostic) -> DiagnosticEntry<'a> {
        DiagnosticEntry {
            severity: found.severity.as_str(),
            code: found.code,
            message: &found.message,
            path: &found.path,
            details: &found.details,
            file: &found.source.name,
            line: found.span.line,
            column: found.span.column,
            help: found.help.as_deref(),
        }
    }
}

/// Executes the command `tenon validate`.
pub fn validate(args: &ValidateArgs, state_dir: &Path) -> Result<Exit, Failure> {
    let sources = tenon_input::read_sources(&args.files.file)?;
    let free_text = tenon_intake::as_code::find_free_text_in_code(&sources);
    let checkout = pipelines_as_code::LazyCheckout::containing(&sources);
    let sources = pipelines_as_code::fill_placeholders(sources, &checkout);
    let flags = tenon_input::feature_flags::parse_flags(&args.files.feature_flag)?;
    let resolvers = args.resolvers.to_options();
    let has_policies = !tenon_input::feature_flags::read_policies(&sources)?.is_empty();
    let triggers = TriggerFiles::load(&sources);
    let others = triggers.remove_from(&sources);
    let mut input =
        pipelines_as_code::check_files(others, &checkout, &flags, &resolvers, state_dir)?;
    let template_warnings = tenon_installation::check_templates(&triggers, &flags);
    input.diagnostics.extend(free_text);
    input.diagnostics.extend(check_schedules(&input.bundle.documents, tenon_schedule::check_cron));
    for error in find_misspelt_triggers(&input.bundle.documents) {
        // The error replaces the warning about the unknown annotation.
        input.diagnostics.retain(|it| it.span != error.span || it.source != error.source);
        input.diagnostics.push(error);
    }
    pipelines_as_code::check_as_commit(&checkout, &mut input);
    input.diagnostics.extend(triggers.diagnostics.iter().cloned());
    input.diagnostics.extend(template_warnings.iter().cloned());
    for error in tenon_tekton::annotations::check_other_kinds(&sources) {
        // The error replaces the warning about the resource of a template.
        input.diagnostics.retain(|it| it.span != error.span || it.source != error.source);
        input.diagnostics.push(error);
    }
    input.diagnostics.extend(tenon_intake::find_unsupported(&input.bundle));
    let valid = !input.has_errors();
    let mut fetched = FetchedReferencesByKey::new();
    if valid {
        let missing;
        (missing, fetched) = references::check_references(&input, &flags, &resolvers, state_dir)?;
        input.diagnostics.extend(missing);
    }
    let files = Installation::read(&sources, &args.files.file, args.namespace.as_deref());
    let plan = || Plans::new(&Planner::new(&files, &args.files.feature_flag, fetched));
    let mut report = None;
    if files.needs_report() {
        let plans = plan();
        input.diagnostics.extend(tenon_installation::refusal_warnings(&triggers, &plans));
        report = Some(tenon_installation::analyse(&files, &input, &template_warnings, &plans));
    } else if valid && tenon_installation::may_require_objects(&sources) {
        let (claims, _lock) = crate::local_claims::claim_directories(state_dir)?;
        let missing =
            tenon_installation::find_required_objects(&files, &input.bundle, &plan(), &claims);
        input.diagnostics.extend(missing);
    }
    let of = |severity: &'static str| -> Vec<DiagnosticEntry<'_>> {
        let faults = input.diagnostics.iter().map(DiagnosticEntry::new);
        faults.filter(|fault| fault.severity == severity).collect()
    };
    let documents: Vec<Value> = input
        .bundle
        .documents
        .iter()
        .map(|document| {
            json!({
                "kind": document.object.kind(),
                "name": document.name(),
                "file": document.source.name,
            })
        })
        .chain(triggers.documents.iter().map(|document| {
            json!({
                "kind": document.object["kind"],
                "name": document.object["metadata"]["name"].as_str().unwrap_or(""),
                "file": document.source.name,
            })
        }))
        .collect();
    let count = documents.len();
    let mut value = json!({
        "valid": valid,
        "documents": documents,
        "errors": of("error"),
        "warnings": of("warning"),
    });
    if let Some(report) = &report {
        value["installation"] = json!(report);
    }
    let render_report = || {
        let (style, columns) = (terminal::stdout_style(), terminal::size().columns);
        report.as_ref().map(|report| report.render(style, columns)).unwrap_or_default()
    };
    // The report comes last, also after an error.
    let fail = |failure: Failure| {
        if report.is_none() {
            return Err(failure);
        }
        tenon_process::exit::print_failure(&failure);
        print_output(args.output, &value, render_report).map(|()| failure.exit)
    };
    if count == 0 && valid && !has_policies {
        tenon_input::reject_errors(&input)?;
        return fail(Failure::new(
            Exit::Usage,
            "nothing to validate: the files contain no objects",
        ));
    }
    if let Err(failure) = tenon_input::reject_errors(&input) {
        if args.output == Output::Pretty {
            return fail(failure);
        }
        terminal::remark(&failure.message);
    }
    let documents = if count == 1 { "document" } else { "documents" };
    print_output(args.output, &value, || {
        let style = terminal::stdout_style();
        format!("{} {count} {documents}\n{}", style.paint(Paint::GOOD, "✓ valid:"), render_report())
    })?;
    Ok(if valid { Exit::Success } else { Exit::Validation })
}

/// Executes the command `tenon list`.
pub fn list(args: &ListArgs) -> Result<Exit, Failure> {
    let bundle = tenon_input::load_valid(&args.files.file, &args.files.feature_flag)?;
    let mut rows = Vec::new();
    let mut values = Vec::new();
    for document in &bundle.documents {
        let (params, workspaces) = declared_inputs(&document.object);
        let name = match (document.name(), document.object.metadata()) {
            ("", Some(metadata)) => format!("{}*", metadata.generate_name),
            (name, _) => name.to_owned(),
        };
        let mut detail: Vec<String> = params.iter().map(format_param).collect();
        detail.extend(workspaces.iter().map(|name| format!("-w {name}")));
        values.push(json!({
            "kind": document.object.kind(),
            "name": name,
            "file": document.source.name,
            "line": document.root.span.line,
            "params": params,
            "workspaces": workspaces,
        }));
        rows.push([document.object.kind().to_owned(), name, detail.join(" ")]);
    }
    print_output(args.output, &values, || format_table(&["KIND", "NAME", "INPUTS"], &rows))?;
    Ok(Exit::Success)
}

fn format_param(param: &ParamSpec) -> String {
    match &param.default {
        None => format!("-p {}=<{}>", param.name, param.r#type),
        Some(ParamValue::String(text)) => format!("-p {}={text}", param.name),
        Some(value) => {
            let text = serde_json::to_string(value).unwrap_or_default();
            format!("-p {}={text}", param.name)
        }
    }
}

/// Returns the params that a Pipeline, Task or run accepts, and the names of its workspaces.
fn declared_inputs(object: &Object) -> (Vec<ParamSpec>, Vec<String>) {
    let (params, workspaces) = match object {
        Object::Task(task) => (
            &task.spec.params,
            task.spec.workspaces.iter().map(|declared| declared.name.clone()).collect(),
        ),
        Object::Pipeline(pipeline) => (
            &pipeline.spec.params,
            pipeline.spec.workspaces.iter().map(|declared| declared.name.clone()).collect(),
        ),
        Object::StepAction(action) => (&action.spec.params, Vec::new()),
        _ => return (Vec::new(), Vec::new()),
    };
    (params.clone(), workspaces)
}

/// Executes the command `tenon version`.
pub fn version(args: &VersionArgs) -> Result<Exit, Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let value = json!({
        "version": version,
        "os": std::env::consts::OS,
        "arch": std::env::consts::ARCH,
        "tekton": "tekton.dev/v1",
    });
    print_output(args.output, &value, || format!("tenon {version}\n"))?;
    Ok(Exit::Success)
}
