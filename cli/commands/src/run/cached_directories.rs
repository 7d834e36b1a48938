//! Finishes the work on cached directories after the last run of `tenon run`.

use std::path::Path;
use std::time::Duration;

use tenon_local::LocalCoordinator;
use tenon_process::signals::Signals;
use tenon_process::terminal;

/// The time after which the user is told why the command has not ended yet.
const NOTE_DELAY: Duration = Duration::from_secs(1);

/// Waits until the agent has saved the directories of the successful tasks, or a signal arrives.
/// Prints a warning for each save that has failed.
pub(super) async fn wait_for_saves(
    local: &LocalCoordinator,
    signals: &mut Signals,
    is_quiet: bool,
) {
    let saves = local.wait_for_cached_directories();
    if signals.any() {
        // The user wants the command to end, so only short saves are completed.
        _ = tokio::time::timeout(NOTE_DELAY, saves).await;
    } else {
        tokio::select! {
            () = with_note(saves, "saving cached directories; Ctrl-C skips this", is_quiet) => {}
            _ = signals.next() => {}
        }
    }
    for warning in local.failed_saves() {
        terminal::note(&format!("warning: {warning}"));
    }
}

/// Deletes the files of evicted and replaced caches, if there are enough of them.
pub(super) async fn collect_garbage(state_dir: &Path, is_quiet: bool) {
    if !tenon_local::needs_garbage_collection(state_dir) {
        return;
    }
    let state_dir = state_dir.to_owned();
    let work = tokio::task::spawn_blocking(move || tenon_local::collect_garbage(&state_dir, false));
    if let Ok(Err(error)) = with_note(work, "deleting outdated cached files", is_quiet).await {
        terminal::note(&format!("cannot delete outdated cached files: {error} [{}]", error.code()));
    }
}

pub(super) async fn with_note<T>(work: impl Future<Output = T>, note: &str, is_quiet: bool) -> T {
    let mut work = std::pin::pin!(work);
    if let Ok(result) = tokio::time::timeout(NOTE_DELAY, &mut work).await {
        return result;
    }
    if !is_quiet {
        terminal::note(note);
    }
    work.await
}
