//! Formats the report for people.

use std::collections::BTreeMap;

use tenon_process::terminal::wrap_after;
use tenon_reporter::pretty::{Paint, Style};

use crate::report::{Finding, MAX_LISTED, ObjectName, Report};

/// The indentation of everything that belongs to a step.
const STEP_INDENT: &str = "    ";

impl Report {
    /// Returns the report as text that is wrapped at `columns`.
    pub fn render(&self, style: Style, columns: usize) -> String {
        let heading = |paint, text| format!("\n{}\n", style.paint(paint, text));
        let mut out = heading(Paint::BOLD, "These files look like a Tekton installation.");
        out += "docs/start/move-from-tekton.md explains how to move it to Tenon.\n";
        if !self.works.is_empty() {
            out += &heading(Paint::GOOD, "Works unchanged");
            out += &wrap_after("  ", &count_kinds(&self.works), 2, columns);
        }
        if !self.not_needed.is_empty() {
            out += &heading(Paint::BOLD, "Not needed");
        }
        for finding in &self.not_needed {
            let text = format!("{}: {}", count_kinds(&finding.objects), finding.message);
            out += &wrap_after("  - ", &text, 4, columns);
        }
        if !self.steps.is_empty() {
            out += &heading(Paint::WARN, "Needs a step");
            let legend = "Replace placeholders such as FILE. OLD is the kubectl context of the \
                          cluster that runs Tekton.";
            out += &wrap_after("  ", legend, 2, columns);
        }
        for (index, step) in self.steps.iter().enumerate() {
            out += &render_step(index + 1, step, style, columns);
        }
        out
    }
}

fn render_step(number: usize, step: &Finding, style: Style, columns: usize) -> String {
    let indent = STEP_INDENT.len();
    let mut out =
        format!("\n{}", wrap_after(&format!("{number:2}. "), &step.message, indent, columns));
    for detail in &step.details {
        out += &wrap_after(&format!("{STEP_INDENT}- "), detail, indent + 2, columns);
    }
    let mut places = String::new();
    for ObjectName { kind, name, file, line, .. } in step.objects.iter().take(MAX_LISTED) {
        let place = format!("{} ({file}:{line})", format!("{kind} {name}").trim_end());
        places += &wrap_after(STEP_INDENT, &place, indent + 2, columns);
    }
    if step.objects.len() > MAX_LISTED {
        let more = step.objects.len() - MAX_LISTED;
        places += &format!("{STEP_INDENT}and {more} more, which -o json lists\n");
    }
    for line in places.lines() {
        out += &format!("{}\n", style.paint(Paint::DIM, line));
    }
    let command_columns = columns.saturating_sub(indent + 2);
    for command in &step.commands {
        for (index, line) in command.lines(command_columns).iter().enumerate() {
            let prompt = if index == 0 { '$' } else { ' ' };
            out += &format!("{STEP_INDENT}{prompt} {}\n", style.paint(Paint::BOLD, line));
        }
    }
    out
}

/// Returns a text such as `1 Pipeline, 3 Tasks`.
fn count_kinds(objects: &[ObjectName]) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for object in objects {
        *counts.entry(&object.kind).or_default() += 1;
    }
    let describe = |(kind, count): (&str, usize)| match kind.strip_suffix("cy") {
        _ if count == 1 => format!("1 {kind}"),
        Some(stem) => format!("{count} {stem}cies"),
        None if kind.ends_with("ss") => format!("{count} {kind}es"),
        None if kind.ends_with('s') => format!("{count} {kind}"),
        None => format!("{count} {kind}s"),
    };
    counts.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}
