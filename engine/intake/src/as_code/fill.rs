//! Replaces the placeholders `{{ name }}` in files with their values.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use tenon_cel::LimitExceeded;
use tenon_tekton::budget::ELEMENT_SIZE;
use tenon_tekton::load::{Diagnostic, Placeholder, Severity, Source, fill_placeholders};
use tenon_tekton::substitute::mark_as_literal;

use super::event::{TriggerEvent, TriggerKind};
use super::payload::compute;
use super::values::{PlaceholderValues, check_value};
use crate::codes;

/// Maximum size of all values that are inserted into the files of one run, in bytes.
const MAX_INSERTED_BYTES: usize = 4 << 20;
/// Maximum number of errors about the placeholders of one run.
const MAX_FAULTS: usize = 20;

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
    /// Errors about values that cannot be inserted safely at the position of their placeholder, or
    /// that exceed a limit.
    pub faults: RefCell<Vec<Diagnostic>>,
    /// The values of the expressions that were already evaluated.
    pub computed: RefCell<BTreeMap<String, String>>,
    /// The size of all values so far, in bytes.
    inserted: Cell<usize>,
    /// True if a limit was exceeded. No further placeholder is then replaced.
    has_exceeded_limit: Cell<bool>,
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
            computed: RefCell::default(),
            inserted: Cell::new(0),
            has_exceeded_limit: Cell::new(false),
        }
    }

    /// Returns the file with all placeholders replaced by their values.
    pub fn fill(&self, source: &Source) -> Source {
        let shared = Arc::new(source.clone());
        fill_placeholders(source, &mut |placeholder| {
            if self.has_exceeded_limit.get() {
                return None;
            }
            let name = placeholder.name;
            let report = |code, message, help| {
                let mut faults = self.faults.borrow_mut();
                if faults.len() < MAX_FAULTS {
                    faults.push(Diagnostic {
                        code,
                        severity: Severity::Error,
                        message,
                        path: String::new(),
                        details: String::new(),
                        source: Arc::clone(&shared),
                        span: placeholder.place(&source.text),
                        help: Some(help),
                        related: Vec::new(),
                        missing: None,
                    });
                }
                None
            };
            let exceed = |limit: String| {
                self.has_exceeded_limit.set(true);
                let help = "use fewer or simpler placeholders, or compute the value in a step";
                report(
                    codes::TOO_LARGE_EXPANSION,
                    format!("cannot replace this placeholder: {limit}"),
                    help.to_owned(),
                )
            };
            let value = match self.value(placeholder) {
                Ok(value) => value?,
                Err(limit) => return exceed(limit.to_string()),
            };
            if !self.reserve(&value, placeholder) {
                let limit = MAX_INSERTED_BYTES >> 20;
                return exceed(format!(
                    "the values of all placeholders exceed the size limit of {limit} MiB"
                ));
            }
            self.used.borrow_mut().insert(name.to_owned());
            let Err(error) = check_value(&value, placeholder) else {
                let is_of_event = self.computed.borrow().contains_key(name)
                    || placeholder.is_known() && self.given.iter().all(|(given, _)| given != name);
                return Some(if is_of_event { mark_as_literal(&value) } else { value });
            };
            let message = format!("the value of {{{{ {name} }}}} {}: {value}", error.effect);
            report(codes::PLACEHOLDER_CODE, message, error.help.replace("NAME", name))
        })
    }

    /// Counts a value, and returns whether all values together are within the limit.
    fn reserve(&self, value: &str, placeholder: &Placeholder<'_>) -> bool {
        // In a block scalar, each line of the value is indented.
        let indentation =
            value.matches('\n').count().saturating_mul(placeholder.node.span.column as usize);
        let size = (ELEMENT_SIZE + value.len()).saturating_add(indentation);
        self.inserted.set(self.inserted.get().saturating_add(size));
        self.inserted.get() <= MAX_INSERTED_BYTES
    }

    /// Evaluates the expression of a placeholder, unless it was evaluated before.
    fn compute_once(&self, name: &str) -> Result<Option<String>, LimitExceeded> {
        let mut computed = self.computed.borrow_mut();
        if !computed.contains_key(name)
            && let Some(value) = compute(name, &self.event, &self.values)?
        {
            computed.insert(name.to_owned(), value);
        }
        Ok(computed.get(name).cloned())
    }

    /// Looks up the value of a placeholder, or returns `None` if it has none.
    ///
    /// User-supplied values also apply to names that a server would normally define in its
    /// settings. They do not apply to text that is probably not meant as a placeholder.
    fn value(&self, placeholder: &Placeholder<'_>) -> Result<Option<String>, LimitExceeded> {
        let name = placeholder.name;
        let is_placeholder = placeholder.is_known() || placeholder.is_bare || placeholder.is_all;
        let given = self.given.iter().rfind(|(given, _)| given == name && is_placeholder);
        let known = given.map(|(_, value)| value).or_else(|| self.values.get(name));
        let value = match known {
            Some(value) => Some(value.clone()),
            None => self.compute_once(name)?,
        };
        if value.is_none() && belongs_to_other_event(name, self.event.kind) {
            self.emptied.borrow_mut().insert(name.to_owned());
            return Ok(Some(String::new()));
        }
        Ok(value)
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
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}
