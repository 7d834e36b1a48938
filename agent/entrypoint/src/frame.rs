//! The record file of a container: a sequence of frames, which the entrypoint appends and the agent
//! reads.
//!
//! Each frame is appended with a single write and never changes. A reader can therefore continue
//! after the last complete frame at any time, even in another process. If the file ends with an
//! incomplete frame, [`Reader::next`] returns `None`. If the container has ended, such a frame will
//! never be complete.
//!
//! Output frames contain the original bytes of the command. The agent splits them into lines.

use crate::wire::{DecodeError, Decoder, Encoder};

/// Size of the header before the payload of each frame, in bytes. It consists of the length of the
/// payload (4 bytes), the kind (1 byte), three zero bytes, and the time (8 bytes).
pub const HEADER_SIZE: usize = 16;

/// Maximum size of a frame's payload in bytes. Output frames hold at most 64 KiB, but the final
/// frame can be larger because it holds the step's results.
pub const MAX_PAYLOAD: usize = 16 << 20;

/// Maximum size of the final frame's payload that a reader accepts. Results have at most 4 MiB, but a
/// step can write this frame itself, and it must fit into the agent's message to the coordinator.
const MAX_ENDED_PAYLOAD: usize = 5 << 20;

const STARTED: u8 = 1;
const STDOUT: u8 = 2;
const STDERR: u8 = 3;
const ENDED: u8 = 4;

/// An entry in a container's record file, which logs its start, output and exit. Times are in
/// milliseconds since the Unix epoch, by the container's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// The command is about to start. This frame is missing if the command never started.
    Started { time_ms: i64 },
    /// The command has printed something. Error messages of the entrypoint itself are recorded as
    /// standard error output.
    Output {
        /// The time when the entrypoint read the output, in milliseconds since the Unix epoch.
        time_ms: i64,
        stream: Stream,
        /// The bytes as the command has printed them. They can end in the middle of a line or
        /// character.
        bytes: &'a [u8],
    },
    /// The container has ended. This is always the last frame.
    Ended { time_ms: i64, ended: Ended },
}

/// The output stream to which a command prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Stdout,
    Stderr,
}

/// The result of a step or sidecar that has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ended {
    /// The exit code that Tekton shows for the step. This is normally the container's exit code. If
    /// a signal killed the command, it is 255 for a step and 128 plus the signal number for a
    /// sidecar.
    ///
    /// If the failure is ignored ([`Ending::Continued`]), this is the command's own exit code, or
    /// -1 if a signal killed it.
    pub exit_code: i32,
    /// The reason why the container ended.
    pub ending: Ending,
    /// The value of `startedAt` in Tekton: the time when the step stopped waiting for the previous
    /// steps.
    pub started_ms: i64,
    /// The names and values of the task results that the step has created, in the order of the
    /// spec.
    pub task_results: Vec<(String, String)>,
    /// The names and values of the step results that the step has created, in the order of the
    /// spec.
    pub step_results: Vec<(String, String)>,
    /// An error message of the entrypoint, for example that the command was not found. It is also
    /// printed to standard error. Empty if there is none.
    pub message: String,
    /// The resources that the container has used.
    pub usage: Usage,
    /// The content of the file that describes the step's artifacts. Empty if the file does not
    /// exist.
    pub step_artifacts: String,
    /// The content of the file that describes the TaskRun's artifacts. Empty if the file does not
    /// exist.
    pub task_artifacts: String,
    /// Whether the kernel has killed a process of the step because it ran out of memory. Also
    /// false if the container cannot read its cgroup.
    pub oom_killed: bool,
    /// The time of the first stop signal from outside of the container, for example from the agent,
    /// Docker or the machine's init system. After such a signal, the exit code does not show whether
    /// the command has finished its work.
    pub external_stop_ms: Option<i64>,
}

/// The resources that a container has used. Values are `None` if they could not be determined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The CPU time in microseconds.
    pub cpu_micros: Option<u64>,
    /// The peak memory usage in bytes.
    pub memory_peak: Option<u64>,
    /// The number of bytes that were read from disks.
    pub io_read: Option<u64>,
    /// The number of bytes that were written to disks.
    pub io_write: Option<u64>,
}

/// The reason why a container ended. The messages between agent and coordinator use the same names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ending {
    /// The exit code was 0.
    #[default]
    Completed,
    /// The exit code was not 0, or the command could not be started.
    Error,
    /// The exit code was not 0, but `onError: continue` ignores the failure.
    Continued,
    /// The command was not started, because a previous step failed (exit code 1) or because a
    /// `when` expression is false (exit code 0).
    Skipped,
    /// The command was killed because the step's timeout expired.
    TimeoutExceeded,
    /// The step was cancelled. The exit code is 9 if its command was killed, or 143 if the command
    /// had not started yet.
    Cancelled,
}

impl Ending {
    const ALL: [Self; 6] = [
        Self::Completed,
        Self::Error,
        Self::Continued,
        Self::Skipped,
        Self::TimeoutExceeded,
        Self::Cancelled,
    ];

