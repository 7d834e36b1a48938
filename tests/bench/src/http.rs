//! Sends requests without an HTTP library, so that the client adds almost nothing to the measured
//! time.

use std::io::{Error, Result};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Returns the complete response with its headers. The request uses HTTP/1.0, so the body is not
/// chunked and ends with the connection.
pub async fn get(port: u16, path: &str, accept: &str) -> Result<String> {
    let mut stream = ask(port, path, accept).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Sends a GET request, and returns an error if the status does not indicate success.
pub async fn fetch(port: u16, path: &str, accept: &str) -> Result<String> {
    let answer = get(port, path, accept).await?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains(" 200 ") => Ok(body.to_owned()),
        _ => Err(Error::other(format!("{path}: {}", answer.lines().next().unwrap_or_default()))),
    }
}

/// Sends a GET request, and returns the connection from which the caller reads the response.
pub async fn ask(port: u16, path: &str, accept: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let request = format!("GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\nAccept: {accept}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    Ok(stream)
}

/// Posts JSON, and returns an error if the status does not indicate success. Each of the `headers`
/// ends with CRLF.
pub async fn post(port: u16, path: &str, headers: &str, body: &str) -> Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let request = format!(
        "POST {path} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    match answer.split(' ').nth(1) {
        Some(status) if status.starts_with('2') => Ok(()),
        _ => Err(Error::other(format!("{path}: {answer}"))),
    }
}
