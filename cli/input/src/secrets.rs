//! The flag `--secret`, which creates Secrets from environment variables and files.
//!
//! Each of these Secrets is added like a pipeline file, whose name is the flag itself, such as
//! `--secret deploy=TOKEN`. A run is stored with this name but without the value, so that `tenon
//! runs rerun` can read the value again.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tenon_intake::{self as intake, RunRequest};
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Document, Source, load, remove_objects};
use tenon_tekton::names::is_subdomain;

use crate::stored_paths::{check_stored_path, path_to_store};
use crate::text_file::{MAX_INPUT_BYTES, read_limited};

/// The prefix of the synthetic file names given to Secrets created with `--secret`.
const FLAG_PREFIX: &str = "--secret ";
/// The text between two flags in a synthetic file name.
const SEPARATOR: &str = " --secret ";

/// A key of a Secret, and the environment variable or file that contains its value.
struct SecretKey<'t> {
    name: &'t str,
    key: &'t str,
    from: ValueSource<'t>,
}

enum ValueSource<'t> {
    Variable(&'t str),
    File(&'t str),
}

/// Adds the Secrets from `--secret` to the pipeline files.
pub fn add_secrets(sources: Vec<Source>, flags: &[String]) -> Result<Vec<Source>, Failure> {
    let flags = flags.iter().map(String::as_str);
    Ok(replace_secrets(sources, create_secrets(flags, read_environment)?))
}

/// Returns the paths of the files that `--secret` names.
pub fn secret_files(flags: &[String]) -> impl Iterator<Item = &str> {
    flags.iter().filter_map(|flag| match parse_flag(flag).ok()?.from {
        ValueSource::File(path) => Some(path),
        ValueSource::Variable(_) => None,
    })
}

/// Adds the Secrets from `--secret` to the pipeline files. They replace Secrets with the same names
/// in these files, which are often only placeholders.
fn replace_secrets(sources: Vec<Source>, secrets: Vec<Source>) -> Vec<Source> {
    if secrets.is_empty() {
        return sources;
    }
    let read = |sources: &[Source]| load(sources, &FeatureFlags::default()).bundle;
    let (of_files, given) = (read(&sources), read(&secrets));
    let replaced = |document: &&Document| given.find("Secret", document.name()).is_some();
    let replaced: Vec<&Document> = of_files.of_kind("Secret").filter(replaced).collect();
    let rest = sources.iter().map(|source| {
        let places = replaced.iter().filter(|document| *document.source == *source);
        remove_objects(source, &places.map(|document| document.root.span).collect::<Vec<_>>())
    });
    rest.chain(secrets).collect()
}

/// Returns whether `source` names a synthetic file generated from `--secret` flags.
pub fn is_secret_flag(source: &str) -> bool {
    source.starts_with(FLAG_PREFIX)
}

/// Returns the files with the values of a Secret. `location` is a path, or the name of a synthetic file.
pub fn files_of_location(location: &str) -> Vec<PathBuf> {
    let Some(flags) = location.strip_prefix(FLAG_PREFIX) else { return vec![location.into()] };
    let flags: Vec<String> = flags.split(SEPARATOR).map(str::to_owned).collect();
    secret_files(&flags).map(PathBuf::from).collect()
}

/// Recreates an earlier run's Secrets from its stored `--secret` flags and adds them to `sources`.
/// Secret values are never stored, so they are read again.
pub fn add_stored_secrets(sources: Vec<Source>, source: &str) -> Result<Vec<Source>, Failure> {
    let flags =
        source.strip_prefix(FLAG_PREFIX).into_iter().flat_map(|flags| flags.split(SEPARATOR));
    for flag in flags.clone() {
        if let ValueSource::File(path) = parse_flag(flag)?.from {
            check_stored_path(Path::new(path), "--secret")?;
        }
    }
    Ok(replace_secrets(sources, create_secrets(flags, read_environment)?))
}

fn read_environment(variable: &str) -> Option<OsString> {
    std::env::var_os(variable)
}

fn create_secrets<'t>(
    flags: impl Iterator<Item = &'t str>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<Vec<Source>, Failure> {
    let mut secrets: BTreeMap<&str, (Vec<String>, BTreeMap<&str, String>)> = BTreeMap::new();
    for flag in flags {
        let SecretKey { name, key, from } = parse_flag(flag)?;
        let shown = format!("{FLAG_PREFIX}{name}:{key}");
        let (value, from) = match from {
            ValueSource::Variable(wanted) => {
                (read_variable(&shown, wanted, &variable)?, wanted.to_owned())
            }
            ValueSource::File(path) => {
                let path = &*crate::expand_home(path);
                let file = crate::open_selected(Path::new(path));
                let value = file.and_then(|file| read_limited(file, MAX_INPUT_BYTES));
                let value = value.map_err(|error| {
                    Failure::new(Exit::Usage, format!("{shown}: cannot read {path}: {error}"))
                })?;
                // The path is absolute because `tenon runs rerun` may start in another directory.
                let path = path_to_store(Path::new(path)).display().to_string();
                if path.contains(SEPARATOR) {
                    let message = format!("{shown}: the path {path:?} contains {SEPARATOR:?}");
                    return Err(
                        Failure::new(Exit::Usage, message).hint("rename the file or directory")
                    );
                }
                (value, format!("@{path}"))
            }
        };
        let (flags, data) = secrets.entry(name).or_default();
        if data.insert(key, STANDARD.encode(value)).is_some() {
            return Err(Failure::new(Exit::Usage, format!("{shown} is set twice")));
        }
        flags.push(format!("{shown}={from}"));
    }
    let document = |(name, (flags, data)): (&str, (Vec<String>, BTreeMap<&str, String>))| {
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": name},
            "data": data,
        });
        Source { name: flags.join(" "), text: secret.to_string().into() }
    };
    Ok(secrets.into_iter().map(document).collect())
}

