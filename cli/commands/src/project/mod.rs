//! The commands `tenon init`, which creates the first pipeline of a project, and `tenon schema`,
//! which prints the JSON schema for editors. The crate `tenon-init` decides what the pipeline
//! contains.

mod accept;
mod editor_schema;
mod files;
mod host_programs;
mod watchdog;

use std::path::Path;

use serde::Serialize;
use tenon_init::{GITHUB_DIRECTORY, Note, Origin, Plan, Project, TaskOrigin};
use tenon_process::exit::{self, Exit, Failure};
use tenon_process::terminal;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Source, schema as tekton_schema};

use crate::args::{InitProjectArgs, Output, SchemaArgs};
use crate::output::print_output;
use files::{PIPELINE_PATH, SCHEMA_PATH, SETTINGS_PATH, TRIGGERS_PATH};

pub use editor_schema::restore_schema;

/// The output of `tenon init`, for people and as JSON.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InitReport<'a> {
    found: &'a [TaskOrigin],
    /// Notes about the parts of the project that the generated pipeline omits or handles
    /// differently.
    notes: &'a [Note],
    /// The notes that make the pipeline fail until the user accepts them.
    gaps: &'a [Note],
    /// The keys of the Secret `ci` that the tasks read.
    secrets: &'a [String],
    /// The files that the command has written, or would write without `--dry-run`.
    files: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pipeline: Option<&'a str>,
    /// The command with which the user can run the new pipeline.
    next: String,
    /// The command that runs all tasks except the image builds, if the pipeline has both kinds.
    #[serde(skip)]
    next_without_images: Option<String>,
    /// True if `--detect` may avoid the gaps.
    #[serde(skip)]
    suggests_detection: bool,
}

/// Executes the command `tenon init`.
pub fn init(args: &InitProjectArgs) -> Result<Exit, Failure> {
    if !args.accept.is_empty() {
        return accept::accept(args);
    }
    let existing = files::find_existing_pipelines();
    if let Some(path) = existing.first().filter(|_| !args.force && !args.dry_run) {
        let message = format!("this directory already has a pipeline: {path}");
        return Err(Failure::new(Exit::Usage, message).hint(format!(
            "run it with `tenon run`; --dry-run shows the new pipeline, --force writes it to {PIPELINE_PATH}"
        )));
    }
    let plan = watchdog::with_limits(|| create_plan(args))?;
    let mut next = "tenon run".to_owned();
    let is_generated = |path: &str| [PIPELINE_PATH, TRIGGERS_PATH].contains(&path);
    if existing.iter().any(|path| !is_generated(path) && path.starts_with(".tekton/")) {
        next.push_str(&format!(" -f {PIPELINE_PATH}"));
    }
    let mut contents = vec![
        (SCHEMA_PATH, editor_schema::schema_text()),
        (editor_schema::IGNORE_PATH, editor_schema::ignore_text()?),
        (PIPELINE_PATH, plan.pipeline.clone()),
        (TRIGGERS_PATH, plan.triggers.clone()),
    ];
    match files::configured_workspaces() {
        None => contents.insert(0, (SETTINGS_PATH, files::SETTINGS.to_owned())),
        Some(names) if !names.iter().any(|name| name == "source") => next.push_str(" -w source=."),
        Some(_) => {}
    }
    let mut next_without_images = None;
    if let Some(options) = &plan.image_build_options {
        next_without_images = options.contains(" -p enable=").then(|| next.clone());
        next = format!("{next} {options}");
    }
    if !args.dry_run {
        files::write_files(&contents, args.force)?;
        editor_schema::remove_old_schema();
        // Other pipelines can come from a clone, and must not get the directory.
        if contents.iter().any(|(path, _)| *path == SETTINGS_PATH)
            && existing.iter().all(|path| is_generated(path))
            && let Err(failure) = crate::config::accept_created_file()
        {
            terminal::note(&format!("steps will get a copy of the project: {}", failure.message));
        }
    }
    let report = InitReport {
        found: &plan.found,
        notes: &plan.notes,
        gaps: &plan.gaps,
        secrets: &plan.secrets,
        files: contents.iter().map(|(path, _)| *path).collect(),
        pipeline: args.dry_run.then_some(plan.pipeline.as_str()),
        next,
        next_without_images,
        suggests_detection: !args.detect
            && plan.gaps.iter().any(|gap| gap.code != tenon_init::codes::INIT_NO_TESTS),
    };
    if args.output == Output::Pretty && args.dry_run {
        terminal::print_data(&plan.pipeline)?;
        let files = report.files.join(", ");
        terminal::note(&format!("dry run: nothing was written; the files would be {files}"));
        if report.suggests_detection {
            terminal::note(
                "parts of the CI files are not translated; --detect uses the build files instead",
            );
        }
    } else {
        print_output(args.output, &report, || format_report(&report))?;
    }
    host_programs::warn_about_missing_programs(&plan.programs);
    Ok(Exit::Success)
}

