//! A list of the hosts that a task may reach, and its text format.
//!
//! Entries are separated by commas or white space, and `#` starts a comment. The text `none` is the
//! empty list.

use core::net::Ipv6Addr;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use url::Url;

use crate::destination::normalise_host;
use crate::pattern::{WEB_PORTS, is_domain, split_port};
use crate::{Destination, HostPattern};

/// The maximum number of entries in a list.
pub const MAX_ENTRIES: usize = 256;
/// The text of a list without entries.
const EMPTY: &str = "none";
/// The maximum number of characters of an invalid entry that its error repeats.
const MAX_QUOTED_CHARS: usize = 80;

/// The hosts and ports that a task may reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct HostList(BTreeSet<HostPattern>);

/// The error for the first invalid entry of a list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid entry {entry:?}: {problem}")]
pub struct InvalidEntry {
    /// The beginning of the entry.
    pub entry: String,
    /// The position of the entry in the text of the list, in bytes.
    pub offset: usize,
    /// What is wrong, and what to write instead.
    pub problem: String,
}

impl HostList {
    /// Returns the list with the servers of Git repositories. Local paths are skipped.
    pub fn from_git_urls<'a>(urls: impl IntoIterator<Item = &'a str>) -> HostList {
        let to_entry = |server: Destination| {
            let port = Some(server.port()).filter(|port| !WEB_PORTS.contains(port));
            HostPattern { name: server.host().to_owned(), port }
        };
        urls.into_iter().filter_map(find_git_server).map(to_entry).collect()
    }

    /// Returns whether the list allows the server of a web or Git URL.
    pub fn allows_url(&self, url: &str) -> bool {
        find_git_server(url).is_some_and(|server| self.allows(&server))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the entries in alphabetical order.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &HostPattern> {
        self.0.iter()
    }

    pub fn allows(&self, destination: &Destination) -> bool {
        self.entries().any(|entry| entry.matches(destination.host(), destination.port()))
    }

    /// Returns the list of the connections that both lists allow. Entries above [`MAX_ENTRIES`] are
    /// omitted.
    #[must_use]
    pub fn intersect(&self, other: &HostList) -> HostList {
        let pairs = self.entries().flat_map(|own| other.entries().map(move |other| (own, other)));
        pairs.filter_map(|(own, other)| own.intersect(other)).collect()
    }

    /// Returns the list of the connections that either list allows. Entries above [`MAX_ENTRIES`]
    /// are omitted.
    #[must_use]
    pub fn union(&self, other: &HostList) -> HostList {
        self.entries().chain(other.entries()).cloned().collect()
    }
}

impl FromIterator<HostPattern> for HostList {
    /// Collects the first [`MAX_ENTRIES`] different patterns.
    fn from_iter<I: IntoIterator<Item = HostPattern>>(patterns: I) -> HostList {
        let mut entries = BTreeSet::new();
        for pattern in patterns {
            entries.insert(pattern);
            if entries.len() == MAX_ENTRIES {
                break;
            }
        }
        HostList(entries)
    }
}

fn find_git_server(url: &str) -> Option<Destination> {
    let url = if url.contains("://") {
        Url::parse(url).ok()?
    } else {
        // This is Git's short form for SSH, `USER@HOST:PATH`.
        let (server, _) = url.split_once(':').filter(|(server, _)| !server.contains('/'))?;
        Url::parse(&format!("ssh://{server}")).ok()?
    };
    let default_port = if url.scheme() == "git" { 9418 } else { 22 };
    Destination::new(url.host_str()?, url.port_or_known_default().unwrap_or(default_port))
}

/// Returns the entries in the text of a list, each with its position in bytes.
fn split_entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default());
    let words = lines.flat_map(|line| line.split(|c: char| c == ',' || c.is_whitespace()));
    let with_offset = |word: &str| word.as_ptr().addr() - text.as_ptr().addr();
    words.filter(|word| !word.is_empty()).map(move |word| (with_offset(word), word))
}

fn parse_entry(entry: &str) -> Result<HostPattern, &'static str> {
    if entry.contains('/') {
        return Err("write only the host, without a scheme, a path or an address range");
    }
    // A host with this name would turn into the empty list when its list is written.
    if entry.trim_end_matches('.').eq_ignore_ascii_case(EMPTY) {
        return Err("`none` must be the only entry");
    }
    if entry.contains("$(") {
        return Err("a list of hosts cannot contain variables");
    }
    if entry.contains('@') {
        return Err("write only the host and its port, as in github.com:22");
    }
    if entry.parse::<Ipv6Addr>().is_ok() {
        return Err("put an IPv6 address in brackets");
    }
    let (name, port) = split_port(entry);
    let parse_port = |port: &str| port.parse().ok().filter(|port| *port != 0);
    let port = port.map(|port| parse_port(port).ok_or("the port must be from 1 to 65535"));
    let port = port.transpose()?;
    if name == "*" {
        return Ok(HostPattern { name: name.to_owned(), port });
    }
    let (prefix, host) = name.strip_prefix("*.").map_or(("", name), |domain| ("*.", domain));
    if host.contains('*') {
        return Err("a wildcard must be the first part of a name, as in *.example.com");
    }
    let host = normalise_host(host)
        .filter(|host| !host.starts_with('-') && (prefix.is_empty() || is_domain(host)))
        .ok_or("write a host such as pypi.org, *.example.com or git.example.com:22")?;
    Ok(HostPattern { name: format!("{prefix}{host}"), port })
}

