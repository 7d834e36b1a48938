//! The record of the hosts that a task has requested.

use serde::{Deserialize, Serialize};

/// The maximum number of allowed hosts, and of refused hosts, that are recorded for a task.
pub const MAX_LOGGED_HOSTS: usize = 100;

/// The proxy's decision about a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Allowed,
    /// The host is the Git server of a checkout, which needs no entry in a list.
    Forge,
    /// The host was refused for this reason.
    Refused(String),
}

impl Verdict {
    fn is_refusal(&self) -> bool {
        matches!(self, Verdict::Refused(_))
    }
}

/// A host that a task has requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedHost {
    /// The entry of a list that would allow the request. It can contain a secret value.
    pub entry: String,
    pub verdict: Verdict,
}

/// The hosts that a task has requested, in the order of their first use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostLog {
    pub hosts: Vec<LoggedHost>,
    /// Whether a host was omitted because of [`MAX_LOGGED_HOSTS`].
    pub is_truncated: bool,
}

impl HostLog {
    /// Records a host, and returns whether this has changed the log. Allowed hosts cannot displace
    /// refused ones, or the reverse.
    pub(crate) fn add(&mut self, entry: String, verdict: Verdict) -> bool {
        let similar =
            || self.hosts.iter().filter(|it| it.verdict.is_refusal() == verdict.is_refusal());
        if similar().any(|known| known.entry.eq_ignore_ascii_case(&entry)) {
            return false;
        }
        if similar().count() == MAX_LOGGED_HOSTS {
            return !std::mem::replace(&mut self.is_truncated, true);
        }
        self.hosts.push(LoggedHost { entry, verdict });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_allowed_hosts_do_not_hide_a_refused_one() {
        let mut log = HostLog::default();
        for number in 0..2 * MAX_LOGGED_HOSTS {
            log.add(format!("h{number}.test"), Verdict::Allowed);
        }
        assert!(log.add("evil.test".to_owned(), Verdict::Refused(String::new())));
        assert!(!log.add("EVIL.test".to_owned(), Verdict::Refused(String::new())));
        assert_eq!((log.hosts.len(), log.is_truncated), (MAX_LOGGED_HOSTS + 1, true));
    }
}
