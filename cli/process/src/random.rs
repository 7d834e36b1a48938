//! Cryptographically secure random numbers and IDs.

use ulid::Ulid;

use crate::terminal;

/// Returns 64 random bits.
pub fn random() -> u64 {
    // The random part of a ULID has 80 bits from a generator that the kernel has seeded.
    Ulid::generate().random() as u64
}

/// Returns a new ID that contains the current time and random bits.
pub fn new_id() -> Ulid {
    let millis = u64::try_from(terminal::now().0).unwrap_or_default();
    Ulid::from_parts(millis, u128::from(random()) << 64 | u128::from(random()))
}