impl FromStr for HostList {
    type Err = InvalidEntry;

    fn from_str(text: &str) -> Result<HostList, InvalidEntry> {
        let mut entries = BTreeSet::new();
        if split_entries(text).map(|(_, entry)| entry.eq_ignore_ascii_case(EMPTY)).eq([true]) {
            return Ok(HostList(entries));
        }
        for (index, (offset, entry)) in split_entries(text).enumerate() {
            let invalid = |problem: String| {
                let entry = entry.chars().take(MAX_QUOTED_CHARS).collect();
                InvalidEntry { entry, offset, problem }
            };
            if index == MAX_ENTRIES {
                return Err(invalid(format!(
                    "a list can have at most {MAX_ENTRIES} entries; use wildcards"
                )));
            }
            entries.insert(parse_entry(entry).map_err(|problem| invalid(problem.to_owned()))?);
        }
        Ok(HostList(entries))
    }
}

impl fmt::Display for HostList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str(EMPTY);
        }
        f.write_str(&self.entries().map(HostPattern::to_string).collect::<Vec<_>>().join(", "))
    }
}

impl From<HostList> for String {
    fn from(list: HostList) -> String {
        list.to_string()
    }
}

impl TryFrom<String> for HostList {
    type Error = InvalidEntry;

    fn try_from(text: String) -> Result<HostList, InvalidEntry> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn list(text: &str) -> HostList {
        text.parse().unwrap()
    }

    #[test]
    fn a_list_allows_only_its_hosts_and_ports() {
        let list = list("PyPI.org, *.example.com # mirrors, not evil.test\r\n git.test:22 [::1]:9");
        for (host, port, is_allowed) in [
            ("pypi.org", 443, true),
            ("pypi.org.", 80, true),
            ("pypi.org", 22, false),
            ("a.pypi.org", 443, false),
            ("pypi.org.evil.test", 443, false),
            ("a.b.example.com", 443, true),
            ("example.com", 443, false),
            ("aexample.com", 443, false),
            ("evil.test", 443, false),
            ("git.test", 22, true),
            ("git.test", 443, false),
            ("[::1]", 9, true),
        ] {
            let destination = Destination::new(host, port).unwrap();
            assert_eq!(list.allows(&destination), is_allowed, "{host}:{port}");
        }
    }

    #[test]
    fn an_empty_list_has_a_name() {
        for text in ["", " \n", "none", "None", "none # no network"] {
            assert_eq!(list(text).to_string(), "none");
        }
    }

    #[test]
    fn an_invalid_entry_is_reported_with_its_position() {
        for (entry, advice) in [
            ("https://a.test", "without a scheme"),
            ("10.0.0.0/8", "address range"),
            ("a.test:0", "from 1 to 65535"),
            ("a.test:ssh", "from 1 to 65535"),
            ("a.*.test", "first part"),
            ("*a.test", "first part"),
            ("*.10.0.0.1", "such as"),
            ("-", "such as"),
            ("a.test;b.test", "such as"),
            ("$(params.host)", "variables"),
            ("none", "only entry"),
            ("NONE.", "only entry"),
        ] {
            let error = format!("ok.test,\n  {entry}").parse::<HostList>().unwrap_err();
            assert_eq!((error.offset, &*error.entry), (11, entry));
            assert!(error.problem.contains(advice), "{error}");
        }
        let error = "a.test ".repeat(MAX_ENTRIES + 1).parse::<HostList>().unwrap_err();
        assert!(error.problem.contains("at most 256"), "{error}");
    }

    #[test]
    fn the_servers_of_git_urls_are_found() {
        let urls = [
            "https://a.test/x.git",
            "http://b.test:3000/x",
            "ssh://git@C.test:2222/x",
            "git@d.test:acme/x.git",
            "/srv/a:b",
            "file:///srv/x",
        ];
        let expected = "a.test, b.test:3000, c.test:2222, d.test:22";
        assert_eq!(HostList::from_git_urls(urls).to_string(), expected);
    }

    proptest! {
        #[test]
        fn an_intersection_allows_exactly_what_both_lists_allow(
            first in r"((\*|(\*\.)?([ab]\.){0,2}t)(:22|:443)? ){0,4}",
            second in r"((\*|(\*\.)?([ab]\.){0,2}t)(:22|:443)? ){0,4}",
            host in r"([ab]\.){0,3}t",
        ) {
            let (first, second) = (list(&first), list(&second));
            let both = list(&first.intersect(&second).to_string());
            for port in [22, 80, 443] {
                let to = Destination::new(&host, port).unwrap();
                prop_assert_eq!(both.allows(&to), first.allows(&to) && second.allows(&to));
            }
        }
    }
}
