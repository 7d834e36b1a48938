//! Reads the Secrets of a stored run again.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tenon_input::pipelines_as_code;
use tenon_input::secrets::is_secret_flag;
use tenon_intake as intake;
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::k8s::Secret;
use tenon_tekton::object::Object;

use crate::run_request::create_change_request;

/// Loads the Secrets of a stored run again, because their values are never stored. Reads them from
/// `files`, or from the original files if `files` is empty. For `inherited`, see
/// [`create_change_request`].
pub fn load_secrets(
    known: &BTreeMap<String, String>,
    files: &[PathBuf],
    inherited: &[PathBuf],
) -> Result<BTreeMap<String, Secret>, Failure> {
    match known.is_empty() {
        true => Ok(BTreeMap::new()),
        false => find_secrets(known, create_change_request(files, &[], inherited)?)
            .map(|(values, _)| values),
    }
}

/// The Secrets of a run by their names, and the name of the file that contains each Secret.
type LoadedSecrets = (BTreeMap<String, Secret>, BTreeMap<String, String>);

/// Loads the Secrets of a stored run from the original files. If the user has given other files,
/// loads all Secrets from these instead.
pub fn find_secrets(
    known: &BTreeMap<String, String>,
    mut asked: intake::RunRequest,
) -> Result<LoadedSecrets, Failure> {
    let is_named = !asked.sources.is_empty();
    let paths = known.values().map(PathBuf::from);
    let mut paths: Vec<_> = paths.filter(|path| path.is_absolute() && path.is_file()).collect();
    paths.dedup();
    if !is_named && !paths.is_empty() {
        paths
            .iter()
            .try_for_each(|path| tenon_input::stored_paths::check_stored_path(path, "-f"))?;
        asked.sources = tenon_input::read_sources(&paths)?;
    }
    let given = tenon_input::secrets::find_secrets(&asked);
    let is_left = |name: &String| !is_named || !given.contains_key(name);
    for (_, flag) in known.iter().filter(|(name, from)| is_secret_flag(from) && is_left(name)) {
        asked.sources = tenon_input::secrets::add_stored_secrets(asked.sources, flag)?;
    }
    if known.contains_key(pipelines_as_code::NO_CREDENTIALS_SECRET) {
        asked.sources.push(pipelines_as_code::no_credentials_secret());
    }
    let mut files = tenon_input::secrets::find_secrets(&asked);
    files.retain(|name, _| is_named || known.contains_key(name));
    let bundle = intake::check(&asked.sources, &asked.flags).bundle;
    let value = |name: &String| match &bundle.find("Secret", name)?.object {
        Object::Secret(secret) => Some((name.clone(), (**secret).clone())),
        _ => None,
    };
    let secrets: BTreeMap<_, _> = files.keys().filter_map(value).collect();
    let Some((name, file)) = known.iter().find(|(name, _)| !secrets.contains_key(*name)) else {
        return Ok((secrets, files));
    };
    let place = match (is_named, file.as_str()) {
        (false, "<stdin>") => "this one was read from stdin".to_owned(),
        (false, tenon_input::secrets::REFERENCED_FILE) => {
            "this one came from a referenced file".to_owned()
        }
        (false, file) => format!("it is no longer in {file}"),
        (true, _) => "the given files do not contain it".to_owned(),
    };
    let message = format!("Secret \"{name}\": values of Secrets are not stored, and {place}");
    Err(Failure::new(Exit::Usage, message).hint("select the file that contains it with -f PATH"))
}
