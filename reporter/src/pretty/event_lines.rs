//! Converts events other than step output to a line of text for people.

use tenon_engine::event::{Event, Kind, Status};
use tenon_engine::wording::describe;

use super::cache_lines;
use super::escape::escape_controls;
use super::style::{Paint, Style, status_words, task_paint};
use super::tasks::Tasks;
use super::text::{duration, remove_control_characters};

/// Returns the prefix `[task : step] ` of a line, in the colour of the task.
pub fn prefix(event: &Event, label: &str, style: Style) -> String {
    let task = event.task.as_deref().unwrap_or_default();
    let label = if label.is_empty() { task } else { label };
    let text = match &event.step {
        Some(step) => format!("[{label} : {step}]"),
        None => format!("[{label}]"),
    };
    format!("{} ", style.paint(task_paint(task), &text))
}

/// Appends a human-readable line for an event to `out`. Events that are of no interest to users are
/// skipped.
pub fn write_event_line(event: &Event, tasks: &Tasks, style: Style, out: &mut String) {
    let Some(text) = event_text(event, tasks, style) else {
        return;
    };
    let of_run = matches!(event.kind, Kind::RunStart | Kind::RunEnd);
    let mut start = String::new();
    if !of_run && (event.task.is_some() || event.task_run.is_some()) {
        let label = tasks.row(event).map_or("", |row| &row.label);
        start = prefix(event, label, style);
    }
    for line in cache_lines::detail_lines(event) {
        out.push_str(&format!("{start}{}\n", style.paint(Paint::DIM, &line)));
    }
    // The message of a failed attempt already names the refused hosts.
    let hosts = event.hosts.as_ref().filter(|_| event.status == Some(Status::Succeeded));
    if let Some(refusals) = hosts.and_then(|hosts| hosts.describe_refusals()) {
        let warning = format!("warning: {}", remove_control_characters(&refusals, false));
        out.push_str(&format!("{start}{}\n", style.paint(Paint::WARN, &warning)));
    }
    out.push_str(&start);
    out.push_str(&text);
    out.push('\n');
}

/// Appends one line to `out` for each warning in a `run-start` event.
pub fn write_run_warnings(event: &Event, style: Style, out: &mut String) {
    for warning in &event.warnings {
        let text = format!("warning: {}", remove_control_characters(&warning.message, false));
        out.push_str(&style.paint(Paint::WARN, &text));
        out.push('\n');
    }
}

fn event_text(event: &Event, tasks: &Tasks, style: Style) -> Option<String> {
    let paint = |line: &String| style.paint(Paint::WARN, &remove_control_characters(line, false));
    let warnings: Vec<String> = event.warning_lines().iter().map(paint).collect();
    if !warnings.is_empty() {
        return Some(warnings.join("\n"));
    }
    let text = match event.kind {
        Kind::RunStart => {
            let name = super::run_name(event);
            let what = match &event.pipeline {
                Some(pipeline) if *pipeline != name => format!(" ({pipeline})"),
                _ => String::new(),
            };
            let id = style.paint(Paint::DIM, &format!("run {}", super::run_id(event)));
            format!("{}{what}  {id}", style.paint(Paint::BOLD, &name))
        }
        Kind::RunQueued => {
            style.paint(Paint::DIM, &format!("waiting: {}", reason_and_message(event)?))
        }
        Kind::TaskQueued => {
            let message =
                event.message.as_deref().map(|message| remove_control_characters(message, false));
            let why = message.map(|message| format!(": {message}")).unwrap_or_default();
            let agent = if event.reason.as_deref() == Some(tenon_engine::codes::CACHE_EQUAL_TASK) {
                ""
            } else {
                " for an agent"
            };
            style.paint(Paint::DIM, &format!("waiting{agent}{why}"))
        }
        // The message can contain a command with which the user can answer the task. It is shown
        // without changes, so that it can be copied.
        Kind::TaskMessage => {
            remove_control_characters(event.message.as_deref()?, false).into_owned()
        }
        Kind::AgentUp
        | Kind::AgentDown
        | Kind::AgentReady
        | Kind::AgentNotReady
        | Kind::LeaderChange => fleet_event_text(event, style),
        Kind::TaskStart => {
            let again = match (event.attempt.unwrap_or(1), event.placement.unwrap_or(1)) {
                (1, 1) => String::new(),
                (attempt, 1) => format!(", attempt {attempt}"),
                (attempt, placement) => format!(", attempt {attempt}, placement {placement}"),
            };
            let named =
                event.display_name.as_ref().map(|name| format!(": {}", escape_controls(name)));
            // The message explains why the task was never assigned to an agent.
            let message =
                event.message.as_deref().map(|message| remove_control_characters(message, false));
            let started = message.as_deref().unwrap_or("started");
            style.paint(Paint::DIM, &format!("{started}{again}{}", named.unwrap_or_default()))
        }
        Kind::TaskRetry => {
            let attempt = event.attempt.unwrap_or(1);
            let why = reason_and_message(event).map(|why| format!(" ({why})")).unwrap_or_default();
            style.paint(Paint::WARN, &format!("↻ attempt {attempt} failed{why}, retrying"))
        }
        Kind::TaskLost => {
            let why = reason_and_message(event).map(|why| format!(" ({why})")).unwrap_or_default();
            style.paint(Paint::WARN, &format!("lost{why}, rescheduling"))
        }
        Kind::TaskEnd | Kind::TaskSkip => {
            let fallback = match event.kind {
                Kind::TaskSkip => Status::Skipped,
                _ => Status::Failed,
            };
            let status = event.status.unwrap_or(fallback);
            let (sign, word, paint) = status_words(status);
            let took = match event.duration_ms {
                Some(millis) if event.kind == Kind::TaskEnd => format!(" in {}", duration(millis)),
                _ => String::new(),
            };
            let is_explained = tasks.row(event).is_some_and(|row| row.explains_itself());
            let why = match status {
                Status::Succeeded => None,
                _ if is_explained => event.reason.as_deref().map(|reason| describe(reason, "")),
                _ => super::tasks::stated_skip_reason(event).or_else(|| reason_and_message(event)),
            };
            let why = why.filter(|why| !why.is_empty());
            let why = why.map(|why| format!(": {why}")).unwrap_or_default();
            let cached = cache_lines::status_suffix(event);
            format!("{}{why}{cached}", style.paint(paint, &format!("{sign} {word}{took}")))
        }
        Kind::StepEnd => step_end_text(event, tasks, style)?,
        Kind::SidecarEnd => match event.exit_code {
            Some(code) if code != 0 && event.status == Some(Status::Failed) => {
                style.paint(Paint::WARN, &format!("sidecar ended with exit code {code}"))
            }
            _ => return None,
        },
        Kind::ResolverEnd if event.status != Some(Status::Succeeded) => {
            format!(
                "{}{}",
                style.paint(Paint::BAD, "✗ cannot resolve reference: "),
                reason_and_message(event)?
            )
        }
        Kind::Error => style.paint(Paint::BAD, &reason_and_message(event)?),
        Kind::Debug => style.paint(Paint::DIM, &reason_and_message(event)?),
        _ => return None,
    };
    Some(text)
}

