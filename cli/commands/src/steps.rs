//! The command `tenon steps`: describes the native steps, which are parts of Tenon and need no
//! image. Also executes a native step inside its container.

use std::fmt::Write as _;

use serde_json::{Value, json};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal::fill;
use tenon_steps::{DEFINITIONS, Definition, resolve_native_step};

use crate::args::StepsCommand;
use crate::output::{format_table, print_output};

/// The width at which descriptions are wrapped.
const COLUMNS: usize = 80;
/// The indentation of the description of a param or result.
const INDENT: &str = "      ";

/// Executes a native step, which is a part of Tenon. This process runs inside the container of the
/// step.
pub fn run_native_step(name: &str) -> Result<Exit, Failure> {
    match tenon_task::native::run(name) {
        0 => Ok(Exit::Success),
        // The native step has already printed its error. The code tells the agent its cause.
        code => std::process::exit(code.into()),
    }
}

/// Executes a subcommand of `tenon steps`.
pub fn steps(command: &StepsCommand) -> Result<Exit, Failure> {
    match command {
        StepsCommand::List(args) => {
            let all: Vec<Value> = DEFINITIONS.iter().map(summary_json).collect();
            print_output(args.output, &all, || {
                let rows = DEFINITIONS.iter();
                let rows: Vec<[String; 2]> =
                    rows.map(|it| [it.name.to_owned(), it.summary.to_owned()]).collect();
                format_table(&["NAME", "DESCRIPTION"], &rows)
            })?;
        }
        StepsCommand::Show(args) => {
            let Some(definition) = tenon_steps::definition(&args.name) else {
                let why = resolve_native_step(Some(&args.name)).err().unwrap_or_default();
                return Err(Failure::new(Exit::Usage, why));
            };
            print_output(args.output, &definition_json(definition), || {
                format_definition(definition)
            })?;
        }
    }
    Ok(Exit::Success)
}

fn summary_json(definition: &Definition) -> Value {
    json!({"name": definition.name, "summary": definition.summary})
}

fn definition_json(definition: &Definition) -> Value {
    let results = definition.results.iter();
    let results = results.map(|(name, what)| json!({"name": name, "description": what}));
    json!({
        "name": definition.name,
        "summary": definition.summary,
        "params": definition.schema(),
        "results": results.collect::<Vec<_>>(),
        "needs": definition.needs,
        "timeoutSeconds": definition.timeout,
        "errorThreshold": definition.error_threshold,
        "triedAgain": definition.retried_errors,
        "example": definition.step(),
    })
}

fn format_definition(definition: &Definition) -> String {
    let mut text = format!("{}\n\nPARAMS\n", definition.summary);
    let schema = definition.schema();
    let required = definition.required();
    let properties = schema["properties"].as_object().into_iter().flatten();
    let (needed, others): (Vec<_>, Vec<_>) =
        properties.partition(|(name, _)| required.contains(name));
    for (name, property) in needed.iter().chain(&others) {
        let what = property["description"].as_str().unwrap_or_default();
        let mark = if required.contains(name) { " (required)" } else { "" };
        let _ = writeln!(text, "  {name}{mark}\n{}", fill(what, COLUMNS, INDENT));
    }
    let own = definition.names_results().then_some(("…", "the names in the param `outputs`"));
    if !definition.results.is_empty() || own.is_some() {
        text.push_str("\nRESULTS\n");
        for (name, what) in definition.results.iter().copied().chain(own) {
            let _ = writeln!(text, "  {name}\n{}", fill(what, COLUMNS, INDENT));
        }
    }
    if !definition.retried_errors.is_empty() {
        let said = format!(
            "The step is retried if {}. It fails immediately after any other error.",
            definition.retried_errors
        );
        let _ = write!(text, "\n{}\n", fill(&said, COLUMNS, ""));
    }
    let _ = write!(text, "\nEXAMPLE\n{}", definition.step());
    text
}
