//! Removes user names, passwords and tokens from URLs.
//!
//! People put passwords into URLs without encoding them, so a password can contain `/`, `?` or `#`.
//! A URL parser rejects or misreads such a URL.

#![forbid(unsafe_code)]

/// Returns a URL without its credentials. The user name of an SSH URL stays, because it is no secret
/// and the server needs it. The result names the same server and path.
pub fn remove_credentials(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    match split_credentials(rest) {
        (Some(credentials), address) if scheme.contains("ssh") => {
            let user = credentials.split_once(':').map_or(credentials, |(user, _)| user);
            format!("{scheme}://{user}@{address}")
        }
        (_, address) => format!("{scheme}://{address}"),
    }
}

/// Removes the credentials from all URLs in a text.
pub fn redact(text: &str) -> String {
    let mut parts = text.split("://");
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (url, following) = part.split_at(part.find(char::is_whitespace).unwrap_or(part.len()));
        redacted.extend(["://", split_credentials(url).1, following]);
    }
    redacted
}

/// Returns a URL for a message. Unlike [`remove_credentials`], this also hides a path up to its last
/// `@`, because `https://a/b@host` may contain the token `a/b`.
pub fn hide_possible_credentials(url: &str) -> String {
    let url = remove_credentials(url);
    let Some((scheme, rest)) = url.split_once("://") else { return url };
    match rest.rsplit_once('@') {
        Some((before, address)) if scheme != "file" && before.contains(['/', '?', '#']) => {
            format!("{scheme}://***@{address}")
        }
        _ => url.clone(),
    }
}

/// Splits the part of a URL after `://` into its credentials and its address.
fn split_credentials(rest: &str) -> (Option<&str>, &str) {
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    // If the text after the colon is no port, it is the beginning of a password.
    let is_cut_password = !host.starts_with('[')
        && host.split_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err());
    let searched = if is_cut_password { rest } else { authority };
    searched.rfind('@').map_or((None, rest), |at| (Some(&rest[..at]), &rest[at + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_loses_its_credentials_and_keeps_its_address() {
        for (url, expected) in [
            ("https://me:secret@host:1/a/b", "https://host:1/a/b"),
            ("https://me:se/cr?e#t@host/a", "https://host/a"),
            ("https://me:/secret@host/a", "https://host/a"),
            ("https://me@work:se/cret@host/a", "https://host/a"),
            ("HTTPS://token@host", "HTTPS://host"),
            ("ssh://git:secret@host/a", "ssh://git@host/a"),
            ("https://host:8443/~me@work/a", "https://host:8443/~me@work/a"),
            ("https://[::1]/a@b", "https://[::1]/a@b"),
            ("git@host:a", "git@host:a"),
        ] {
            assert_eq!(remove_credentials(url), expected);
        }
    }

    #[test]
    fn credentials_are_removed_from_texts() {
        for (text, expected) in [
            ("clone of 'https://t:a@b@host' failed", "clone of 'https://host' failed"),
            ("https://me:it's\"se/cret@host/a", "https://host/a"),
            ("https://host/a@b", "https://host/a@b"),
            ("a https://x@h/ b http://y:z@i me@work", "a https://h/ b http://i me@work"),
            ("https://", "https://"),
        ] {
            assert_eq!(redact(text), expected);
        }
    }

    #[test]
    fn a_message_hides_everything_that_may_be_a_credential() {
        for (url, expected) in [
            ("https://me:12/34@host/a", "https://***@host/a"),
            ("https://to/ken@host/a", "https://***@host/a"),
            ("https://me:secret@host/a", "https://host/a"),
            ("ssh://git@host/a", "ssh://git@host/a"),
            ("file:///home/me@work/a", "file:///home/me@work/a"),
        ] {
            assert_eq!(hide_possible_credentials(url), expected);
        }
    }
}
