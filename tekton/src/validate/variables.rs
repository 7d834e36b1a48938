//! Finds and validates variables with a given prefix: `$(prefix.name)`, `$(prefix["name"])` and
//! `$(prefix['name'])`.
//!
//! Each function takes linear time, and only allocates memory for errors. The module
//! [`crate::substitute`] replaces variables.

use std::borrow::Cow;

use super::field_error::FieldError;
use super::text::quote;
use crate::codes;

/// The part of a variable before the last name, such as `params` in `$(params.url)` or
/// `context.pipelineRun` in `$(context.pipelineRun.name)`.
#[derive(Clone, Copy)]
pub(crate) struct VariablePrefix<'p>(pub(crate) &'p str);

impl VariablePrefix<'_> {
    /// Returns the prefix as it is written in Tekton's error messages, where dots are often escaped
    /// as in a regular expression.
    fn shown(self) -> String {
        if self.0 == "step.results" { self.0.to_owned() } else { self.0.replace('.', "\\.") }
    }
}

/// The prefix of variables that refer to params, such as `$(params.url)`.
pub(crate) const PARAMS: VariablePrefix<'static> = VariablePrefix("params");

/// A variable that was found in a text, such as `$(params.url)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference<'t> {
    /// The complete text of the variable, including `$(` and `)`.
    pub(crate) whole: &'t str,
    /// The text after the prefix, such as `a.b[0]` in `$(params.a.b[0])`.
    pub(crate) name: &'t str,
    /// True for the notation `$(params.name)`, and false for `$(params["name"])`.
    dotted: bool,
}

impl<'t> Reference<'t> {
    /// Returns the name of the variable without keys, such as `a` for `$(params.a.b)`. A name in
    /// quotes can contain dots.
    fn variable(self) -> &'t str {
        match self.name.split_once('.') {
            Some((variable, _)) if self.dotted => variable,
            _ => self.name,
        }
    }

    fn has_too_many_dots(self) -> bool {
        self.dotted && self.name.bytes().filter(|&byte| byte == b'.').count() > 1
    }
}

/// An iterator over the variables in a text that have a certain prefix, such as `params`.
pub(crate) struct References<'t, 'p> {
    text: &'t str,
    prefix: &'p str,
    at: usize,
    /// The offset of the end of the current line. Variables cannot span lines.
    line_end: usize,
    /// For each closing delimiter, such as `)` or `"])`, the offset up to which it was already
    /// searched for without success. This avoids rescanning the text.
    exhausted: [usize; 3],
}

const DOTTED: usize = 0;
const ENDINGS: [&str; 3] = [")", "\"])", "'])"];

/// Returns all variables in a text that have this prefix, such as `params`.
pub(crate) fn references<'t, 'p>(text: &'t str, prefix: VariablePrefix<'p>) -> References<'t, 'p> {
    References { text, prefix: prefix.0, at: 0, line_end: 0, exhausted: [0; 3] }
}

impl<'t> Iterator for References<'t, '_> {
    type Item = Reference<'t>;

    fn next(&mut self) -> Option<Reference<'t>> {
        loop {
            let start = self.at + self.text[self.at..].find("$(")?;
            self.at = start + 2;
            let Some(after) = self.text[self.at..].strip_prefix(self.prefix) else {
                continue;
            };
            let (kind, opening) = match after.as_bytes() {
                [b'.', ..] => (DOTTED, 1),
                [b'[', b'"', ..] => (1, 2),
                [b'[', b'\'', ..] => (2, 2),
                _ => continue,
            };
            let name_start = self.at + self.prefix.len() + opening;
            if name_start >= self.line_end {
                let rest = &self.text[name_start..];
                self.line_end = name_start + rest.find('\n').unwrap_or(rest.len());
            }
            if name_start < self.exhausted[kind] {
                continue;
            }
            let ending = ENDINGS[kind];
            let Some(length) = self.text[name_start..self.line_end].find(ending) else {
                self.exhausted[kind] = self.line_end;
                continue;
            };
            let name_end = name_start + length;
            self.at = name_end + ending.len();
            return Some(Reference {
                whole: &self.text[start..self.at],
                name: &self.text[name_start..name_end],
                dotted: kind == DOTTED,
            });
        }
    }
}

/// Returns true if a text may contain variables, so that it must be validated.
pub(crate) fn has_references(text: &str) -> bool {
    text.contains("$(")
}

fn too_many_dots(text: &str, prefix: VariablePrefix<'_>) -> Option<FieldError> {
    references(text, prefix).any(Reference::has_too_many_dots).then(|| {
        let shown = prefix.shown();
        FieldError::new(
            format!("Invalid referencing of parameters in \"{text}\"! Only two dot-separated components after the prefix \"{shown}\" are allowed."),
            "",
        )
    })
}

