//! The protocol between an agent and the relay. The relay is a program next to a Docker daemon on
//! another machine, where it accesses files for the agent. It reads orders from its standard input
//! and writes answers to its standard output.
//!
//! Each message begins with its length (4 bytes). Orders are executed one after the other. Each
//! order can be repeated safely. After the connection was lost, the agent therefore repeats all
//! orders without an answer.

use crate::wire::{DecodeError, Decoder, Encoder};

/// The environment variable that holds the PID of the process keeping the relay's container alive.
/// The relay signals this process on every request to reset its idle timeout.
pub const HOLDER: &str = "TENON_HOLDER";

/// Maximum size of a message between the agent and the relay in bytes.
const MAX_MESSAGE_SIZE: usize = 64 << 20;

/// A request from the agent to the relay, a helper that performs file operations on a remote Docker
/// host. All paths are in the relay's file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RelayRequest {
    /// Create a directory with its parents, and set its permissions.
    Directory {
        path: String,
        /// The permission bits of the directory.
        mode: u32,
    },
    /// Create a world-writable directory if it does not exist. Symbolic links are not followed,
    /// because a step may have created them.
    Share { path: String },
    /// Fail if a native step cannot safely mount at `path`, which is relative to `volume`.
    CheckMountPoint { volume: String, path: String },
    /// Replace the directory `to` with a copy of `path`, which is relative to the claim `volume`.
    Copy { volume: String, path: String, to: String },
    /// Write a file.
    File {
        /// The path of the file. The parent directory must exist.
        path: String,
        /// The permission bits of the file.
        mode: u32,
        contents: Vec<u8>,
    },
    /// Create a symbolic link.
    Link {
        /// The path of the link.
        path: String,
        /// The target of the link.
        target: String,
    },
    /// Copy the relay's own executable to a directory, unless it is already there.
    Program {
        /// The path of the directory.
        path: String,
    },
    /// Mark a step as failed by creating `out.err` in its directory, unless `out` or `out.err`
    /// already exists. The next step waits for one of these files, and is then skipped.
    Unblock {
        /// The path of the directory.
        path: String,
    },
    /// Remove a directory with its content, if it exists.
    Remove { path: String },
    /// Stream a file to the agent from a given offset, including data appended later (like `tail
    /// -f`).
    Follow {
        /// A number that the agent has chosen to identify the file in later messages.
        file: u32,
        path: String,
        /// The offset in the file of the first byte to send.
        from: u64,
    },
    /// Free the disk space of the beginning of a file, because the agent has already stored this
    /// part.
    Kept {
        /// The number that identifies the file.
        file: u32,
        /// The offset of the first byte that the agent still needs.
        upto: u64,
    },
    /// Request an acknowledgement that carries `number`. The relay sends it after executing all
    /// earlier requests and sending the current content of all streamed files.
    Report { number: u64 },
}

/// A message from the relay to the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RelayResponse {
    /// The next chunk of a file that is being streamed to the agent.
    Bytes {
        /// The number that identifies the file.
        file: u32,
        /// The offset of the bytes in the file.
        at: u64,
        bytes: Vec<u8>,
    },
    /// The disk is full, so a container cannot write to a file that is being streamed to the agent.
    Touched {
        /// The number that identifies the file.
        file: u32,
    },
    /// A request names a path that the task has made unusable, for example with a link.
    Refused { message: String },
    /// The response to [`RelayRequest::Report`], confirming that all earlier requests were
    /// executed.
    Done {
        /// The number of the request being acknowledged.
        number: u64,
    },
    /// A request failed.
    Failed {
        /// The error message, which says what failed and why.
        message: String,
    },
}

/// Encodes a message with a length prefix.
fn encode_message(encode: impl FnOnce(&mut Encoder)) -> Vec<u8> {
    let mut e = Encoder::default();
    e.u32(0);
    encode(&mut e);
    let length = u32::try_from(e.bytes.len() - 4).expect("short because files in pods are");
    e.bytes[..4].copy_from_slice(&length.to_le_bytes());
    e.bytes
}

/// Returns the first message in `buffer`, or `None` if the message is incomplete.
fn first_message(buffer: &[u8]) -> Result<Option<&[u8]>, DecodeError> {
    let Some((length, rest)) = buffer.split_first_chunk::<4>() else {
        return Ok(None);
    };
    let length = u32::from_le_bytes(*length) as usize;
    if length > MAX_MESSAGE_SIZE {
        return Err(DecodeError("a message is too long"));
    }
    Ok(rest.get(..length))
}

