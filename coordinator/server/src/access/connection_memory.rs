//! Limits the total memory of the HTTP/2 connections that have only sent anonymous requests.
//!
//! The HTTP/2 library keeps tables of frames and streams until a connection closes, and does not
//! report their size. This module estimates the size from the number of received bytes, and charges
//! it to a shared budget. Each read renews the charge, so idle connections are closed first.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::closing_budget::{Charge, ConnectionShare};
use super::response_body::Payer;

/// The memory in bytes that one received byte can keep, as a part of a tiny frame or request.
const BYTES_PER_RECEIVED_BYTE: usize = 50;
/// The size in bytes at which the library's own limits end the growth.
const MAX_BYTES: usize = 8 << 20;

/// The charge of one connection.
#[derive(Default)]
pub struct ConnectionMemory(Mutex<State>);

#[derive(Default)]
struct State {
    received_bytes: usize,
    is_authenticated: bool,
    /// `Some` if the connection has sent requests, and all of them were anonymous.
    share: Option<ConnectionShare>,
    charge: Option<Charge>,
}

impl ConnectionMemory {
    pub(super) fn add_received(&self, bytes: usize) {
        let mut state = self.state();
        state.received_bytes = state.received_bytes.saturating_add(bytes);
        state.renew_charge();
    }

    pub(super) fn add_anonymous_request(&self, share: ConnectionShare) {
        let mut state = self.state();
        state.share = (!state.is_authenticated).then_some(share);
        state.renew_charge();
    }

    /// Ends the charge for the rest of the connection.
    pub(super) fn add_authenticated_request(&self) {
        *self.state() = State { is_authenticated: true, ..State::default() };
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn renew_charge(&mut self) {
        // The old charge must not count against the new one.
        self.charge = None;
        let bytes = self.received_bytes.saturating_mul(BYTES_PER_RECEIVED_BYTE).min(MAX_BYTES);
        self.charge = self.share.as_ref().map(|share| share.charge(bytes));
    }
}

impl fmt::Debug for ConnectionMemory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ConnectionMemory").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::access::ClosingBudget;

    #[test]
    fn the_anonymous_connection_that_has_been_idle_longest_is_closed() {
        let budget = ClosingBudget::new(2 * MAX_BYTES);
        let connect = |is_authenticated| {
            let (memory, closing) = (ConnectionMemory::default(), CancellationToken::new());
            if is_authenticated {
                memory.add_authenticated_request();
            }
            memory.add_anonymous_request(budget.share(&closing));
            memory.add_received(1 << 20);
            (memory, closing)
        };
        let (user, active, idle) = (connect(true), connect(false), connect(false));
        active.0.add_received(1);
        let new = connect(false);
        let closed = [user, active, idle, new].map(|(_, closing)| closing.is_cancelled());
        assert_eq!(closed, [false, false, true, false]);
    }
}
