//! The command `run`, which runs a sidecar, a step, or the steps that share a container.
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
mod handover;
mod json;
mod native_output;
mod outcome;
mod proxy_relay;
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

use tenon_entrypoint::frame::Usage;
use tenon_entrypoint::{Mode, Spec};

pub use self::shell::shell;

use self::record::Record;
use crate::sys::Signals;

/// The state of the container, and the record file that receives the output and the result of its
/// current step.
struct Context {
    signals: Signals,
    record: Record,
    /// The output pipes of the previous step, to which its background processes still write.
    outputs: Option<[supervise::Output; 2]>,
    /// The resources that the earlier steps of this container have used.
    reported_usage: Usage,
    /// The number of processes that ran out of memory in the earlier steps of this container.
    reported_oom_kills: u64,
    /// Whether another step will run in this container.
    has_later_steps: bool,
    /// Whether the current step runs although an earlier step has failed.
    follows_failure: bool,
    /// Whether the container has received a signal to end.
    is_stopped: bool,
}

impl Context {
    /// Returns when a process outside of the container first sent it a stop signal. A step that
    /// signals its own entrypoint does not count.
    fn find_external_stop_ms(&self, spec: &Spec) -> Option<i64> {
        let signals = gate::STOP_SIGNALS.into_iter().chain([spec.stop_signal]);
        signals.filter_map(|signal| self.signals.find_external_ms(signal)).min()
    }
}

/// Runs the steps or the sidecar that a spec file describes, and returns the exit code of the
/// container.
pub fn run(spec_file: &Path) -> ExitCode {
    match run_container(spec_file) {
        // An exit code has eight bits, so -1 becomes 255.
        Ok(code) => ExitCode::from(code.to_le_bytes()[0]),
        Err(message) => {
            // There is no record, so the message can only be printed to the container's log.
            eprintln!("tenon-entrypoint: {message}");
            ExitCode::from(125)
        }
    }
}

fn run_container(spec_file: &Path) -> Result<i32, String> {
    let signals = Signals::take_over().map_err(|e| format!("cannot take over signals: {e}"))?;
    let mut spec = read(spec_file)?;
    // Some Docker daemons start containers with a soft limit of 1024 open files.
    crate::resource_limits::raise_open_files();
    let mut context = Context {
        signals,
        record: open_record(&spec)?,
        outputs: None,
        reported_usage: Usage::default(),
        reported_oom_kills: 0,
        has_later_steps: true,
        follows_failure: false,
        is_stopped: false,
    };
    for earlier in std::mem::take(&mut spec.earlier_steps) {
        let last_record = std::mem::replace(&mut context.record, open_record(&earlier)?);
        step::run(with_container_settings(earlier, &spec), &mut context);
        context.record = last_record;
    }
    context.has_later_steps = false;
    Ok(match spec.mode {
        Mode::Step => step::run(spec, &mut context),
        Mode::Sidecar => sidecar::run(&spec, &mut context),
    })
}

fn open_record(spec: &Spec) -> Result<Record, String> {
    Record::open(spec.record.as_ref()).map_err(|e| format!("cannot open {}: {e}", spec.record))
}

/// Gives a step the settings that depend on the image and the backend of its container.
fn with_container_settings(step: Spec, container: &Spec) -> Spec {
    Spec {
        own_cgroup: container.own_cgroup,
        others_files: container.others_files,
        no_network: container.no_network,
        non_root: container.non_root,
        stop_signal: container.stop_signal,
        certificates: container.certificates.clone(),
        ..step
    }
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
