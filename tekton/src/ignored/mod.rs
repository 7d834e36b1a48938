//! Finds the settings, ConfigMaps and fields that only Tekton or Kubernetes obeys.
//!
//! A *hint* gets a warning. Whatever changes a result or restricts a step is *unsupported*, and gets an
//! error. The caller decides whether this error applies, because Kubernetes may execute the run.
//!
//! Each message contains its advice, because `kubectl` shows no separate help text.

mod config_maps;
mod fields;
mod settings;
#[cfg(test)]
mod tests;

pub use config_maps::{is_for_other_component, is_for_settings};
pub use settings::{find_unsupported_flag, is_ignored_setting, is_setting, setting_warning};

use crate::codes;
use crate::load::{Diagnostic, Document, Severity, Span};
use crate::object::Object;

/// The maximum number of warnings for all documents.
const MAX_WARNINGS: usize = 100;
/// The maximum number of findings for one document. `kubectl` receives them as HTTP headers.
const MAX_FINDINGS_PER_DOCUMENT: usize = 20;
/// The maximum length in bytes of a user's key in a message.
const MAX_KEY_BYTES: usize = 80;

/// Returns a warning for each hint in the documents.
pub fn check(documents: &[Document]) -> Vec<Diagnostic> {
    documents.iter().flat_map(check_document).take(MAX_WARNINGS).collect()
}

/// Returns a warning for each hint in one document.
pub fn check_document(document: &Document) -> Vec<Diagnostic> {
    find(document, Kind::Hint)
}

/// Returns an error for each unsupported field or setting of a document.
pub fn find_unsupported(document: &Document) -> Vec<Diagnostic> {
    find(document, Kind::Unsupported)
}

fn find(document: &Document, kind: Kind) -> Vec<Diagnostic> {
    let mut findings = Findings::new(kind);
    let (severity, field_code, setting_code) = match kind {
        Kind::Hint => (Severity::Warning, codes::IGNORED_FIELD, codes::IGNORED_SETTING),
        Kind::Unsupported => {
            (Severity::Error, codes::UNSUPPORTED_FIELD, codes::UNSUPPORTED_SETTING)
        }
    };
    let code = match &document.object {
        Object::ConfigMap(map) => {
            config_maps::check(map, &document.root, &mut findings);
            setting_code
        }
        Object::LimitRange(_) => {
            let advice = "the requests and limits of the steps apply as they are";
            findings.add(Kind::Hint, document.locate("kind"), "LimitRange", advice);
            setting_code
        }
        Object::Secret(secret)
            if secret.r#type == "kubernetes.io/service-account-token"
                && secret.data.is_empty()
                && secret.string_data.is_empty() =>
        {
            let advice = "the Secret gets no token; use `tenon service-accounts connect`";
            let subject = format!("the type {}", secret.r#type);
            findings.add(Kind::Hint, document.locate("type"), &subject, advice);
            field_code
        }
        Object::Secret(_) | Object::ServiceAccount(_) | Object::CustomRun(_) => return Vec::new(),
        object => {
            fields::check(object.kind(), &document.root, &mut findings);
            field_code
        }
    };
    let to_diagnostic = |(span, message): (Span, String)| Diagnostic {
        severity,
        span,
        ..document.diagnostic(code, message, "")
    };
    findings.found.into_iter().map(to_diagnostic).collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Hint,
    Unsupported,
}

impl Kind {
    fn describe(self, subject: &str, advice: &str) -> String {
        match self {
            Kind::Hint => format!("{subject} has no effect in Tenon: {advice}"),
            Kind::Unsupported => format!("Tenon does not support {subject}: {advice}"),
        }
    }
}

/// The distinct messages of one kind for one document, with their positions.
struct Findings {
    kind: Kind,
    found: Vec<(Span, String)>,
}

impl Findings {
    fn new(kind: Kind) -> Findings {
        Findings { kind, found: Vec::new() }
    }

    fn add(&mut self, kind: Kind, span: Span, subject: &str, advice: &str) {
        if kind == self.kind {
            self.add_message(span, kind.describe(subject, advice));
        }
    }

    fn add_message(&mut self, span: Span, message: String) {
        if !self.is_full() && self.found.iter().all(|(_, known)| *known != message) {
            self.found.push((span, message));
        }
    }

    fn is_full(&self) -> bool {
        self.found.len() >= MAX_FINDINGS_PER_DOCUMENT
    }
}

/// Shortens and escapes a user's key for a message.
fn show_key(key: &str) -> String {
    key[..key.floor_char_boundary(MAX_KEY_BYTES)].escape_debug().to_string()
}
