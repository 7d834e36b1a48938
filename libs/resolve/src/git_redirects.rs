//! Keeps the credentials of a repository on its server when the server redirects Git.
//!
//! If a URL contains a password, Git also sends it to the target of a redirect. A password from a
//! credential helper only reaches the helper's server. But if that server asks for the password
//! before it redirects, Git keeps using the old URL and fails, so Tenon finds the new URL itself.

use std::path::Path;

use percent_encoding::percent_decode_str;
use url::Url;

use crate::error::Result;
use crate::git::{GitConfig, ProgramOutput};

/// The ending of the URL that Git requests first.
const DISCOVERY_PATH: &str = "/info/refs";
/// The text before each header of a response in Git's trace.
const TRACED_HEADER: &str = "<= Recv header: ";

impl GitConfig {
    /// Returns the URL without its user name and password, and these credentials. Returns `None` if
    /// one of them is missing, because Git then does not forward the other.
    pub(crate) fn split_login(&self) -> Option<(String, (String, String))> {
        let (scheme, rest) = self.url.split_once("://")?;
        let server = rest.split(['/', '?', '#']).next()?;
        let (login, _) = server.rsplit_once('@').filter(|_| matches!(scheme, "http" | "https"))?;
        let (user, password) = login.split_once(':').filter(|(user, _)| !user.is_empty())?;
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let url = format!("{scheme}://{}", &rest[login.len() + 1..]);
        Some((url, (decode(user), decode(password))))
    }

    /// Returns this configuration and the arguments of a command with another URL.
    pub(crate) fn with_url(&self, url: &str, args: &[String]) -> (GitConfig, Vec<String>) {
        let replace = |text: &String| text.replace(&self.url, url);
        let settings = self.settings.iter().map(|(key, value)| (replace(key), replace(value)));
        let git = GitConfig { url: url.to_owned(), settings: settings.collect(), ..self.clone() };
        (git, args.iter().map(replace).collect())
    }

    /// Returns whether an isolated Git has stopped at a redirect. This excludes URLs without `.git`,
    /// because callers first retry with this ending, which needs fewer requests.
    pub(crate) fn has_refused_redirect(&self, output: &ProgramOutput) -> bool {
        self.isolated_home.is_some()
            && self.url.trim_end_matches('/').ends_with(".git")
            && output.stderr.contains("returned error: 30")
    }

    /// Returns the URL to which the server redirects the repository, if it is on the same server.
    pub(crate) async fn find_new_url(&self, dir: &Path) -> Result<Option<String>> {
        let mut traced = self.clone();
        traced.settings.push(("remote.tenon-moved.url".to_owned(), self.url.clone()));
        let variables = ["GIT_TRACE_CURL", "GIT_TRACE_CURL_NO_DATA"];
        traced.environment.extend(variables.map(|name| (name.to_owned(), "1".to_owned())));
        let args = ["ls-remote", "tenon-moved", "HEAD"].map(str::to_owned);
        let output = traced.run_once(dir, &args, b"", 0).await?;
        Ok(follow_locations(&self.url, &output.stderr))
    }
}

impl ProgramOutput {
    /// Whether Git has failed because it did not follow a redirect after its first request.
    pub(crate) fn has_late_redirect(&self) -> bool {
        self.stderr.contains("RPC failed; HTTP 30")
    }
}

/// Returns the URL of a repository after the redirects in Git's trace, unless it is on another
/// server.
fn follow_locations(url: &str, trace: &str) -> Option<String> {
    let first = Url::parse(&format!("{}{DISCOVERY_PATH}", url.trim_end_matches('/'))).ok()?;
    let headers =
        trace.lines().filter_map(|line| line.split_once(TRACED_HEADER)?.1.split_once(':'));
    let mut last = first.clone();
    for (_, location) in headers.filter(|(name, _)| name.eq_ignore_ascii_case("location")) {
        let next = last.join(location.trim()).ok()?;
        if next.path().ends_with(DISCOVERY_PATH) {
            last = next;
        }
    }
    let path = last.path().strip_suffix(DISCOVERY_PATH)?;
    let server = first.origin();
    (last != first && last.origin() == server).then(|| server.ascii_serialization() + path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_taken_out_of_the_url() {
        let split = |url: &str| GitConfig { url: url.into(), ..GitConfig::default() }.split_login();
        let login = ("ann".to_owned(), "a/b:c".to_owned());
        assert_eq!(split("https://ann:a%2Fb:c@h:1/r@x"), Some(("https://h:1/r@x".into(), login)));
        for url in ["https://h/a:b@c", "https://h?a:b@c", "https://ann@h/r", "ssh://a:b@h/r", ""] {
            assert_eq!(split(url), None, "{url}");
        }
    }

    #[test]
    fn only_redirects_on_the_same_server_are_followed() {
        for (locations, expected) in [
            (&["/new/info/refs?service=x", "/new/git-upload-pack"][..], Some("https://h/new")),
            (&["/a/info/refs", "https://h:443/b/info/refs"], Some("https://h/b")),
            (&["https://other/new/info/refs", "/again/info/refs"], None),
            (&["https://h:8443/new/info/refs"], None),
            (&["http://h/new/info/refs"], None),
            (&["/login"], None),
        ] {
            let line = |location| format!("12:00 http.c:1 {TRACED_HEADER}Location: {location}\n");
            let trace: String = locations.iter().map(line).collect();
            assert_eq!(follow_locations("https://h/old", &trace).as_deref(), expected, "{trace}");
        }
    }
}
