//! A memory budget that several connections share. If a new charge does not fit, connections are
//! closed until it does, beginning with the connection that has the oldest charge.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;

use super::response_body::Payer;

/// A budget for memory that the server can only free by closing a connection.
pub struct ClosingBudget {
    max_bytes: usize,
    max_charges: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    bytes: usize,
    next_id: u64,
    /// The size of each charge and the token that closes its connection, from the oldest to the newest.
    charges: BTreeMap<u64, (usize, CancellationToken)>,
}

/// One connection's access to a budget.
pub(super) struct ConnectionShare {
    budget: Arc<ClosingBudget>,
    closing: CancellationToken,
}

/// Dropping this value returns its memory to the budget.
pub(super) struct Charge {
    budget: Arc<ClosingBudget>,
    id: u64,
}

impl ClosingBudget {
    pub fn new(max_bytes: usize) -> Arc<ClosingBudget> {
        ClosingBudget::with_max_charges(max_bytes, usize::MAX)
    }

    /// Creates a budget that also limits the number of charges, however small they are.
    pub(super) fn with_max_charges(max_bytes: usize, max_charges: usize) -> Arc<ClosingBudget> {
        Arc::new(ClosingBudget { max_bytes, max_charges, queue: Mutex::default() })
    }

    /// Returns the access for the connection that `closing` closes.
    pub(super) fn share(self: &Arc<Self>, closing: &CancellationToken) -> ConnectionShare {
        ConnectionShare { budget: self.clone(), closing: closing.clone() }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Payer for ConnectionShare {
    type Charge = Charge;

    fn charge(&self, bytes: usize) -> Charge {
        let mut queue = self.budget.queue();
        while (queue.bytes + bytes > self.budget.max_bytes
            || queue.charges.len() >= self.budget.max_charges)
            && let Some((_, (freed, closing))) = queue.charges.pop_first()
        {
            queue.bytes -= freed;
            closing.cancel();
        }
        let id = queue.next_id;
        (queue.next_id, queue.bytes) = (id + 1, queue.bytes + bytes);
        queue.charges.insert(id, (bytes, self.closing.clone()));
        Charge { budget: self.budget.clone(), id }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut queue = self.budget.queue();
        queue.bytes -= queue.charges.remove(&self.id).map_or(0, |(bytes, _)| bytes);
    }
}
