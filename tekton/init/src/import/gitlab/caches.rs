//! Translates the caches of a GitLab job.

use std::collections::BTreeMap;

use tenon_tekton::budget::Budget;

use super::PlannedJob;
use super::variables::{Variables, replace_references, to_shell_word};
use crate::import::caches::{
    CacheUse, Transfers, keep_known_directories, locations, may_be_needed_later,
};
use crate::import::script::{JobScript, checksum_suffix, path_pattern, run_suffix};
use crate::import::yaml::Node;
use crate::{Note, codes, shell};

/// The predefined variables whose values change with the commit or the run.
const CHANGING_VARIABLES: [&str; 5] =
    ["CI_COMMIT_SHA", "CI_COMMIT_SHORT_SHA", "CI_PIPELINE_ID", "CI_PIPELINE_IID", "CI_JOB_ID"];

/// Finds the jobs that may get cached files from earlier jobs.
pub(super) fn find_transfers(jobs: &[PlannedJob<'_>], budget: &Budget) -> Transfers {
    let positions: BTreeMap<&str, usize> =
        jobs.iter().enumerate().map(|(index, job)| (job.definition.id.as_str(), index)).collect();
    let stage = |job: &PlannedJob<'_>| job.stage.unwrap_or(usize::MAX);
    let uses = jobs.iter().map(|job| {
        let node = &job.definition.node;
        let predecessors = if node.has("needs") {
            let needs = node.items_of("needs").into_iter();
            let names = needs.filter_map(|need| need.text().or(need.text_of("job")));
            names.filter_map(|name| positions.get(name).copied()).collect()
        } else {
            (0..jobs.len()).filter(|other| stage(&jobs[*other]) < stage(job)).collect()
        };
        CacheUse {
            job: &job.definition.id,
            predecessors,
            saves: has_shared_cache(node, "pull"),
            restores: has_shared_cache(node, "push"),
        }
    });
    Transfers::find(&uses.collect::<Vec<_>>(), budget)
}

/// Returns whether a job has a cache whose files other jobs may need, and whose policy differs from
/// `other_policy`.
fn has_shared_cache(job: &Node, other_policy: &str) -> bool {
    job.items_of("cache").into_iter().any(|cache| {
        cache.text_of("policy") != Some(other_policy)
            && cache.texts_of("paths").into_iter().any(may_be_needed_later)
    })
}

/// Adds the commands that receive cached files from earlier jobs. Returns the commands that pass them
/// on to later jobs.
///
/// On GitLab, any cache can be missing. Options that only find more caches are therefore ignored.
pub fn translate(
    (id, job): (&str, &Node),
    transfers: &Transfers,
    variables: &Variables,
    script: &mut JobScript,
    notes: &mut Vec<Note>,
) -> Vec<String> {
    let mut saving = Vec::new();
    for cache in job.items_of("cache") {
        let mut paths = cache.texts_of("paths");
        let message = keep_known_directories(&paths, script);
        notes.extend(message.map(|message| cache.location.note(codes::INIT_FIELD, message)));
        paths.retain(|path| may_be_needed_later(path));
        if paths.is_empty() {
            continue;
        }
        let node = cache.get("key");
        let text = node.and_then(|key| key.text().or(key.text_of("prefix"))).unwrap_or("default");
        let mut key = to_shell_word(text);
        let hashed =
            node.map(|key| [key.texts_of("files"), key.texts_of("files_commits")].concat());
        if shell::variables(&variables.expand(text)).any(|name| CHANGING_VARIABLES.contains(&name))
        {
            key.push_str(&run_suffix());
        } else if let Some(hashed) = hashed.filter(|hashed| !hashed.is_empty()) {
            key.push_str(&checksum_suffix(&hashed));
        }
        let pattern =
            |path: &str| replace_references(path, path_pattern, |name| format!("\"${name}\""));
        let paths = paths.into_iter().flat_map(locations);
        let paths: Vec<String> = paths.map(|path| pattern(&path)).collect();
        let policy = variables.expand(cache.text_of("policy").unwrap_or_default());
        if let Some(sources) = transfers.source_arguments(id).filter(|_| policy != "push") {
            script.push(format!("receive_files {key} {sources} || true"));
        }
        if policy != "pull" && transfers.has_receiver(id) {
            saving.push(format!("pass_on_files {key} {}", paths.join(" ")));
        }
    }
    saving
}
