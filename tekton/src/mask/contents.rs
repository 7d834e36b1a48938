//! Decides which parts of a Secret's value are secret.
//!
//! Many values are files, such as a kubeconfig, `settings.xml`, `.npmrc` or Docker's `config.json`.
//! Each value inside such a file is masked separately. Text that all files of this type contain,
//! such as keys, brackets and `apiVersion: v1`, is not masked.

use std::borrow::Cow;
use std::collections::BTreeSet;

use percent_encoding::percent_decode_str;
use quick_xml::Reader;
use quick_xml::events::Event;

use super::Batch;
use super::match_scope::{MIN_LENGTH, MatchScope};
use crate::load::{Node, Value, parse_written_values};
use crate::secrets::decode_base64;

/// Maximum number of bytes of a key that are read. The key of a list is read again for each item.
const MAX_KEY_LENGTH: usize = 256;
/// Maximum nesting depth of files inside a secret value, such as a base64 text in a JSON file.
/// Deeper files are not searched for secrets.
const MAX_NESTED_FILES: usize = 4;
/// Keys whose values describe the format of a file, such as `apiVersion`. These values are not
/// secret, and are not masked. The keys are in lower case here.
const FORMAT_KEYS: [&str; 7] =
    ["apiversion", "kind", "$schema", "encoding", "version", "type", "xmlns"];
/// Parts of key names that indicate a secret value, such as `token`. These values are masked even
/// if they are short.
const CREDENTIAL_KEY_PARTS: [&str; 7] = ["pass", "pwd", "secret", "token", "key", "auth", "cred"];

/// Extracts the strings to mask from a secret value: the whole value and, if it is a file, the
/// secrets inside it. Calls `add` with each string, its match scope and its batch.
pub(super) fn secret_texts(value: &[u8], add: &mut dyn FnMut(&[u8], MatchScope, Batch)) {
    let trimmed = value.trim_ascii();
    if trimmed.contains(&b'\n') {
        add(trimmed, MatchScope::Anywhere, Batch::First);
    } else if let Some(scope) = MatchScope::for_text(trimmed) {
        add(trimmed, scope, Batch::First);
    }
    let Ok(text) = std::str::from_utf8(trimmed) else { return };
    let mut collector = SecretCollector {
        add,
        batch: Batch::First,
        uncommented: Vec::new(),
        depth: 0,
        searched: BTreeSet::new(),
    };
    collector.search_text("", text);
    collector.batch = Batch::Second;
    while let Some((depth, key, value)) = collector.uncommented.pop() {
        collector.depth = depth;
        collector.add_value(&key, &value);
    }
}

struct SecretCollector<'a> {
    add: &'a mut dyn FnMut(&[u8], MatchScope, Batch),
    batch: Batch,
    /// The depth, key and value of each setting without its comment. They are searched last, so that
    /// they cannot change the first batch.
    uncommented: Vec<(usize, String, String)>,
    depth: usize,
    /// The values that were already searched, with their depth. Repetitions in nested files would
    /// otherwise multiply.
    searched: BTreeSet<(usize, KeyKind, String)>,
}

/// What a key says about its value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyKind {
    Format,
    Credential,
    Other,
}

impl KeyKind {
    fn of(key: &str) -> KeyKind {
        let key = key[..key.floor_char_boundary(MAX_KEY_LENGTH)].to_ascii_lowercase();
        let space = key.split(':').next().unwrap_or_default();
        if FORMAT_KEYS.contains(&space) || space == "xsi" {
            KeyKind::Format
        } else if CREDENTIAL_KEY_PARTS.iter().any(|part| key.contains(part)) {
            KeyKind::Credential
        } else {
            KeyKind::Other
        }
    }
}

