//! Shows the progress of a run on this machine. Reads the stored events of the run for this
//! purpose.
//!
//! The display has its own thread, so that a slow reader of stdout does not delay the run.

use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::{self, JoinHandle};

use tenon_engine::Time;
use tenon_history::RunReader;
use tenon_process::terminal;
use tenon_reporter::filter::Filter;
use tenon_reporter::follow::{EventDisplay, FollowResult, Screen, Terminal, follow};
use tenon_reporter::json::JsonLineWriter;
use tenon_reporter::pretty::{Options, Size};
use tokio::sync::oneshot;

use super::debug_lines::JsonWithDebugLines;
use crate::args::{Output, RunArgs};
use crate::step_shell::terminal_lock::{PausableDisplay, TerminalLock};

/// The progress of a task's setup work, such as an image download, as `(TaskRun name, description,
/// completed, total)`.
pub type ProgressMessage = (String, String, u64, u64);

/// A function that returns the latest progress of image downloads and similar preparations.
pub type ProgressSource = Box<dyn FnMut() -> Vec<ProgressMessage> + Send>;

/// The display of a run that is in progress.
pub struct RunDisplay {
    /// Completes when the display has ended, which can be before the end of the run.
    pub ended: oneshot::Receiver<()>,
    thread: JoinHandle<Result<FollowResult, tenon_reporter::Error>>,
    /// The reason why the display has ended before the run, for example because stdout was closed.
    closed: Arc<OnceLock<String>>,
    note: Arc<Mutex<String>>,
    live: bool,
}

struct LiveTerminal {
    note: Arc<Mutex<String>>,
    remarks: ProgressSource,
}

impl Terminal for LiveTerminal {
    fn size(&self) -> Size {
        terminal::size()
    }

    fn now(&self) -> Time {
        terminal::now()
    }

    fn progress(&mut self) -> Vec<ProgressMessage> {
        (self.remarks)()
    }

    fn note(&self) -> String {
        self.note.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Converts the events of a run to the output format that the user has selected.
pub struct EventFormatter {
    /// Converts single events to text or JSON.
    pub show: Box<dyn EventDisplay + Send>,
    /// The note for the user that the live display currently shows, such as the response to Ctrl-C.
    pub note: Arc<Mutex<String>>,
    /// Whether the output is a live display, which updates its lines on a terminal.
    pub live: bool,
}

impl EventFormatter {
    /// Creates the formatter for the output format in `args`. `remarks` returns the progress of
    /// preparations, such as image downloads. A local run prints the warnings of its agent itself.
    pub fn new(args: &RunArgs, remarks: ProgressSource, is_local: bool) -> EventFormatter {
        let note = Arc::new(Mutex::new(String::new()));
        let live = args.output == Output::Pretty && !args.quiet && terminal::stdout_is_live();
        let show: Box<dyn EventDisplay + Send> = match args.output {
            Output::Json if args.debug => Box::new(JsonWithDebugLines::new(remarks)),
            Output::Json => Box::new(JsonLineWriter::new()),
            Output::Pretty | Output::Yaml => {
                let options = Options {
                    style: terminal::stdout_style(),
                    live,
                    quiet: args.quiet,
                    logs_only: false,
                    timestamps: false,
                    refusals_told: true,
                    omits_warnings: is_local,
                    uses_stored_secrets: !is_local,
                };
                let screen = LiveTerminal { note: Arc::clone(&note), remarks };
                Box::new(Screen::new(options, screen))
            }
        };
        EventFormatter { show, note, live }
    }
}

/// Returns the writer for the events of a run. With `-o yaml`, the events are discarded, because
/// only the final objects are printed.
pub fn event_writer(output: Output) -> Box<dyn io::Write + Send> {
    match output {
        Output::Yaml => Box::new(io::sink()),
        _ => Box::new(terminal::event_output()),
    }
}

/// Starts a thread that shows the events of a run. `hold` pauses the display while a shell uses the
/// terminal.
pub fn start_display(
    mut reader: RunReader,
    args: &RunArgs,
    remarks: ProgressSource,
    hold: Option<Arc<TerminalLock>>,
) -> RunDisplay {
    let output = args.output;
    let EventFormatter { show: mut shower, note, live } = EventFormatter::new(args, remarks, true);
    if let Some(hold) = hold {
        shower = Box::new(PausableDisplay::new(shower, hold));
    }
    let (end, ended) = oneshot::channel();
    let closed = Arc::<OnceLock<String>>::default();
    let tell = Arc::clone(&closed);
    let thread = thread::spawn(move || {
        let mut sink = event_writer(output);
        let finish = follow(&mut reader, &Filter::default(), &mut *shower, &mut sink, true);
        drop(shower);
        let why = match &finish {
            Ok(FollowResult::Ended) => None,
            Ok(FollowResult::Closed | FollowResult::NoMore) => {
                Some("the output was closed".to_owned())
            }
            Err(error) => Some(error.to_string()),
        };
        why.into_iter().for_each(|why| tell.set(why).unwrap_or_default());
        // The receiver may already be dropped.
        let _ = end.send(());
        finish
    });
    RunDisplay { ended, thread, closed, note, live }
}

impl RunDisplay {
    /// Returns the reason why the display has ended before the run, or `None` if it has not.
    pub fn reason_for_end(&self) -> Option<String> {
        self.closed.get().cloned()
    }

    /// Returns whether the output is a live display, which updates its lines on a terminal.
    pub fn is_live(&self) -> bool {
        self.live
    }

    /// Shows a note to the user during the run. A live display shows it as a part of its own lines.
    pub fn print_note(&self, text: &str) {
        if self.live {
            text.clone_into(&mut self.note.lock().unwrap_or_else(PoisonError::into_inner));
        } else {
            terminal::note(text);
        }
    }

    /// Waits until the display has shown all events of the run.
    pub fn finish(self) -> Result<FollowResult, tenon_reporter::Error> {
        match self.thread.join() {
            Ok(finish) => finish,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
}
