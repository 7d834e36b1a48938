//! Chooses the pipeline that a request refers to.

use std::collections::BTreeSet;

use tenon_engine::PipelineKey;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::PipelineSelector;

use crate::index::IndexedPipeline;

/// Maximum number of pipelines that the error for an ambiguous selector lists.
const MAX_LISTED_PIPELINES: usize = 8;

/// Returns the selector that matches exactly the pipeline with this key.
pub fn to_selector(key: &PipelineKey) -> PipelineSelector {
    PipelineSelector {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        repository: Some(key.repository.clone()),
        branch: Some(key.branch.clone()),
        pull_request: key.pull_request,
    }
}

/// Converts a selector that [`to_selector`] created back to the key.
pub fn to_key(selector: &PipelineSelector) -> PipelineKey {
    PipelineKey {
        namespace: selector.namespace.clone(),
        name: selector.name.clone(),
        repository: selector.repository.clone().unwrap_or_default(),
        branch: selector.branch.clone().unwrap_or_default(),
        pull_request: selector.pull_request,
    }
}

/// Chooses one of the pipelines that match a selector. `matches` must be sorted by the time of the
/// latest run, newest first.
///
/// If the pipelines differ only in their branch, the main branch is preferred, and a branch is
/// preferred to its pull requests. Fails if no pipeline matches, or if the choice is ambiguous.
pub fn choose_pipeline(
    selector: &PipelineSelector,
    matches: &[IndexedPipeline],
) -> Result<PipelineKey> {
    let without_branch = |pipeline: &IndexedPipeline| PipelineKey {
        branch: String::new(),
        pull_request: None,
        ..pipeline.key.clone()
    };
    let pipelines: BTreeSet<PipelineKey> = matches.iter().map(without_branch).collect();
    if pipelines.len() > 1 {
        return Err(ambiguous(pipelines.iter())
            .hint("specify the name, the repository or the namespace of the pipeline"));
    }
    let main = matches.iter().find(|pipeline| pipeline.is_main_branch);
    let is_selected_branch = |pipeline: &&IndexedPipeline| {
        selector.branch.is_some() && pipeline.key.pull_request.is_none()
    };
    match (main.or_else(|| matches.iter().find(is_selected_branch)), matches) {
        (Some(chosen), _) | (None, [chosen]) => Ok(chosen.key.clone()),
        (None, []) => Err(not_found(selector)),
        (None, _) => Err(ambiguous(matches.iter().map(|pipeline| &pipeline.key))
            .hint("the main branch has no matching runs; specify a branch or a pull request")),
    }
}

fn not_found(selector: &PipelineSelector) -> Fault {
    let parts = [
        Some(&selector.name).filter(|it| !it.is_empty()).map(|it| format!(" of pipeline {it:?}")),
        selector.repository.as_ref().map(|it| format!(" in repository {it:?}")),
        selector.branch.as_ref().map(|it| format!(" on branch {it:?}")),
        selector.pull_request.map(|number| format!(" for pull request {number}")),
        Some(&selector.namespace)
            .filter(|it| !it.is_empty())
            .map(|it| format!(" in namespace {it:?}")),
    ];
    let message = format!("there are no runs{}", parts.into_iter().flatten().collect::<String>());
    Fault::new(codes::NOT_FOUND_PIPELINE, message).hint("`tenon runs list` shows the existing runs")
}

fn ambiguous<'a>(keys: impl ExactSizeIterator<Item = &'a PipelineKey>) -> Fault {
    let count = keys.len();
    let mut names: Vec<String> = keys
        .take(MAX_LISTED_PIPELINES)
        .map(|key| key.to_string().escape_debug().to_string())
        .collect();
    if count > names.len() {
        names.push(format!("and {} more", count - names.len()));
    }
    let message = format!("{count} pipelines match: {}", names.join("; "));
    Fault::new(codes::INVALID_AMBIGUOUS_PIPELINE, message)
}
