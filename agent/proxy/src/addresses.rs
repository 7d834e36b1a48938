//! Decides to which IP addresses the proxy may connect for a task.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use tenon_webclient::is_private;

/// An IP address, or a range such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct AddressRange(IpNet);

impl FromStr for AddressRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<AddressRange, &'static str> {
        let range = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        range.map(AddressRange).map_err(|_| "use an IP address, or a range such as 10.1.0.0/16")
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> String {
        range.to_string()
    }
}

impl TryFrom<String> for AddressRange {
    type Error = &'static str;

    fn try_from(text: String) -> Result<AddressRange, &'static str> {
        text.parse()
    }
}

/// The addresses that tasks may reach besides the public ones.
#[derive(Clone, Debug, Default)]
pub struct AddressRules {
    /// The private addresses that the owner of the machine has allowed.
    pub allowed: Vec<AddressRange>,
    /// The networks of other tasks, which the machine can reach but a task must not.
    pub task_networks: Vec<AddressRange>,
}

impl AddressRules {
    pub(crate) fn allows(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        // A connection to the unspecified address reaches the machine itself.
        if address.is_unspecified() || self.belongs_to_task(address) {
            return false;
        }
        // A wide range such as 0.0.0.0/0 must not open the machine or its link-local services.
        let covers = |range: &AddressRange| {
            range.0.contains(&address) && (!is_local(address) || is_local(range.0.network()))
        };
        !is_private(address) || self.allowed.iter().any(covers)
    }

    pub(crate) fn belongs_to_task(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        // The owner can name a single address in such a network, such as the machine's own.
        !self.allowed.contains(&AddressRange(address.into()))
            && self.task_networks.iter().any(|range| range.0.contains(&address))
    }
}

/// Returns whether an address is a loopback or link-local address.
fn is_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
        IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(allowed: &[&str], address: &str) -> bool {
        let allowed = allowed.iter().map(|range| range.parse().unwrap()).collect();
        let task_networks = vec!["10.213.0.0/16".parse().unwrap()];
        AddressRules { allowed, task_networks }.allows(address.parse().unwrap())
    }

    #[test]
    fn only_public_addresses_are_allowed_by_default() {
        for address in ["203.0.113.7", "2001:db8::1"] {
            assert!(allows(&[], address), "{address}");
        }
        for address in [
            "10.1.2.3",
            "172.16.0.1",
            "192.168.0.1",
            "100.64.0.1",
            "169.254.7.7",
            "127.0.0.1",
            "0.0.0.0",
            "::1",
            "fd00::1",
            "fe80::1",
            "::ffff:10.1.2.3",
            "64:ff9b::a01:203",
        ] {
            assert!(!allows(&[], address), "{address}");
        }
    }

    #[test]
    fn the_owner_can_allow_private_addresses() {
        assert!(allows(&["10.1.0.0/16"], "10.1.2.3"));
        assert!(allows(&["10.1.2.3"], "::ffff:10.1.2.3"));
        assert!(!allows(&["10.1.0.0/16"], "10.2.0.1"));
    }

    #[test]
    fn a_wide_range_opens_neither_the_machine_nor_other_tasks() {
        let everything = ["0.0.0.0/0", "::/0"];
        assert!(allows(&everything, "10.1.2.3"));
        for address in ["127.0.0.1", "::1", "169.254.7.7", "fe80::1", "0.0.0.0", "::", "10.213.0.2"]
        {
            assert!(!allows(&everything, address), "{address}");
        }
        assert!(allows(&["127.0.0.1"], "127.0.0.1"));
        assert!(allows(&["10.213.0.1"], "10.213.0.1"));
        assert!(allows(&["169.254.7.0/24"], "169.254.7.7"));
    }
}
