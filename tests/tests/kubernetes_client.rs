//! An HTTP client that sends the same requests as Tekton's tools. It uses no library, because a
//! library could hide malformed responses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::Value;
use tenon_tests::LIMIT;

/// The address of a server, and the headers for each request to it.
pub struct Client {
    address: String,
}

/// A complete HTTP response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl Response {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

impl Client {
    pub fn new(url: &str) -> Client {
        Client { address: url.strip_prefix("http://").unwrap().to_owned() }
    }

    fn open(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> (String, Box<dyn BufRead>) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nContent-Length: {length}\r\n{headers}\r\n{body}",
            self.address
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).unwrap(), 0, "{method} {path}: {head}");
        }
        let length = head.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length")
                .then(|| value.trim().parse::<u64>().unwrap())
        });
        let body: Box<dyn BufRead> = match length {
            Some(length) => Box::new(stream.take(length)),
            None if head.to_ascii_lowercase().contains("transfer-encoding: chunked") => {
                Box::new(BufReader::new(Chunked { stream, left: 0 }))
            }
            None => Box::new(stream),
        };
        (head, body)
    }

    pub fn ask(&self, method: &str, path: &str, headers: &str, body: &str) -> Response {
        let (head, mut stream) = self.open(method, path, headers, body);
        let mut body = String::new();
        stream.read_to_string(&mut body).unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Response { status, head, body }
    }

    /// Requests an object in the same way as a dynamic Kubernetes client.
    pub fn get(&self, path: &str) -> Value {
        let answer = self.ask("GET", path, "Accept: application/json\r\n", "");
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
        answer.json()
    }

    /// Returns the lines of a streamed response as they arrive.
    pub fn lines(&self, path: &str) -> impl Iterator<Item = String> + use<> {
        let (head, stream) = self.open("GET", path, "Accept: application/json\r\n", "");
        assert!(head.starts_with("HTTP/1.1 200"), "{path}: {head}");
        stream.lines().map(Result::unwrap)
    }

    /// Returns the events of a watch as they arrive.
    pub fn watch(&self, path: &str) -> impl Iterator<Item = Value> + use<> {
        self.lines(path).map(|line| serde_json::from_str(&line).unwrap())
    }

    /// Returns the text frames of a WebSocket as they arrive.
    pub fn web_socket(&self, path: &str, headers: &str) -> impl Iterator<Item = Value> + use<> {
        let headers = format!(
            "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}"
        );
        let (head, mut stream) = self.open("GET", path, &headers, "");
        assert!(head.starts_with("HTTP/1.1 101"), "{path}: {head}");
        // This is the response to the example key in RFC 6455.
        assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
        std::iter::from_fn(move || {
            let mut begin = [0; 2];
            stream.read_exact(&mut begin).ok()?;
            let length = match begin[1] {
                126 => {
                    let mut length = [0; 2];
                    stream.read_exact(&mut length).unwrap();
                    u16::from_be_bytes(length).into()
                }
                127 => {
                    let mut length = [0; 8];
                    stream.read_exact(&mut length).unwrap();
                    u64::from_be_bytes(length)
                }
                length => length.into(),
            };
            let mut text = vec![0; usize::try_from(length).unwrap()];
            stream.read_exact(&mut text).unwrap();
            // Any frame other than a complete text frame ends the stream.
            (begin[0] == 0x81).then(|| serde_json::from_slice(&text).unwrap())
        })
    }
}

struct Chunked<R> {
    stream: R,
    left: usize,
}

impl<R: BufRead> Read for Chunked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if self.left == 0 {
            let mut line = String::new();
            while line.trim().is_empty() {
                line.clear();
                if self.stream.read_line(&mut line)? == 0 {
                    return Ok(0);
                }
            }
            self.left = usize::from_str_radix(line.trim(), 16).unwrap();
            if self.left == 0 {
                return Ok(0);
            }
        }
        let room = self.left.min(buffer.len());
        let read = self.stream.read(&mut buffer[..room])?;
        self.left -= read;
        Ok(read)
    }
}
