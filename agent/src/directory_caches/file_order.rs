//! Keeps the order of the modification times in a workspace. This module does no I/O.
//!
//! Tools such as make rebuild an output only if it is older than its source, so an older file must
//! stay older. Two files that Git has checked out may change places, because their order is arbitrary.

/// A file with its present and its planned modification time.
pub struct PlannedTime {
    pub old_ns: i64,
    pub new_ns: i64,
    /// Whether the file has the time with which Git has recorded it.
    pub is_checked_out: bool,
}

/// Raises the planned times as little as possible, so that newer files stay newer.
pub fn keep_order(files: &mut [PlannedTime]) {
    let mut sorted: Vec<&mut PlannedTime> = files.iter_mut().collect();
    sorted.sort_unstable_by_key(|file| file.old_ns);
    // The latest planned times among the older files: of all, and of those outside the checkout.
    let (mut of_all, mut of_others) = (i64::MIN, i64::MIN);
    for equals in sorted.chunk_by_mut(|a, b| a.old_ns == b.old_ns) {
        for file in equals.iter_mut() {
            let floor = if file.is_checked_out { of_others } else { of_all };
            file.new_ns = file.new_ns.max(floor.saturating_add(1));
        }
        for file in equals.iter() {
            of_all = of_all.max(file.new_ns);
            if !file.is_checked_out {
                of_others = of_others.max(file.new_ns);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_files_of_the_checkout_can_swap_their_order() {
        for (are_checked_out, expected) in [
            ([true, true], [50, 10]),
            ([true, false], [50, 51]),
            ([false, true], [50, 51]),
            ([false, false], [50, 51]),
        ] {
            let mut files = [
                PlannedTime { old_ns: 50, new_ns: 50, is_checked_out: are_checked_out[0] },
                PlannedTime { old_ns: 60, new_ns: 10, is_checked_out: are_checked_out[1] },
            ];
            keep_order(&mut files);
            assert_eq!(files.map(|file| file.new_ns), expected, "{are_checked_out:?}");
        }
    }
}