fn wrong_type_error(text: &str) -> FieldError {
    let help = "a string cannot contain an array; pass the array in `args: [\"$(params.NAME[*])\"]`, \
                which a script reads as \"$@\", or use a single item: `$(params.NAME[0])`";
    let message = format!("variable type invalid in {}", quote(text));
    FieldError::new(message, "").code(codes::VALIDATE_VARIABLE_USE).help(help)
}

fn without_all_index(name: &str) -> &str {
    name.strip_suffix("[*]").unwrap_or(name)
}

/// Removes all list indexes from the name of a variable, such as `[1]` and `[*]`.
fn without_indices(name: &str) -> Cow<'_, str> {
    if !name.contains('[') {
        return Cow::Borrowed(name);
    }
    let mut kept = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(open) = rest.find('[') {
        let (before, bracket) = rest.split_at(open);
        kept.push_str(before);
        let inside = bracket[1..].trim_start_matches(|c: char| c.is_ascii_digit());
        let inside = inside.strip_prefix('*').unwrap_or(inside);
        rest = match inside.strip_prefix(']') {
            Some(after) => after,
            None => {
                kept.push('[');
                &bracket[1..]
            }
        };
    }
    kept.push_str(rest);
    Cow::Owned(kept)
}

/// Returns an error if `is_known` rejects a variable with the given prefix. The message includes
/// the variable's name if `named` is true.
pub(crate) fn find_unknown(
    text: &str,
    prefix: VariablePrefix<'_>,
    named: bool,
    is_known: impl Fn(&str) -> bool,
) -> Option<FieldError> {
    too_many_dots(text, prefix).or_else(|| {
        references(text, prefix).find_map(|reference| {
            let variable = without_indices(reference.variable());
            if is_known(&variable) {
                return None;
            }
            let which = if named { format!(" `{variable}`") } else { String::new() };
            let message = format!("non-existent variable{which} in {}", quote(text));
            let error = FieldError::new(message, "").code(codes::VALIDATE_UNKNOWN_VARIABLE);
            let help = "declare the param: `params: [{name: NAME}]`";
            let error = if text.contains("$(params.") { error.help(help) } else { error };
            Some(error.subject(reference.whole))
        })
    })
}

/// Returns an error if the text references a prohibited variable, such as an array in a string
/// field. References to individual array elements are allowed.
pub(crate) fn find_prohibited(
    text: &str,
    prefix: VariablePrefix<'_>,
    is_prohibited: impl Fn(&str) -> bool,
) -> Option<FieldError> {
    too_many_dots(text, prefix).or_else(|| {
        references(text, prefix)
            .any(|reference| is_prohibited(without_all_index(reference.variable())))
            .then(|| wrong_type_error(text))
    })
}

/// Returns an error if the text references an entire object that `is_prohibited` matches.
/// References to individual keys are allowed.
pub(crate) fn find_prohibited_whole(
    text: &str,
    prefix: VariablePrefix<'_>,
    is_prohibited: impl Fn(&str) -> bool,
) -> Option<FieldError> {
    references(text, prefix)
        .any(|reference| is_prohibited(without_all_index(reference.name)))
        .then(|| wrong_type_error(text))
}

/// Returns an error if a variable that must stand alone, such as an array, is mixed with other
/// text. `must_be_isolated` selects these variables.
pub(crate) fn find_not_isolated(
    text: &str,
    prefix: VariablePrefix<'_>,
    must_be_isolated: impl Fn(&str) -> bool,
) -> Option<FieldError> {
    too_many_dots(text, prefix).or_else(|| {
        let first = references(text, prefix).next()?;
        let is_alone = first.whole.len() == text.len();
        let is_mixed = !is_alone
            && references(text, prefix)
                .any(|reference| must_be_isolated(without_all_index(reference.variable())));
        is_mixed.then(|| {
            let message = format!("variable is not properly isolated in {}", quote(text));
            let help = "a reference to an array must be a separate item: `- $(params.NAME[*])`";
            FieldError::new(message, "").code(codes::VALIDATE_VARIABLE_USE).help(help)
        })
    })
}

