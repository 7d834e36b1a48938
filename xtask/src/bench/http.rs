//! Requests to servers on the loopback interface. Polling with `curl` would take CPU time away from
//! the measured programs.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::command::Result;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Sends a request such as `GET /path`, and returns the JSON of its successful response. Each line
/// of `headers` ends with a line break.
pub fn send(address: &str, request: &str, headers: &str, body: &Value) -> Result<Value> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let message = format!(
        "{request} HTTP/1.0\r\nhost: {address}\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    let exchange = || -> io::Result<String> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        stream.write_all(message.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    let response = exchange().map_err(|error| format!("{request}: {error}"))?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let is_success = head.split(' ').nth(1).is_some_and(|status| status.starts_with('2'));
    let json = serde_json::from_str(body).ok().filter(|_| is_success);
    json.ok_or_else(|| format!("{request}: {} {body}", head.lines().next().unwrap_or_default()))
}

/// Calls `check` until it returns a value or an error.
#[expect(clippy::disallowed_methods, reason = "the servers do not announce changes")]
pub fn poll<T>(
    what: &str,
    timeout: Duration,
    mut check: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(value) = check()? {
            return Ok(value);
        }
        if Instant::now() > deadline {
            return Err(format!("timeout after {timeout:?} while waiting for {what}"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
