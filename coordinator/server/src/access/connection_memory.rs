//! Limits the number and total memory of each user's connections, and of all anonymous ones.
//!
//! The HTTP/2 library keeps tables of frames and streams until a connection closes, and does not
//! report their size. This module estimates the size from the received frames, and charges it to a
//! budget. Each read renews the charge, so idle connections are closed first.
//!
//! An HTTP/1.1 connection only has a buffer, which grows with the data that it receives.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_limits::EvictionOrder::Oldest;
use tenon_limits::{Charge, EvictingPool, Limit, PerKey};
use tokio_util::sync::CancellationToken;

use super::frame_meter::FrameMeter;
use super::http1::MAX_BUFFER_BYTES;
use super::{Caller, CallerIdentity, ConnectionInfo};
use crate::Limits;

/// The size in bytes at which the library's own limits end the growth of one connection.
const MAX_BYTES: usize = 8 << 20;
const MAX_ANONYMOUS_BYTES: Limit =
    Limit::bytes("the connections that have only sent anonymous requests", 128 << 20);
const MAX_USER_BYTES: Limit = Limit::bytes("the connections of one user", 256 << 20);

/// The budgets for the memory of connections.
pub struct ConnectionBudgets {
    anonymous: Arc<EvictingPool>,
    /// The budgets by the names of the users. A budget ends with the user's last connection.
    users: PerKey<String, EvictingPool>,
    connections_per_user: usize,
}

/// The charge of one connection.
#[derive(Default)]
pub struct ConnectionMemory(Mutex<State>);

#[derive(Default)]
struct State {
    meter: FrameMeter,
    /// The estimated size of the buffer of an HTTP/1.1 connection. `None` for HTTP/2.
    buffer_bytes: Option<usize>,
    is_authenticated: bool,
    /// The budget, and the token that closes the connection. `None` if it has no limit.
    share: Option<(Arc<EvictingPool>, CancellationToken)>,
    charge: Option<Charge>,
}

impl ConnectionBudgets {
    /// Creates budgets that give anonymous clients a quarter of the connections, and each user half.
    pub fn new(limits: &Limits) -> ConnectionBudgets {
        ConnectionBudgets {
            anonymous: EvictingPool::new(
                Oldest,
                MAX_ANONYMOUS_BYTES.as_usize(),
                limits.share_of_connections(4),
            ),
            users: PerKey::default(),
            connections_per_user: limits.share_of_connections(2),
        }
    }

    /// Counts a new connection as anonymous, because the library also keeps memory for requests
    /// that it refuses itself.
    pub fn admit(&self, connection: &ConnectionInfo) {
        let mut state = lock(&connection.memory.0);
        state.share = Some((self.anonymous.clone(), connection.closing.clone()));
        state.renew_charge();
    }

    /// Like [`ConnectionBudgets::admit`], for an HTTP/1.1 connection.
    pub(super) fn admit_http1(&self, connection: &ConnectionInfo) {
        lock(&connection.memory.0).buffer_bytes = Some(0);
        self.admit(connection);
    }

    /// Moves a connection's memory to the budget of `sender`, who has just sent a request on it.
    /// After a request with valid credentials, anonymous requests do not move it.
    pub(super) fn assign(&self, connection: &ConnectionInfo, sender: &Caller) {
        let mut state = lock(&connection.memory.0);
        let budget = match sender.identity {
            CallerIdentity::Unauthenticated(_) if state.is_authenticated => return,
            CallerIdentity::Unauthenticated(_) => Some(self.anonymous.clone()),
            CallerIdentity::User { .. } => Some(self.budget_of(&sender.name_and_roles().0)),
            CallerIdentity::Machine(_) | CallerIdentity::AuthDisabled => None,
        };
        state.is_authenticated = !matches!(sender.identity, CallerIdentity::Unauthenticated(_));
        state.share = budget.map(|budget| (budget, connection.closing.clone()));
        state.renew_charge();
    }

    fn budget_of(&self, user: &str) -> Arc<EvictingPool> {
        let create =
            || EvictingPool::new(Oldest, MAX_USER_BYTES.as_usize(), self.connections_per_user);
        self.users.get_or_create(user.to_owned(), create)
    }
}

