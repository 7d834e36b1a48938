//! Decides whether a connection to a coordinator goes through an HTTP proxy.
//!
//! By default, the variables `HTTPS_PROXY` and `NO_PROXY` apply to `https://` coordinators that are
//! not on this machine. A proxy that the user selects explicitly also applies to `http://` and
//! loopback addresses. Connections between coordinators never use a proxy.

mod error;
mod issuer;
mod tunnel;

use std::fmt;
use std::sync::OnceLock;

use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tenon_no_proxy::{bypasses_proxy, is_listed};
use tonic::transport::Uri;

use crate::error::{Error, Result};

pub use error::ProxyError;

/// The value of the proxy option that disables proxies.
pub const DIRECT: &str = "none";

static SETTINGS: OnceLock<ProxySettings> = OnceLock::new();

/// The rules that select the proxy for connections to coordinators.
///
/// The `Debug` output does not contain the password.
#[derive(Clone, Default)]
pub struct ProxySettings {
    /// The URL of the proxy, or `None` for direct connections.
    url: Option<String>,
    /// The environment variable that contains the URL, or `None` if the user selected the proxy
    /// explicitly.
    variable: Option<&'static str>,
    /// The hosts, domains and networks that are reached directly, separated by commas.
    exceptions: String,
}

impl fmt::Debug for ProxySettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = self.url.as_deref().map(hide_password);
        f.debug_struct("ProxySettings").field("url", &url).finish_non_exhaustive()
    }
}

impl ProxySettings {
    /// Creates the settings for an explicitly selected proxy URL, or for [`DIRECT`]. If `option` is
    /// `None`, the proxy comes from `HTTPS_PROXY`. `NO_PROXY` applies in both cases.
    pub fn new(option: Option<&str>) -> ProxySettings {
        ProxySettings::with_variables(option, |name| std::env::var(name).ok())
    }

    fn with_variables(option: Option<&str>, read: impl Fn(&str) -> Option<String>) -> Self {
        let first = |names: [&'static str; 2]| {
            let values = names.into_iter().filter_map(|name| Some((name, read(name)?)));
            values.map(|(name, url)| (name, url.trim().to_owned())).find(|(_, url)| !url.is_empty())
        };
        let (variable, url) = match option.map(str::trim).filter(|option| !option.is_empty()) {
            Some(DIRECT) => (None, None),
            Some(url) => (None, Some(url.to_owned())),
            None => first(["HTTPS_PROXY", "https_proxy"]).unzip(),
        };
        let (_, exceptions) = first(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        ProxySettings { url, variable, exceptions }
    }

    /// Uses these settings for all connections of this process to coordinators. Has no effect after
    /// the first connection, or if settings were already installed.
    pub fn install(self) {
        SETTINGS.get_or_init(|| self);
    }

    /// Returns the settings of this process. Unless other settings were installed, they come from
    /// the environment variables `TENON_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
    pub fn current() -> &'static ProxySettings {
        SETTINGS.get_or_init(|| ProxySettings::new(std::env::var("TENON_PROXY").ok().as_deref()))
    }

    /// Returns the name of the variable, such as `HTTPS_PROXY`, and the URL without its password.
    /// Returns `None` if there is no proxy, or if the user selected it explicitly.
    pub fn inherited(&self) -> Option<(&'static str, String)> {
        self.variable.zip(self.url.as_deref().map(hide_password))
    }

    /// Returns the proxy for the coordinator at `url`, or `None` for a direct connection.
    ///
    /// # Errors
    /// Fails if the connection needs the proxy and the URL of the proxy is invalid.
    pub fn proxy_for(&self, url: &str) -> Result<Option<Proxy>> {
        let (Some(proxy), Ok(target)) = (&self.url, url.parse::<Uri>()) else { return Ok(None) };
        if self.is_direct(&target) {
            return Ok(None);
        }
        let invalid = || Error::Proxy {
            url: url.to_owned(),
            error: ProxyError::InvalidUrl { setting: self.variable.unwrap_or("--proxy") },
        };
        let proxy = Proxy::parse(proxy, target).ok_or_else(invalid)?;
        Ok(Some(Proxy { is_optional: self.variable.is_some(), ..proxy }))
    }

    fn is_direct(&self, target: &Uri) -> bool {
        let uses_tls = target.scheme_str() == Some("https");
        let port = target.port_u16().unwrap_or(if uses_tls { 443 } else { 80 });
        match self.variable {
            Some(_) => !uses_tls || bypasses_proxy(&self.exceptions, host_of(target), port),
            None => is_listed(&self.exceptions, host_of(target), port),
        }
    }
}

/// An HTTP proxy, and the coordinator that is reached through it. The `Display` output is the host
/// and port of the proxy.
#[derive(Clone, Debug)]
pub struct Proxy {
    intercept: Intercept,
    target: Uri,
    /// True if the proxy comes from `HTTPS_PROXY`. Many machines set this variable for internet
    /// access only, and reach their coordinators directly.
    is_optional: bool,
}

