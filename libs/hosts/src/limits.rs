//! All lists of hosts that apply to a run or a task.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Destination, HostList, HostPattern};

/// The reason why a list applies to a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ListSource {
    /// The task or its run has the list as an annotation.
    Pipeline,
    /// An operator has set the list for the task's namespace.
    Namespace,
    /// An operator has set the list for runs from forks.
    Forks,
    /// An operator has tied the Secret with this name to the list.
    Secret(String),
}

impl fmt::Display for ListSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListSource::Pipeline => f.write_str("tenon.dev/allowed-hosts"),
            ListSource::Namespace => f.write_str("the operator's list for the namespace"),
            ListSource::Forks => f.write_str("the operator's list for forks"),
            ListSource::Secret(name) => write!(f, "the operator's list for the Secret {name}"),
        }
    }
}

/// A list of hosts with its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostLimit {
    pub source: ListSource,
    pub hosts: HostList,
}

/// The rules for the connections of a run or a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
// A rule that a later release adds must not be ignored.
#[serde(default, deny_unknown_fields)]
pub struct HostLimits {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lists: Vec<HostLimit>,
    /// The Git server of the run's repository. Its checkout reaches it regardless of the lists.
    #[serde(skip_serializing_if = "HostList::is_empty")]
    pub forge: HostList,
    /// Whether the contacted hosts are recorded. The pipeline's own list then refuses nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_recording: bool,
}

/// The decision about a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access<'a> {
    /// All lists allow the destination.
    Allowed,
    /// The destination is the Git server of the run's repository.
    Forge,
    /// This list does not contain the destination.
    Refused(&'a ListSource),
}

impl HostLimits {
    pub fn is_default(&self) -> bool {
        *self == HostLimits::default()
    }

    /// Returns whether all connections must pass through the agent's proxy.
    pub fn needs_proxy(&self) -> bool {
        self.is_recording || !self.lists.is_empty()
    }

    /// Returns the lists that can refuse a connection.
    pub fn enforced_lists(&self) -> impl Iterator<Item = &HostLimit> {
        self.lists.iter().filter(|list| !self.is_recording || list.source != ListSource::Pipeline)
    }

    /// Adds those of the lists that are new.
    pub fn add_lists(&mut self, mut lists: Vec<HostLimit>) {
        lists.retain(|list| !self.lists.contains(list));
        self.lists.append(&mut lists);
    }

    pub fn check(&self, destination: &Destination) -> Access<'_> {
        if self.forge.allows(destination) {
            return Access::Forge;
        }
        let refusing = self.enforced_lists().find(|list| !list.hosts.allows(destination));
        refusing.map_or(Access::Allowed, |list| Access::Refused(&list.source))
    }

    /// Returns one list that allows the same connections, or `None` if all are allowed.
    pub fn to_list(&self) -> Option<HostList> {
        let lists = self.enforced_lists().map(|list| list.hosts.clone());
        lists.reduce(|all, list| all.intersect(&list)).map(|all| all.union(&self.forge))
    }

    /// Returns the allowed destinations that an entry names with both its host and its port.
    pub fn named_ports(&self) -> BTreeSet<(&str, u16)> {
        let lists = self.lists.iter().map(|list| &list.hosts).chain([&self.forge]);
        let is_allowed = |&(host, port): &(&str, u16)| {
            Destination::new(host, port)
                .is_some_and(|to| !matches!(self.check(&to), Access::Refused(_)))
        };
        let entries = lists.flat_map(HostList::entries);
        entries.filter_map(HostPattern::named_port).filter(is_allowed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> HostLimits {
        let limit = |source, hosts: &str| HostLimit { source, hosts: hosts.parse().unwrap() };
        let lists = vec![
            limit(ListSource::Namespace, "*.a.test, *.a.test:22"),
            limit(ListSource::Pipeline, "x.a.test, x.a.test:22, b.test, b.test:22"),
        ];
        HostLimits { lists, ..HostLimits::default() }
    }

    fn to(host: &str) -> Destination {
        Destination::new(host, 443).unwrap()
    }

    #[test]
    fn a_pipeline_can_only_narrow_the_list_of_an_operator() {
        let limits = limits();
        assert_eq!(limits.check(&to("x.a.test")), Access::Allowed);
        assert_eq!(limits.check(&to("y.a.test")), Access::Refused(&ListSource::Pipeline));
        assert_eq!(limits.check(&to("b.test")), Access::Refused(&ListSource::Namespace));
        assert_eq!(limits.named_ports(), [("x.a.test", 22)].into());
        assert_eq!(limits.to_list().unwrap().to_string(), "x.a.test, x.a.test:22");
    }

    #[test]
    fn a_recording_lifts_only_the_list_of_the_pipeline() {
        let limits = HostLimits { is_recording: true, ..limits() };
        assert_eq!(limits.check(&to("y.a.test")), Access::Allowed);
        assert_eq!(limits.check(&to("b.test")), Access::Refused(&ListSource::Namespace));
    }

    #[test]
    fn the_forge_needs_no_entry() {
        let limits = HostLimits { forge: "git.test".parse().unwrap(), ..limits() };
        assert_eq!(limits.check(&to("git.test")), Access::Forge);
    }
}
