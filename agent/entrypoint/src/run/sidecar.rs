//! Runs a sidecar. Only its output and resource usage are recorded, and signals are forwarded.

use tenon_entrypoint::Spec;
use tenon_entrypoint::frame::{Ended, Ending, Frame};

use super::Context;
use super::command::{self, Command};
use super::supervise::{self, Limits};
use super::usage;
use crate::sys::{self, Exit};

/// Runs the command of a sidecar, and returns the exit code of the container.
pub fn run(spec: &Spec, context: &mut Context) -> i32 {
    let started_ms = sys::now_ms();
    context.record.begin(started_ms);
    let command = Command { argv: spec.argv.clone(), env: Command::environment(spec) };
    let (exit_code, message) = match command::prepare_process(spec)
        .and_then(|()| supervise::run(&command, spec, &Limits::default(), context))
    {
        Ok(finished) => match finished.exit {
            Exit::Code(code) => (code, String::new()),
            Exit::Signal(signal) => (128 + signal, String::new()),
        },
        Err(why) => {
            let message = format!("Error executing command: {why}");
            context.record.log(&message);
            (1, message)
        }
    };
    let ending = if exit_code == 0 { Ending::Completed } else { Ending::Error };
    let usage = usage::final_usage(spec.own_cgroup);
    let oom_killed = usage::has_new_oom_kill(spec.own_cgroup, context);
    let ended = Ended {
        exit_code,
        ending,
        started_ms,
        message,
        usage,
        oom_killed,
        external_stop_ms: context.find_external_stop_ms(spec),
        ..Ended::default()
    };
    context.record.write(&Frame::Ended { time_ms: sys::now_ms(), ended });
    exit_code
}
