//! Fetches Tasks from Artifact Hub that pipeline files use but do not contain. Many public
//! pipelines expect that their cluster has the Tasks of the Tekton catalog, such as `git-clone`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tenon_intake::did_you_mean;
use tenon_process::confirmation::confirm;
use tenon_process::exit::Failure;
use tenon_process::terminal;
use tenon_resolve::Reference;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Bundle, Document, Source, load, replace_cluster_tasks};
use tenon_tekton::references::referenced_objects;

use super::{FetchOptions, fetch_texts};

/// Asks the user whether to download the Tasks that are missing from the pipeline files. Returns
/// `false` without asking if none are missing or there is no terminal. `pipeline` and `task` are the
/// names that the user has selected.
pub fn offer_missing_tasks<'s>(
    resolvers: &FetchOptions,
    pipeline: Option<&str>,
    task: Option<&str>,
    flags: &FeatureFlags,
    groups: impl Iterator<Item = &'s [Source]>,
) -> bool {
    if resolvers.offline || !terminal::can_ask() {
        return false;
    }
    let mut missing = BTreeSet::new();
    for sources in groups {
        let sources: Vec<Source> = sources.iter().map(replace_cluster_tasks).collect();
        let bundle = load(&sources, flags).bundle;
        let is_selected = |document: &&Document| pipeline.is_none_or(|it| it == document.name());
        let known: Vec<&str> = bundle.of_kind("Task").map(Document::name).collect();
        let names = find_missing_tasks(&bundle, bundle.documents.iter().filter(is_selected));
        let is_needed = |name: &String| task.is_none_or(|task| task == name);
        // A name that is similar to a Task in the files is probably misspelt.
        let is_unique = |name: &String| did_you_mean(name, &known).is_none();
        missing.extend(names.into_iter().filter(is_needed).filter(is_unique));
    }
    if missing.is_empty() {
        return false;
    }
    let names = Vec::from_iter(missing).join(", ");
    let is_accepted = confirm(&format!(
        "Your files use these Tasks, but do not define them: {names}\n\
         Download the latest versions from the Tekton catalogue on Artifact Hub?"
    ));
    if is_accepted {
        terminal::note(
            "to skip this question, write `fetch-tasks = true` below `[run]` in tenon.toml",
        );
    }
    is_accepted
}

/// Returns the names of the Tasks that `documents` refer to, but that are not in `bundle`.
fn find_missing_tasks<'d>(
    bundle: &Bundle,
    documents: impl Iterator<Item = &'d Document>,
) -> BTreeSet<String> {
    let references = documents.flat_map(|document| referenced_objects(&document.object));
    let tasks = references.filter(|(kind, _)| *kind == "Task").map(|(_, name)| name);
    tasks.filter(|name| bundle.find("Task", name).is_none()).collect()
}

/// If the user has set `--fetch-tasks`, fetches the latest version of each Task that the documents
/// use but do not contain. Prints a note for each Task that cannot be fetched.
pub fn fetch_missing_tasks(
    resolvers: &FetchOptions,
    state_dir: &Path,
    bundle: &Bundle,
) -> Result<Vec<Source>, Failure> {
    if !resolvers.fetch_tasks {
        return Ok(Vec::new());
    }
    let missing = find_missing_tasks(bundle, bundle.documents.iter());
    let reference = |name: &String| {
        let params = [("kind", "task"), ("name", name), ("version", ">= 0")];
        let params = params.map(|(key, value)| (key.to_owned(), value.into()));
        Reference::new("hub", BTreeMap::from(params))
    };
    let answers = fetch_texts(resolvers, state_dir, missing.iter().map(reference).collect())?;
    let mut sources = Vec::new();
    for (name, answer) in missing.iter().zip(answers) {
        match answer {
            Ok(answer) => {
                terminal::note(&format!("using Task \"{name}\" from Artifact Hub"));
                let name = format!("Artifact Hub: {name}");
                sources.push(Source { name, text: answer.text.into() });
            }
            Err(error) => {
                terminal::note(&format!("cannot fetch Task \"{name}\" from Artifact Hub: {error}"));
            }
        }
    }
    Ok(sources)
}