impl SecretCollector<'_> {
    /// Finds the secrets inside a text, which can be the content of a file. `key` is the name of
    /// the setting that contains the text.
    fn search_text(&mut self, key: &str, text: &str) {
        if self.depth == MAX_NESTED_FILES {
            return;
        }
        self.depth += 1;
        if let Some(json) = parse_json(text) {
            self.add_json("", &json);
        } else if self.add_xml(text) || self.add_yaml(text) {
            // The functions above have already processed each value.
        } else if text.contains('\n') {
            text.lines().for_each(|line| self.add_line(line.trim()));
        } else {
            self.add_settings_line(text);
            self.add_embedded_passwords(key, text);
        }
        self.depth -= 1;
    }

    /// Adds a value from a configuration file to the strings to mask, unless it is unlikely to be
    /// secret.
    fn add_value(&mut self, key: &str, text: &str) {
        let (kind, text) = (KeyKind::of(key), text.trim());
        if kind == KeyKind::Format
            || text.len() < MIN_LENGTH
            || !self.searched.insert((self.depth, kind, text.to_owned()))
        {
            return;
        }
        if !text.contains('\n') {
            match MatchScope::for_text(text.as_bytes()) {
                Some(MatchScope::WholeWord) if kind != KeyKind::Credential => return,
                Some(scope) => (self.add)(text.as_bytes(), scope, self.batch),
                None => return,
            }
        }
        self.search_text(key, text);
    }

    /// Finds passwords inside the value of a setting: in a URL, after a user name and a colon, or
    /// in base64.
    fn add_embedded_passwords(&mut self, key: &str, text: &str) {
        if let Some((_, rest)) = text.split_once("://") {
            let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
            if let Some((user, _)) = host.rsplit_once('@') {
                let secret = user.split_once(':').map_or(user, |(_, password)| password);
                self.add_value("password", secret);
                self.add_value("password", &percent_decode_str(secret).decode_utf8_lossy());
            }
        } else if let Some((user, password)) = text.split_once(':')
            && !text.contains(char::is_whitespace)
            && !user.is_empty()
            && !user.contains('/')
        {
            self.add_value(key, password);
        }
        let is_text =
            |text: &String| !text.chars().any(|it| it.is_control() && !it.is_whitespace());
        if text.len() >= 2 * MIN_LENGTH
            && let Ok(decoded) = decode_base64(text)
            && let Some(decoded) = String::from_utf8(decoded).ok().filter(is_text)
        {
            self.add_value("password", &decoded);
        }
    }

    /// Finds the secrets in one line of a text file. A line that is not a setting, such as part of
    /// a private key, is treated as secret in its entirety.
    fn add_line(&mut self, line: &str) {
        // Without the space after it, `#` can be the first character of a password, and `//` can be
        // part of a key.
        let is_comment = ["# ", "; ", "// ", "#!", "-----"].iter().any(|it| line.starts_with(it));
        let is_section = line.starts_with('[') && line.ends_with(']');
        if is_section || is_comment || self.add_settings_line(line) {
            return;
        }
        if MatchScope::for_text(line.as_bytes()) == Some(MatchScope::Anywhere) {
            (self.add)(line.as_bytes(), MatchScope::Anywhere, self.batch);
        }
        self.add_embedded_passwords("", line);
    }

    /// Finds the secrets in a line such as `key = value`, `key: value`, `a=1;b=2` or
    /// `machine example.com login me`. Returns false if the line has another format.
    fn add_settings_line(&mut self, line: &str) -> bool {
        self.add_without_comment(line);
        let settings: Option<Vec<_>> =
            line.split(';').filter(|part| !part.trim().is_empty()).map(parse_setting).collect();
        match settings.or_else(|| Some(vec![parse_setting(line)?])) {
            Some(settings) => {
                settings.into_iter().for_each(|(key, value)| self.add_value(key, value));
                true
            }
            None if ["machine ", "login ", "password "].iter().any(|it| line.starts_with(it)) => {
                let words: Vec<&str> = line.split_whitespace().collect();
                words.windows(2).for_each(|pair| self.add_value(pair[0], pair[1]));
                true
            }
            None => false,
        }
    }

    /// Adds the value of a line such as `key = "value" # comment`. Programs disagree on where a
    /// comment starts, so this adds each reading.
    fn add_without_comment(&mut self, line: &str) {
        let setting = split_setting(line);
        let (key, value) = setting.unwrap_or(("", line));
        let mut add =
            |text: &str| self.uncommented.push((self.depth, key.to_owned(), text.to_owned()));
        if let Some(quoted) = quoted_start(value) {
            return add(quoted);
        }
        let markers = [" #", "\t#", " ;", "\t;", " //", "\t//"];
        let after_space = markers.into_iter().filter_map(|marker| value.find(marker)).min();
        for end in after_space.into_iter().chain(setting.and_then(|_| value.find('#'))) {
            add(&value[..end]);
        }
    }

    fn add_json(&mut self, key: &str, value: &serde_json::Value) {
        match value {
            serde_json::Value::String(text) => self.add_value(key, text),
            serde_json::Value::Number(number) => self.add_value(key, &number.to_string()),
            serde_json::Value::Array(items) => {
                items.iter().for_each(|item| self.add_json(key, item));
            }
            serde_json::Value::Object(entries) => {
                entries.iter().for_each(|(key, value)| self.add_json(key, value));
            }
            serde_json::Value::Null | serde_json::Value::Bool(_) => {}
        }
    }

    /// Finds the secrets in a YAML file. Returns false if the text is not YAML or contains no
    /// collection.
    fn add_yaml(&mut self, text: &str) -> bool {
        if !text.contains('\n') {
            return false;
        }
        let roots = parse_written_values(text).unwrap_or_default();
        let has_values = |root: &Node| root.as_map().is_some() || root.as_seq().is_some();
        if !roots.iter().any(has_values) {
            return false;
        }
        let mut visited = BTreeSet::new();
        roots.iter().for_each(|root| self.add_yaml_node(text, "", root, &mut visited));
        true
    }

    /// `visited` contains the positions of the scalars so far, which their aliases share.
    fn add_yaml_node(
        &mut self,
        text: &str,
        key: &str,
        node: &Node,
        visited: &mut BTreeSet<(u32, u32, KeyKind)>,
    ) {
        // The original text of numbers and escaped strings is secret too.
        let written = || {
            let written = text.get(node.span.start as usize..node.span.end as usize);
            written.unwrap_or_default().trim_matches(['"', '\''])
        };
        match &node.value {
            Value::Seq(items) => {
                items.iter().for_each(|item| self.add_yaml_node(text, key, item, visited));
            }
            Value::Map(entries) => {
                entries
                    .iter()
                    .for_each(|entry| self.add_yaml_node(text, &entry.key, &entry.value, visited));
            }
            _ if !visited.insert((node.span.start, node.span.end, KeyKind::of(key))) => {}
            Value::String(value) => {
                let written = written();
                self.add_value(key, value);
                if **value != *written && !written.contains('\n') {
                    self.add_value(key, written);
                }
            }
            Value::Int(_) | Value::Uint(_) | Value::Float(_) => self.add_value(key, written()),
            Value::Null | Value::Bool(_) => {}
        }
    }

    /// Finds the secrets in an XML file. Returns false if the text is not XML.
    fn add_xml(&mut self, text: &str) -> bool {
        if !text.starts_with('<') {
            return false;
        }
        let mut found = Vec::new();
        let mut names = Vec::new();
        let mut content = String::new();
        let mut reader = Reader::from_str(text);
        loop {
            match reader.read_event() {
                Ok(Event::Start(tag)) => {
                    found.extend(attributes(&tag));
                    names.push(tag.local_name().as_ref().to_owned());
                    content.clear();
                }
                Ok(Event::Empty(tag)) => found.extend(attributes(&tag)),
                Ok(Event::Text(part)) => content.push_str(&part),
                Ok(Event::CData(part)) => {
                    content.push_str(&quick_xml::escape::escape(&*part));
                }
                Ok(Event::GeneralRef(name)) => {
                    content.push_str(&format!("&{};", &*name));
                }
                Ok(Event::End(_)) => {
                    found.push((names.pop().unwrap_or_default(), unescape(&content)));
                    content.clear();
                }
                Ok(Event::Eof) => break,
                Ok(_) => {}
                Err(_) => return false,
            }
        }
        found.iter().for_each(|(key, value)| self.add_value(key, value));
        !found.is_empty()
    }
}

