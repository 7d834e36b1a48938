//! Replaces the placeholders `{{ name }}` in files with their values.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;
use tenon_tekton::load::{Diagnostic, Placeholder, Severity, Source, fill_placeholders};

use super::event::{TriggerEvent, TriggerKind};
use super::payload::compute;
use super::values::{PlaceholderValues, check_value};

/// Replaces the placeholders `{{ name }}` in files, and records their names.
pub struct PlaceholderFiller {
    /// The values of the placeholders, by their names.
    pub values: PlaceholderValues,
    /// The Git event that provides the data for expressions in placeholders.
    pub event: TriggerEvent,
    /// Values that the user specified for placeholders. They take precedence over `values`.
    pub given: Vec<(String, String)>,
    /// The names of the placeholders that were replaced.
    pub used: RefCell<BTreeSet<String>>,
    /// The placeholders that were replaced with an empty string because they only apply to another
    /// kind of event.
    pub emptied: RefCell<BTreeSet<String>>,
    /// Errors about values that cannot be inserted safely at the position of their placeholder.
    pub faults: RefCell<Vec<Diagnostic>>,
}

impl PlaceholderFiller {
    /// Creates a `PlaceholderFiller` with these values for the placeholders.
    pub fn new(
        values: PlaceholderValues,
        event: TriggerEvent,
        given: Vec<(String, String)>,
    ) -> PlaceholderFiller {
        PlaceholderFiller {
            values,
            event,
            given,
            used: RefCell::default(),
            emptied: RefCell::default(),
            faults: RefCell::default(),
        }
    }

    /// Returns the file with all placeholders replaced by their values.
    pub fn fill(&self, source: &Source) -> Source {
        let shared = Arc::new(source.clone());
        fill_placeholders(source, &mut |placeholder| {
            let value = self.value(placeholder)?;
            self.used.borrow_mut().insert(placeholder.name.to_owned());
            let Err(error) = check_value(&value, placeholder) else { return Some(value) };
            let name = placeholder.name;
            self.faults.borrow_mut().push(Diagnostic {
                code: "placeholder/code",
                severity: Severity::Error,
                message: format!("the value of {{{{ {name} }}}} {}: {value}", error.effect),
                path: String::new(),
                details: String::new(),
                source: Arc::clone(&shared),
                span: placeholder.place(&source.text),
                help: Some(error.help.replace("NAME", name)),
                related: Vec::new(),
            });
            None
        })
    }

    /// Looks up the value of a placeholder, or returns `None` if it has none.
    ///
    /// User-supplied values also apply to names that a server would normally define in its
    /// settings. They do not apply to text that is probably not meant as a placeholder.
    fn value(&self, placeholder: &Placeholder<'_>) -> Option<String> {
        let name = placeholder.name;
        let is_placeholder = placeholder.is_known() || placeholder.is_bare || placeholder.is_all;
        let given = self.given.iter().rfind(|(given, _)| given == name && is_placeholder);
        let known = given.map(|(_, value)| value).or_else(|| self.values.get(name));
        let value = known.cloned().or_else(|| compute(name, &self.event, &self.values));
        if value.is_none() && belongs_to_other_event(name, self.event.kind) {
            self.emptied.borrow_mut().insert(name.to_owned());
            return Some(String::new());
        }
        value
    }
}

/// Returns whether a placeholder only has a value for a different kind of event. This can happen in
/// runs triggered by both pushes and pull requests.
fn belongs_to_other_event(name: &str, kind: TriggerKind) -> bool {
    let field = name.strip_prefix("body.").and_then(|path| path.split(['.', '[']).next());
    match kind {
        TriggerKind::Push => name == "pull_request_number" || field == Some("pull_request"),
        TriggerKind::PullRequest => {
            matches!(field, Some("ref" | "before" | "after" | "commits" | "head_commit"))
        }
    }
}

/// Generates the YAML for the Secret named by the `{{ git_auth_secret }}` placeholder. The Secret
/// holds the credentials for the repository's Git server, if any.
pub fn access_to_git(name: &str, url: &str, login: Option<(&str, &str)>) -> Source {
    let (mut config, mut credentials, mut token) = (String::new(), String::new(), String::new());
    if let Some((user, password)) = login
        && let Some((scheme, rest)) = url.split_once("://")
    {
        let host = rest.split('/').next().unwrap_or_default();
        let host = host.rsplit('@').next().unwrap_or_default();
        config = format!("[credential \"{scheme}://{host}\"]\n\thelper = store\n");
        credentials =
            format!("{scheme}://{}:{}@{host}\n", percent_encode(user), percent_encode(password));
        password.clone_into(&mut token);
    }
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name},
        "stringData": {".gitconfig": config, ".git-credentials": credentials, "git-provider-token": token},
    });
    Source { name: "<access to git>".to_owned(), text: secret.to_string().into() }
}

/// Percent-encodes a text for use in a URL.
fn percent_encode(text: &str) -> String {
    let byte = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
            char::from(byte).to_string()
        }
        other => format!("%{other:02X}"),
    };
    text.bytes().map(byte).collect()
}