/// Executes the command `tenon schema`.
pub fn schema(_: &SchemaArgs) -> Result<Exit, Failure> {
    terminal::print_data(&terminal::to_json(&tekton_schema())?)?;
    Ok(Exit::Success)
}

/// Creates the pipeline for the project in the current directory, and validates it.
fn create_plan(args: &InitProjectArgs) -> Result<Plan, Failure> {
    const DETECT_HINT: &str =
        "`tenon init --detect` creates a pipeline from the build files instead";
    let mut paths = files::list_files(Path::new("."));
    paths.extend(files::list_files_below(GITHUB_DIRECTORY));
    let origin = match &args.from[..] {
        [] if args.detect => Origin::BuildFiles,
        [] => Origin::Automatic,
        files => Origin::CiFiles(files),
    };
    let read = |path: &str| files::read_project_file(path, &args.from);
    let project = Project::new(paths, &read).with_source_files(files::list_source_files());
    let plan = tenon_init::plan(&project, origin).map_err(|notes| {
        let lines: Vec<String> =
            notes.iter().map(|note| format!("{note} [{}]", note.code)).collect();
        Failure::new(Exit::Validation, lines.join("\n")).hint(DETECT_HINT)
    })?;
    let source = Source { name: PIPELINE_PATH.to_owned(), text: plan.pipeline.as_str().into() };
    let checked = tenon_intake::check(&[source], &FeatureFlags::default());
    if checked.has_errors() {
        terminal::note("nothing was written, because the new pipeline would have these errors");
        return Err(exit::diagnostics_failure(&checked.diagnostics).hint(DETECT_HINT));
    }
    Ok(plan)
}

fn format_report(report: &InitReport<'_>) -> String {
    let mut text = String::new();
    for TaskOrigin { what, file, task, enabled } in report.found {
        let state = if *enabled { "" } else { " (disabled)" };
        text.push_str(&format!("found {what} ({file}): task {task}{state}\n"));
    }
    if report.found.is_empty() {
        text.push_str("found no known build tool: created a task that lists the files\n");
    }
    text.push_str(&format!("wrote {}\n", report.files.join(", ")));
    let is_gap = |note: &&Note| report.gaps.binary_search(note).is_ok();
    let notes: Vec<&Note> = report.notes.iter().filter(|note| !is_gap(note)).collect();
    if !notes.is_empty() {
        text.push_str("\nOmitted or changed:\n");
        text.extend(notes.iter().map(|note| format!("  {note}\n")));
    }
    if !report.gaps.is_empty() {
        text.push_str("\nThe pipeline fails, because these parts can affect the result and are not translated:\n");
        text.extend(report.gaps.iter().map(|gap| format!("  {gap}\n")));
        text.push_str(&format!(
            "Add what you need of them to {PIPELINE_PATH}.\n\
             Then accept the differences, which removes the failing steps named not-imported:\n  \
             tenon init --accept all    # or --accept FILE:LINE for one of them\n"
        ));
        if report.suggests_detection {
            text.push_str("Or create a pipeline from the build files instead:\n  tenon init --detect --force\n");
        }
    }
    if !report.secrets.is_empty() {
        text.push_str(
            "\nThese secrets are empty unless you pass them from environment variables:\n",
        );
        text.extend(report.secrets.iter().map(|key| format!("  --secret ci={key}\n")));
    }
    text.push_str(&format!("\nNow run it:\n  {}\n", report.next));
    if let Some(command) = &report.next_without_images {
        text.push_str(&format!(
            "\nOr run it without building an image, also on Docker:\n  {command}\n"
        ));
    }
    text
}
