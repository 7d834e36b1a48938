//! Changes parts of a YAML file. All lines keep their numbers, so that later errors still have the
//! correct positions.
//!
//! The file is parsed before it is changed. An inserted value is therefore always a string, and
//! cannot change the structure of the document.

use std::collections::BTreeMap;
use std::ops::Range;

use super::placeholders::{Placeholder, fill_string, in_text, visit_strings};
use super::{Node, Source, Span, Value, kinds, secret, yaml};

/// Replaces placeholders `{{ name }}` in a file with the values that the function `value` returns.
/// Placeholders for which it returns `None` stay unchanged.
pub fn fill_placeholders(
    source: &Source,
    value: &mut dyn FnMut(&Placeholder<'_>) -> Option<String>,
) -> Source {
    let text = &*source.text;
    let mut changes = TextChanges::default();
    if !text.contains("{{") {
        return source.clone();
    }
    let parsed = yaml::parse(text);
    for (_, mut root) in parsed.documents {
        visit_strings(&mut root, &mut String::new(), &mut |node, path| {
            let mut values = Vec::new();
            let filled = fill_string(node, path, text, &mut |placeholder| {
                values.push(value(placeholder));
                values.last().cloned().flatten()
            });
            let Some(filled) = filled else { return };
            let written = node.span.start as usize..node.span.end as usize;
            if !parsed.blocks.contains(&node.span.start) {
                let filled = serde_json::Value::from(filled);
                changes.replace(written, &filled.to_string());
                return;
            }
            // The text of a block scalar needs no quotes, but each line needs the indentation of
            // the first one.
            let indentation = format!("\n{}", " ".repeat(node.span.column as usize - 1));
            let places = in_text(text.get(written.clone()).unwrap_or_default());
            for ((at, whole), value) in places.zip(values) {
                let start = written.start + at;
                if let Some(value) = value {
                    let value = value.replace('\n', &indentation);
                    changes.0.insert(start, (start + whole.len(), value));
                }
            }
        });
    }
    changes.apply(source)
}

/// Removes the objects at the given positions from a file. If the YAML is invalid at a position,
/// the whole document up to the next `---` is removed.
pub fn remove_objects(source: &Source, places: &[Span]) -> Source {
    if places.is_empty() {
        return source.clone();
    }
    let text = &*source.text;
    let documents = yaml::parse(text).documents;
    let objects: Vec<Span> = documents
        .into_iter()
        .flat_map(|(_, root)| kinds::list_items(root))
        .filter(|root| matches!(root.value, Value::Map(_)))
        .map(|root| root.span)
        .collect();
    let mut changes = TextChanges::default();
    for place in places {
        let around = |span: &&Span| (span.start..=span.end).contains(&place.start);
        if let Some(span) = objects.iter().find(around) {
            changes.replace(span.start as usize..span.end as usize, "null");
        } else {
            let document = secret::document_around(text, place.start as usize);
            let start = document.as_ptr().addr() - text.as_ptr().addr();
            // The line `---` stays.
            let border = if document.starts_with("---") { 3 } else { 0 };
            changes.replace(start + border..start + document.len(), "");
        }
    }
    changes.apply(source)
}

/// Replaces `kind: ClusterTask` with `kind: Task` in a file, because Tekton no longer has
/// ClusterTasks.
pub fn replace_cluster_tasks(source: &Source) -> Source {
    let mut changes = TextChanges::default();
    if source.text.contains(CLUSTER_TASK) {
        for (_, root) in yaml::parse(&source.text).documents {
            replace_kind(&root, &mut changes);
        }
    }
    changes.apply(source)
}

const CLUSTER_TASK: &str = "ClusterTask";

fn replace_kind(node: &Node, changes: &mut TextChanges) {
    match &node.value {
        Value::Seq(items) => items.iter().for_each(|item| replace_kind(item, changes)),
        Value::Map(entries) => {
            for entry in entries {
                if &*entry.key == "kind" && entry.value.as_str() == Some(CLUSTER_TASK) {
                    let span = entry.value.span;
                    changes.replace(span.start as usize..span.end as usize, "Task");
                }
                replace_kind(&entry.value, changes);
            }
        }
        _ => {}
    }
}

/// The pending edits to a file. Maps the start offset of each edit to its end offset and
/// replacement text.
#[derive(Default)]
struct TextChanges(BTreeMap<usize, (usize, String)>);

impl TextChanges {
    /// Queues a replacement for a range of the file. The number of line breaks is preserved, so
    /// later line numbers do not change.
    fn replace(&mut self, part: Range<usize>, new: &str) {
        self.0.insert(part.start, (part.end, new.to_owned()));
    }

    fn apply(self, source: &Source) -> Source {
        let mut changed = String::with_capacity(source.text.len());
        let mut at = 0;
        for (start, (end, new)) in self.0 {
            // This part is inside another one that was already replaced.
            if start < at {
                continue;
            }
            changed.push_str(&source.text[at..start]);
            changed.push_str(&new);
            // Merge keys can make many parts overlap, so only those that remain are examined.
            let old = source.text.get(start..end).unwrap_or_default().trim_end();
            changed.extend(old.matches('\n'));
            at = start + old.len();
        }
        changed.push_str(&source.text[at..]);
        Source { name: source.name.clone(), text: changed.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Source {
        Source { name: "a.yaml".to_owned(), text: text.into() }
    }

    /// Returns the first document of a file as JSON, and the number of lines in the file.
    fn read(source: &Source) -> (serde_json::Value, usize) {
        let tree = super::super::parse_tree(&source.text).unwrap();
        (tree, source.text.lines().count())
    }

    #[test]
    fn inserted_values_are_always_strings() {
        let hostile = "it's \"x\" # $(id): [&a\nkind: Secret";
        for written in [
            "a: {{ x }}\nb: 1",
            "a: '{{ x }}'\nb: 1",
            "a: \"{{ x }}\"\nb: 1",
            "{a: {{ x }}, b: 1}",
            "a:\n  {{ x }}\nb: 1",
            "a: !!str {{ x }} # and so on\nb: 1",
            "a: &n {{ x }}\nc: *n\nb: 1",
        ] {
            let filled = fill_placeholders(&source(written), &mut |it| {
                (it.name == "x").then(|| hostile.into())
            });
            let (tree, lines) = read(&filled);
            assert_eq!((&tree["a"], &tree["b"]), (&hostile.into(), &1.into()), "{}", filled.text);
            assert_eq!(lines, written.lines().count(), "{}", filled.text);
        }
    }

    #[test]
    fn an_alias_counts_the_written_length_of_its_text() {
        let text = format!("a: &x \"{}\"\nb: [{}]", "\\\n ".repeat(10_000), "*x,".repeat(200));
        let error = super::super::parse_tree(&text).unwrap_err();
        assert!(error.contains("aliases"), "{error}");
    }

    #[test]
    fn cluster_tasks_become_tasks() {
        let text = "kind: ClusterTask\n---\nspec:\n  tasks:\n  - taskRef: {name: ClusterTask, kind: 'ClusterTask'}\n  - taskRef:\n      kind: ClusterTask # old\n";
        let expected = "kind: Task\n---\nspec:\n  tasks:\n  - taskRef: {name: ClusterTask, kind: Task}\n  - taskRef:\n      kind: Task # old\n";
        assert_eq!(&*replace_cluster_tasks(&source(text)).text, expected);
    }

    #[test]
    fn block_scalars_stay_block_scalars() {
        let written = "a:\n- script: |\n    #!/bin/sh\n    echo {{ x }} {{ other }}\n      {{x}}\n  name: >-\n    {{ x }}\n    y\nb: 1\n";
        let mut paths = Vec::new();
        let filled = fill_placeholders(&source(written), &mut |it| {
            paths.push(it.path.to_owned());
            (it.name == "x").then(|| "k: 'v".to_owned())
        });
        assert_eq!(&*filled.text, written.replace("{{ x }}", "k: 'v").replace("{{x}}", "k: 'v"));
        assert_eq!(paths, ["a.script", "a.script", "a.script", "a.name"]);
        let several = fill_placeholders(&source(written), &mut |_| Some("1\n2".to_owned()));
        let (tree, _) = read(&several);
        assert_eq!(tree["a"][0]["script"], "#!/bin/sh\necho 1\n2 1\n2\n  1\n2\n");
    }

    #[test]
    fn removed_objects_do_not_change_line_numbers() {
        let text = "# first\na: 1\nb: |\n  x\n---\nc: 2\n---\nd: [\n---\nkind: List\napiVersion: v1\nitems:\n- e: 3\n  f: {h: [4], i: {j: 6}}\n- g: 5\n";
        let places = ["x\n", "d: [", "f: {"];
        let place = |part: &str| Span {
            start: u32::try_from(text.find(part).unwrap()).unwrap(),
            ..Span::default()
        };
        let rest = remove_objects(&source(text), &places.map(place));
        let parsed = yaml::parse(&rest.text);
        assert!(parsed.findings.is_empty(), "{}", rest.text);
        let items = parsed.documents.into_iter().flat_map(|(_, root)| kinds::list_items(root));
        let left: Vec<u32> = items.filter(|it| !it.is_null()).map(|it| it.span.line).collect();
        assert_eq!(left, [6, 15], "{}", rest.text);
    }
}
