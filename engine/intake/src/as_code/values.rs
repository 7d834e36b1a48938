//! The values of the placeholders `{{ name }}` in files, and the positions at which it is safe to
//! insert them.

use std::collections::BTreeMap;

use tenon_tekton::load::Placeholder;

use super::event::{MANUAL_EVENT, SCHEDULE_EVENT, TriggerEvent};

/// The values with which placeholders are replaced, by the names of the placeholders.
pub type PlaceholderValues = BTreeMap<String, String>;

impl TriggerEvent {
    /// Returns the values of all placeholders that can be derived from the event. They do not
    /// include `revision` and the data of the repository.
    pub fn values(&self) -> PlaceholderValues {
        let short = super::annotations::short_branch_name;
        let tag = self.target_branch.strip_prefix("refs/tags/").unwrap_or_default();
        let event = match self.event_type.as_str() {
            requested @ (MANUAL_EVENT | SCHEDULE_EVENT) => requested,
            _ => self.kind.as_str(),
        };
        // A comment without a command can only start the runs with the annotation `on-comment`.
        let event_type = if self.comment.is_some() { "on-comment" } else { &self.event_type };
        let mut values = PlaceholderValues::from([
            ("event".to_owned(), event.to_owned()),
            ("event_type".to_owned(), event_type.to_owned()),
            ("git_tag".to_owned(), tag.to_owned()),
            // Pipelines-as-Code also writes a line break as the two characters `\n`.
            (
                "trigger_comment".to_owned(),
                self.comment
                    .iter()
                    .flat_map(|it| it.trim().lines())
                    .collect::<Vec<_>>()
                    .join("\\n"),
            ),
            ("pull_request_labels".to_owned(), self.labels.join("\\n")),
        ]);
        for (name, branch) in
            [("target_branch", &self.target_branch), ("source_branch", &self.source_branch)]
        {
            if !branch.is_empty() {
                values.insert(name.to_owned(), short(branch));
            }
        }
        values
    }
}

/// An error indicating that a value cannot be safely substituted for its placeholder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsafeValue {
    /// The part of the error message that describes the harm that substituting the value would
    /// cause.
    pub effect: &'static str,
    /// A suggestion for passing the value safely as text. `NAME` stands for the name of the
    /// placeholder.
    pub help: &'static str,
}

/// Checks that substituting `value` for the placeholder cannot inject code. Inside code, only
/// simple words are allowed, so that a branch name cannot inject commands into a script.
pub fn check_value(value: &str, placeholder: &Placeholder<'_>) -> Result<(), UnsafeValue> {
    let path = placeholder.path.strip_prefix("items.").unwrap_or(placeholder.path);
    let is_code = match path.rsplit('.').next().unwrap_or_default() {
        "script" | "cel" => true,
        "command" | "args" => !placeholder.is_all,
        _ => path.ends_with("/on-cel-expression"),
    };
    let is_plain = |c: char| c.is_alphanumeric() || "_-./:@%+=,#".contains(c);
    if is_code && (!value.chars().all(is_plain) || value.starts_with(['#', '-'])) {
        return Err(UnsafeValue {
            effect: "would be executed as code here",
            help: match value.contains("$(") {
                true => {
                    "make it a param of the run, params: [{name: value, value: '{{ NAME }}'}], give that to the step, \
                     env: [{name: VALUE, value: $(params.value)}], and write \"$VALUE\" here"
                }
                false => {
                    "give it to the step as a variable, env: [{name: VALUE, value: '{{ NAME }}'}], and write \
                     \"$VALUE\" here"
                }
            },
        });
    }
    // Tekton does not replace variables in the params of a run, but in all other fields.
    if value.contains("$(") && path.starts_with("spec.") && path != "spec.params.value" {
        return Err(UnsafeValue {
            effect: "would be interpreted as a Tekton variable here",
            help: "make it a param of the run, params: [{name: value, value: '{{ NAME }}'}], and write \
                   $(params.value) here",
        });
    }
    Ok(())
}
