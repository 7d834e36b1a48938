//! Converts Kubernetes quantities to the units of container engines.

pub use tenon_tekton::pod::nanos;

/// Converts a Kubernetes quantity such as `1Gi` to an integer, and rounds it up. Returns `None` if
/// it is invalid.
pub fn units(text: &str) -> Option<i64> {
    let nanos = nanos(text)?;
    i64::try_from((nanos + 999_999_999).div_euclid(1_000_000_000)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_are_rounded_up() {
        assert_eq!(units("1m"), Some(1));
        assert_eq!(units("1e-3"), Some(1));
        assert_eq!(units("1Gi"), Some(1 << 30));
    }
}