fn parse_json(text: &str) -> Option<serde_json::Value> {
    let value = serde_json::from_str(text).ok()?;
    matches!(value, serde_json::Value::Object(_) | serde_json::Value::Array(_)).then_some(value)
}

/// Splits a setting such as `key = "value"` into its key and its value without quotes.
fn parse_setting(line: &str) -> Option<(&str, &str)> {
    split_setting(line).map(|(key, value)| (key, value.trim_matches(['"', '\''])))
}

/// If a text starts with a quoted string, returns the content of this string.
fn quoted_start(text: &str) -> Option<&str> {
    let quote = text.chars().next().filter(|first| "\"'`".contains(*first))?;
    let rest = &text[1..];
    let mut is_escaped = false;
    let (end, _) = rest.char_indices().find(|&(_, next)| {
        let is_end = next == quote && !is_escaped;
        is_escaped = next == '\\' && quote == '"' && !is_escaped;
        is_end
    })?;
    Some(&rest[..end])
}

/// Splits a setting into its key and the rest of the line.
fn split_setting(line: &str) -> Option<(&str, &str)> {
    let line = line.trim();
    let line = line.strip_prefix("export ").unwrap_or(line);
    let at = [line.find('='), line.find(": ")].into_iter().flatten().min()?;
    let (key, value) = (line[..at].trim(), line[at + 1..].trim());
    // A `=` at the end of a line is base64 padding.
    let is_setting = !key.is_empty() && !value.trim_matches('=').is_empty() && key.len() <= 100;
    is_setting.then_some((key, value))
}

fn attributes(tag: &quick_xml::events::BytesStart<'_>) -> Vec<(String, String)> {
    let attributes = tag.html_attributes().flatten();
    let one = |attribute: quick_xml::events::attributes::Attribute<'_>| {
        let name = attribute.key.as_ref().to_owned();
        (name, unescape(&attribute.value))
    };
    attributes.map(one).collect()
}

fn unescape(text: &str) -> String {
    quick_xml::escape::unescape(text).unwrap_or(Cow::Borrowed(text)).into_owned()
}
