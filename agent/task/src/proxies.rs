//! The proxies in the user's Docker configuration. As with `docker run`, containers receive them as
//! environment variables.

use serde_json::Value;
use tenon_images::credentials::config_path;

use crate::pod::DefaultEnv;

/// The keys of the proxy settings in Docker's configuration file, and the environment variables to
/// which they are converted. Each variable is also set in lower case.
const PROXIES: [(&str, &str); 5] = [
    ("httpProxy", "HTTP_PROXY"),
    ("httpsProxy", "HTTPS_PROXY"),
    ("noProxy", "NO_PROXY"),
    ("ftpProxy", "FTP_PROXY"),
    ("allProxy", "ALL_PROXY"),
];

/// Returns the environment variables with the proxy settings for containers. `daemon` is the URL of
/// the Docker daemon, because the settings can depend on it.
#[expect(clippy::disallowed_methods, reason = "the user's Docker settings")]
pub fn proxy_variables(daemon: &str) -> DefaultEnv {
    let text = config_path().and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
    // Errors in the file are reported when credentials are read from it.
    from_config(&serde_json::from_slice(&text).unwrap_or_default(), daemon)
}

fn from_config(config: &Value, daemon: &str) -> DefaultEnv {
    let all = &config["proxies"];
    let proxies = all.get(daemon).unwrap_or(&all["default"]);
    let mut env = DefaultEnv::default();
    for (key, name) in PROXIES {
        let Some(value) = proxies[key].as_str().filter(|value| !value.is_empty()) else { continue };
        for name in [name.to_owned(), name.to_lowercase()] {
            env.variables.push((name, value.to_owned()));
        }
        env.secrets.extend(password(value));
    }
    env
}

/// Returns the password in the URL of a proxy, or `None` if there is none.
fn password(url: &str) -> Option<String> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest).split('/').next()?;
    let (credentials, _) = authority.rsplit_once('@')?;
    let (_, password) = credentials.split_once(':')?;
    (!password.is_empty()).then(|| password.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_daemon_can_have_its_own_proxies() {
        let config = json!({"proxies": {
            "default": {"httpsProxy": "http://me:pa55word@proxy:3128/", "noProxy": "*.test,10.0.0.0/8"},
            "tcp://far:2375": {"httpProxy": "http://far:3128", "ftpProxy": ""},
        }});
        let names = |env: &DefaultEnv| {
            env.variables.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>()
        };
        let default = from_config(&config, "unix:///var/run/docker.sock");
        assert_eq!(
            names(&default),
            [
                "HTTPS_PROXY=http://me:pa55word@proxy:3128/",
                "https_proxy=http://me:pa55word@proxy:3128/",
                "NO_PROXY=*.test,10.0.0.0/8",
                "no_proxy=*.test,10.0.0.0/8",
            ]
        );
        assert_eq!(default.secrets, ["pa55word"]);
        let far = from_config(&config, "tcp://far:2375");
        assert_eq!(names(&far), ["HTTP_PROXY=http://far:3128", "http_proxy=http://far:3128"]);
        assert!(from_config(&json!({}), "").variables.is_empty());
    }
}
