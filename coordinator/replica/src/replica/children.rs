//! The objects that a run has created, in a compact form.

use serde::{Deserialize, Serialize};
use tenon_tekton::Object;

/// A compact list of the TaskRuns, CustomRuns and nested PipelineRuns that a run has created.
///
/// Each line describes one object and starts with the first letter of its kind. If the object's
/// name starts with the run's name, `+` and the remaining suffix follow. Otherwise, `=` and the
/// full name follow. Nested PipelineRuns come first.
///
/// Most runs of a Pipeline thus produce identical text, which an index only needs to store once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Children(String);

/// An object that a run has created, such as a TaskRun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Child<'a> {
    /// The kind of the object: `PipelineRun`, `TaskRun` or `CustomRun`.
    pub kind: &'static str,
    /// The object's name, split into a prefix and a suffix. Concatenate them to get the full name.
    pub name: [&'a str; 2],
}

/// The kinds of objects, each with the letter that stands for it in the compact form.
const KINDS: [(&str, &str); 3] = [("P", "PipelineRun"), ("T", "TaskRun"), ("C", "CustomRun")];

impl Children {
    /// Creates the compact list from the objects that a run has created. `objects` must not contain
    /// the run itself.
    pub fn new(run_name: &str, objects: &[Object]) -> Children {
        let mut lines = String::new();
        for (letter, kind) in KINDS {
            let of_kind = objects.iter().filter(|object| object.kind() == kind);
            for name in of_kind.filter_map(|object| Some(&object.metadata()?.name)) {
                let (how, rest) = match name.strip_prefix(run_name) {
                    Some(rest) => ("+", rest),
                    None => ("=", name.as_str()),
                };
                lines.extend([letter, how, rest, "\n"]);
            }
        }
        Children(lines)
    }

    /// Returns the compact form of the list.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Reads the objects from the compact form that [`Children::as_str`] returns.
    pub fn parse<'a>(compact: &'a str, run_name: &'a str) -> impl Iterator<Item = Child<'a>> {
        compact.lines().filter_map(move |line| {
            let (_, kind) = KINDS.into_iter().find(|(letter, _)| line.starts_with(letter))?;
            let name = match line.get(1..)?.split_at_checked(1)? {
                ("+", rest) => [run_name, rest],
                (_, name) => ["", name],
            };
            Some(Child { kind, name })
        })
    }
}

impl Child<'_> {
    /// Returns whether the object has this name.
    pub fn has_name(&self, name: &str) -> bool {
        name.strip_prefix(self.name[0]) == Some(self.name[1])
    }
}

#[cfg(test)]
mod tests {
    use tenon_tekton::v1::{CustomRun, TaskRun};

    use super::*;

    #[test]
    fn names_are_stored_without_the_name_of_the_run() {
        let (mut task_run, mut custom_run) = (TaskRun::default(), CustomRun::default());
        task_run.metadata.name = "build-unit".to_owned();
        custom_run.metadata.name = "other".to_owned();
        let objects =
            [Object::CustomRun(Box::new(custom_run)), Object::TaskRun(Box::new(task_run))];
        let children = Children::new("build", &objects);
        assert_eq!(children.as_str(), "T+-unit\nC=other\n");
        let read: Vec<(&str, String)> = Children::parse(children.as_str(), "again")
            .map(|child| (child.kind, child.name.concat()))
            .collect();
        assert_eq!(read, [("TaskRun", "again-unit".to_owned()), ("CustomRun", "other".to_owned())]);
        let mut children = Children::parse(children.as_str(), "again");
        assert!(
            children.next().is_some_and(|it| it.has_name("again-unit") && !it.has_name("unit"))
        );
    }
}
