//! The input of an interactive shell in a container: the typed text and the size of the terminal.
//! It is sent to the entrypoint as frames. Each frame consists of its kind (1 byte), its length (4
//! bytes) and its data.

use crate::wire::{Decoder, Encoder};

const BYTES: u8 = 0;
const END: u8 = 1;
const SIZE: u8 = 2;
/// Size of the header before the data of each input frame, in bytes. It consists of the kind and
/// the length.
const HEADER_SIZE: usize = 5;

/// A piece of input from the user for a shell in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TerminalInput {
    /// Data for the standard input of the shell.
    Bytes(Vec<u8>),
    /// The user has ended the input.
    End,
    /// The user has changed the size of the terminal.
    Size(TerminalSize),
}

/// The size of a terminal in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalSize {
    pub columns: u16,
    pub rows: u16,
}

impl TerminalInput {
    /// Encodes the input in the format in which it is sent to the container.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::default();
        match self {
            Self::Bytes(bytes) => {
                e.u8(BYTES);
                e.bytes(bytes);
            }
            Self::End => {
                e.u8(END);
                e.bytes(&[]);
            }
            Self::Size(size) => {
                e.u8(SIZE);
                e.bytes(&[size.columns.to_le_bytes(), size.rows.to_le_bytes()].concat());
            }
        }
        e.bytes
    }
}

/// An incremental decoder for the user's input to a shell. It accepts data in chunks of any size.
#[derive(Debug, Default)]
pub struct TypedReader {
    received: Vec<u8>,
}

impl TypedReader {
    /// Adds data that has arrived. It can end in the middle of a frame.
    pub fn push(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
    }
}

impl Iterator for TypedReader {
    type Item = TerminalInput;

    /// Returns the next complete frame of input, or `None` if more data must arrive first. Frames
    /// of an unknown kind are skipped.
    fn next(&mut self) -> Option<TerminalInput> {
        loop {
            let mut d = Decoder::new(&self.received);
            let (kind, bytes) = (d.u8().ok()?, d.bytes().ok()?.to_vec());
            self.received.drain(..HEADER_SIZE + bytes.len());
            match (kind, &bytes[..]) {
                (BYTES, _) => return Some(TerminalInput::Bytes(bytes)),
                (END, _) => return Some(TerminalInput::End),
                (SIZE, &[a, b, c, d]) => {
                    let (columns, rows) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]));
                    return Some(TerminalInput::Size(TerminalSize { columns, rows }));
                }
                _ => {}
            }
        }
    }
}

impl std::fmt::Display for TerminalSize {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}x{}", self.columns, self.rows)
    }
}

impl std::str::FromStr for TerminalSize {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (columns, rows) = text.split_once('x').unwrap_or((text, ""));
        Ok(Self { columns: columns.parse()?, rows: rows.parse()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_decoded_from_parts_of_any_size() {
        let size = TerminalSize { columns: 80, rows: 24 };
        assert_eq!(size.to_string().parse(), Ok(size));
        let frames =
            [TerminalInput::Size(size), TerminalInput::Bytes(b"ls\n".to_vec()), TerminalInput::End];
        let bytes: Vec<u8> = frames.iter().flat_map(TerminalInput::encode).collect();
        for length in 1..bytes.len() {
            let mut reader = TypedReader::default();
            let mut read = Vec::new();
            for piece in bytes.chunks(length) {
                reader.push(piece);
                read.extend(&mut reader);
            }
            assert_eq!(read, frames, "in pieces of {length}");
        }
    }
}