/// Returns true if the text consists only of a reference to a complete array or object, such as
/// `$(params.name[*])`.
pub(crate) fn is_isolated_whole(text: &str, prefix: VariablePrefix<'_>) -> bool {
    references(text, prefix).next().is_some_and(|reference| {
        let is_name = |name: &str| {
            !name.is_empty()
                && name
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
        };
        reference.whole.len() == text.len()
            && reference.name.strip_suffix("[*]").is_some_and(is_name)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names<'t>(text: &'t str, prefix: &str) -> Vec<&'t str> {
        references(text, VariablePrefix(prefix)).map(|reference| reference.name).collect()
    }

    fn text(error: Option<FieldError>) -> Option<String> {
        error.map(|error| error.message)
    }

    #[test]
    fn finds_references() {
        for (text, prefix, found) in [
            ("echo $(params.foo) $(params.bar[*])", "params", vec!["foo", "bar[*]"]),
            (r#"$(params["a.b"])$(params['c'])"#, "params", vec!["a.b", "c"]),
            ("$(params.foo\n)", "params", vec![]),
            ("$(params.)", "params", vec![""]),
            ("$(paramsx.foo) $(params)", "params", vec![]),
            ("$(context.pipelineRun.name)", "context.pipeline", vec![]),
            ("$(context.pipeline.name)", "context.pipeline", vec!["name"]),
            ("$(params.o.key) $(params.o2.key)", "params.o", vec!["key"]),
            ("$(params.a\n$(params.b)", "params", vec!["b"]),
            (r#"$(params["a"][0])"#, "params", vec![]),
        ] {
            assert_eq!(names(text, prefix), found, "{text}");
        }
    }

    #[test]
    fn unknown_variables() {
        let known = |name: &str| name == "known";
        for (value, message) in [
            ("$(params.known)", None),
            ("$(params.known[1]) $(params.known[*])", None),
            ("$(params.known.key)", None),
            ("x $(params.nope)", Some("non-existent variable in \"x $(params.nope)\"")),
            (
                "$(params.nope.b.c)",
                Some(
                    "Invalid referencing of parameters in \"$(params.nope.b.c)\"! Only two dot-separated components after the prefix \"params\" are allowed.",
                ),
            ),
        ] {
            assert_eq!(text(find_unknown(value, PARAMS, false, known)).as_deref(), message);
        }
        assert_eq!(
            text(find_unknown("$(params.nope)", PARAMS, true, known)).as_deref(),
            Some("non-existent variable `nope` in \"$(params.nope)\"")
        );
        assert_eq!(
            text(find_unknown(
                "$(context.task.a.b.c)",
                VariablePrefix("context.task"),
                false,
                known
            ))
            .as_deref(),
            Some(
                "Invalid referencing of parameters in \"$(context.task.a.b.c)\"! Only two dot-separated components after the prefix \"context\\.task\" are allowed."
            )
        );
    }

    #[test]
    fn arrays_and_objects() {
        let array = |name: &str| name == "a";
        for (value, faulty) in [
            ("$(params.a)", true),
            ("$(params.a[*])", true),
            ("$(params.a[0])", false),
            ("$(params.b)", false),
        ] {
            assert_eq!(find_prohibited(value, PARAMS, array).is_some(), faulty, "{value}");
        }
        for (value, faulty) in
            [("$(params.a)", true), ("$(params.a[*])", true), ("$(params.a.key)", false)]
        {
            assert_eq!(find_prohibited_whole(value, PARAMS, array).is_some(), faulty, "{value}");
        }
        for (value, faulty) in [
            ("$(params.a[*])", false),
            ("$(params.a)", false),
            ("x $(params.a[*])", true),
            ("$(params.a[*])$(params.b)", true),
            ("$(params.a[0])x", false),
        ] {
            assert_eq!(find_not_isolated(value, PARAMS, array).is_some(), faulty, "{value}");
        }
        for (value, isolated) in [
            ("$(params.a[*])", true),
            ("$(params['a.b[*]'])", true),
            ("$(params.a)", false),
            (" $(params.a[*])", false),
        ] {
            assert_eq!(is_isolated_whole(value, PARAMS), isolated, "{value}");
        }
    }

    #[test]
    fn removes_indices() {
        for (name, bare) in [
            ("a", "a"),
            ("a[0]", "a"),
            ("a[*]", "a"),
            ("a[12][3]", "a"),
            ("a[]b", "ab"),
            ("a[x]", "a[x]"),
            ("a[1*]", "a"),
            ("a[", "a["),
        ] {
            assert_eq!(without_indices(name), bare);
        }
    }

    proptest! {
        #[test]
        fn every_variable_is_a_part_of_the_text(
            text in r#"([$()."'\[\]*\n a-c]|params|\$\(params\.){0,40}"#
        ) {
            let mut end = 0;
            for reference in references(&text, PARAMS) {
                let start = reference.whole.as_ptr() as usize - text.as_ptr() as usize;
                prop_assert!(start >= end);
                end = start + reference.whole.len();
                prop_assert!(reference.whole.starts_with("$(params") && reference.whole.ends_with(')'));
                prop_assert!(!reference.whole.contains('\n'));
            }
        }
    }
}
