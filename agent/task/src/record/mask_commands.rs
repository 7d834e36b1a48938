//! The command `::add-mask::VALUE`, with which a step asks to mask a value in the rest of its task.
//!
//! The value is the rest of the line. The command also counts in the middle of a line, where `set -x`
//! prints it. Commands are collected before the output around them is masked, and their values are
//! stored beside the record file, because a restarted agent does not read old output again.

use std::borrow::Cow;
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use memchr::memmem::Finder;
use tenon_confined::ConfinedDir;
use tenon_entrypoint::frame::{Frame, Reader, Stream};

use super::masker::{AttemptMasker, MAX_REQUESTED_BYTES, MAX_REQUESTED_VALUE_BYTES};

const COMMAND: &[u8] = b"::add-mask::";
const NOT_MASKED: &[u8] = b"warning: a value of add-mask is too short or too common to be masked";

static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(COMMAND));

/// Returns the position of the first command in a text.
pub fn find_command(text: &[u8]) -> Option<usize> {
    FINDER.find(text)
}

/// Returns the position at which a command starts, or may be starting, in an incomplete line.
pub fn find_unfinished_command(line: &[u8]) -> Option<usize> {
    let mut ends = line.len().saturating_sub(COMMAND.len())..line.len();
    find_command(line).or_else(|| ends.find(|start| COMMAND.starts_with(&line[*start..])))
}

/// Returns the text that the log shows for a masked line, or `None` if the line is only a command.
pub fn hide_command(line: &[u8]) -> Option<Cow<'_, [u8]>> {
    let Some(start) = find_command(line) else { return Some(line.into()) };
    let (shown, value) = line.split_at(start + COMMAND.len());
    if !line[..start].trim_ascii().is_empty() {
        return Some([shown, b"***"].concat().into());
    }
    (!value.trim_ascii().is_empty() && !value.contains(&b'*')).then(|| NOT_MASKED.into())
}

/// Collects the commands in the output of one container.
pub struct MaskCommands {
    /// The file with the values so far, one per line.
    path: PathBuf,
    /// The incomplete command at the end of stdout and of stderr.
    unfinished: [Vec<u8>; 2],
}

impl MaskCommands {
    /// Adds the values that an earlier process has found in a record file to `masker`.
    pub fn resume(record: &Path, masker: &AttemptMasker) -> MaskCommands {
        let mut path = record.as_os_str().to_owned();
        path.push(".masked");
        let path = PathBuf::from(path);
        let limit = 2 * MAX_REQUESTED_BYTES as u64;
        if let Ok(stored) =
            ConfinedDir::containing(&path).and_then(|(dir, name)| dir.read(name, limit))
        {
            masker.add_requested(stored.split(|byte| *byte == b'\n').map(<[u8]>::to_vec));
        }
        MaskCommands { path, unfinished: Default::default() }
    }

    /// Adds the values in all complete frames to `masker`. Each frame must be passed once.
    pub fn scan(&mut self, frames: &[u8], masker: &AttemptMasker) {
        let (mut reader, mut values) = (Reader::new(frames), Vec::new());
        while let Ok(Some(frame)) = reader.next() {
            if let Frame::Output { stream, bytes, .. } = frame {
                let unfinished = &mut self.unfinished[usize::from(stream == Stream::Stderr)];
                collect_values(unfinished, bytes, &mut values);
            }
        }
        self.add(values, masker);
    }

    /// Adds the values in last lines that have no line break.
    pub fn finish(&mut self, masker: &AttemptMasker) {
        let mut values = Vec::new();
        self.unfinished.iter_mut().for_each(|line| collect_values(line, b"\n", &mut values));
        self.add(values, masker);
    }

    fn add(&self, values: Vec<Vec<u8>>, masker: &AttemptMasker) {
        let new_values = masker.add_requested(values);
        if !new_values.is_empty()
            && let Err(error) = self.store(&new_values)
        {
            tracing::warn!(%error, "cannot store the values that a step wants to mask");
        }
    }

    fn store(&self, values: &[Vec<u8>]) -> io::Result<()> {
        let (directory, name) = ConfinedDir::containing(&self.path)?;
        let mut file =
            directory.create_new(name, 0o600).or_else(|_| directory.open_writable(name))?;
        let mut lines = values.join(&b'\n');
        lines.push(b'\n');
        file.seek(SeekFrom::End(0))?;
        file.write_all(&lines)
    }
}

/// Collects the values in the next output of a stream. A value that is too long is cut just after
/// the limit, so that the masker refuses it.
fn collect_values(unfinished: &mut Vec<u8>, output: &[u8], values: &mut Vec<Vec<u8>>) {
    let joined = (!unfinished.is_empty()).then(|| [unfinished.as_slice(), output].concat());
    let mut rest = joined.as_deref().unwrap_or(output);
    while let Some(start) = find_command(rest) {
        let after = &rest[start + COMMAND.len()..];
        let allowed = &after[..after.len().min(MAX_REQUESTED_VALUE_BYTES + 1)];
        let too_long = (allowed.len() > MAX_REQUESTED_VALUE_BYTES).then_some(allowed.len());
        let Some(end) = memchr::memchr(b'\n', allowed).or(too_long) else { break };
        values.push(after[..end].to_vec());
        rest = &after[end..];
    }
    *unfinished = rest[find_unfinished_command(rest).unwrap_or(rest.len())..].to_vec();
}
