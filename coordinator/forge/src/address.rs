//! Conversion and comparison of repository URLs.

pub use tenon_url_credentials::{hide_possible_credentials, remove_credentials};

/// Converts the URL for `git clone` to the URL of the repository's web page. For example,
/// `git@github.com:org/app.git` becomes `https://github.com/org/app`.
pub fn to_web_url(url: &str) -> String {
    let https = |host: &str, path: &str| {
        let host = host.rsplit('@').next().unwrap_or(host);
        let path = path.trim_matches('/');
        format!("https://{host}/{}", path.strip_suffix(".git").unwrap_or(path))
    };
    match url.split_once("://") {
        Some(("http" | "https", _)) => {
            let url = url.trim_end_matches('/');
            url.strip_suffix(".git").unwrap_or(url).to_owned()
        }
        Some(("ssh" | "git" | "git+ssh", rest)) => {
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            https(host.split(':').next().unwrap_or(host), path)
        }
        Some(_) => url.to_owned(),
        None => match url.split_once(':') {
            Some((host, path)) if !host.contains('/') => https(host, path),
            _ => url.to_owned(),
        },
    }
}

/// Returns whether two repository URLs have the same server and protocol. The protocol matters
/// because an HTTPS token must never be sent over plain HTTP.
pub fn is_same_server(one: &str, other: &str) -> bool {
    let server = |url: &str| -> Vec<String> {
        // The conversion would remove `.git` from a host name that has no path.
        let url = if url.starts_with("http") && url.contains("://") {
            url.to_owned()
        } else {
            to_web_url(url)
        };
        url.split('/').take(3).map(str::to_owned).collect()
    };
    server(one) == server(other)
}

/// Extracts the lowercase owner and name from a repository URL. Returns `None` if the path does not
/// have these two parts.
pub fn split_owner_and_name(url: &str) -> Option<(String, String)> {
    let path = match url.split_once("://") {
        Some(("http" | "https", rest)) => rest.split_once('/')?.1,
        // For a directory, the owner is the name of its parent directory.
        _ => last_two_segments(url),
    };
    let path = path.trim_end_matches('/').to_lowercase();
    // Bitbucket Data Center has all repositories below `/scm/`.
    let path = path.strip_prefix("scm/").filter(|rest| rest.contains('/')).unwrap_or(&path);
    let (owner, name) = path.rsplit_once('/')?;
    Some((owner.to_owned(), name.strip_suffix(".git").unwrap_or(name).to_owned()))
}

/// Returns the last two segments of a URL or path, such as `acme/app`.
pub(crate) fn last_two_segments(url: &str) -> &str {
    let url = url.trim_end_matches('/');
    url.rmatch_indices('/').nth(1).map_or(url, |(at, _)| &url[at + 1..])
}

/// Returns the path of a URL, without slashes at its ends.
pub(crate) fn path_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split_once('/').map_or("", |(_, path)| path.trim_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repository_urls_are_converted() {
        for (url, shown, who) in [
            ("https://github.com/Org/App.git", "https://github.com/Org/App", Some(("org", "app"))),
            ("git@github.com:org/app.git", "https://github.com/org/app", Some(("org", "app"))),
            ("ssh://git@host:22/a/b/c.git", "https://host/a/b/c", Some(("a/b", "c"))),
            ("/srv/git/team/app.git", "/srv/git/team/app.git", Some(("team", "app"))),
            ("file:///srv/app.git", "file:///srv/app.git", Some(("srv", "app"))),
            ("https://host", "https://host", None),
            ("https://host/scm/P/r.git", "https://host/scm/P/r", Some(("p", "r"))),
        ] {
            assert_eq!(to_web_url(url), shown);
            let found = split_owner_and_name(&to_web_url(url));
            assert_eq!(found.as_ref().map(|(a, b)| (a.as_str(), b.as_str())), who, "{url}");
        }
    }
}
