//! The kinds of edits, and the changes that two of them make to a generated pipeline.

use crate::journeys::images::CHANGED_SUFFIX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Edit {
    Add,
    Delete,
    Rename,
    Dependency,
    Image,
    Param,
}

impl Edit {
    pub const ALL: [Edit; 6] =
        [Edit::Add, Edit::Delete, Edit::Rename, Edit::Dependency, Edit::Image, Edit::Param];

    pub fn name(self) -> &'static str {
        match self {
            Edit::Add => "add",
            Edit::Delete => "delete",
            Edit::Rename => "rename",
            Edit::Dependency => "dependency",
            Edit::Image => "image",
            Edit::Param => "param",
        }
    }

    /// Returns the text that a project's test prints after this edit.
    pub(super) fn expected_state(self) -> &'static str {
        match self {
            Edit::Add => "state: parts=a,b,c dependency=yes image=plain param=plain",
            Edit::Delete => "state: parts=a dependency=yes image=plain param=plain",
            Edit::Rename => "state: parts=a,z dependency=yes image=plain param=plain",
            Edit::Dependency => "state: parts=a,b dependency=no image=plain param=plain",
            Edit::Image => "state: parts=a,b dependency=yes image=changed param=plain",
            Edit::Param => "state: parts=a,b dependency=yes image=plain param=changed",
        }
    }
}

/// Replaces each image of a pipeline with its variant that sets `IMAGE_FLAVOR=changed`.
pub(super) fn change_images(pipeline: &str) -> String {
    let change = |line: &str| {
        if line.trim_start().starts_with("image: ") {
            format!("{}{CHANGED_SUFFIX}\n", line.replace('"', ""))
        } else {
            format!("{line}\n")
        }
    };
    pipeline.lines().map(change).collect()
}

/// Adds the param `flavor` to a pipeline, and passes it to the first task as `PARAM_FLAVOR`.
pub(super) fn add_param(pipeline: &str) -> Option<String> {
    let variable = r#"{name: PARAM_FLAVOR, value: "$(params.flavor)"}"#;
    let pipeline = add_item(pipeline, "spec:", "params:", "{name: flavor, default: plain}")?;
    add_item(&pipeline, "stepTemplate:", "env:", variable)
}

/// Adds an item to the list `key` in the first mapping `parent`. Creates the list if necessary.
fn add_item(yaml: &str, parent: &str, key: &str, item: &str) -> Option<String> {
    let mut lines: Vec<String> = yaml.lines().map(str::to_owned).collect();
    let start = lines.iter().position(|line| line.trim_start() == parent)? + 1;
    let indent = lines[start - 1].replace(parent, "  ");
    let heading = format!("{indent}{key}");
    let mut fields = lines[start..].iter().take_while(|line| line.starts_with(&indent));
    match fields.position(|line| line.starts_with(&heading)) {
        Some(offset) if lines[start + offset] != heading => {
            lines[start + offset] = lines[start + offset].replacen('[', &format!("[{item}, "), 1);
        }
        Some(offset) => lines.insert(start + offset + 1, format!("{indent}- {item}")),
        None => lines.insert(start, format!("{heading}\n{indent}- {item}")),
    }
    Some(lines.join("\n") + "\n")
}
