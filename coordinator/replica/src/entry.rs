//! The format of a Raft log entry: a version, followed by any number of proposals.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | [`VERSION`] |
//! | 16 | [`RequestId`] of the proposal |
//! | 4 + 4 | length of the JSON text and length of the binary data, little-endian |
//! | … | the [`Command`] as JSON, then its binary data |
//!
//! Version rule: a coordinator can read the entries of its own release and of the previous one. If
//! it finds an unknown version or command, it stops with an error. If it continued, its state would
//! differ from that of the other coordinators.

use serde::Deserialize as _;

use crate::command::Command;

/// The current version of the format of log entries and commands.
pub const VERSION: u8 = 1;

/// The ID of a proposed command or of a read request, which is unique in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The Raft ID of the coordinator that made the proposal or request.
    pub node: u64,
    /// The number of the request. The coordinator never uses it again, not even after a restart.
    pub number: u64,
}

impl RequestId {
    /// Encodes the request ID for a log entry or a message.
    pub fn to_bytes(self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.node.to_le_bytes());
        bytes[8..].copy_from_slice(&self.number.to_le_bytes());
        bytes
    }

    /// Decodes a request ID from the start of `bytes`. Returns `None` if there are fewer than 16
    /// bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<RequestId> {
        let (node, rest) = bytes.split_first_chunk::<8>()?;
        let number = rest.first_chunk::<8>()?;
        Some(RequestId { node: u64::from_le_bytes(*node), number: u64::from_le_bytes(*number) })
    }
}

/// The reason why an entry of the Raft log cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// The log entry has a newer format version than this release supports.
    #[error(
        "its format has version {0}, but this release only supports versions up to {VERSION}. \
         Upgrade this coordinator; until then, it stays stopped to avoid a wrong state"
    )]
    Version(u8),
    /// The log entry contains a command that is damaged or unknown to this release.
    #[error(
        "it contains a command that this release does not support ({0}). Upgrade this \
         coordinator; until then, it stays stopped to avoid a wrong state"
    )]
    Command(serde_json::Error),
    /// The log entry is incomplete.
    #[error("it is incomplete")]
    Short,
}

/// Encodes a command with the ID of its proposal, so that it can be added to a log entry.
pub fn encode_proposal(id: RequestId, command: &Command) -> Vec<u8> {
    let bytes = command.bytes();
    let mut out = Vec::with_capacity(512 + bytes.len());
    out.extend_from_slice(&id.to_bytes());
    out.extend_from_slice(&[0; 8]);
    serde_json::to_writer(&mut out, command)
        .expect("writing JSON into memory, and a command has string keys only");
    let json = u32::try_from(out.len() - 24).unwrap_or(u32::MAX);
    out[16..20].copy_from_slice(&json.to_le_bytes());
    out[20..24].copy_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(bytes);
    out
}

/// Fails if the command in an encoded proposal cannot be decoded again, for example because it is
/// nested too deeply.
pub fn check_proposal(proposal: &[u8]) -> serde_json::Result<()> {
    // Binary data can follow the JSON text, so the end of the input is not checked.
    let mut json = serde_json::Deserializer::from_slice(proposal.get(24..).unwrap_or_default());
    Command::deserialize(&mut json).map(drop)
}

/// Combines encoded commands into one log entry.
pub fn join<'a>(proposals: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut entry = vec![VERSION];
    proposals.into_iter().for_each(|proposal| entry.extend_from_slice(proposal));
    entry
}

/// Decodes all commands of a log entry, each with the ID of its proposal. After an error, no
/// command of the entry may be applied.
pub fn decode(entry: &[u8]) -> Result<Vec<(RequestId, Command)>, EntryError> {
    decode_with_known(entry, |_| None)
}

