//! Finds the requests that a script sends with curl or wget.

use std::collections::BTreeMap;

use crate::shell::{ShellCommand, Word};

/// Parts of the names of headers whose values must not be printed.
const SECRET_HEADERS: [&str; 7] =
    ["auth", "cookie", "key", "password", "secret", "signature", "token"];

pub const COMPUTED_VALUES_NOTE: &str = "The job computes the values that start with $. A schedule \
    always sends the same text, so replace them, or compute them in the Pipeline.";

pub struct HttpRequest {
    /// The host names of all arguments that could be the URL.
    pub hosts: Vec<String>,
    /// The body on a single line, or the placeholder `JSON`.
    pub body: String,
    pub headers: Vec<String>,
    /// Sentences about the parts of the request that could not be derived.
    pub notes: Vec<String>,
}

/// The meaning of an option's value.
enum Role {
    Header,
    /// The body, or `@FILE`.
    Data,
    Body,
    BodyFile,
    Url,
    Other,
}

/// Returns the meaning of an option's value, or `None` if it takes no value or is unknown.
fn role(program: &str, flag: &str) -> Option<Role> {
    Some(match (program, flag) {
        (_, "--header") | ("curl", "-H") => Role::Header,
        ("curl", "-d" | "--data" | "--data-ascii" | "--data-binary" | "--json") => Role::Data,
        (_, "--data-raw" | "--post-data" | "--body-data") => Role::Body,
        (_, "--post-file" | "--body-file") => Role::BodyFile,
        ("curl", "--url") => Role::Url,
        ("curl", "-X" | "-o" | "-u" | "-m" | "-A" | "-w" | "-x") | ("wget", "-O") => Role::Other,
        _ => return None,
    })
}

/// Splits an argument into a known option and the value that is attached to it.
fn split_option<'a>(program: &str, word: &'a str) -> Option<(Role, Option<&'a str>)> {
    if word.starts_with("--") {
        let (flag, value) = word.split_once('=').map_or((word, None), |(f, v)| (f, Some(v)));
        return Some((role(program, flag)?, value));
    }
    // Short options can be combined, as in `-sSd`.
    let letters = word.strip_prefix('-')?;
    letters.char_indices().find_map(|(index, letter)| {
        let value = &letters[index + letter.len_utf8()..];
        Some((role(program, &format!("-{letter}"))?, Some(value).filter(|value| !value.is_empty())))
    })
}

pub fn find(commands: &[ShellCommand]) -> Vec<HttpRequest> {
    // The files that the script has written. A request takes its file, so that the size of the
    // report stays proportional to that of the script.
    let mut files = BTreeMap::new();
    let mut requests = Vec::new();
    for command in commands {
        if matches!(command.program(), "curl" | "wget") {
            requests.push(parse(command, &mut files));
        }
        if let Some(file) = &command.output_file {
            files.insert(file.as_str(), command.output());
        }
    }
    requests
}

fn parse(command: &ShellCommand, files: &mut BTreeMap<&str, Option<Word>>) -> HttpRequest {
    let (mut hosts, mut headers, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    let mut body = Some(Word::known("{}"));
    let mut is_complete = true;
    let mut words = command.words.iter().skip(1);
    while let Some(word) = words.next() {
        let (role, value) = match split_option(command.program(), &word.text) {
            Some((role, Some(text))) => (role, Word { text: text.to_owned(), ..*word }),
            Some((role, None)) => (role, words.next().cloned().unwrap_or_default()),
            None => (Role::Url, word.clone()),
        };
        let mut read = |file: &str| match file {
            "-" | "/dev/stdin" => command.input.clone(),
            _ => files.remove(file).flatten(),
        };
        match role {
            Role::Data => body = value.text.strip_prefix('@').map_or(Some(value.clone()), read),
            Role::BodyFile => body = read(&value.text),
            Role::Body => body = Some(value),
            Role::Url => hosts.push(host(&value.text).to_owned()),
            Role::Header => {
                let name = value.text.split(':').next().unwrap_or_default();
                let lower = name.to_ascii_lowercase();
                if lower != "x-event-key" && SECRET_HEADERS.iter().any(|part| lower.contains(part))
                {
                    notes.push(format!(
                        "The command omits the header {name}, which can be a secret."
                    ));
                } else if lower != "content-type" {
                    is_complete &= !value.is_computed;
                    headers.push(value.text);
                }
            }
            Role::Other => {}
        }
    }
    match &body {
        Some(body) => is_complete &= !body.is_computed,
        None => {
            notes.push("The body comes from a file or a program. Write it for JSON.".to_owned());
        }
    }
    if !is_complete {
        notes.push(COMPUTED_VALUES_NOTE.to_owned());
    }
    if command.is_conditional {
        let note = "The job sends the request in a condition or a loop. A schedule always sends it \
                    once.";
        notes.push(note.to_owned());
    }
    let body = body.map_or_else(|| "JSON".to_owned(), |body| compact_json(&body.text));
    HttpRequest { hosts, body, headers, notes }
}

fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?']).next().unwrap_or(rest);
    let address = authority.rsplit('@').next().unwrap_or(authority);
    address.split(':').next().unwrap_or(address)
}

/// Removes the line breaks and the indentation from JSON, which can contain variables.
fn compact_json(text: &str) -> String {
    text.lines().map(|line| line.trim().replace('\t', " ")).collect()
}
