//! Collects the hosts that the tasks of a run have recorded, and prints them as annotations.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::event::{Event, Status};

use super::text::remove_control_characters;

/// The recorded entries of a run, by the name of the task.
#[derive(Debug, Default)]
pub struct RecordedHosts {
    tasks: BTreeMap<String, BTreeSet<String>>,
    is_truncated: bool,
    /// The tasks that have started a nested run, which has its own events.
    nesting_tasks: BTreeSet<String>,
}

impl RecordedHosts {
    pub fn observe(&mut self, event: &Event) {
        if event.custom_kind.as_deref() == Some("Run") {
            self.nesting_tasks.extend(event.task.clone());
        }
        let Some(hosts) = &event.hosts else { return };
        let Some(entries) = &hosts.recorded else { return };
        let task = event.task.as_ref().or(event.task_run.as_ref()).cloned().unwrap_or_default();
        self.tasks.entry(task).or_default().extend(entries.iter().cloned());
        self.is_truncated |= hosts.truncated;
    }

    /// Returns the text that follows the summary of the run. It is empty if nothing was recorded.
    pub fn describe(&self, end: &Event) -> String {
        if self.tasks.is_empty() {
            return String::new();
        }
        let all: BTreeSet<String> = self.tasks.values().flatten().cloned().collect();
        let mut text =
            "\nTo allow only the recorded hosts, add this annotation to the run:\n\n".to_owned();
        text += &format_annotation(&all);
        if self.tasks.values().any(|entries| *entries != all) {
            text += "\nThe tasks need only these hosts, which you can put in their own annotations:\n\n";
            for (task, entries) in &self.tasks {
                text += &format!("  # {}\n", remove_control_characters(task, false));
                text += &format_annotation(entries);
            }
        }
        if self.is_truncated {
            text +=
                "\nwarning: the list is incomplete, because a task has contacted too many hosts\n";
        } else if end.status != Some(Status::Succeeded) {
            text += "\nwarning: the list may be incomplete, because the run has not succeeded\n";
        }
        for task in &self.nesting_tasks {
            text += &format!(
                "\nwarning: add the hosts of the nested run of task {}; `tenon runs show` prints them \
                 for that run\n",
                remove_control_characters(task, false)
            );
        }
        text
    }
}

fn format_annotation(entries: &BTreeSet<String>) -> String {
    if entries.is_empty() {
        return "  tenon.dev/allowed-hosts: none\n".to_owned();
    }
    let format_entry =
        |entry: &String| format!("    {}\n", remove_control_characters(entry, false));
    "  tenon.dev/allowed-hosts: |\n".to_owned()
        + &entries.iter().map(format_entry).collect::<String>()
}