/// Decodes all commands of a log entry, like [`decode`].
///
/// The `known` callback supplies commands that this coordinator proposed itself. This avoids the
/// cost of decoding their JSON again.
pub fn decode_with_known(
    entry: &[u8],
    mut known: impl FnMut(RequestId) -> Option<Command>,
) -> Result<Vec<(RequestId, Command)>, EntryError> {
    let (version, mut rest) = entry.split_first().ok_or(EntryError::Short)?;
    if *version != VERSION {
        return Err(EntryError::Version(*version));
    }
    let mut proposals = Vec::new();
    while !rest.is_empty() {
        let id = RequestId::from_bytes(rest).ok_or(EntryError::Short)?;
        let lengths = rest.get(16..24).ok_or(EntryError::Short)?;
        let length = |at: usize| {
            lengths[at..].first_chunk::<4>().map_or(0, |bytes| u32::from_le_bytes(*bytes) as usize)
        };
        let (json, bytes) = (length(0), length(4));
        let end = 24usize.checked_add(json).ok_or(EntryError::Short)?;
        let text = rest.get(24..end).ok_or(EntryError::Short)?;
        let last = end.checked_add(bytes).ok_or(EntryError::Short)?;
        let tail = rest.get(end..last).ok_or(EntryError::Short)?;
        rest = &rest[last..];
        let read = || {
            let mut command: Command = serde_json::from_slice(text)?;
            if !tail.is_empty() {
                command.set_bytes(tail.to_vec());
            }
            Ok(command)
        };
        let command = match known(id) {
            Some(command) => {
                // The other coordinators decode this command. They must get the same value.
                debug_assert_eq!(read().ok().as_ref(), Some(&command));
                command
            }
            None => read().map_err(EntryError::Command)?,
        };
        proposals.push((id, command));
    }
    Ok(proposals)
}

#[cfg(test)]
mod tests {
    use tenon_engine::{AttemptId, Report, RunId, Time};

    use super::*;

    fn output(chunk: Vec<u8>) -> Command {
        Command::Report {
            time: Time(3),
            agent: "a".to_owned(),
            incarnation: "i".to_owned(),
            number: 7,
            attempt: AttemptId {
                run: RunId::default(),
                task_run: "t".to_owned(),
                attempt: 1,
                placement: 1,
            },
            report: Report::Output {
                time: Time(4),
                container: "s".to_owned(),
                sidecar: false,
                lines: 2,
                chunk,
            },
        }
    }

    #[test]
    fn encoded_proposals_can_be_decoded() {
        let commands =
            [Command::Tick { time: Time(7) }, output(vec![0, 255, 1, 2]), output(vec![])];
        let encoded: Vec<Vec<u8>> = (0..)
            .zip(&commands)
            .map(|(number, command)| encode_proposal(RequestId { node: 3, number }, command))
            .collect();
        let decoded = decode(&join(encoded.iter().map(Vec::as_slice))).unwrap();
        let ids: Vec<u64> = decoded.iter().map(|(id, _)| id.number).collect();
        assert_eq!(ids, [0, 1, 2]);
        assert_eq!(decoded.into_iter().map(|(_, command)| command).collect::<Vec<_>>(), commands);
    }

    #[test]
    fn damaged_entries_are_refused() {
        let good = encode_proposal(RequestId { node: 1, number: 1 }, &output(vec![1, 2, 3]));
        let entry = join([good.as_slice()]);
        for end in 2..entry.len() {
            assert!(decode(&entry[..end]).is_err(), "cut at {end}");
        }
        assert!(decode(&[]).is_err());
        assert!(matches!(decode(&[VERSION + 1]), Err(EntryError::Version(_))));
        let mut unknown = good;
        let text = String::from_utf8_lossy(&unknown[24..]).replace("Report", "Strange");
        unknown.truncate(24);
        unknown[16..20].copy_from_slice(&(text.len() as u32 - 3).to_le_bytes());
        unknown.extend_from_slice(&text.as_bytes()[..text.len()]);
        assert!(decode(&join([unknown.as_slice()])).is_err());
    }
}
