//! Opens a TCP tunnel through an HTTP proxy with the method CONNECT.
//!
//! The tunnel of `hyper-util` is not used, because its errors do not contain the HTTP status.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Proxy, ProxyError, host_of};
use crate::error::find_cause;

/// Timeout for connecting to the proxy and receiving its response.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for the direct connection after an optional proxy has failed.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum size of the status line and headers in the response of a proxy, in bytes.
const MAX_RESPONSE_BYTES: usize = 16 << 10;

impl Proxy {
    /// Connects to the coordinator through a tunnel. If an optional proxy opens no tunnel, connects
    /// directly instead.
    ///
    /// # Errors
    /// Returns the error of the proxy if no connection succeeds.
    pub(crate) async fn connect(&self) -> Result<TcpStream, ProxyError> {
        match self.open_tunnel().await {
            Err(error) if self.is_optional => self.connect_directly().await.map_err(|_| error),
            result => result,
        }
    }

    async fn connect_directly(&self) -> io::Result<TcpStream> {
        let address = (host_of(&self.target), self.target.port_u16().unwrap_or(443));
        let stream = tokio::time::timeout(DIRECT_TIMEOUT, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Connects to the proxy, and asks it for a tunnel to the coordinator.
    ///
    /// # Errors
    /// Fails if the proxy is unreachable or does not open the tunnel.
    pub async fn open_tunnel(&self) -> Result<TcpStream, ProxyError> {
        let proxy = self.to_string();
        let (stream, status) = match tokio::time::timeout(TUNNEL_TIMEOUT, self.request()).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                return Err(ProxyError::Unreachable { proxy, cause: find_cause(&error) });
            }
            Err(_) => {
                let cause = format!("no response within {} s", TUNNEL_TIMEOUT.as_secs());
                return Err(ProxyError::Unreachable { proxy, cause });
            }
        };
        let has_credentials = self.intercept.basic_auth().is_some();
        match status {
            200..300 => Ok(stream),
            // Some proxies, such as Tinyproxy, respond to a wrong password with the status 401.
            401 | 407 if has_credentials => Err(ProxyError::WrongCredentials { proxy, status }),
            401 | 407 => Err(ProxyError::MissingCredentials { proxy, status }),
            408 | 429 | 500.. => Err(ProxyError::BadGateway { proxy, status }),
            _ => Err(ProxyError::Refused { proxy, status }),
        }
    }

    /// Sends the CONNECT request. Returns the connection and the HTTP status of the response.
    async fn request(&self) -> io::Result<(TcpStream, u16)> {
        let mut stream = TcpStream::connect((host_of(self.intercept.uri()), self.port())).await?;
        stream.set_nodelay(true)?;
        let host = self.target.host().unwrap_or_default();
        let target = format!("{host}:{}", self.target.port_u16().unwrap_or(443));
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
        if let Some(credentials) = self.intercept.basic_auth() {
            request.extend([b"Proxy-Authorization: ", credentials.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        stream.write_all(&request).await?;
        let status = parse_status(&read_headers(&mut stream).await?);
        Ok((stream, status.ok_or_else(|| io::Error::other("the response is not valid HTTP"))?))
    }
}

/// Reads the status line and the headers of a response. It reads single bytes, because the data
/// after the headers already belongs to the tunnel.
async fn read_headers(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut headers = Vec::new();
    while !headers.ends_with(b"\r\n\r\n") && !headers.ends_with(b"\n\n") {
        if headers.len() == MAX_RESPONSE_BYTES {
            return Err(io::Error::other("the response headers are too large"));
        }
        let mut byte = [0];
        if stream.read(&mut byte).await? == 0 {
            return Err(io::Error::other("it closed the connection without an HTTP response"));
        }
        headers.extend(byte);
    }
    Ok(headers)
}

/// Returns the status code in a response that begins like `HTTP/1.1 200 OK`.
fn parse_status(headers: &[u8]) -> Option<u16> {
    let text = String::from_utf8_lossy(headers.strip_prefix(b"HTTP/1.")?);
    text.split_ascii_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_optional_proxy_falls_back_to_a_direct_connection() {
        let listen = || std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let coordinator = listen();
        let address = coordinator.local_addr().unwrap();
        let closed_port = listen().local_addr().unwrap().to_string();
        let proxy =
            Proxy::parse(&closed_port, format!("https://{address}").parse().unwrap()).unwrap();
        assert!(matches!(proxy.connect().await, Err(ProxyError::Unreachable { .. })));
        let optional = Proxy { is_optional: true, ..proxy };
        assert_eq!(optional.connect().await.unwrap().peer_addr().unwrap(), address);
    }
}
