//! Adds entries to an existing kubeconfig without changing any other line or comment.
//!
//! The merge works on lines, in the format that `kubectl` writes: each list begins with its name,
//! and each entry with a dash. Afterwards, the result is parsed and compared with the expected
//! content. If they differ, the merge fails.

use std::ops::Range;

use serde_json::{Value, json};
use tenon_tekton::load::parse_tree;
use tenon_tekton::yaml_out::to_yaml;

/// Adds entries to the text of a kubeconfig. Replaces entries with the same names. The new context
/// only becomes the current one if there was none before.
pub fn merge(
    text: &str,
    name: &str,
    entries: &[(&'static str, Value)],
) -> Result<String, &'static str> {
    let read = |text: &str| parse_tree(text).ok().filter(Value::is_object);
    let mut wanted = read(text).ok_or("the file is not a valid kubeconfig")?;
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    for (list, entry) in entries {
        let name = entry["name"].as_str().unwrap_or(name);
        put_entry(&mut wanted, list, name, entry);
        put_entry_lines(&mut lines, list, name, entry);
    }
    if wanted["current-context"].as_str().is_none_or(str::is_empty) {
        wanted["current-context"] = name.into();
        lines.retain(|line| !line.starts_with("current-context:"));
        lines.push(to_yaml(&json!({"current-context": name})).trim_end().to_owned());
    }
    let new = lines.join("\n") + "\n";
    match read(&new) {
        Some(new_tree) if new_tree == wanted => Ok(new),
        _ => Err(
            "the file does not have the format that kubectl writes, so changing it could damage it",
        ),
    }
}

fn is_named(entry: &Value, name: &str) -> bool {
    entry["name"] == name
}

/// Inserts or replaces a named entry in the parsed kubeconfig. The result is the expected content
/// against which the edited text is checked.
fn put_entry(tree: &mut Value, list: &str, name: &str, entry: &Value) {
    let mut entries = tree[list].as_array().cloned().unwrap_or_default();
    match entries.iter_mut().find(|it| is_named(it, name)) {
        Some(known) => *known = entry.clone(),
        None => entries.push(entry.clone()),
    }
    tree[list] = entries.into();
}

fn put_entry_lines(lines: &mut Vec<String>, list: &str, name: &str, entry: &Value) {
    let head = format!("{list}:");
    let Some(at) = lines.iter().position(|line| line.starts_with(&head)) else {
        lines.push(head);
        lines.extend(format_entry(entry, ""));
        return;
    };
    // The list is empty: `clusters: []` or `clusters: null`.
    if ["[]", "null", "~"].contains(&lines[at][head.len()..].trim()) {
        lines[at] = head;
    }
    let items = find_entries(lines, at + 1);
    let indent =
        items.first().map(|item| indentation(&lines[item.start]).to_owned()).unwrap_or_default();
    let known = items.iter().find(|item| {
        let item = parse_tree(&lines[(*item).clone()].join("\n"));
        item.is_ok_and(|item| is_named(&item[0], name))
    });
    let end = items.last().map_or(at + 1, |item| item.end);
    let place = known.cloned().unwrap_or(end..end);
    lines.splice(place, format_entry(entry, &indent));
}

/// Returns the line range of each entry in the YAML list that begins at line `start`. Trailing
/// blank lines and comments are excluded.
fn find_entries(lines: &[String], start: usize) -> Vec<Range<usize>> {
    let mut items: Vec<Range<usize>> = Vec::new();
    for (at, line) in lines.iter().enumerate().skip(start) {
        let own = line.trim_start();
        if own.is_empty() || own.starts_with('#') {
            continue;
        }
        let is_first =
            items.first().is_none_or(|first| indentation(line) == indentation(&lines[first.start]));
        if (own.starts_with("- ") || own == "-") && is_first {
            items.push(at..at + 1);
        } else if line.starts_with(' ')
            && let Some(item) = items.last_mut()
        {
            item.end = at + 1;
        } else {
            break;
        }
    }
    items
}

fn indentation(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

fn format_entry(entry: &Value, indent: &str) -> Vec<String> {
    to_yaml(&json!([entry])).lines().map(|line| format!("{indent}{line}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "\
# mine
apiVersion: v1
clusters:
- cluster:
    server: https://a:6443
  name: a
# the second
- cluster:
    server: https://old:1
  name: tenon
contexts:
  - context: {cluster: a, user: a}
    name: a

current-context: a
kind: Config
preferences: {}
users:
- name: a
  user:
    token: 0123 # not a number
";

    fn entries(server: &str) -> Vec<(&'static str, Value)> {
        vec![
            ("clusters", json!({"name": "tenon", "cluster": {"server": server}})),
            ("contexts", json!({"name": "tenon", "context": {"cluster": "tenon"}})),
            ("users", json!({"name": "tenon", "user": {"token": "t"}})),
        ]
    }

    #[test]
    fn all_other_lines_are_preserved() {
        let new = merge(OWN, "tenon", &entries("https://new:2")).unwrap();
        let kept = OWN.lines().filter(|line| {
            !["    server: https://old:1", "  name: tenon", "- cluster:"].contains(line)
        });
        let mut lines = new.lines();
        for line in kept {
            assert!(lines.any(|it| it == line), "{line:?} is gone or moved:\n{new}");
        }
        assert!(!new.contains("https://old:1"));
        let tree = parse_tree(&new).unwrap();
        assert_eq!(tree["current-context"], "a");
        assert_eq!(tree["clusters"][1]["cluster"]["server"], "https://new:2");
        assert_eq!(
            (tree["contexts"].as_array().unwrap().len(), &tree["users"][1]["user"]["token"]),
            (2, &"t".into())
        );
        assert_eq!(
            merge(&new, "tenon", &entries("https://new:2")).as_ref(),
            Ok(&new),
            "once more changes nothing"
        );
    }

    #[test]
    fn entries_are_added_to_empty_lists() {
        let empty =
            "apiVersion: v1\nclusters: null\ncontexts: []\ncurrent-context: \"\"\nkind: Config\n";
        let new = merge(empty, "tenon", &entries("http://a:1")).unwrap();
        let tree = parse_tree(&new).unwrap();
        assert_eq!(
            (&tree["current-context"], &tree["users"][0]["name"]),
            (&"tenon".into(), &"tenon".into())
        );
    }

    #[test]
    fn files_in_other_formats_are_not_changed() {
        for other in ["{\"clusters\": []}", "clusters: [{name: a}]\n", "a: [", "just text\n"] {
            assert!(merge(other, "tenon", &entries("http://a:1")).is_err(), "{other}");
        }
    }
}
