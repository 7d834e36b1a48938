//! Sets of Linux capabilities.

use std::collections::BTreeSet;

use tenon_tekton::k8s;
use tenon_tekton::pod::capability;

/// The names of all Linux capabilities. The index of each name is the number of the capability in
/// the kernel.
const CAPABILITY_NAMES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];

/// Returns whether a Linux capability with this name exists. The name has no `CAP_` prefix, and
/// `ALL` stands for all capabilities.
pub fn is_capability(name: &str) -> bool {
    name == "ALL" || CAPABILITY_NAMES.contains(&name)
}

/// The default capabilities of root in a container.
///
/// They are sufficient to install packages, unpack archives, change the user and listen on low
/// ports. Docker's defaults also contain MKNOD, NET_RAW, AUDIT_WRITE and SETPCAP. SETFCAP is
/// included because RPM needs it to install packages. It is harmless, because containers cannot
/// gain new privileges from files.
const DEFAULT_CAPABILITIES: [&str; 10] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETUID",
    "SYS_CHROOT",
];

/// The set of Linux capabilities that a container can have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Capabilities {
    /// All Linux capabilities except for the listed ones.
    AllBut(BTreeSet<String>),
    /// Only the listed Linux capabilities.
    Only(BTreeSet<String>),
}

impl Capabilities {
    /// Returns the capabilities of a container: the default capabilities with the changes in the
    /// fields `drop` and `add`. As in Kubernetes, `ALL` stands for all capabilities, and `add` has
    /// priority over `drop`.
    pub fn of(asked: Option<&k8s::Capabilities>) -> Capabilities {
        let none = k8s::Capabilities::default();
        let asked = asked.unwrap_or(&none);
        let names = |names: &[String]| -> BTreeSet<String> {
            names.iter().map(|name| capability(name)).collect()
        };
        let (add, drop) = (names(&asked.add), names(&asked.drop));
        if add.contains("ALL") {
            return match drop.contains("ALL") {
                true => Capabilities::Only(BTreeSet::new()),
                false => Capabilities::AllBut(drop),
            };
        }
        let mut kept: BTreeSet<String> = match drop.contains("ALL") {
            true => BTreeSet::new(),
            false => DEFAULT_CAPABILITIES
                .map(str::to_owned)
                .into_iter()
                .filter(|it| !drop.contains(it))
                .collect(),
        };
        kept.extend(add);
        Capabilities::Only(kept)
    }

    /// Returns whether the set contains the Linux capability with this name.
    pub fn has(&self, name: &str) -> bool {
        match self {
            Capabilities::AllBut(dropped) => !dropped.contains(name),
            Capabilities::Only(kept) => kept.contains(name),
        }
    }

    /// Returns the set as a bit mask, indexed by the kernel's capability numbers. The bits of
    /// unknown capabilities are set only for the `AllBut` variant.
    pub fn bits(&self) -> u64 {
        let known = CAPABILITY_NAMES.iter().enumerate().filter(|(_, name)| self.has(name));
        let known = known.fold(0, |bits, (number, _)| bits | 1 << number);
        match self {
            Capabilities::AllBut(_) => known | (u64::MAX << CAPABILITY_NAMES.len()),
            Capabilities::Only(_) => known,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(add: &[&str], drop: &[&str]) -> Capabilities {
        let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        Capabilities::of(Some(&k8s::Capabilities { add: names(add), drop: names(drop) }))
    }

    #[test]
    fn capabilities_follow_the_rules_of_kubernetes() {
        let default = Capabilities::of(None);
        assert!(default.has("CHOWN") && !default.has("NET_RAW"));
        assert_eq!(default.bits().count_ones(), 10);
        assert_eq!(of(&[], &["ALL"]).bits(), 0);
        assert_eq!(of(&["cap_chown"], &["ALL"]).bits(), 1);
        assert!(of(&["NET_RAW"], &[]).has("NET_RAW") && !of(&[], &["CAP_KILL"]).has("KILL"));
        assert!(of(&["KILL"], &["KILL"]).has("KILL"));
        assert_eq!(of(&["ALL"], &[]).bits(), u64::MAX);
        assert_eq!(of(&["ALL"], &["CHOWN"]).bits(), u64::MAX - 1);
        assert_eq!(of(&["BPF"], &["ALL"]).bits(), 1 << 39);
    }
}