    fn code(self) -> u8 {
        match self {
            Self::Completed => 0,
            Self::Error => 1,
            Self::Continued => 2,
            Self::Skipped => 3,
            Self::TimeoutExceeded => 4,
            Self::Cancelled => 5,
        }
    }
}

impl Frame<'_> {
    /// Encodes the frame, and appends it to `buffer`.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        match self {
            Self::Started { time_ms } => append_frame(buffer, STARTED, *time_ms, &[]),
            Self::Output { time_ms, stream, bytes } => {
                let kind = if *stream == Stream::Stdout { STDOUT } else { STDERR };
                append_frame(buffer, kind, *time_ms, bytes);
            }
            Self::Ended { time_ms, ended } => {
                let mut e = Encoder::default();
                e.i32(ended.exit_code);
                e.u8(ended.ending.code());
                e.i64(ended.started_ms);
                e.pairs(&ended.task_results);
                e.pairs(&ended.step_results);
                e.str(&ended.message);
                for value in ended.usage.values() {
                    e.option(value, |e, value| e.bytes(&value.to_le_bytes()));
                }
                e.str(&ended.step_artifacts);
                e.str(&ended.task_artifacts);
                e.bool(ended.oom_killed);
                e.option(ended.external_stop_ms, Encoder::i64);
                append_frame(buffer, ENDED, *time_ms, &e.bytes);
            }
        }
    }
}

/// Encodes the header of a frame with output. The caller must write the output itself directly
/// after it.
#[must_use]
pub fn output_header(time_ms: i64, stream: Stream, length: usize) -> [u8; HEADER_SIZE] {
    header(if stream == Stream::Stdout { STDOUT } else { STDERR }, time_ms, length)
}

fn header(kind: u8, time_ms: i64, length: usize) -> [u8; HEADER_SIZE] {
    assert!(length <= MAX_PAYLOAD, "a frame of {length} bytes");
    let mut header = [0; HEADER_SIZE];
    let length = u32::try_from(length).expect("fits because it is at most MAX_PAYLOAD");
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4] = kind;
    header[8..].copy_from_slice(&time_ms.to_le_bytes());
    header
}

fn append_frame(buffer: &mut Vec<u8>, kind: u8, time_ms: i64, payload: &[u8]) {
    buffer.extend_from_slice(&header(kind, time_ms, payload.len()));
    buffer.extend_from_slice(payload);
}

/// Decodes the frames in the content of a record file.
#[derive(Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    used: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader for a slice of a record file. The slice must start at a frame boundary.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, used: 0 }
    }

    /// Returns the number of bytes consumed by the frames decoded so far. Add it to the file offset
    /// to resume reading later.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used
    }

    /// Returns the next frame, or `None` if the remaining bytes are not a complete frame.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid frame. The rest of the file cannot be read in this case.
    #[expect(clippy::should_implement_trait, reason = "an Iterator would go on after an error")]
    pub fn next(&mut self) -> Result<Option<Frame<'a>>, DecodeError> {
        let rest = &self.bytes[self.used..];
        let Some((header, body)) = rest.split_at_checked(HEADER_SIZE) else {
            return Ok(None);
        };
        let mut d = Decoder::new(header);
        let length = d.u32()? as usize;
        let kind = d.u8()?;
        if length > MAX_PAYLOAD || kind == ENDED && length > MAX_ENDED_PAYLOAD {
            return Err(DecodeError("a frame is too long"));
        }
        if d.take(3)? != [0; 3] {
            return Err(DecodeError("not a frame"));
        }
        let time_ms = d.i64()?;
        let Some(payload) = body.get(..length) else {
            return Ok(None);
        };
        let frame = match kind {
            STARTED => Frame::Started { time_ms },
            STDOUT => Frame::Output { time_ms, stream: Stream::Stdout, bytes: payload },
            STDERR => Frame::Output { time_ms, stream: Stream::Stderr, bytes: payload },
            ENDED => Frame::Ended { time_ms, ended: decode_ended(payload)? },
            _ => return Err(DecodeError("unknown kind of frame")),
        };
        self.used += HEADER_SIZE + length;
        Ok(Some(frame))
    }
}

impl Usage {
    fn values(&self) -> [Option<u64>; 4] {
        [self.cpu_micros, self.memory_peak, self.io_read, self.io_write]
    }

    fn from_values([cpu_micros, memory_peak, io_read, io_write]: [Option<u64>; 4]) -> Usage {
        Usage { cpu_micros, memory_peak, io_read, io_write }
    }
}

fn decode_number(d: &mut Decoder<'_>) -> Result<Option<u64>, DecodeError> {
    d.option(|d| {
        let bytes = d.bytes()?.try_into().map_err(|_| DecodeError("a number"))?;
        Ok(u64::from_le_bytes(bytes))
    })
}