impl ConnectionMemory {
    /// Counts the next bytes that the client has sent after the preface of the connection.
    pub(super) fn add_received(&self, bytes: &[u8]) {
        let mut state = lock(&self.0);
        match &mut state.buffer_bytes {
            Some(size) => *size = MAX_BUFFER_BYTES.min(*size + bytes.len()),
            None => state.meter.read(bytes),
        }
        state.renew_charge();
    }
}

impl State {
    fn renew_charge(&mut self) {
        // The old charge must not count against the new one.
        self.charge = None;
        let bytes =
            self.buffer_bytes.unwrap_or_else(|| self.meter.estimated_bytes().min(MAX_BYTES));
        self.charge = self.share.as_ref().map(|(budget, closing)| budget.charge(bytes, closing));
    }
}

impl fmt::Debug for ConnectionMemory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ConnectionMemory").finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use tenon_fault::Fault;

    use super::*;

    /// A DATA frame with one byte.
    const TINY_FRAME: [u8; 10] = [0, 0, 1, 0, 0, 0, 0, 0, 1, b'x'];

    fn anonymous() -> CallerIdentity {
        CallerIdentity::Unauthenticated(Fault::internal("no token"))
    }

    fn user(name: &str) -> CallerIdentity {
        let (id, name) = (name.to_owned(), name.to_owned());
        CallerIdentity::User { id, name, grants: Default::default(), is_emergency_admin: false }
    }

    /// Opens a connection that takes `MAX_BYTES`.
    fn connect(budgets: &ConnectionBudgets, senders: &[CallerIdentity]) -> ConnectionInfo {
        let connection = ConnectionInfo::new(([127, 0, 0, 1], 1).into());
        budgets.admit(&connection);
        for sender in senders {
            budgets.assign(&connection, &Caller::new(sender.clone(), None));
        }
        connection.memory.add_received(&TINY_FRAME.repeat(40_000));
        connection
    }

    fn closed(connections: &[ConnectionInfo]) -> Vec<usize> {
        (0..connections.len()).filter(|at| connections[*at].closing.is_cancelled()).collect()
    }

    #[test]
    fn the_anonymous_connection_that_has_been_idle_longest_is_closed() {
        let budgets = ConnectionBudgets::new(&Limits::default());
        let mut all = vec![connect(&budgets, &[user("ada"), anonymous()])];
        all.extend((0..16).map(|_| connect(&budgets, &[])));
        all[1].memory.add_received(&TINY_FRAME);
        all.push(connect(&budgets, &[anonymous()]));
        assert_eq!(closed(&all), [2]);
    }

    #[test]
    fn unfinished_http1_headers_count_towards_the_anonymous_budget() {
        let budgets = ConnectionBudgets::new(&Limits::default());
        let send = |_| {
            let connection = ConnectionInfo::new(([127, 0, 0, 1], 1).into());
            budgets.admit_http1(&connection);
            connection.memory.add_received(&vec![b'a'; 2 * MAX_BUFFER_BYTES]);
            connection
        };
        let all: Vec<_> =
            (0..MAX_ANONYMOUS_BYTES.as_usize() / MAX_BUFFER_BYTES + 2).map(send).collect();
        assert_eq!(closed(&all), [0, 1]);
    }

    #[test]
    fn many_large_webhooks_can_arrive_at_once() {
        let budgets = ConnectionBudgets::new(&Limits::default());
        let frame = [&[0, 64, 0, 0, 0, 0, 0, 0, 1][..], &[b'x'; 16_384]].concat();
        let all = [(); 100].map(|()| ConnectionInfo::new(([127, 0, 0, 1], 1).into()));
        for connection in &all {
            budgets.admit(connection);
            connection.memory.add_received(&frame.repeat(64));
        }
        assert!(closed(&all).is_empty());
    }

    #[test]
    fn the_connections_of_a_user_only_displace_each_other() {
        let budgets = ConnectionBudgets::new(&Limits::default());
        let mut all = vec![connect(&budgets, &[user("ada")]), connect(&budgets, &[anonymous()])];
        all.extend((0..34).map(|_| connect(&budgets, &[user("bob")])));
        assert_eq!(closed(&all), [2, 3]);
    }

    #[test]
    fn a_user_gets_half_of_the_connections() {
        let budgets = ConnectionBudgets::new(&Limits { connections: 40, ..Limits::default() });
        let all: Vec<_> = (0..22).map(|_| connect(&budgets, &[user("bob")])).collect();
        assert_eq!(closed(&all), [0, 1]);
    }
}
