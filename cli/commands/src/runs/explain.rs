//! The command `tenon runs explain`: shows what each task of a run is doing or waiting for, or how
//! it ended, and the critical path of a finished run.

use std::collections::BTreeSet;

use tenon_engine::SEPARATE_WORKSPACES;
use tenon_engine::wording::MissingSecret;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::Run;
use tenon_reporter::pretty::duration;

use super::critical_path::format_critical_path;
use super::uses_stored_secrets;
use crate::args::RunsExplainArgs;
use crate::output::print_output;
use crate::run_source::{RunExplanation, RunOutput, RunSource, TaskState};

/// The shortest wait for the agent of a shared workspace that is worth a hint, in milliseconds.
const MIN_CLAIM_WAIT_MS: u64 = 1000;

pub fn execute_explain(runs: &dyn RunSource, args: &RunsExplainArgs) -> Result<Exit, Failure> {
    let mut explained = runs.explain(&runs.find(&args.run)?)?;
    explained.add_excerpts(runs);
    let RunExplanation { run, why, tasks, critical_path, .. } = &explained;
    let value = serde_json::json!({
        "run": RunOutput::new(run), "why": why, "tasks": tasks, "criticalPath": critical_path,
    });
    print_output(args.output, &value, || {
        let critical_path = format_critical_path(critical_path);
        let mut advice = format_claim_wait(run);
        if uses_stored_secrets(runs, run) {
            advice += &format_secret_hints(tasks, run);
        }
        format!(
            "{}  {}  {}\n{explained}{critical_path}{advice}",
            run.id,
            run.shown_name(),
            run.status
        )
    })?;
    Ok(Exit::Success)
}

/// Says how to store the Secrets without which tasks could not start.
fn format_secret_hints(tasks: &[TaskState], run: &Run) -> String {
    let fork = run.origin.as_ref().filter(|origin| origin.from_fork && origin.kind == "listener");
    let advise = |secret: MissingSecret<'_>| match fork {
        Some(origin) => secret.advice_for_fork(&origin.name, &run.namespace),
        None => secret.advice(&run.namespace),
    };
    let missing = tasks.iter().filter_map(|task| MissingSecret::find(task.shown_why()));
    let hints: BTreeSet<String> =
        missing.map(|secret| format!("hint: {}\n", advise(secret))).collect();
    hints.into_iter().collect()
}

/// Says how long tasks have waited for the agent of a shared workspace, and how to avoid this.
fn format_claim_wait(run: &Run) -> String {
    let Some(millis) = run.claim_wait_ms.filter(|millis| *millis >= MIN_CLAIM_WAIT_MS) else {
        return String::new();
    };
    let advice = format!(
        "Tasks have waited {} for the one agent with their workspace, while other agents had room. \
         With the annotation {SEPARATE_WORKSPACES}: \"true\", each task gets its own copy on any agent.",
        duration(i64::try_from(millis).unwrap_or(i64::MAX))
    );
    format!("\n{}", terminal::indent_text(&advice, 0))
}
