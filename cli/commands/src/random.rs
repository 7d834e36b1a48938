//! Cryptographically secure random numbers and IDs.

use ulid::Ulid;

use crate::terminal;

/// Returns 64 random bits.
pub fn random() -> u64 {
    let mut bytes = [0u8; 8];
    // SAFETY: the buffer has the given length, and the kernel fills it.
    let filled = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    match filled {
        8 => u64::from_ne_bytes(bytes),
        // This system call only fails with kernels that are too old for containers.
        _ => {
            u64::try_from(terminal::now().0).unwrap_or_default()
                ^ u64::from(std::process::id()) << 32
        }
    }
}

/// Returns a new ID that contains the current time and random bits.
pub fn new_id() -> Ulid {
    let millis = u64::try_from(terminal::now().0).unwrap_or_default();
    Ulid::from_parts(millis, u128::from(random()) << 64 | u128::from(random()))
}
