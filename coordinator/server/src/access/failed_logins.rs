//! Slows down clients that keep sending wrong credentials.
//!
//! Only the responses to failed logins are delayed, so valid credentials from the same address work
//! as usual. Each failure adds one interval to the backlog of its address, and the backlog shrinks
//! as time passes.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tenon_fault::{Fault, Result, codes};
use tokio::time::Instant;

/// The number of failed logins in a row that are answered without a delay.
const FREE_FAILURES: u32 = 50;
/// Maximum number of delayed responses for each address. Further failures get an error at once.
const MAX_DELAYED: u32 = 20;
/// Maximum number of addresses with a backlog of their own. All further addresses share one.
const MAX_ADDRESSES: usize = 10_000;

/// Returns whether an error code means that a client has sent a wrong API token, join token or
/// webhook signature.
pub(super) fn is_failed_login(code: &str) -> bool {
    matches!(
        code,
        codes::UNAUTHENTICATED_TOKEN
            | codes::DENIED_TOKEN
            | codes::NOT_FOUND_WEBHOOK
            | codes::UNAUTHENTICATED_LISTENER
    )
}

/// The recent failed logins of each address.
pub struct FailedLogins {
    interval: Duration,
    /// The time at which the backlog of each network ends. `None` is the shared backlog.
    backlogs: Mutex<HashMap<Option<IpAddr>, Instant>>,
}

impl FailedLogins {
    /// Creates a limit of one failed login per `interval` for each address.
    pub fn new(interval: Duration) -> FailedLogins {
        FailedLogins { interval, backlogs: Mutex::default() }
    }

    /// Records a failed login, and waits until its response may be sent. Fails if too many
    /// responses for this address are already waiting.
    pub(super) async fn delay(&self, address: IpAddr) -> Result<()> {
        let delay = self.record(address, Instant::now()).ok_or_else(|| {
            let message =
                "the credentials are invalid, and too many logins from this address have failed";
            Fault::new(codes::OVERLOADED_FAILED_LOGINS, message).hint(
                "use a valid token or secret; valid credentials are not affected by this limit",
            )
        })?;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    /// Records a failed login. Returns its delay, or `None` if the backlog is full.
    fn record(&self, address: IpAddr, now: Instant) -> Option<Duration> {
        let mut backlogs = self.backlogs.lock().unwrap_or_else(PoisonError::into_inner);
        let mut network = Some(network_of(address));
        if backlogs.len() >= MAX_ADDRESSES && !backlogs.contains_key(&network) {
            backlogs.retain(|_, end| *end > now);
            network = network.filter(|_| backlogs.len() < MAX_ADDRESSES);
        }
        let end = backlogs.entry(network).or_insert(now);
        let backlog = end.saturating_duration_since(now) + self.interval;
        if backlog > self.interval * (FREE_FAILURES + MAX_DELAYED) {
            return None;
        }
        *end = now + backlog;
        Some(backlog.saturating_sub(self.interval * FREE_FAILURES))
    }
}

/// Returns an IPv4 address itself, and the /64 prefix of an IPv6 address, because one machine can
/// use all addresses with this prefix.
pub fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);

    #[test]
    fn failures_are_first_free_then_delayed_and_then_refused() {
        let (logins, now) = (FailedLogins::new(INTERVAL), Instant::now());
        let fail = |address: &str, now| logins.record(address.parse().unwrap(), now);
        for _ in 0..FREE_FAILURES {
            assert_eq!(fail("2001:db8::1", now), Some(Duration::ZERO));
        }
        for position in 1..=MAX_DELAYED {
            assert_eq!(fail("2001:db8::2", now), Some(INTERVAL * position));
        }
        assert_eq!(fail("2001:db8::3", now), None);
        assert_eq!(fail("2001:db8:0:1::1", now), Some(Duration::ZERO));
        assert_eq!(fail("2001:db8::1", now + INTERVAL * 100), Some(Duration::ZERO));
    }

    #[test]
    fn the_number_of_addresses_is_limited() {
        let (logins, now) = (FailedLogins::new(INTERVAL), Instant::now());
        for address in 0..10_010 {
            logins.record(Ipv4Addr::from_bits(address).into(), now);
        }
        assert_eq!(logins.backlogs.lock().unwrap().len(), MAX_ADDRESSES + 1);
    }
}
