//! A minimal HTTP/1.1 client, which gives access to the unchanged response.

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::TEST_TIMEOUT;

/// An HTTP response.
pub struct Response {
    pub status: u16,
    /// The status line and the headers in lower case.
    pub head: String,
    pub body: Vec<u8>,
}

impl std::fmt::Debug for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\n\n{}", self.head, String::from_utf8_lossy(&self.body))
    }
}

impl Response {
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns the status and the error code.
    pub fn fault(&self) -> (u16, String) {
        (self.status, self.json()["code"].as_str().unwrap_or_default().to_owned())
    }

    /// Returns the `seq` of each event in the body.
    pub fn seqs(&self) -> Vec<u64> {
        let line = |line: &str| serde_json::from_str::<Value>(line).unwrap()["seq"].as_u64();
        self.text().lines().map(|it| line(it).unwrap()).collect()
    }
}

/// Sends a request, and reads the complete response.
pub async fn ask(url: &str, method: &str, path: &str, headers: &str, body: &str) -> Response {
    let address = url.strip_prefix("http://").unwrap();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\
         content-length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    // The server may reject the request and close the connection before it has received everything.
    let _ = stream.write_all(request.as_bytes()).await;
    let mut answer = Vec::new();
    let read = stream.read_to_end(&mut answer);
    let _ =
        tokio::time::timeout(TEST_TIMEOUT, read).await.unwrap_or_else(|_| panic!("{path} hangs"));
    parse(&answer)
}

/// Parses a complete HTTP/1.1 response.
pub fn parse(bytes: &[u8]) -> Response {
    let end = bytes.windows(4).position(|it| it == b"\r\n\r\n");
    let end = end.unwrap_or_else(|| panic!("{:?}", String::from_utf8_lossy(bytes)));
    let head = String::from_utf8_lossy(&bytes[..end]).to_ascii_lowercase();
    let body = &bytes[end + 4..];
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let chunked = head.contains("transfer-encoding: chunked");
    let body = if chunked { unchunked(body) } else { body.to_vec() };
    super::event_schema::assert_events_match_schema(&String::from_utf8_lossy(&body));
    Response { status, head, body }
}

fn unchunked(mut body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    while let Some(line) = body.windows(2).position(|it| it == b"\r\n") {
        let length = std::str::from_utf8(&body[..line]).unwrap();
        let length = usize::from_str_radix(length, 16).unwrap();
        if length == 0 {
            break;
        }
        let start = line + 2;
        out.extend_from_slice(&body[start..start + length]);
        body = &body[start + length + 2..];
    }
    out
}
