//! Warns about settings, ConfigMaps and fields that Tenon accepts, but that have no effect.
//!
//! Each message contains its advice, because `kubectl` shows no separate help text.

mod config_maps;
mod fields;
mod settings;
#[cfg(test)]
mod tests;

pub use config_maps::{is_for_other_component, is_for_settings};
pub use settings::{is_ignored_setting, is_setting, setting_warning};

use crate::codes;
use crate::load::{Diagnostic, Document, Severity, Span};
use crate::object::Object;

/// The maximum number of warnings for all documents.
const MAX_WARNINGS: usize = 100;
/// The maximum number of warnings for one document. `kubectl` receives them as HTTP headers.
const MAX_WARNINGS_PER_DOCUMENT: usize = 20;
/// The maximum length in bytes of a user's key in a message.
const MAX_KEY_BYTES: usize = 80;

/// Returns a warning for each part of the documents that has no effect.
pub fn check(documents: &[Document]) -> Vec<Diagnostic> {
    documents.iter().flat_map(check_document).take(MAX_WARNINGS).collect()
}

/// Returns a warning for each part of one document that has no effect.
pub fn check_document(document: &Document) -> Vec<Diagnostic> {
    let mut findings = Findings::default();
    let code = match &document.object {
        Object::ConfigMap(map) => {
            config_maps::check(map, &document.root, &mut findings);
            codes::IGNORED_SETTING
        }
        Object::LimitRange(_) => {
            let advice = "the requests and limits of the steps apply as they are";
            findings.add(document.locate("kind"), has_no_effect("LimitRange", advice));
            codes::IGNORED_SETTING
        }
        Object::Secret(secret)
            if secret.r#type == "kubernetes.io/service-account-token"
                && secret.data.is_empty()
                && secret.string_data.is_empty() =>
        {
            let advice = "the Secret gets no token; use `tenon service-accounts connect`";
            let subject = format!("the type {}", secret.r#type);
            findings.add(document.locate("type"), has_no_effect(&subject, advice));
            codes::IGNORED_FIELD
        }
        Object::Secret(_) | Object::ServiceAccount(_) | Object::CustomRun(_) => return Vec::new(),
        object => {
            fields::check(object.kind(), &document.root, &mut findings);
            codes::IGNORED_FIELD
        }
    };
    let to_warning = |(span, message): (Span, String)| Diagnostic {
        severity: Severity::Warning,
        span,
        ..document.diagnostic(code, message, "")
    };
    findings.0.into_iter().map(to_warning).collect()
}

/// The distinct warnings for one document, with their positions.
#[derive(Default)]
struct Findings(Vec<(Span, String)>);

impl Findings {
    fn add(&mut self, span: Span, message: String) {
        if !self.is_full() && self.0.iter().all(|(_, known)| *known != message) {
            self.0.push((span, message));
        }
    }

    fn is_full(&self) -> bool {
        self.0.len() >= MAX_WARNINGS_PER_DOCUMENT
    }
}

fn has_no_effect(subject: &str, advice: &str) -> String {
    format!("{subject} has no effect in Tenon: {advice}")
}

/// Shortens and escapes a user's key for a message.
fn show_key(key: &str) -> String {
    key[..key.floor_char_boundary(MAX_KEY_BYTES)].escape_debug().to_string()
}
