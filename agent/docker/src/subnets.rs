//! Chooses the IPv4 addresses of the networks of tasks on Docker.
//!
//! The daemon's own choice would allow only about 30 networks, and leave none for its other users.

use std::fmt;
use std::net::Ipv4Addr;

use bollard::models::SystemInfo;

/// The addresses of all networks of tasks, unless the daemon has `default-address-pools`.
const DEFAULT_RANGE: Subnet = Subnet::new(Ipv4Addr::new(10, 214, 0, 0), 20);
/// The prefix length of a task's network, which has room for the task and its shells.
const TASK_PREFIX: u32 = 29;
const MAX_NETWORKS: usize = 512;

/// A range of IPv4 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subnet {
    first: u32,
    prefix: u32,
}

impl Subnet {
    const fn new(address: Ipv4Addr, prefix: u32) -> Subnet {
        Subnet { first: address.to_bits() & !u32::MAX.unbounded_shr(prefix), prefix }
    }

    /// Parses CIDR notation. Returns `None` for IPv6.
    pub fn parse(text: &str) -> Option<Subnet> {
        let (address, prefix) = text.split_once('/')?;
        Some(Subnet::new(address.parse().ok()?, prefix.parse().ok()?))
    }

    fn last(self) -> u32 {
        self.first | u32::MAX.unbounded_shr(self.prefix)
    }

    pub fn overlaps(self, other: Subnet) -> bool {
        self.first <= other.last() && other.first <= self.last()
    }

    /// Splits this range into networks for tasks, starting with the highest.
    fn split(self) -> impl Iterator<Item = Subnet> {
        let count = TASK_PREFIX.checked_sub(self.prefix).map_or(0, |bits| 1_u32 << bits);
        let first = move |index: u32| self.first + (index << (u32::BITS - TASK_PREFIX));
        (0..count).rev().map(move |index| Subnet { first: first(index), prefix: TASK_PREFIX })
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from_bits(self.first), self.prefix)
    }
}

/// Returns the subnets that the networks of tasks can have, in the order of preference.
///
/// The daemon uses its pools from the start, so tasks use them from the end. The default range is
/// used from a `random` position, because other daemons of the machine can use it too.
pub fn for_tasks(machine: &SystemInfo, random: usize) -> Vec<Subnet> {
    let pools = machine.default_address_pools.iter().flatten().rev();
    let pools = pools.filter_map(|pool| Subnet::parse(pool.base.as_deref()?));
    let mut subnets: Vec<Subnet> = pools.flat_map(Subnet::split).take(MAX_NETWORKS).collect();
    if subnets.is_empty() {
        subnets.extend(DEFAULT_RANGE.split());
        let position = random % subnets.len();
        subnets.rotate_left(position);
    }
    subnets
}

/// Returns the networks to which a machine is directly connected, given its `/proc/net/route`.
pub fn find_connected(routes: &str) -> impl Iterator<Item = Subnet> {
    routes.lines().filter_map(|line| {
        let column = |index: usize| {
            let number = u32::from_str_radix(line.split_whitespace().nth(index)?, 16).ok()?;
            Some(Ipv4Addr::from(number.to_ne_bytes()))
        };
        let (destination, gateway, prefix) = (column(1)?, column(2)?, column(7)?);
        let prefix = prefix.to_bits().count_ones();
        // A VPN can replace the default route with two halves of all addresses.
        (gateway.is_unspecified() && prefix > 1).then(|| Subnet::new(destination, prefix))
    })
}

#[cfg(test)]
mod tests {
    use bollard::models::SystemInfoDefaultAddressPools;

    use super::*;

    fn choose(pools: &[&str], random: usize) -> Vec<String> {
        let pool = |base: &&str| SystemInfoDefaultAddressPools {
            base: Some((*base).to_owned()),
            size: Some(24),
        };
        let default_address_pools = Some(pools.iter().map(pool).collect());
        let machine = SystemInfo { default_address_pools, ..SystemInfo::default() };
        for_tasks(&machine, random).iter().map(Subnet::to_string).collect()
    }

    #[test]
    fn tasks_use_the_end_of_the_pools_of_the_daemon() {
        let chosen = choose(&["10.0.0.0/8", "192.0.2.0/28", "fd00::/48"], 7);
        assert_eq!(chosen[..3], ["192.0.2.8/29", "192.0.2.0/29", "10.255.255.248/29"]);
        assert_eq!(chosen.len(), MAX_NETWORKS);
    }

    #[test]
    fn without_pools_tasks_use_any_part_of_the_default_range() {
        let chosen = choose(&[], MAX_NETWORKS + 1);
        assert_eq!(chosen[0], "10.214.15.240/29");
        assert_eq!(chosen[MAX_NETWORKS - 2..], ["10.214.0.0/29", "10.214.15.248/29"]);
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn only_routes_without_a_gateway_reserve_addresses() {
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask
            tun0 00000000 00000000 0001 0 0 0 00000080
            eth0 0000000A 0100D60A 0003 0 0 0 000000FF
            eth0 0000D60A 00000000 0001 0 0 0 00FFFFFF";
        let connected: Vec<Subnet> = find_connected(routes).collect();
        assert_eq!(connected, [Subnet::parse("10.214.0.0/24").unwrap()]);
        assert!(connected[0].overlaps(Subnet::parse("10.214.0.248/29").unwrap()));
        assert!(!connected[0].overlaps(Subnet::parse("10.214.1.0/29").unwrap()));
    }
}
