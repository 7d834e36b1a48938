//! Collects the errors and warnings that occur while files are loaded, and limits their number.

use std::sync::Arc;

use super::decode::Finding;
use super::yaml::YamlFinding;
use super::{Diagnostic, Source, Span, kinds};
use crate::codes;

/// Loading stops with an error if the files together have more errors and warnings than this.
const MAX_PROBLEMS: usize = 10_000;
/// The maximum number of bytes that are searched for the causes of errors. Each search counts as the
/// size of its file.
const MAX_SEARCHED_BYTES: usize = 128 << 20;

/// The errors and warnings so far. If they exceed a limit, the last one is an error that says so.
#[derive(Default)]
pub(super) struct Problems {
    pub found: Vec<Diagnostic>,
    searched_bytes: usize,
    is_full: bool,
}

impl Problems {
    /// Returns whether a limit is exceeded, so that the remaining documents must not be read.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    pub fn add(&mut self, found: Diagnostic) {
        if self.admit(&found.source, found.span, 0) {
            self.found.push(found);
        }
    }

    pub fn add_finding(&mut self, found: Finding, source: &Arc<Source>) {
        let searched_bytes = if found.warning { 0 } else { source.text.len() };
        if self.admit(source, found.span, searched_bytes) {
            self.found.push(Diagnostic::from_decode(found, source));
        }
    }

    pub fn add_yaml_finding(&mut self, found: YamlFinding, source: &Arc<Source>) {
        if self.admit(source, found.span, source.text.len()) {
            self.found.push(Diagnostic::from_yaml(found, source));
        }
    }

    /// Returns whether there is room for one more problem.
    fn admit(&mut self, source: &Arc<Source>, span: Span, searched_bytes: usize) -> bool {
        if self.is_full {
            return false;
        }
        let exceeded = if self.found.len() >= MAX_PROBLEMS {
            format!("the files have more than {MAX_PROBLEMS} errors and warnings")
        } else if self.searched_bytes >= MAX_SEARCHED_BYTES {
            let limit = MAX_SEARCHED_BYTES >> 20;
            format!("the search for the causes of errors has read more than {limit} MiB")
        } else {
            self.searched_bytes += searched_bytes;
            return true;
        };
        let message = format!("{exceeded}, so the rest was not checked");
        let found = kinds::reject(codes::YAML_LIMIT, message, "", span);
        self.found.push(Diagnostic::from_decode(found, source));
        self.is_full = true;
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::{Severity, load};

    fn load_text(text: String) -> Vec<Diagnostic> {
        load(&[Source { name: "a.yaml".to_owned(), text: text.into() }], &Default::default())
            .diagnostics
    }

    fn list(item: &str, count: usize) -> String {
        format!("apiVersion: v1\nkind: List\nitems: [{}]\n", format!("{item},").repeat(count))
    }

    #[test]
    fn too_many_warnings_are_an_error_because_later_documents_are_not_read() {
        let found = load_text(list("{apiVersion: v1, kind: Secret, metadata: {name: a}}", 12_000));
        assert_eq!(found.len(), MAX_PROBLEMS + 1);
        let last = found.last().unwrap();
        assert_eq!((last.code, last.severity), (codes::YAML_LIMIT, Severity::Error));
    }

    #[test]
    fn long_keys_and_placeholders_give_short_errors() {
        let (long, key) = ("x".repeat(70_000), "k".repeat(1_020));
        let found = load_text(format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n  \
             description: a {{{{ revision {long} }}}}\n  params:\n  - name: p\n    properties:\n      \
             ? {key}\n      : {{unknown: 1}}\n"
        ));
        let unknown = found.iter().find(|it| it.code == codes::DECODE_UNKNOWN_FIELD).unwrap();
        assert!(unknown.path.len() < 1_000);
    }

    #[test]
    fn a_large_file_reports_fewer_errors() {
        let found = load_text(format!("{}# {}", list("1", 5_000), "x".repeat(4 << 20)));
        assert_eq!(found.len(), 33);
        assert!(found[32].message.contains("128 MiB"), "{}", found[32].message);
    }
}
