//! The command `run`, which runs a step or sidecar.
//!
//! When a step ends, it writes its files in a fixed order: first `exitCode`, then the last frame of
//! the record, and finally the post file, which starts the next step. Therefore, the result of a
//! step is always known before the next step starts.

mod artifacts;
mod breakpoint;
mod certificates;
mod command;
mod credentials;
mod gate;
mod json;
mod native_output;
mod outcome;
mod record;
mod results;
mod shell;
mod sidecar;
mod span_relay;
mod step;
mod substitute;
mod supervise;
mod usage;

use std::path::Path;
use std::process::ExitCode;

use tenon_entrypoint::{Mode, Spec};

pub use self::shell::shell;

use self::record::Record;
use crate::sys::Signals;

/// The container's signal source and its record file, which receives the output and the result.
struct Context {
    signals: Signals,
    record: Record,
}

/// Runs the step or sidecar that a spec file describes, and returns the exit code of the container.
pub fn run(spec_file: &Path) -> ExitCode {
    match start(spec_file) {
        Ok((spec, mut context)) => {
            let code = match spec.mode {
                Mode::Step => step::run(spec, &mut context),
                Mode::Sidecar => sidecar::run(&spec, &mut context),
            };
            // An exit code has eight bits, so -1 becomes 255.
            ExitCode::from(code.to_le_bytes()[0])
        }
        Err(message) => {
            // There is no record yet, so the message can only be printed to the container's log.
            eprintln!("tenon-entrypoint: {message}");
            ExitCode::from(125)
        }
    }
}

fn start(spec_file: &Path) -> Result<(Spec, Context), String> {
    let signals = Signals::take_over().map_err(|e| format!("cannot take over signals: {e}"))?;
    let spec = read(spec_file)?;
    // Some Docker daemons start containers with a soft limit of 1024 open files.
    crate::resource_limits::raise_open_files();
    let record = Record::open(spec.record.as_ref())
        .map_err(|e| format!("cannot open {}: {e}", spec.record))?;
    Ok((spec, Context { signals, record }))
}

/// Reads the instructions in a spec file, and deletes the file because it can contain secrets.
fn read(spec_file: &Path) -> Result<Spec, String> {
    let bytes = std::fs::read(spec_file)
        .map_err(|e| format!("cannot read {}: {e}", spec_file.display()))?;
    if std::fs::remove_file(spec_file).is_err() {
        // The directory belongs to another user. At least delete the content, because it can
        // contain secrets.
        let _ = std::fs::File::create(spec_file);
    }
    Spec::decode(&bytes).map_err(|e| format!("{}: {e}", spec_file.display()))
}
