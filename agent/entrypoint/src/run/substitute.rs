//! Replaces references to results of earlier steps in the environment, `when` expressions and
//! command of a step. The references have the form `$(steps.S.results.R)`, optionally with `[i]`,
//! `[*]` or `.key`.
//!
//! As in Tekton, an error does not stop the step. It is logged, and the text with that reference
//! stays unchanged. A native step, however, fails if a result is not a regular file
//! ([`NOT_A_FILE`]).

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use tenon_entrypoint::When;
use tenon_entrypoint::step_files::{NOT_A_FILE, read_confined};

use super::json::{Value, read_result};

/// Reads the results of earlier steps, which replace references such as `$(steps.S.results.R)`.
pub struct StepResults<'a> {
    pub steps_dir: &'a Path,
    /// Whether links that leave the volume of an earlier step are refused.
    pub is_confined: bool,
}

/// The value substituted for a reference: a string, or the items of an array.
#[derive(Debug, PartialEq, Eq)]
enum Replacement {
    Text(String),
    Array(Vec<String>),
}

impl StepResults<'_> {
    /// Substitutes references to results of earlier steps. A text with an error does not affect the
    /// others. Returns the error that refuses the step if there is one, and otherwise the first.
    pub fn apply(
        &self,
        env: &mut BTreeMap<OsString, OsString>,
        when: &mut [When],
        argv: &mut Vec<String>,
    ) -> Result<(), String> {
        let mut errors = Vec::new();
        for value in env.values_mut() {
            if let Some(text) = value.to_str().filter(|text| text.contains("$(steps.")) {
                match self.replace_in_text(text) {
                    Ok(replaced) => *value = replaced.into(),
                    Err(why) => errors.push(why),
                }
            }
        }
        for when in when {
            self.apply_to_list(&mut when.values, &mut errors);
            for text in [&mut when.input, &mut when.cel] {
                match self.replace_in_text(text) {
                    Ok(replaced) => *text = replaced,
                    Err(why) => errors.push(why),
                }
            }
        }
        self.apply_to_list(argv, &mut errors);
        errors.into_iter().min_by_key(|why| !why.ends_with(NOT_A_FILE)).map_or(Ok(()), Err)
    }

    fn apply_to_list(&self, texts: &mut Vec<String>, errors: &mut Vec<String>) {
        for text in std::mem::take(texts) {
            match self.replace_in_item(&text) {
                Ok(replaced) => texts.extend(replaced),
                Err(why) => {
                    errors.push(why);
                    texts.push(text);
                }
            }
        }
    }

    /// Replaces the references to results of earlier steps in a text. References to whole arrays
    /// are replaced by an empty text.
    fn replace_in_text(&self, text: &str) -> Result<String, String> {
        let mut replaced = text.to_owned();
        for reference in references(text) {
            let value = match self.look_up(reference)? {
                Replacement::Text(value) => value,
                Replacement::Array(_) => String::new(),
            };
            replaced = replaced.replace(reference, &value);
        }
        Ok(replaced)
    }

    /// Substitutes references to results of earlier steps in an item of a list. An item that is just
    /// an array reference expands to all items of that array.
    fn replace_in_item(&self, text: &str) -> Result<Vec<String>, String> {
        let mut replaced = text.to_owned();
        for reference in references(text) {
            let value = match self.look_up(reference)? {
                Replacement::Array(values) if values.is_empty() => String::new(),
                Replacement::Array(values) if text == reference => return Ok(values),
                Replacement::Array(_) => {
                    return Err("value must be in \"$(steps.<step-name>.results.<result-name>[*])\" format, \
                                when using array results"
                        .to_owned());
                }
                Replacement::Text(value) => value,
            };
            replaced = replaced.replace(reference, &value);
        }
        Ok(vec![replaced])
    }

    /// Reads a file in the directory of an earlier step.
    pub fn read_file(&self, step: &str, path: &Path) -> Result<Vec<u8>, String> {
        let step_dir = self.steps_dir.join(format!("step-{step}"));
        let file = step_dir.join(path);
        let bytes =
            if self.is_confined { read_confined(&step_dir, path) } else { std::fs::read(&file) };
        bytes.map_err(|error| {
            if self.is_confined && error.kind() == std::io::ErrorKind::InvalidInput {
                return format!("open {}: {NOT_A_FILE}", file.display());
            }
            format!("open {}: {}", file.display(), crate::sys::describe_error(&error))
        })
    }

    fn look_up(&self, reference: &str) -> Result<Replacement, String> {
        let not_found = || format!("failed to find replacement for {reference}");
        let inner =
            reference.strip_prefix("$(").and_then(|r| r.strip_suffix(')')).ok_or_else(not_found)?;
        let parts: Vec<&str> = inner.split('.').collect();
        let (step, result, key) = match parts[..] {
            ["steps", step, "results", result] => (step, result, None),
            ["steps", step, "results", result, key] => (step, result, Some(key)),
            _ => return Err(not_found()),
        };
        let (result, index) = match (key, split_index(result)) {
            (None, Some((result, index))) => (result, Some(index)),
            _ => (result, None),
        };
        let bytes = self.read_file(step, &Path::new("results").join(result));
        let bytes = bytes.map_err(|why| format!("{}: {why}", not_found()))?;
        if key.is_none() && index.is_none() {
            return Ok(Replacement::Text(String::from_utf8_lossy(&bytes).into_owned()));
        }
        match (read_result(&bytes), key, index) {
            (Value::Object(mut object), Some(key), _) => {
                Ok(Replacement::Text(object.remove(key).unwrap_or_default()))
            }
            (Value::Array(array), None, Some("*")) => Ok(Replacement::Array(array)),
            (Value::Array(mut array), None, Some(index)) => {
                let index: usize = index.parse().map_err(|_| not_found())?;
                if index >= array.len() {
                    return Err(format!("{}: it has only {} elements", not_found(), array.len()));
                }
                Ok(Replacement::Text(array.swap_remove(index)))
            }
            // If the type of the value does not match the reference, the result is empty, as in
            // Tekton.
            _ => Ok(Replacement::Text(String::new())),
        }
    }
}