impl RelayRequest {
    /// Encodes the request with a length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode_message(|e| match self {
            RelayRequest::Directory { path, mode } => {
                e.u8(0);
                e.str(path);
                e.u32(*mode);
            }
            RelayRequest::Share { path } => {
                e.u8(1);
                e.str(path);
            }
            RelayRequest::File { path, mode, contents } => {
                e.u8(2);
                e.str(path);
                e.u32(*mode);
                e.bytes(contents);
            }
            RelayRequest::Link { path, target } => {
                e.u8(3);
                e.str(path);
                e.str(target);
            }
            RelayRequest::Program { path } => {
                e.u8(4);
                e.str(path);
            }
            RelayRequest::Unblock { path } => {
                e.u8(5);
                e.str(path);
            }
            RelayRequest::Remove { path } => {
                e.u8(6);
                e.str(path);
            }
            RelayRequest::Follow { file, path, from } => {
                e.u8(7);
                e.u32(*file);
                e.str(path);
                e.u64(*from);
            }
            RelayRequest::Kept { file, upto } => {
                e.u8(8);
                e.u32(*file);
                e.u64(*upto);
            }
            RelayRequest::Report { number } => {
                e.u8(9);
                e.u64(*number);
            }
            RelayRequest::Copy { volume, path, to } => {
                e.u8(11);
                e.str(volume);
                e.str(path);
                e.str(to);
            }
            RelayRequest::CheckMountPoint { volume, path } => {
                e.u8(10);
                e.str(volume);
                e.str(path);
            }
        })
    }

    /// Decodes the first order in `buffer`, and returns it with its size in bytes. Returns `None`
    /// if the order is incomplete.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid order.
    pub fn decode(buffer: &[u8]) -> Result<Option<(RelayRequest, usize)>, DecodeError> {
        let Some(bytes) = first_message(buffer)? else { return Ok(None) };
        let mut d = Decoder::new(bytes);
        let order = match d.u8()? {
            0 => RelayRequest::Directory { path: d.str()?, mode: d.u32()? },
            1 => RelayRequest::Share { path: d.str()? },
            2 => {
                RelayRequest::File { path: d.str()?, mode: d.u32()?, contents: d.bytes()?.to_vec() }
            }
            3 => RelayRequest::Link { path: d.str()?, target: d.str()? },
            4 => RelayRequest::Program { path: d.str()? },
            5 => RelayRequest::Unblock { path: d.str()? },
            6 => RelayRequest::Remove { path: d.str()? },
            7 => RelayRequest::Follow { file: d.u32()?, path: d.str()?, from: d.u64()? },
            8 => RelayRequest::Kept { file: d.u32()?, upto: d.u64()? },
            9 => RelayRequest::Report { number: d.u64()? },
            10 => RelayRequest::CheckMountPoint { volume: d.str()?, path: d.str()? },
            11 => RelayRequest::Copy { volume: d.str()?, path: d.str()?, to: d.str()? },
            _ => return Err(DecodeError("not an order")),
        };
        d.end()?;
        Ok(Some((order, 4 + bytes.len())))
    }
}

impl RelayResponse {
    /// Encodes the response with a length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode_message(|e| match self {
            RelayResponse::Bytes { file, at, bytes } => {
                e.u8(0);
                e.u32(*file);
                e.u64(*at);
                e.bytes(bytes);
            }
            RelayResponse::Touched { file } => {
                e.u8(1);
                e.u32(*file);
            }
            RelayResponse::Done { number } => {
                e.u8(2);
                e.u64(*number);
            }
            RelayResponse::Failed { message } => {
                e.u8(3);
                e.str(message);
            }
            RelayResponse::Refused { message } => {
                e.u8(4);
                e.str(message);
            }
        })
    }

    /// Decodes the first answer in `buffer`, and returns it with its size in bytes. Returns `None`
    /// if the answer is incomplete.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid answer.
    pub fn decode(buffer: &[u8]) -> Result<Option<(RelayResponse, usize)>, DecodeError> {
        let Some(bytes) = first_message(buffer)? else { return Ok(None) };
        let mut d = Decoder::new(bytes);
        let answer = match d.u8()? {
            0 => RelayResponse::Bytes { file: d.u32()?, at: d.u64()?, bytes: d.bytes()?.to_vec() },
            1 => RelayResponse::Touched { file: d.u32()? },
            2 => RelayResponse::Done { number: d.u64()? },
            3 => RelayResponse::Failed { message: d.str()? },
            4 => RelayResponse::Refused { message: d.str()? },
            _ => return Err(DecodeError("not an answer")),
        };
        d.end()?;
        Ok(Some((answer, 4 + bytes.len())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_decoded_when_they_are_complete() {
        let path = || "/tenon/disk/a".to_owned();
        for order in [
            RelayRequest::Directory { path: path(), mode: 0o700 },
            RelayRequest::Share { path: path() },
            RelayRequest::CheckMountPoint { volume: path(), path: "cache".into() },
            RelayRequest::File { path: path(), mode: 0o644, contents: vec![0, 255] },
            RelayRequest::Link { path: path(), target: "x".into() },
            RelayRequest::Program { path: path() },
            RelayRequest::Unblock { path: path() },
            RelayRequest::Remove { path: path() },
            RelayRequest::Follow { file: 3, path: path(), from: 1 << 40 },
            RelayRequest::Kept { file: 3, upto: 1 << 40 },
            RelayRequest::Report { number: u64::MAX },
        ] {
            let bytes = order.encode();
            for length in 0..bytes.len() {
                assert_eq!(RelayRequest::decode(&bytes[..length]), Ok(None), "cut at {length}");
            }
            let two = [&bytes[..], &bytes[..]].concat();
            assert_eq!(RelayRequest::decode(&two), Ok(Some((order, bytes.len()))));
        }
        for answer in [
            RelayResponse::Bytes { file: 1, at: 2, bytes: vec![3] },
            RelayResponse::Touched { file: 1 },
            RelayResponse::Done { number: 7 },
            RelayResponse::Failed { message: "no".into() },
            RelayResponse::Refused { message: "no".into() },
        ] {
            let bytes = answer.encode();
            assert_eq!(RelayResponse::decode(&bytes[..bytes.len() - 1]), Ok(None));
            assert_eq!(RelayResponse::decode(&bytes), Ok(Some((answer, bytes.len()))));
        }
        assert!(RelayRequest::decode(&[1, 0, 0, 0, 99]).is_err());
        assert!(RelayResponse::decode(&u32::MAX.to_le_bytes()).is_err());
    }
}
