//! Validation errors with the paths of the affected fields, like `FieldError` in knative.
//!
//! Each validation rule returns [`FieldErrors`] with relative paths, and the caller adds the path
//! of its field in front. At the end, errors with the same message are combined and all errors are
//! sorted, so the order of the rules does not matter.

use std::collections::BTreeMap;
use std::fmt;

use crate::codes;

/// Maximum number of bytes of a name or key that are copied into each error.
pub(super) const MAX_KEY_LENGTH: usize = 253;

/// A validation error about one or more fields of a document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct FieldError {
    /// The error message, which is the same as in Tekton.
    pub message: String,
    /// The paths of the fields with this error, sorted and without duplicates. Empty if the message
    /// is not about a field.
    pub paths: Vec<String>,
    /// Additional text that is shown below the message. Often empty.
    pub details: String,
    /// An override for the field whose source location is shown to the user. Set only if the paths
    /// in Tekton's error are missing or wrong.
    pub(super) place: Option<String>,
    /// The substring of the field's value to highlight in the source. If empty, the whole field is
    /// highlighted.
    pub(super) subject: String,
    /// The code that identifies the type of the error.
    pub(super) code: &'static str,
    /// How to fix the error, if the rule that has found it knows this.
    pub(super) help: Option<String>,
    /// Whether a reference to a ClusterTask, which Tekton has removed, can cause this error.
    pub(super) may_be_cluster_task: bool,
}

impl fmt::Display for FieldError {
    /// Formats the error as `message: path, path`, with the details in the next line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.message, self.paths.join(", "))?;
        if !self.details.is_empty() {
            write!(f, "\n{}", self.details)?;
        }
        Ok(())
    }
}

impl FieldError {
    /// Creates an error about one field. If `path` is empty, the error is about the complete object
    /// that is being validated.
    pub fn new(message: impl Into<String>, path: impl Into<String>) -> Self {
        FieldError { paths: vec![path.into()], ..FieldError::about(message, []) }
    }

    /// Creates an error about several fields. `paths` can be empty if no field is affected.
    pub fn about<const N: usize>(message: impl Into<String>, paths: [&str; N]) -> Self {
        FieldError {
            message: message.into(),
            paths: paths.map(str::to_owned).to_vec(),
            details: String::new(),
            place: None,
            subject: String::new(),
            code: codes::VALIDATE_INVALID,
            help: None,
            may_be_cluster_task: false,
        }
    }

    /// Creates the error for a missing required field.
    pub fn missing(path: impl Into<String>) -> Self {
        FieldError::new("missing field(s)", path).code(codes::VALIDATE_MISSING_FIELD)
    }

    /// Creates the error for fields that must not be set.
    pub fn disallowed<const N: usize>(paths: [&str; N]) -> Self {
        FieldError::about("must not set the field(s)", paths).code(codes::VALIDATE_DISALLOWED_FIELD)
    }

    /// Creates the error for a field with an invalid value. `value` is shown in the message.
    pub fn invalid(value: impl fmt::Display, path: impl Into<String>) -> Self {
        FieldError::new(format!("invalid value: {value}"), path)
    }

    /// Creates the error for a param or result whose type does not exist.
    pub(super) fn unknown_type(name: &str, path: impl Into<String>) -> Self {
        FieldError::invalid(name, path).help("use string, array or object")
    }

    /// Creates the error for a document that sets none of these fields, although one is required.
    pub fn missing_one_of<const N: usize>(paths: [&str; N]) -> Self {
        FieldError::about("expected exactly one, got neither", paths).code(codes::VALIDATE_ONE_OF)
    }

    /// Creates the error for a document that sets several of these fields, although only one is
    /// allowed. Tekton also uses it for duplicate names.
    pub fn multiple_one_of<const N: usize>(paths: [&str; N]) -> Self {
        let error = FieldError::about("expected exactly one, got both", paths);
        error.code(codes::VALIDATE_ONE_OF).help("keep one of them")
    }

