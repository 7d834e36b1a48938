//! Protection against cross-site requests. A browser lets any web page send requests to any server
//! that the browser can reach. The server therefore rejects requests from pages of other sites, if
//! the requests could change something, or if the page could read the response.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, Version, header};
use tenon_fault::{Fault, Result, codes};

/// Returns whether a request opens a WebSocket. Such requests need protection, because browsers let
/// any web page open a WebSocket to any server, and read the data.
pub fn is_web_socket(headers: &HeaderMap) -> bool {
    text(headers, header::UPGRADE.as_str()).is_some_and(|it| it.eq_ignore_ascii_case("websocket"))
}

/// Rejects requests for an unknown host name, and cross-site requests that would modify state or
/// open a WebSocket.
///
/// `names` lists the additional host names that are allowed when TLS is disabled. With TLS, pass
/// `None`, because the browser verifies the host name against the certificate.
pub fn check(request: &Request, names: Option<&[String]>) -> Result<()> {
    let target = target_host(request);
    // Browsers use HTTP/2 only with TLS.
    if let Some(names) = names.filter(|_| request.version() < Version::HTTP_2)
        && let Some(host) = text(request.headers(), header::HOST.as_str())
        && !target.as_ref().is_some_and(|target| is_own(target.host(), names))
    {
        let host = target.as_ref().map_or(host, Authority::host);
        let message = format!("{host} is not a host name of this coordinator");
        return Err(Fault::new(codes::DENIED_HOST, message)
            .hint("if the host name is correct, start the coordinator with --host-name"));
    }
    let is_read = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    if is_read && !is_web_socket(request.headers()) {
        return Ok(());
    }
    let text = |name| text(request.headers(), name);
    let is_foreign = match text("sec-fetch-site") {
        // The value `none` means that the user typed the address or clicked a bookmark.
        Some(site) => !["same-origin", "none"].contains(&site),
        None => text("origin").is_some_and(|origin| !is_same(origin, target.as_ref())),
    };
    if is_foreign {
        let message = "this request comes from a web page of another site, which is not allowed";
        return Err(Fault::new(codes::DENIED_CROSS_SITE, message)
            .hint("programs other than browsers must omit the headers Origin and Sec-Fetch-Site"));
    }
    Ok(())
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // An invalid value becomes an empty string, which matches no site.
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Returns the host and port to which the browser has sent the request.
fn target_host(request: &Request) -> Option<Authority> {
    let in_header = || text(request.headers(), header::HOST.as_str())?.parse().ok();
    request.uri().authority().cloned().or_else(in_header)
}

/// Returns whether a request is same-origin. This is the case if its origin, such as
/// `http://localhost:7070`, has the same host and port as the request's target.
fn is_same(origin: &str, target: Option<&Authority>) -> bool {
    let Some((scheme, rest)) = origin.split_once("://") else { return false };
    let usual = if scheme == "https" { 443 } else { 80 };
    let (Ok(from), Some(target)) = (rest.parse::<Authority>(), target) else { return false };
    from.host().eq_ignore_ascii_case(target.host())
        && from.port_u16().unwrap_or(usual) == target.port_u16().unwrap_or(usual)
}

/// Returns whether a host name is known to refer to this server.
///
/// This guards against DNS rebinding, in which an attacker points their own domain at this machine.
/// IP addresses and names without a dot are safe, because they cannot be registered.
fn is_own(host: &str, names: &[String]) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    is_address
        || !host.contains('.')
        || host.ends_with(".localhost")
        || names.iter().any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(&host))
}