/// Formats an event about an agent or coordinator, as opposed to an event about a task.
fn fleet_event_text(event: &Event, style: Style) -> String {
    let agent = remove_control_characters(event.agent.as_deref().unwrap_or("?"), false);
    let why = reason_and_message(event).map(|why| format!(" ({why})")).unwrap_or_default();
    match event.kind {
        Kind::AgentUp => style.paint(Paint::DIM, &format!("agent {agent} is up{why}")),
        Kind::AgentDown => style.paint(Paint::WARN, &format!("agent {agent} is down{why}")),
        Kind::AgentReady => style.paint(Paint::DIM, &format!("agent {agent} is ready again")),
        Kind::AgentNotReady => {
            style.paint(Paint::WARN, &format!("agent {agent} accepts no new tasks{why}"))
        }
        _ => {
            let node = remove_control_characters(event.node.as_deref().unwrap_or("?"), false);
            let term = event.term.map(|term| format!(" in term {term}")).unwrap_or_default();
            style.paint(Paint::DIM, &format!("coordinator {node} is the leader{term}{why}"))
        }
    }
}

fn step_end_text(event: &Event, tasks: &Tasks, style: Style) -> Option<String> {
    let code = event.exit_code.unwrap_or(0);
    match event.status {
        Some(Status::Failed) => {
            let text = match code {
                0 => "✗ failed".to_owned(),
                code => format!("✗ exit code {code}"),
            };
            let failure = tasks.row(event).and_then(|row| row.failure.as_ref());
            let message = failure.map_or(&event.message, |failure| &failure.message);
            let message = message.as_ref().map(|message| format!(": {message}"));
            Some(style.paint(Paint::BAD, &text) + &message.unwrap_or_default())
        }
        Some(Status::Timeout) => Some(style.paint(Paint::BAD, "✗ timed out")),
        Some(Status::Succeeded) if code != 0 => {
            Some(style.paint(Paint::WARN, &format!("exit code {code}, continuing")))
        }
        _ => None,
    }
}

/// Describes the reason and the message of an event. Returns `None` if there is nothing to say.
fn reason_and_message(event: &Event) -> Option<String> {
    let reason = event.reason.as_deref().unwrap_or_default();
    let text = describe(reason, event.message.as_deref().unwrap_or_default());
    let lines: Vec<_> = text.lines().map(|line| remove_control_characters(line, false)).collect();
    Some(lines.join("\n    ")).filter(|text| !text.is_empty())
}
