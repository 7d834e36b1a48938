//! Formats the output of `tenon status` for people.

use tenon_client::Client;
use tenon_process::command_text::quote;
use tenon_process::terminal::{self, wrap_after};
use tenon_proto::control::v1::{GetRunRequest, Verdict, VerdictCheck};
use tenon_proto::run_name::run_argument;
use tenon_reporter::pretty::{Paint, escape_controls};

use super::lookup::Report;
use crate::output::format_table;
use crate::run_source::reproduce_command;

/// The number of failed checks whose cause is printed.
const MAX_EXPLAINED_CHECKS: usize = 3;

/// Formats a report. The suggested commands get `server` as an option.
pub async fn format_report(client: &Client, report: &Report, server: Option<&str>) -> String {
    let verdict = &report.verdict;
    let needed: Vec<&VerdictCheck> =
        verdict.checks.iter().filter(|check| check.is_needed).collect();
    let mut sections = vec![format_heading(report)];
    if !needed.is_empty() {
        sections.push(format_checks(&needed));
    }
    let option = server.map(|server| format!(" --server {}", quote(server))).unwrap_or_default();
    let failed = needed.iter().filter(|check| check.state == "failed");
    for check in failed.take(MAX_EXPLAINED_CHECKS) {
        sections.push(format_cause(check));
        let commands = suggest_commands(client, check).await;
        sections.push(commands.iter().map(|command| format!("  {command}{option}\n")).collect());
    }
    sections.push(list_notes(report).iter().map(|note| format_line("note: ", note)).collect());
    sections.retain(|section: &String| !section.is_empty());
    sections.join("\n")
}

/// Describes in one line what `--wait` is waiting for.
pub fn format_progress(report: &Report) -> String {
    let Verdict { checks, description, .. } = &report.verdict;
    let needed = || checks.iter().filter(|check| check.is_needed);
    let describe = |check: &VerdictCheck| match &*check.state {
        "running" => Some(check.name.clone()),
        "waiting" => Some(format!("{} ({})", check.name, first_line(&check.description))),
        _ => None,
    };
    let (unfinished, total): (Vec<String>, _) =
        (needed().filter_map(describe).collect(), needed().count());
    if unfinished.is_empty() {
        return first_line(description).to_owned();
    }
    let ended = total - unfinished.len();
    format!("{ended} of {total} checks have ended; waiting for {}", unfinished.join(", "))
}

fn format_heading(report: &Report) -> String {
    let verdict = &report.verdict;
    let branch = report.checkout.as_ref().and_then(|checkout| checkout.branch.as_ref());
    let source = match (&verdict.pull_request, branch) {
        (Some(request), _) => format!(
            ", {}pull request {} from {} to {}",
            if request.is_open { "" } else { "closed " },
            request.number,
            request.source_branch,
            request.target_branch
        ),
        (None, Some(branch)) => format!(", branch {branch}"),
        (None, None) => String::new(),
    };
    let paint = match &*verdict.state {
        "passed" => Paint::GOOD,
        "failed" => Paint::BAD,
        _ => Paint::WARN,
    };
    let state = terminal::stdout_style().paint(paint, &format!("{}:", verdict.state));
    let commit = format!("{:.7} {}", verdict.commit, verdict.title);
    format_line("", &format!("{}{source}", verdict.repository))
        + &format_line("commit ", commit.trim_end())
        + &format_line(&format!("{state} "), first_line(&verdict.description))
}

fn format_checks(checks: &[&VerdictCheck]) -> String {
    let has_several_sources = checks.iter().any(|check| check.source != checks[0].source);
    let to_row = |check: &&VerdictCheck| {
        let is_explained = matches!(&*check.state, "skipped" | "waiting");
        [
            check.name.as_str(),
            if has_several_sources { &*check.source } else { "" },
            &check.state,
            &name_run(check).unwrap_or_default(),
            if is_explained { first_line(&check.description) } else { "" },
        ]
        .map(|cell: &str| escape_controls(cell).to_string())
    };
    let rows: Vec<[String; 5]> = checks.iter().map(to_row).collect();
    format_table(&["CHECK", "FOR", "STATE", "RUN", "REASON"], &rows)
}

/// Formats the description of a failed check. Its log lines are enclosed in a Markdown code block.
fn format_cause(check: &VerdictCheck) -> String {
    let name = name_run(check).unwrap_or_else(|| check.name.clone());
    let mut lines = check.description.lines().filter(|line| !matches!(*line, "" | "```"));
    let title = format!("{name}: {}", lines.next().unwrap_or_default());
    let excerpt: String = lines.map(|line| format!("  | {}\n", escape_controls(line))).collect();
    format_line("", &title) + &excerpt
}

async fn suggest_commands(client: &Client, check: &VerdictCheck) -> Vec<String> {
    let Some(id) = check.run.clone() else { return Vec::new() };
    // A deleted run has no log, and the report is complete without suggestions.
    let Ok(run) = client.get_run(GetRunRequest { id }).await else { return Vec::new() };
    let explain = if run.failed_task.is_empty() {
        format!("tenon runs show {}", run.argument())
    } else {
        format!("tenon logs {} --failed", run.argument())
    };
    [explain].into_iter().chain(reproduce_command(&run)).collect()
}

fn list_notes(report: &Report) -> Vec<String> {
    let mut notes = Vec::new();
    let verdict = &report.verdict;
    if let Some(rejection) = &verdict.rejection {
        notes.push(format!("the forge rejects the statuses of this commit: {rejection}"));
    }
    if let Some(checkout) = &report.checkout {
        if let Some(commit) = &checkout.cluster_commit {
            notes.push(format!(
                "the cluster has {commit:.7} for this branch; see `tenon status {commit:.12}`"
            ));
        }
        if checkout.has_uncommitted_changes == Some(true) {
            notes.push("your uncommitted changes are not checked".to_owned());
        }
    }
    if report.differs_from_head {
        notes.push("this result is not for your HEAD, which is another commit".to_owned());
    }
    if report.is_unseen {
        let repository = &verdict.repository;
        notes.push(format!("`tenon repos deliveries {repository}` lists the received events"));
    }
    notes
}

/// Returns the argument that selects the run of a check, such as `shop/ci#5`.
fn name_run(check: &VerdictCheck) -> Option<String> {
    Some(run_argument(check.run_name.as_deref().unwrap_or_default(), check.run.as_ref()?))
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn format_line(start: &str, text: &str) -> String {
    wrap_after(start, &escape_controls(text), 2, terminal::size().columns)
}