impl Proxy {
    /// Parses a proxy URL such as `http://user:password@proxy:3128`. Returns `None` if the URL is
    /// invalid, or if its scheme is not `http`.
    fn parse(url: &str, target: Uri) -> Option<Proxy> {
        let authority = url.strip_prefix("http://").unwrap_or(url).trim_end_matches('/');
        // With these characters in a password, parts of the password would become the host name.
        if authority.contains(['/', '?', '#']) || authority.matches('@').count() > 1 {
            return None;
        }
        let matcher = Matcher::builder().all(format!("http://{authority}")).build_strict().ok()?;
        let intercept = matcher.intercept(&target)?;
        let uri = intercept.uri();
        let has_valid_port = uri.port_u16().is_some() || uri.authority()?.as_str() == uri.host()?;
        let is_valid = has_valid_port && !host_of(uri).is_empty();
        is_valid.then_some(Proxy { intercept, target, is_optional: false })
    }

    fn port(&self) -> u16 {
        self.intercept.uri().port_u16().unwrap_or(80)
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.intercept.uri().host().unwrap_or_default(), self.port())
    }
}

/// Replaces the password in a proxy URL with `***`. If the URL contains only a user name, that name
/// is replaced, because it may be a token.
pub fn hide_password(url: &str) -> String {
    let Some((credentials, address)) = url.rsplit_once('@') else { return url.to_owned() };
    let scheme = ["http://", "https://"].into_iter().find(|it| credentials.starts_with(it));
    let scheme = scheme.unwrap_or_default();
    match credentials[scheme.len()..].split_once(':') {
        Some((user, _)) => format!("{scheme}{user}:***@{address}"),
        None => format!("{scheme}***@{address}"),
    }
}

/// Returns the host of a URL, without the brackets around an IPv6 address.
pub(crate) fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(option: Option<&str>, https_proxy: &str, no_proxy: &str) -> ProxySettings {
        ProxySettings::with_variables(option, |name| match name {
            "https_proxy" => Some(https_proxy.to_owned()),
            "NO_PROXY" => Some(no_proxy.to_owned()),
            _ => None,
        })
    }

    fn route(settings: &ProxySettings, url: &str) -> String {
        settings.proxy_for(url).unwrap().map_or("direct".to_owned(), |proxy| proxy.to_string())
    }

    #[test]
    fn variables_apply_to_remote_coordinators_with_tls() {
        let settings = settings(None, "http://ci:secret@proxy:3128/", ".lan, 10.0.0.0/8,fd00::/8");
        for (url, expected) in [
            ("https://ci.example:7070", "proxy:3128"),
            ("https://192.0.2.1:7070", "proxy:3128"),
            ("https://c1.lan:7070", "direct"),
            ("https://10.1.2.3:7070", "direct"),
            ("https://[fd00::1]:7070", "direct"),
            ("https://127.0.0.1:7070", "direct"),
            ("https://[::1]:7070", "direct"),
            ("https://localhost:7070", "direct"),
            ("http://ci.example:7070", "direct"),
        ] {
            assert_eq!(route(&settings, url), expected, "{url}");
        }
        let debug = format!("{settings:?} {:?}", settings.proxy_for("https://ci.example:7070"));
        assert!(!debug.contains("secret"), "{debug}");
    }

    #[test]
    fn exceptions_can_have_a_wildcard_or_a_port() {
        let settings = settings(None, "proxy", "*.lan,ci.example:7070");
        assert_eq!(route(&settings, "https://c1.lan:7070"), "direct");
        assert_eq!(route(&settings, "https://ci.example:7070"), "direct");
        assert_eq!(route(&settings, "https://ci.example"), "proxy:80");
    }

    #[test]
    fn the_option_overrides_the_variable() {
        let explicit = settings(Some("other"), "http://proxy:3128", "c1.lan");
        assert_eq!(route(&explicit, "http://127.0.0.1:7070"), "other:80");
        assert_eq!(route(&explicit, "https://c1.lan:7070"), "direct");
        assert_eq!(route(&settings(Some(DIRECT), "proxy", ""), "https://c1:7070"), "direct");
        assert_eq!(route(&settings(None, "proxy", "*"), "https://192.0.2.1:7070"), "direct");
    }

    #[test]
    fn invalid_urls_are_reported_without_the_password() {
        for url in [
            "socks5://ci:secret@proxy:1080",
            "https://ci:secret@proxy",
            "http://ci:secret/1@proxy",
            "http://ci:1@secret@proxy",
            "http://ci:secret@proxy:port",
            "http://ci:secret@",
        ] {
            let settings = settings(None, url, "");
            let error = settings.proxy_for("https://c1:7070").expect_err(url);
            assert_eq!(error.code(), "invalid/proxy");
            assert!(!format!("{error} {}", hide_password(url)).contains("secret"), "{url}");
            assert_eq!(route(&settings, "https://localhost:7070"), "direct");
        }
    }
}