    /// Marks an error that the user can fix by setting a feature flag, such as `NAME=true`.
    pub(super) fn needs_flag(self, setting: &str) -> Self {
        let help = format!("enable it with `--feature-flag {setting}`");
        self.code(codes::VALIDATE_FEATURE_FLAG).help(help)
    }

    pub(super) fn code(self, code: &'static str) -> Self {
        FieldError { code, ..self }
    }

    pub(super) fn help(self, help: impl Into<String>) -> Self {
        FieldError { help: Some(help.into()), ..self }
    }

    /// Adds text that is shown below the error message.
    pub fn details(mut self, details: impl Into<String>) -> Self {
        self.details = details.into();
        self
    }

    /// Sets the field whose source position is shown to the user, if it differs from the paths of
    /// the error.
    pub(super) fn at(mut self, place: impl Into<String>) -> Self {
        self.place = Some(place.into());
        self
    }

    /// Sets the part of the field's text that is marked as wrong in the source.
    pub(super) fn subject(mut self, subject: impl Into<String>) -> Self {
        self.subject = subject.into();
        self
    }
}

/// Maximum number of errors in a list. An error in a `stepTemplate` is repeated for each step.
const MAX_COLLECTED_ERRORS: usize = 10_000;
/// Maximum size of the texts in a list of errors, in bytes. Many errors can quote one large value.
const MAX_COLLECTED_BYTES: usize = 8 << 20;

/// A list of validation errors. It allocates no memory while it is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct FieldErrors {
    list: Vec<FieldError>,
    /// The size of all texts in the errors.
    bytes: usize,
}

impl From<FieldError> for FieldErrors {
    fn from(error: FieldError) -> Self {
        let FieldError { message, paths, details, place, subject, help, .. } = &error;
        let texts = [message, details, subject].into_iter().chain(paths).chain(place).chain(help);
        FieldErrors { bytes: texts.map(String::len).sum(), list: vec![error] }
    }
}

impl From<Option<FieldError>> for FieldErrors {
    fn from(error: Option<FieldError>) -> Self {
        error.map(FieldErrors::from).unwrap_or_default()
    }
}

impl FieldErrors {
    /// Appends errors to the list.
    pub(crate) fn also(&mut self, errors: impl Into<FieldErrors>) {
        if self.list.len() > MAX_COLLECTED_ERRORS || self.bytes > MAX_COLLECTED_BYTES {
            return;
        }
        let mut added = errors.into();
        self.list.append(&mut added.list);
        self.bytes += added.bytes;
        if self.list.len() > MAX_COLLECTED_ERRORS {
            self.list.truncate(MAX_COLLECTED_ERRORS);
            let message =
                format!("the validation stops at the limit of {MAX_COLLECTED_ERRORS} errors");
            self.list.push(FieldError::about(message, []));
        } else if self.bytes > MAX_COLLECTED_BYTES {
            let limit = MAX_COLLECTED_BYTES >> 20;
            let message = format!("the validation stops at the limit of {limit} MiB of errors");
            self.list.push(FieldError::about(message, []));
        }
    }

    /// Returns true if there are no errors.
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Puts the name of the parent field in front of the paths of all errors, such as `spec` before
    /// `steps`.
    pub(crate) fn via_field(mut self, field: &str) -> Self {
        for error in &mut self.list {
            for path in error.paths.iter_mut().chain(&mut error.place) {
                *path = join(field, path);
                self.bytes += field.len();
            }
        }
        self
    }

    /// Sets the field to highlight for each error that does not have one yet. `place` maps the
    /// error's first path to that field.
    pub(crate) fn with_default_place(mut self, place: impl Fn(&str) -> String) -> Self {
        for error in self.list.iter_mut().filter(|error| error.place.is_none()) {
            error.place = Some(place(error.paths.first().map_or("", String::as_str)));
        }
        self
    }