fn parse_flag(flag: &str) -> Result<SecretKey<'_>, Failure> {
    let wrong = |message: String| {
        Failure::new(Exit::Usage, message)
            .hint("for example --secret deploy=TOKEN, --secret deploy:password=TOKEN or --secret kube=@config.yaml")
    };
    // The text after `=` may be the secret value, typed by mistake. The message must not repeat it.
    let Some((secret, from)) = flag.split_once('=').filter(|(_, from)| !from.is_empty()) else {
        return Err(wrong("--secret: not of the form NAME=VARIABLE".to_owned()));
    };
    let (name, key) = match secret.split_once(':') {
        Some((name, key)) => (name, Some(key)),
        None => (secret, None),
    };
    let (from, default) = match from.strip_prefix('@') {
        Some(path) => {
            let file = Path::new(path).file_name().and_then(|name| name.to_str());
            (ValueSource::File(path), file.unwrap_or_default())
        }
        None => (ValueSource::Variable(from), from),
    };
    let key = key.unwrap_or(default);
    if !is_subdomain(name) {
        return Err(wrong(format!("--secret {name}: {name:?} is not a valid name for a Secret")));
    }
    let is_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if key.is_empty() || !key.chars().all(is_key) {
        return Err(wrong(format!(
            "--secret {name}: a key may only contain letters, digits, '-', '_' and '.'; set one with --secret {name}:KEY=VARIABLE"
        )));
    }
    Ok(SecretKey { name, key, from })
}

fn read_variable(
    shown: &str,
    name: &str,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<Vec<u8>, Failure> {
    if let Some(value) = variable(name) {
        return Ok(value.into_vec());
    }
    let is_usual = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    let secret = shown.rsplit_once(':').map_or(shown, |(secret, _)| secret);
    Err(match name.chars().all(is_usual) {
        true => Failure::new(Exit::Usage, format!("{secret}: the variable {name} is not set"))
            .hint(format!("export {name}, or name a file: {secret}=@FILE")),
        false => Failure::new(
            Exit::Usage,
            format!("{secret}: there is no environment variable of that name"),
        )
        .hint("write the name of an environment variable after the =, not the secret value"),
    })
}

/// The stored location of a Secret whose file was not selected by the user, but by a reference.
pub const REFERENCED_FILE: &str = "<referenced file>";

/// Returns the names of all Secrets in the pipeline files, and for each one the file that contains
/// it.
pub fn find_secrets(request: &RunRequest) -> BTreeMap<String, String> {
    locate_secrets(request, |_| true)
}

/// Like [`find_secrets`], but only names the files that `is_selected` accepts. Secrets from other
/// files get the location [`REFERENCED_FILE`].
///
/// A rerun reads its Secrets from these locations. An annotation can give a referenced file any name,
/// so it could otherwise make a rerun read any file of the machine.
pub fn locate_secrets(
    request: &RunRequest,
    is_selected: impl Fn(&str) -> bool,
) -> BTreeMap<String, String> {
    let bundle = intake::check(&request.sources, &request.flags).bundle;
    let location = |document: &Document| match document.source.name.as_str() {
        name if !is_selected(name) => REFERENCED_FILE.to_owned(),
        name if name == "<stdin>" || is_secret_flag(name) => name.to_owned(),
        name => path_to_store(Path::new(name)).display().to_string(),
    };
    bundle.of_kind("Secret").map(|it| (it.name().to_owned(), location(it))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(flags: &[&str]) -> Result<Vec<Source>, Failure> {
        create_secrets(flags.iter().copied(), |name| (name == "TOKEN").then(|| "hunter2".into()))
    }

    #[test]
    fn keys_of_the_same_secret_become_one_document() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"\xff\n").unwrap();
        let config = format!("deploy:config=@{}", file.path().display());
        let sources = create(&["deploy=TOKEN", &config, "other:pass.word=TOKEN"]).unwrap();
        assert_eq!(sources.len(), 2);
        let deploy: serde_json::Value = serde_json::from_str(&sources[0].text).unwrap();
        assert_eq!(deploy["metadata"]["name"], "deploy");
        assert_eq!(deploy["data"], json!({"TOKEN": "aHVudGVyMg==", "config": "/wo="}));
        assert_eq!(sources[1].name, "--secret other:pass.word=TOKEN");
        // The name of a source contains everything that is needed to create it again.
        let flags = sources[0].name.strip_prefix(FLAG_PREFIX).unwrap().split(SEPARATOR);
        assert_eq!(create(&flags.collect::<Vec<_>>()).unwrap()[0], sources[0]);
    }

    #[test]
    fn errors_never_repeat_a_possible_secret_value() {
        for flag in
            ["deploy=ghp_x1Y2", "deploy:key=ghp_x1Y2", "ghp_x1Y2", "deploy=", "Deploy=TOKEN"]
        {
            let failure = create(&[flag]).unwrap_err();
            assert_eq!(failure.exit, Exit::Usage, "{flag}");
            assert!(!failure.message.contains("ghp_"), "{}", failure.message);
        }
        let unset = create(&["deploy=OTHER_TOKEN"]).unwrap_err().message;
        assert_eq!(unset, "--secret deploy: the variable OTHER_TOKEN is not set");
        assert!(create(&["deploy=TOKEN", "deploy=TOKEN"]).is_err());
        assert!(create(&["deploy=@/no/such/file"]).unwrap_err().message.contains("/no/such/file"));
    }
}
