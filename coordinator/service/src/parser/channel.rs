//! The connection between a coordinator and a parser, which carries one JSON value per line.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A message from a parser.
#[derive(Serialize, Deserialize)]
pub enum Message<Question> {
    /// The parser waits for an answer.
    Ask(Question),
    /// The job has ended, and the next line contains its output.
    Done(Usage),
}

/// The resources that a job has used.
#[derive(Default, Serialize, Deserialize)]
pub struct Usage {
    pub cpu_time: Duration,
    /// The memory that the parser occupies after the job.
    pub memory_bytes: usize,
}

pub struct Channel {
    socket: BufReader<UnixStream>,
    /// The maximum length of a received line.
    pub max_bytes: u64,
}

impl Channel {
    pub fn new(socket: UnixStream, max_bytes: u64) -> Channel {
        Channel { socket: BufReader::new(socket), max_bytes }
    }

    pub fn send(&mut self, value: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(value)?;
        line.push(b'\n');
        self.socket.get_mut().write_all(&line)
    }

    /// Reads the next value. Fails with `FileTooLarge` if its line is too long, and with
    /// `InvalidData` if the line cannot be decoded.
    pub fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        // The decoder's message is dropped, because it can quote a Secret.
        serde_json::from_slice(&self.read_line()?).map_err(|_| ErrorKind::InvalidData.into())
    }

    fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        let mut limited = self.socket.by_ref().take(self.max_bytes);
        limited.read_until(b'\n', &mut line)?;
        match line.last() {
            Some(b'\n') => Ok(line),
            _ if limited.limit() == 0 => Err(ErrorKind::FileTooLarge.into()),
            _ => Err(ErrorKind::UnexpectedEof.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receive_number(bytes: &[u8]) -> io::Result<u64> {
        let (mut sender, receiver) = UnixStream::pair().unwrap();
        sender.write_all(bytes).unwrap();
        drop(sender);
        Channel::new(receiver, 10).receive()
    }

    #[test]
    fn only_a_complete_line_within_the_limit_is_accepted() {
        assert_eq!(receive_number(b"123456789\n").unwrap(), 123_456_789);
        assert_eq!(receive_number(b"1234567890\n").unwrap_err().kind(), ErrorKind::FileTooLarge);
        assert_eq!(receive_number(b"123").unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }

    #[test]
    fn an_error_does_not_quote_the_message() {
        let error = receive_number(b"\"hunter2\"\n").unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error:?}");
    }
}