    /// Puts a list index in front of the paths of all errors, such as `[1]` before `name`.
    pub(crate) fn via_index(self, index: usize) -> Self {
        if self.is_empty() { self } else { self.via_field(&format!("[{index}]")) }
    }

    /// Puts `field[index]` in front of the paths of all errors, such as `steps[1]` before `name`.
    pub(crate) fn via_field_index(self, field: &str, index: usize) -> Self {
        self.via_index(index).via_field(field)
    }

    /// Puts the key of a map in front of the paths of all errors, such as `[url]`.
    pub(crate) fn via_key(self, key: &str) -> Self {
        let key = &key[..key.floor_char_boundary(MAX_KEY_LENGTH)];
        if self.is_empty() { self } else { self.via_field(&format!("[{key}]")) }
    }

    /// Puts `field[key]` in front of the paths of all errors, such as `params[url]`.
    pub(crate) fn via_field_key(self, field: &str, key: &str) -> Self {
        self.via_key(key).via_field(field)
    }

    /// Combines errors that have the same message into one error with several paths. The errors and
    /// their paths are sorted.
    pub(crate) fn into_merged(self) -> Vec<FieldError> {
        let mut by_text: BTreeMap<(String, String), FieldError> = BTreeMap::new();
        for mut error in self.list {
            let text = (error.message.clone(), error.details.clone());
            if let Some(known) = by_text.get_mut(&text) {
                known.paths.append(&mut error.paths);
                known.help = known.help.take().or(error.help);
            } else {
                by_text.insert(text, error);
            }
        }
        let mut errors: Vec<FieldError> = by_text.into_values().collect();
        for error in &mut errors {
            error.paths.sort_unstable();
            error.paths.dedup();
        }
        errors
    }
}

/// Joins two field paths with a dot, such as `spec` and `steps`. There is no dot before an index,
/// and an empty path is omitted.
fn join(prefix: &str, path: &str) -> String {
    let mut joined = String::with_capacity(prefix.len() + path.len() + 1);
    for part in prefix.split('.').chain(path.split('.')).filter(|part| !part.is_empty()) {
        let is_index = part.starts_with('[') && part.ends_with(']');
        if !joined.is_empty() && !is_index {
            joined.push('.');
        }
        joined.push_str(part);
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_quote_a_large_value_stop_at_a_total_size() {
        let mut errors = FieldErrors::default();
        (0..100).for_each(|_| errors.also(FieldError::missing("x".repeat(1 << 20))));
        assert_eq!(errors.list.len(), 9);
        assert!(errors.list[8].message.contains("8 MiB"));
    }

    #[test]
    fn paths_are_joined_like_in_knative() {
        for (prefix, path, joined) in [
            ("spec", "", "spec"),
            ("", "name", "name"),
            ("steps", "[0].name", "steps[0].name"),
            ("[1]", "[0].name", "[1][0].name"),
            ("params", "[a]", "params[a]"),
            // As in Tekton, a key that contains dots is split.
            ("params", "[a.b]", "params.[a.b]"),
            ("matrix.include[0].params", "[1].name", "matrix.include[0].params[1].name"),
        ] {
            assert_eq!(join(prefix, path), joined);
        }
    }

    #[test]
    fn errors_are_merged_and_sorted() {
        let mut errors = FieldErrors::default();
        errors.also(FieldErrors::from(FieldError::new("b", "z")).via_field("spec"));
        errors.also(FieldErrors::from(FieldError::new("b", "a")).via_field("spec"));
        errors.also(FieldErrors::from(FieldError::new("b", "a")).via_field("spec"));
        errors.also(FieldError::new("a", "q").details("why"));
        errors.also(FieldError::about("a", []));
        let shown: Vec<_> = errors.into_merged().iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["a: ", "a: q\nwhy", "b: spec.a, spec.z"]);
    }

    #[test]
    fn long_keys_are_shortened() {
        let errors = FieldErrors::from(FieldError::new("a", "")).via_key(&"k".repeat(10_000));
        assert!(errors.into_merged()[0].paths[0].len() < 300);
    }
}
