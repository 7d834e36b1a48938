//! Waits while directories are being saved before a run. Shows the progress if this takes long.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenon_blobs::Progress;
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_process::terminal;
use tenon_reporter::pretty::format_size;
use tokio::sync::oneshot;
use tokio::time::{Instant, interval_at};

use crate::save::{SaveJob, SavedState};

/// How long a backup runs before its progress is shown.
const FIRST_UPDATE: Duration = Duration::from_secs(1);
/// The interval between updates of the line that shows the progress.
const UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// Saves the directories of a run in a separate thread, and shows the progress. If a signal
/// arrives, cancels the save and fails.
pub async fn run_save(
    job: SaveJob,
    quiet: bool,
    signals: &mut Signals,
) -> Result<SavedState, Failure> {
    let cancel = job.cancel.clone();
    let copied = job.copied.iter().map(|(bound, progress)| (&bound.path, progress));
    let directories = job.directories.iter().map(|(path, progress)| (path, progress));
    let (places, progress): (Vec<String>, Vec<Arc<Progress>>) = directories
        .chain(copied)
        .map(|(path, progress)| (path.display().to_string(), progress.clone()))
        .unzip();
    let places = places.join(", ");
    let (done, mut ended) = oneshot::channel();
    // After a signal, nobody receives the result.
    std::thread::spawn(move || drop(done.send(job.run())));
    let mut updates = interval_at(Instant::now() + FIRST_UPDATE, UPDATE_INTERVAL);
    let is_live = terminal::stderr_is_live();
    let mut shown = false;
    let result = loop {
        tokio::select! {
            done = &mut ended => break done,
            _ = updates.tick(), if !quiet && (is_live || !shown) => {
                shown = true;
                match is_live {
                    true => terminal::show_progress(&format_progress(&places, &progress)),
                    false => terminal::note(&format!("saving {places} before the run")),
                }
            }
            _ = signals.next() => {
                cancel.store(true, Ordering::Relaxed);
                if is_live && shown {
                    terminal::show_progress("");
                }
                terminal::note("cancelled; the run was not started");
                return Err(Failure::silent(Exit::Cancelled));
            }
        }
    };
    if is_live && shown {
        terminal::show_progress("");
    }
    // There is no result if the thread has panicked. The panic handler has then printed a message.
    result.map_err(|_| Failure::silent(Exit::Internal))?.map_err(|failure| match failure.hint {
        None if !failure.message.is_empty() => Failure {
            message: format!("cannot save the files that steps may change: {}", failure.message),
            ..failure
        }
        .hint("--protect no starts the run without saving anything"),
        _ => failure,
    })
}

fn format_progress(places: &str, progress: &[Arc<Progress>]) -> String {
    let sum = |of: fn(&Progress) -> u64| progress.iter().map(|it| of(it)).sum::<u64>();
    let all = sum(|it| it.bytes.load(Ordering::Relaxed));
    let read = sum(|it| it.read.load(Ordering::Relaxed)).min(all);
    let files = sum(|it| it.files.load(Ordering::Relaxed));
    format!(
        "saving {places} before the run: {} of {} in {files} files",
        format_size(read),
        format_size(all)
    )
}
