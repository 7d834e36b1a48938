//! Saves the artifacts of an attempt after its last step, and reports them to the coordinators.
//!
//! Each artifact becomes a snapshot in the chunk store. Steps are not trusted: files outside of the
//! task's directories are never read, and all sizes are limited.

mod links;
mod omissions;
mod reports;
mod select;

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use std::path::{Path, PathBuf};

use omissions::Omissions;
use select::{SelectedFiles, select_files};
use tenon_blobs::{ChunkStore, Filter, Options, SearchCost, SnapshotFiles};
use tenon_confined::descriptor_path;
use tenon_journal::output::format_size;
use tenon_proto::agent::v1::{ArtifactRequest, ArtifactsSaved, SavedArtifact, report};

use crate::clock::now_ms;
use crate::failure::Failure;
use crate::mask::Masker;
use crate::pod::PodPlan;
use crate::running_attempt::Attempt;
use crate::task_files::WritableMounts;
use crate::transfers::{Patience, Purpose, open_store};

/// The reason in the status of a TaskRun that has failed because a required artifact is missing.
const MISSING_ARTIFACT: &str = "ArtifactNotSaved";

/// The work that the artifacts of an attempt have taken so far. They share its limits.
#[derive(Clone, Copy, Default)]
struct Work {
    search: SearchCost,
    /// The number of bytes that were read from coverage reports.
    report_bytes: u64,
}

/// Saves and reports the artifacts of an attempt whose steps have ended. Fails if the steps have
/// succeeded, but a required artifact was not saved. Returns the reported artifacts.
pub async fn save_artifacts(
    attempt: &Attempt<'_>,
    plan: &PodPlan,
) -> Result<Vec<SavedArtifact>, Failure> {
    let has_failed = attempt.failed.get().is_some() || attempt.cancel.stop.is_cancelled();
    // A restarted agent does not know whether a step has failed before the restart.
    let may_have_failed = has_failed || attempt.adopted;
    let is_due = |it: &&ArtifactRequest| {
        (it.on_success && !has_failed) || (it.on_failure && may_have_failed)
    };
    let (mut artifacts, mut result) = (Vec::new(), Ok(()));
    let (start_ms, mut work) = (now_ms(), Work::default());
    for request in plan.artifacts.iter().filter(is_due) {
        attempt.sink.progress(&format!("saving artifact {}", request.name), 0, 0);
        let must_be_whole = request.on_success && !has_failed;
        let saved = save_artifact(attempt, plan, request, must_be_whole, &mut work).await;
        let mut artifact = match saved {
            Ok(Some(artifact)) => artifact,
            Ok(None) if request.ignore_missing => continue,
            Ok(None) => {
                // The coordinators fail the task for any problem that begins differently.
                let paths = mask(plan, &request.paths.join(", "));
                let problem = format!("no file matches {paths}");
                SavedArtifact { problem, ..SavedArtifact::default() }
            }
            // If all steps have succeeded, this artifact was not due, and must not fail the task.
            Err(problem) if !request.on_success && !has_failed => {
                let (name, problem) = (&request.name, mask(plan, &problem));
                attempt
                    .sink
                    .note(&format!("warning: artifact {name} was not saved: {problem}"))
                    .await;
                continue;
            }
            Err(problem) => unsaved(plan, &problem),
        };
        (artifact.name, artifact.retention_days) = (request.name.clone(), request.retention_days);
        if artifact.problem.is_empty() {
            let size = format_size(artifact.bytes);
            attempt.sink.note(&format!("saved artifact {} ({size})", request.name)).await;
        } else {
            let message = format!("artifact {} was not saved: {}", request.name, artifact.problem);
            if request.required && must_be_whole {
                result = Err(Failure::Refused { reason: MISSING_ARTIFACT.to_owned(), message });
            } else {
                attempt.sink.note(&format!("warning: {message}")).await;
            }
        }
        artifacts.push(artifact);
    }
    if !artifacts.is_empty() {
        let end_ms = now_ms();
        let duration_ms = u64::try_from(end_ms - start_ms).ok();
        let saved = ArtifactsSaved { artifacts: artifacts.clone(), duration_ms };
        attempt.sink.report(end_ms, report::What::ArtifactsSaved(saved), None).await;
    }
    result.map(|()| artifacts)
}

