//! Shows the progress of `tenon images pull` and `tenon images load` on stderr.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tenon_images::{Phase, Progress};
use tenon_process::terminal;
use tenon_reporter::pretty::{format_size, truncate, width};

/// The minimum interval between progress lines for the same phase when stderr is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The progress of one image. On a terminal, it is a single line that is erased at the end.
pub struct ProgressLine {
    subject: String,
    is_live: bool,
    /// The phase and time of the last progress line printed. Only used when stderr is not a
    /// terminal.
    logged: Mutex<Option<(Phase, Instant)>>,
}

impl ProgressLine {
    /// Creates the display for the image or archive with the name `subject`.
    pub fn new(subject: &str) -> ProgressLine {
        let is_live = terminal::stderr_is_live();
        ProgressLine { subject: subject.to_owned(), is_live, logged: Mutex::new(None) }
    }

    /// Shows the current progress.
    pub fn update(&self, progress: Progress) {
        let status = format_status(progress);
        if self.is_live {
            let columns = terminal::stderr_columns().saturating_sub(1);
            let subject = truncate(&self.subject, columns.saturating_sub(width(&status) + 2));
            terminal::show_progress(&format!("{subject}: {status}"));
            return;
        }
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = logged
            .is_none_or(|(phase, at)| phase != progress.phase || at.elapsed() >= LOG_INTERVAL);
        if is_due && progress.phase != Phase::Resolving {
            *logged = Some((progress.phase, Instant::now()));
            terminal::remark(&format!("{}: {status}", self.subject));
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.is_live {
            terminal::show_progress("");
        }
    }
}

fn format_status(Progress { phase, done, total }: Progress) -> String {
    match (done, total) {
        (0, 0) => phase.to_string(),
        (_, 0) => format!("{phase} {}", format_size(done)),
        _ => {
            let percent = done.saturating_mul(100) / total;
            format!("{phase} {} of {} ({percent}%)", format_size(done), format_size(total))
        }
    }
}
