//! Selects the proxy for a URL from the variables `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and
//! `NO_PROXY`.

use std::sync::LazyLock;

use url::Url;

/// The proxies that the environment variables specify.
#[derive(Clone, Default)]
pub struct Proxies {
    http: Option<Url>,
    https: Option<Url>,
    no_proxy: String,
}

impl Proxies {
    /// Returns the proxies of this process.
    pub fn current() -> &'static Proxies {
        static CURRENT: LazyLock<Proxies> =
            LazyLock::new(|| Proxies::from_variables(|name| std::env::var(name).ok()));
        &CURRENT
    }

    /// Returns the proxies in the variables whose values `read` returns.
    pub fn from_variables(read: impl Fn(&str) -> Option<String>) -> Proxies {
        let value = |name: &str| {
            let values = [read(name), read(&name.to_lowercase())].into_iter().flatten();
            values.map(|text| text.trim().to_owned()).find(|text| !text.is_empty())
        };
        let proxy = |name: &str| {
            let text = value(name).or_else(|| value("ALL_PROXY"))?;
            let scheme = if text.contains("://") { "" } else { "http://" };
            Url::parse(&format!("{scheme}{text}")).ok()
        };
        Proxies {
            http: proxy("HTTP_PROXY"),
            https: proxy("HTTPS_PROXY"),
            no_proxy: value("NO_PROXY").unwrap_or_default(),
        }
    }

    /// Returns the proxy for a URL, or `None` for a direct connection. The result can contain a
    /// password.
    pub fn select(&self, url: &Url) -> Option<&Url> {
        let proxy = if url.scheme() == "https" { &self.https } else { &self.http };
        proxy.as_ref().filter(|_| !self.is_bypassed(url))
    }

    fn is_bypassed(&self, url: &Url) -> bool {
        let server = url.host_str().zip(url.port_or_known_default());
        server
            .is_some_and(|(host, port)| tenon_no_proxy::bypasses_proxy(&self.no_proxy, host, port))
    }

    /// Returns the value of `NO_PROXY` with which curl reaches a URL directly, or `None` if the URL
    /// is not exempt from the proxy. curl does not understand ports and `*.` in this variable.
    pub fn no_proxy_for_curl(&self, url: &Url) -> Option<String> {
        let host = url.host_str().filter(|_| self.is_bypassed(url))?.trim_matches(['[', ']']);
        // curl accepts `*` only as the complete value.
        Some(match self.no_proxy.as_str() {
            "*" => "*".to_owned(),
            others => format!("{host},{others}"),
        })
    }

    /// Returns the URLs of the proxies, which can contain passwords.
    pub fn urls(&self) -> impl Iterator<Item = &Url> {
        self.http.iter().chain(&self.https)
    }

    /// Returns the host names and addresses of the proxies.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &str> {
        self.urls().filter_map(Url::host_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_selects_the_proxy_unless_the_server_is_exempt() {
        let proxies = Proxies::from_variables(|name| match name {
            "HTTPS_PROXY" => Some(String::new()),
            "https_proxy" => Some("secure:3128".to_owned()),
            "ALL_PROXY" => Some("http://me:secret@other:3128".to_owned()),
            "no_proxy" => Some("*.corp,registry.example:443".to_owned()),
            _ => None,
        });
        for (url, expected) in [
            ("https://example.com/", Some("secure")),
            ("http://registry.example/", Some("other")),
            ("https://registry.example/", None),
            ("https://git.corp/", None),
            ("http://localhost:5000/", None),
        ] {
            let url = Url::parse(url).unwrap();
            assert_eq!(proxies.select(&url).and_then(Url::host_str), expected, "{url}");
            assert_eq!(proxies.no_proxy_for_curl(&url).is_some(), expected.is_none(), "{url}");
        }
    }
}
