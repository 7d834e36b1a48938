//! Limits memory that is already in use when it is counted, so that it cannot wait or be refused.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio_util::sync::CancellationToken;

/// Selects the charge that an [`EvictingPool`] evicts next.
#[derive(Clone, Copy)]
pub enum EvictionOrder {
    /// The oldest charge. A charge never evicts itself, even if it exceeds the whole capacity.
    Oldest,
    /// The charge with the highest product of size and age, which can be the one that has grown.
    SizeTimesAge,
}

/// A capacity that accepts every charge, and then evicts charges until the rest fits.
pub struct EvictingPool {
    order: EvictionOrder,
    max_bytes: usize,
    max_charges: usize,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    bytes: usize,
    last_id: u64,
    /// The charges from the oldest to the newest.
    entries: BTreeMap<u64, Entry>,
}

struct Entry {
    bytes: usize,
    since: Instant,
    on_eviction: Vec<CancellationToken>,
}

/// A part of an [`EvictingPool`]. Dropping this value returns it to the pool.
pub struct Charge {
    pool: Arc<EvictingPool>,
    id: u64,
}

impl EvictingPool {
    pub fn new(order: EvictionOrder, max_bytes: usize, max_charges: usize) -> Arc<EvictingPool> {
        Arc::new(EvictingPool { order, max_bytes, max_charges, ledger: Mutex::default() })
    }

    /// Adds a charge. Its eviction cancels `on_eviction`, and the owner must then free the memory.
    pub fn charge(self: &Arc<Self>, bytes: usize, on_eviction: &CancellationToken) -> Charge {
        let mut ledger = self.ledger();
        ledger.last_id += 1;
        let (id, since) = (ledger.last_id, Instant::now());
        ledger.entries.insert(id, Entry { bytes, since, on_eviction: vec![on_eviction.clone()] });
        ledger.bytes += bytes;
        self.evict_excess(&mut ledger, id);
        Charge { pool: Arc::clone(self), id }
    }

    fn evict_excess(&self, ledger: &mut Ledger, grown_id: u64) {
        while ledger.bytes > self.max_bytes || ledger.entries.len() > self.max_charges {
            let mut entries = ledger.entries.iter();
            let next = match self.order {
                EvictionOrder::Oldest => entries.find(|(id, _)| **id != grown_id),
                EvictionOrder::SizeTimesAge => {
                    let now = Instant::now();
                    let age = |entry: &Entry| now.duration_since(entry.since).as_micros();
                    entries.rev().max_by_key(|(_, entry)| entry.bytes as u128 * age(entry))
                }
            };
            let Some((&id, entry)) = next else { return };
            entry.on_eviction.iter().for_each(CancellationToken::cancel);
            ledger.remove(id);
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ledger {
    fn remove(&mut self, id: u64) {
        self.bytes -= self.entries.remove(&id).map_or(0, |entry| entry.bytes);
    }
}

impl Charge {
    /// Adds `bytes` to this charge, unless it was evicted.
    pub fn grow(&self, bytes: usize) {
        let mut ledger = self.pool.ledger();
        let Some(entry) = ledger.entries.get_mut(&self.id) else { return };
        entry.bytes += bytes;
        ledger.bytes += bytes;
        self.pool.evict_excess(&mut ledger, self.id);
    }

    /// Adds a token that a later eviction of this charge cancels.
    pub fn cancel_on_eviction(&self, token: CancellationToken) {
        if let Some(entry) = self.pool.ledger().entries.get_mut(&self.id) {
            entry.on_eviction.push(token);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.pool.ledger().remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_oldest_charges_make_room_for_the_newest() {
        let pool = EvictingPool::new(EvictionOrder::Oldest, 100, 2);
        let tokens = [(); 4].map(|()| CancellationToken::new());
        let evicted = || tokens.each_ref().map(CancellationToken::is_cancelled);
        let small = [0, 1, 2].map(|index| pool.charge(1, &tokens[index]));
        assert_eq!(evicted(), [true, false, false, false]);
        let oversized = pool.charge(101, &tokens[3]);
        assert_eq!(evicted(), [true, true, true, false]);
        small[0].grow(1);
        drop((small, oversized));
        assert_eq!(pool.ledger().bytes, 0);
    }

    #[test]
    fn a_new_charge_evicts_those_that_have_held_the_most_memory_for_the_longest_time() {
        let pool = EvictingPool::new(EvictionOrder::SizeTimesAge, 100, usize::MAX);
        let tokens = [(); 6].map(|()| CancellationToken::new());
        let charges = [(0, 1), (1, 33), (2, 33), (3, 33), (4, 40)].map(|(index, bytes)| {
            let age = |entry: &mut Entry| entry.since -= Duration::from_secs(1);
            pool.ledger().entries.values_mut().for_each(age);
            pool.charge(bytes, &tokens[index])
        });
        let evicted = || tokens.each_ref().map(CancellationToken::is_cancelled);
        assert_eq!(evicted(), [false, true, true, false, false, false]);
        charges[3].cancel_on_eviction(tokens[5].clone());
        charges[3].grow(30);
        assert_eq!(evicted(), [false, true, true, true, false, true]);
    }
}