fn decode_ended(payload: &[u8]) -> Result<Ended, DecodeError> {
    let mut d = Decoder::new(payload);
    let exit_code = d.i32()?;
    let code = d.u8()?;
    let ending =
        Ending::ALL.into_iter().find(|e| e.code() == code).ok_or(DecodeError("unknown ending"))?;
    let mut ended = Ended {
        exit_code,
        ending,
        started_ms: d.i64()?,
        task_results: d.pairs()?,
        step_results: d.pairs()?,
        message: d.str()?,
        ..Ended::default()
    };
    // Earlier versions of the entrypoint do not write these fields.
    if !d.is_at_end() {
        ended.usage = Usage::from_values([
            decode_number(&mut d)?,
            decode_number(&mut d)?,
            decode_number(&mut d)?,
            decode_number(&mut d)?,
        ]);
    }
    if !d.is_at_end() {
        ended.step_artifacts = d.str()?;
        ended.task_artifacts = d.str()?;
    }
    ended.oom_killed = !d.is_at_end() && d.bool()?;
    if !d.is_at_end() {
        ended.external_stop_ms = d.option(Decoder::i64)?;
    }
    d.end()?;
    Ok(ended)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames() -> Vec<Frame<'static>> {
        let mut frames = vec![
            Frame::Started { time_ms: 5 },
            Frame::Output { time_ms: 6, stream: Stream::Stdout, bytes: b"out\n" },
            Frame::Output { time_ms: 7, stream: Stream::Stderr, bytes: &[0xff, 0] },
        ];
        for ending in Ending::ALL {
            frames.push(Frame::Ended {
                time_ms: -8,
                ended: Ended {
                    exit_code: -1,
                    ending,
                    started_ms: 5,
                    task_results: vec![("a".into(), "x\n".into())],
                    step_results: vec![("b".into(), String::new())],
                    message: "m".into(),
                    usage: Usage::from_values([Some(1), None, Some(u64::MAX), Some(0)]),
                    step_artifacts: "{}".into(),
                    task_artifacts: String::new(),
                    oom_killed: ending == Ending::Error,
                    external_stop_ms: (ending == Ending::Cancelled).then_some(7),
                },
            });
        }
        frames
    }

    #[test]
    fn frames_are_decoded_from_incomplete_files() {
        let mut bytes = Vec::new();
        let mut ends = Vec::new();
        for frame in frames() {
            frame.encode(&mut bytes);
            ends.push(bytes.len());
        }
        for length in 0..=bytes.len() {
            let mut reader = Reader::new(&bytes[..length]);
            let mut seen = Vec::new();
            while let Some(frame) = reader.next().unwrap() {
                seen.push(frame);
            }
            let whole = ends.iter().filter(|&&end| end <= length).count();
            assert_eq!(seen, frames()[..whole]);
            assert_eq!(reader.used(), if whole == 0 { 0 } else { ends[whole - 1] });
        }
    }

    #[test]
    fn records_of_earlier_versions_can_be_decoded() {
        let ended = Ended { message: "m".into(), ..Ended::default() };
        let mut bytes = Vec::new();
        Frame::Ended { time_ms: 1, ended: ended.clone() }.encode(&mut bytes);
        // Remove the four flags for unknown values, the two empty texts, and the last two flags.
        bytes.truncate(bytes.len() - 4 - 2 * 4 - 2);
        let length = u32::try_from(bytes.len() - HEADER_SIZE).unwrap();
        bytes[..4].copy_from_slice(&length.to_le_bytes());
        let read = Reader::new(&bytes).next().unwrap();
        assert_eq!(read, Some(Frame::Ended { time_ms: 1, ended }));
    }

    #[test]
    fn invalid_frames_are_rejected() {
        let mut bytes = Vec::new();
        Frame::Started { time_ms: 1 }.encode(&mut bytes);
        for (at, value) in [(3, 0xff), (4, 9), (5, 1), (4, ENDED)] {
            let mut damaged = bytes.clone();
            damaged[at] = value;
            assert!(Reader::new(&damaged).next().is_err(), "byte {at} = {value}");
        }
    }

    #[test]
    fn an_output_header_is_the_same_as_in_the_encoded_frame() {
        let mut bytes = Vec::new();
        Frame::Output { time_ms: 9, stream: Stream::Stderr, bytes: b"abc" }.encode(&mut bytes);
        assert_eq!(bytes[..HEADER_SIZE], output_header(9, Stream::Stderr, 3));
    }

    #[test]
    fn a_final_frame_that_is_larger_than_all_results_is_rejected() {
        for (length, is_valid) in [(4 << 20, true), (MAX_ENDED_PAYLOAD, false)] {
            let ended = Ended { message: "x".repeat(length), ..Ended::default() };
            let mut bytes = Vec::new();
            Frame::Ended { time_ms: 1, ended }.encode(&mut bytes);
            assert_eq!(Reader::new(&bytes).next().is_ok(), is_valid);
        }
    }
}