/// Splits a reference such as `name[3]` or `name[*]` into the name and the index.
fn split_index(result: &str) -> Option<(&str, &str)> {
    let (name, index) = result.strip_suffix(']')?.rsplit_once('[')?;
    let digits = !index.is_empty() && index.bytes().all(|digit| digit.is_ascii_digit());
    (index == "*" || digits).then_some((name, index))
}

/// Finds all references to results of earlier steps in `text`. Each match includes the surrounding
/// `$(` and `)`.
fn references(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut from = 0;
    while let Some(start) = text[from..].find("$(steps.").map(|at| from + at) {
        from = start + "$(steps.".len();
        let line_end = text[from..].find('\n').map_or(text.len(), |at| from + at);
        let line = &text[start..line_end];
        let Some(results) = line.find(".results.") else {
            continue;
        };
        let Some(close) = line[results..].find(')') else {
            continue;
        };
        let end = start + results + close + 1;
        found.push(&text[start..end]);
        from = end;
    }
    found
}

/// Returns whether `text` might refer to results of earlier steps. This is a cheap pre-check, since
/// most steps have no such references.
pub fn mentions_step_results(text: &OsStr) -> bool {
    text.as_bytes().windows(8).any(|window| window == b"$(steps.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenon_entrypoint::WhenOperator;

    fn steps() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let results = directory.path().join("step-a/results");
        std::fs::create_dir_all(&results).unwrap();
        for (name, contents) in [
            ("text", "x y\n"),
            ("list", "[\"1\",\"two words\"]"),
            ("none", "[]"),
            ("object", "{\"k\":\"v\"}"),
            ("quoted", "\"q\""),
        ] {
            std::fs::write(results.join(name), contents).unwrap();
        }
        directory
    }

    #[test]
    fn arguments_are_replaced_as_in_tekton() {
        let directory = steps();
        let results = StepResults { steps_dir: directory.path(), is_confined: false };
        let cases: &[(&str, &[&str])] = &[
            ("plain $(x) $(steps.a.path)", &["plain $(x) $(steps.a.path)"]),
            ("$(steps.a.results.text)", &["x y\n"]),
            ("<$(steps.a.results.text)|$(steps.a.results.quoted)>", &["<x y\n|\"q\">"]),
            ("$(steps.a.results.list[*])", &["1", "two words"]),
            ("$(steps.a.results.list[1])!", &["two words!"]),
            ("$(steps.a.results.none[*])", &[""]),
            ("$(steps.a.results.object.k)", &["v"]),
            ("$(steps.a.results.object.other)", &[""]),
            ("$(steps.a.results.list)", &["[\"1\",\"two words\"]"]),
            ("$(steps.a.results.none) $(steps.a.results.object)", &["[] {\"k\":\"v\"}"]),
            ("$(steps.a.results.text[0])", &[""]),
        ];
        for (given, want) in cases {
            assert_eq!(results.replace_in_item(given).unwrap(), *want, "{given}");
        }
    }

    #[test]
    fn missing_results_are_errors() {
        let directory = steps();
        let results = StepResults { steps_dir: directory.path(), is_confined: false };
        for (given, want) in [
            ("$(steps.a.results.absent)", "no such file or directory"),
            ("$(steps.b.results.text)", "no such file or directory"),
            ("$(steps.a.results.list[2])", "it has only 2 elements"),
            ("x$(steps.a.results.list[*])", "value must be in"),
            ("$(steps.a.results.object.k.deeper)", "failed to find replacement"),
        ] {
            let error = results.replace_in_item(given).unwrap_err();
            assert!(error.contains(want), "{given}: {error}");
        }
    }

    #[test]
    fn environment_and_when_are_replaced_too() {
        let directory = steps();
        let results = StepResults { steps_dir: directory.path(), is_confined: false };
        let mut env = BTreeMap::from([
            ("L".into(), "len=$(steps.a.results.text)".into()),
            ("K".into(), "k".into()),
        ]);
        let mut when = [When {
            input: "$(steps.a.results.quoted)".into(),
            operator: WhenOperator::In,
            values: vec!["$(steps.a.results.list[*])".into(), "q".into()],
            cel: String::new(),
        }];
        let mut argv = vec!["echo".to_owned()];
        results.apply(&mut env, &mut when, &mut argv).unwrap();
        assert_eq!(env[OsStr::new("L")], "len=x y\n");
        assert_eq!(when[0].input, "\"q\"");
        assert_eq!(when[0].values, ["1", "two words", "q"]);
        assert_eq!(argv, ["echo"]);
    }

    #[test]
    fn a_missing_result_does_not_keep_a_condition_from_its_values() {
        let directory = steps();
        let results = StepResults { steps_dir: directory.path(), is_confined: false };
        let mut env = BTreeMap::from([("A".into(), "$(steps.a.results.absent)".into())]);
        let mut when = [When {
            input: "$(steps.a.results.none)".into(),
            operator: WhenOperator::In,
            values: vec!["[]".into()],
            cel: String::new(),
        }];
        assert!(results.apply(&mut env, &mut when, &mut Vec::new()).is_err());
        assert_eq!(env[OsStr::new("A")], "$(steps.a.results.absent)");
        assert_eq!(when[0].input, "[]");
    }

    #[test]
    fn references_end_at_their_line() {
        assert_eq!(references("a $(steps.a.results.b) $(steps.c.results.d[*])").len(), 2);
        assert!(references("$(steps.a\n.results.b)").is_empty());
        assert!(references("$(steps.a.results.b").is_empty());
    }
}
