//! Parses the addresses of coordinators, and opens connections to them.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tenon_trust::tls::ExpectedCoordinator;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::access::Access;
use crate::error::{Error, Result};
use crate::proxy::ProxySettings;

/// Timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between HTTP/2 pings to a coordinator. Together with `PING_TIMEOUT`, this detects
/// within about three seconds that a coordinator hangs.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// The connect timeout, ping interval and ping timeout for connections through a proxy. A busy
/// proxy can delay data for longer than the usual timeouts allow.
const PROXY_TIMEOUT: Duration = Duration::from_secs(10);
/// The TCP keepalive interval for agent connections. Agents detect an unresponsive coordinator with
/// their own heartbeats.
const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// The HTTP/2 flow control window for a single request, in bytes. `CONNECTION_WINDOW` is the window
/// for the whole connection.
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;

/// The maximum size of a message from a coordinator, in bytes.
pub const MAX_MESSAGE: usize = 64 << 20;

/// Parses the addresses of coordinators, and removes duplicates. Each text can contain several
/// addresses, separated by commas. `host:port` becomes `http://host:port`. Only `https://` URLs can
/// omit the port.
pub fn urls<T: AsRef<str>>(texts: &[T]) -> Result<Vec<String>> {
    let mut urls = Vec::new();
    for text in texts.iter().flat_map(|text| text.as_ref().split(',')) {
        let text = text.trim();
        if !text.is_empty() {
            let url = parse_url(text)?;
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
    }
    match urls.is_empty() {
        true => Err(Error::NoServer),
        false => Ok(urls),
    }
}

fn parse_url(text: &str) -> Result<String> {
    let refuse = |reason: &'static str| Error::Server { url: text.to_owned(), reason };
    let full_url = match text.contains("://") {
        true => text.to_owned(),
        false => format!("http://{text}"),
    };
    let uri: Uri = full_url.parse().map_err(|_| refuse("the URL is not valid"))?;
    match uri.scheme_str() {
        Some("http" | "https") => {}
        _ => return Err(refuse("only https:// and http:// are supported")),
    }
    if uri.host().is_none_or(str::is_empty) {
        return Err(refuse("the URL contains no host name"));
    }
    let uses_default_port = uri.scheme_str() == Some("https")
        && uri.authority().map(|authority| authority.as_str()) == uri.host();
    if !uses_default_port && uri.port_u16().is_none_or(|port| port == 0) {
        return Err(refuse("the URL contains no port; for example http://host:7070"));
    }
    if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
        return Err(refuse("the URL must not contain a path"));
    }
    Ok(full_url.trim_end_matches('/').to_owned())
}

/// Connects to the coordinator at `url`, through a proxy if the [`ProxySettings`] select one.
/// Frequent HTTP/2 pings detect if the coordinator hangs.
pub async fn connect(url: &str, access: &Access) -> Result<Channel> {
    connect_with_pings(url, access, true).await
}

/// Like [`connect`], but sends pings only during requests. An agent keeps such a connection to each
/// coordinator, so idle ones must cost nothing.
pub async fn connect_for_transfers(url: &str, access: &Access) -> Result<Channel> {
    connect_with_pings(url, access, false).await
}

async fn connect_with_pings(url: &str, access: &Access, pings_while_idle: bool) -> Result<Channel> {
    let proxy = ProxySettings::current().proxy_for(url)?;
    let has_proxy = proxy.is_some();
    let (interval, timeout) =
        if has_proxy { (PROXY_TIMEOUT, PROXY_TIMEOUT) } else { (PING_INTERVAL, PING_TIMEOUT) };
    let tune = |endpoint: Endpoint| {
        set_common_options(endpoint, has_proxy)
            .http2_keep_alive_interval(interval)
            .keep_alive_timeout(timeout)
            .keep_alive_while_idle(pings_while_idle)
    };
    access.dial_through(proxy, url, ExpectedCoordinator::AnyNode, tune).await
}

/// Connects an agent to the coordinator at `url`, through a proxy if the [`ProxySettings`] select
/// one. This connection does not need frequent HTTP/2 pings, because the agent's own heartbeats
/// detect if the coordinator hangs.
pub async fn connect_for_session(url: &str, access: &Access) -> Result<Channel> {
    let proxy = ProxySettings::current().proxy_for(url)?;
    let has_proxy = proxy.is_some();
    let tune = |endpoint: Endpoint| {
        set_common_options(endpoint, has_proxy).tcp_keepalive(Some(TCP_KEEPALIVE_INTERVAL))
    };
    access.dial_through(proxy, url, ExpectedCoordinator::AnyNode, tune).await
}

fn set_common_options(endpoint: Endpoint, has_proxy: bool) -> Endpoint {
    endpoint
        .connect_timeout(if has_proxy { PROXY_TIMEOUT } else { CONNECT_TIMEOUT })
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
}

/// Returns a random number for delays and idempotency keys. Do not use it for secrets, because it
/// can be guessed.
pub fn random() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

/// Returns the timestamp that an agent sends when it connects, in milliseconds since the Unix
/// epoch. The value never decreases within a process, even if the system clock is set back.
pub fn said_at_ms() -> u64 {
    static START: LazyLock<(Instant, SystemTime)> =
        LazyLock::new(|| (Instant::now(), SystemTime::now()));
    let (started, started_at) = *START;
    let now = (started_at + started.elapsed()).duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_lists_of_addresses() {
        let urls = urls(&["a:1,http://b:2/", " [::1]:3 ", "a:1", "", "https://c:4"]).unwrap();
        assert_eq!(urls, ["http://a:1", "http://b:2", "http://[::1]:3", "https://c:4"]);
        assert_eq!(super::urls(&["https://ci.example.com/"]).unwrap(), ["https://ci.example.com"]);
    }

    #[test]
    fn refuses_invalid_addresses_with_a_reason() {
        for (text, reason) in [
            ("ftp://a:1", "only https"),
            ("http://a", "no port"),
            ("a", "no port"),
            ("https://a:0", "no port"),
            ("http://a:1/api", "a path"),
            ("http://:1", ""),
            ("a b:1", "not valid"),
            ("a:99999999", ""),
        ] {
            let error = urls(&[text]).expect_err(text).to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
        assert!(matches!(urls(&[] as &[&str]), Err(Error::NoServer)));
        assert!(matches!(urls(&[" , "]), Err(Error::NoServer)));
    }

    #[test]
    fn random_numbers_differ() {
        assert_ne!(random(), random());
    }
}