/// Creates the report for an artifact whose files were not saved.
fn unsaved(plan: &PodPlan, problem: &str) -> SavedArtifact {
    SavedArtifact { problem: mask(plan, problem), ..SavedArtifact::default() }
}

/// Masks the Secrets of an attempt in a text that can contain file names.
fn mask(plan: &PodPlan, text: &str) -> String {
    Masker::new(plan.secrets.iter().map(Vec::as_slice)).mask(text)
}

/// Saves one artifact. Returns `None` if no file matches its paths.
///
/// Unless it `must_be_whole`, it is saved without its broken links, because the other files may
/// explain a failure.
async fn save_artifact(
    attempt: &Attempt<'_>,
    plan: &PodPlan,
    request: &ArtifactRequest,
    must_be_whole: bool,
    work: &mut Work,
) -> Result<Option<SavedArtifact>, String> {
    if !request.problem.is_empty() {
        return Err(request.problem.clone());
    }
    let (mounts, wanted) = (WritableMounts::from_plan(plan, &attempt.dir), request.clone());
    let (mut omissions, mut total) = (Omissions::default(), *work);
    let select = move || {
        let selected = select_files(&wanted, &mounts, &mut omissions, &mut total.search);
        let files = selected.as_ref().ok().and_then(Option::as_ref);
        let coverage = files.and_then(|it| reports::measure_coverage(it, &mut total.report_bytes));
        (selected, coverage, omissions, total)
    };
    let searched = tokio::task::spawn_blocking(select).await;
    let (selected, coverage, omissions, total) = searched.map_err(|error| error.to_string())?;
    *work = total;
    let selected = selected?;
    if let Some(problem) = omissions.describe_links().filter(|_| must_be_whole) {
        return Err(problem);
    }
    for omission in omissions.warnings() {
        let warning = format!("warning: artifact {}: {}", request.name, mask(plan, &omission));
        attempt.sink.note(&warning).await;
    }
    let Some(selected) = selected else { return Ok(None) };
    let bytes = selected.files.values().fold(0, |sum: u64, size| sum.saturating_add(*size));
    if bytes > request.max_bytes {
        return Err(format!(
            "its files have {}, but {}",
            format_size(bytes),
            request.limit_message
        ));
    }
    let patience = Patience::new(Purpose::Save, attempt.cancel);
    let store = open_store(attempt.sink.chunk_store(&patience), request)?;
    let upload = move |options: &Options| upload(&selected, &*store, options);
    let saved = patience.retry(Some(attempt.sink), upload).await;
    let saved = saved.map_err(|error| format!("{error} [{}]", error.code()))?;
    let saved =
        saved.ok_or("another task or a sidecar has changed its symbolic links meanwhile")?;
    let (covered_lines, coverable_lines) = coverage.unwrap_or_default();
    // A task that shares the workspace may have enlarged the files in the meantime.
    let bytes = saved.bytes.max(bytes);
    Ok(Some(SavedArtifact { bytes, covered_lines, coverable_lines, ..saved }))
}

/// Writes the selected files to the store as a snapshot, and looks for an HTML report among them.
/// Returns `None` if the snapshot has other links than those that were checked.
fn upload(
    selected: &SelectedFiles,
    store: &dyn ChunkStore,
    options: &Options,
) -> tenon_blobs::Result<Option<SavedArtifact>> {
    // The files in a directory directly follow its path in this order.
    let links = selected.links.iter().map(|(link, _)| link.to_owned());
    let paths: BTreeSet<PathBuf> = selected.files.keys().cloned().chain(links).collect();
    let filter = Filter::new(move |entry| {
        let next = paths.range::<Path, _>((Included(entry.path), Unbounded)).next();
        next.is_some_and(|path| path.starts_with(entry.path))
    });
    let options = Options { filter, shared: true, unfinished: true, ..options.clone() };
    let saved = tenon_blobs::save(&descriptor_path(&selected.root), store, None, &options)?;
    let stored = SnapshotFiles::open(saved.id, &saved.description)?;
    // The list omits links that lead outside, but the number of saved files includes them.
    let listed = stored.all().len() + stored.links().iter().len();
    let is_unchanged = *stored.links() == selected.links && listed as u64 == saved.files;
    Ok(is_unchanged.then(|| SavedArtifact {
        snapshot: saved.id.to_string(),
        bytes: saved.bytes,
        files: saved.files,
        page: reports::find_page(selected).unwrap_or_default(),
        ..SavedArtifact::default()
    }))
}
