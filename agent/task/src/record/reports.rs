//! Converts the content of record files to the report messages of the session protocol.

use tenon_entrypoint::frame::{self, Ended};
use tenon_proto::agent::v1::{Ending, Output, ResourceUsage, SidecarEnded, StepEnded, report};

/// The message reported for a step that was killed before it started. A step that is stopped with
/// SIGTERM before it starts writes the same message itself.
pub const NEVER_STARTED: &str = "Stopped before it began";

/// The details of an ended container that the container itself cannot record.
#[derive(Clone, Debug, Default)]
pub struct ContainerDetails {
    /// The name of the image with its digest, such as `name@sha256:...`, or the ID of the image.
    pub image_id: String,
    /// See [`crate::image_resolution::ImageIdentity::fingerprint`].
    pub image_fingerprint: String,
    /// The container ID with the name of the runtime, such as `docker://...`.
    pub container_id: String,
    /// Whether the kernel killed the container because it exceeded its memory limit.
    pub oom_killed: bool,
    /// Whether the container ended while the attempt was being stopped.
    pub stopping: bool,
}

/// Creates the report with a chunk of output lines from the step or sidecar `name`.
pub fn output(name: &str, sidecar: bool, lines: u32, chunk: Vec<u8>) -> report::What {
    report::What::Output(Output { container: name.to_owned(), sidecar, lines, chunk })
}

/// Replaces `line` with the last line of a chunk of output that is not blank, if there is one.
pub fn keep_last_line(chunk: &[u8], line: &mut String) {
    const MAX_CHARS: usize = 1000;
    let Ok(chunk) = tenon_journal::output::unpack(chunk) else { return };
    if let Some(last) = chunk.lines().filter(|line| !line.text.trim().is_empty()).last() {
        *line = last.text.trim().chars().filter(|c| !c.is_control()).take(MAX_CHARS).collect();
    }
}

/// Creates the report about the end of a step. If the attempt was being stopped, a failed step is
/// reported as cancelled.
pub fn step_ended(step: &str, ended: Ended, details: ContainerDetails) -> report::What {
    let mut ending = match ended.ending {
        frame::Ending::Completed => Ending::Completed,
        frame::Ending::Error => Ending::Error,
        frame::Ending::Continued => Ending::Continued,
        frame::Ending::Skipped => Ending::Skipped,
        frame::Ending::TimeoutExceeded => Ending::TimeoutExceeded,
        frame::Ending::Cancelled => Ending::Cancelled,
    };
    let mut exit_code = ended.exit_code;
    let failed = matches!(ending, Ending::Error | Ending::Skipped) && exit_code != 0;
    if details.oom_killed && ending == Ending::Error {
        ending = Ending::OomKilled;
        exit_code = 137;
    } else if details.stopping && failed {
        ending = Ending::Cancelled;
    }
    let ran = matches!(
        ended.ending,
        frame::Ending::Completed
            | frame::Ending::Error
            | frame::Ending::Continued
            | frame::Ending::TimeoutExceeded
    );
    report::What::StepEnded(StepEnded {
        step: step.to_owned(),
        exit_code,
        ending: ending.into(),
        started_at_ms: (ran && ended.started_ms > 0).then_some(ended.started_ms),
        task_results: ended.task_results.into_iter().collect(),
        step_results: ended.step_results.into_iter().collect(),
        message: ended.message,
        image_id: details.image_id,
        image_fingerprint: details.image_fingerprint,
        container_id: details.container_id,
        usage: usage_to_wire(ended.usage),
        step_artifacts: ended.step_artifacts,
        task_artifacts: ended.task_artifacts,
    })
}

/// Creates the report about the end of a sidecar. `stopped` is true if the agent stopped it after
/// the last step.
pub fn sidecar_ended(
    sidecar: &str,
    ended: &Ended,
    stopped: bool,
    details: ContainerDetails,
) -> report::What {
    report::What::SidecarEnded(SidecarEnded {
        sidecar: sidecar.to_owned(),
        exit_code: ended.exit_code,
        stopped,
        oom_killed: details.oom_killed,
        image_id: details.image_id,
        image_fingerprint: details.image_fingerprint,
        container_id: details.container_id,
        usage: usage_to_wire(ended.usage),
    })
}

/// Converts the measurements of a container. Returns `None` if there are none.
fn usage_to_wire(used: frame::Usage) -> Option<ResourceUsage> {
    let usage = ResourceUsage {
        cpu_micros: used.cpu_micros,
        memory_peak_bytes: used.memory_peak,
        io_read_bytes: used.io_read,
        io_write_bytes: used.io_write,
    };
    (usage != ResourceUsage::default()).then_some(usage)
}
