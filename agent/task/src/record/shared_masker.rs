//! Shares one masker between attempts with the same secret values, such as the tasks of a run.
//! Building it for a bundle of certificates takes 0.1 s and 17 MB.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use crate::mask::Masker;

/// The maximum number of runs whose maskers are kept between their attempts.
const MAX_KEPT_RUNS: usize = 4;

static MASKERS: Mutex<Maskers> = Mutex::new(Maskers { all: Vec::new(), kept: VecDeque::new() });

struct Maskers {
    all: Vec<Weak<SharedMasker>>,
    /// The maskers of the runs that have most recently started an attempt, by run ID.
    kept: VecDeque<(String, Arc<SharedMasker>)>,
}

fn maskers() -> MutexGuard<'static, Maskers> {
    MASKERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A set of secret values with its masker.
#[derive(Default)]
pub(super) struct SharedMasker {
    pub values: BTreeSet<Vec<u8>>,
    masker: OnceLock<Masker>,
}

impl SharedMasker {
    /// Returns the existing instance with exactly these values, or a new one.
    pub fn find_or_create(values: &[Vec<u8>]) -> Arc<SharedMasker> {
        let values: BTreeSet<Vec<u8>> = values.iter().cloned().collect();
        let all = &mut maskers().all;
        all.retain(|shared| shared.strong_count() > 0);
        if let Some(found) = all.iter().filter_map(Weak::upgrade).find(|it| it.values == values) {
            return found;
        }
        let created = Arc::new(SharedMasker { values, masker: OnceLock::new() });
        all.push(Arc::downgrade(&created));
        created
    }

    /// Returns the masker. The first call builds it.
    pub fn masker(&self) -> Masker {
        self.masker.get_or_init(|| Masker::new(self.values.iter().map(Vec::as_slice))).clone()
    }

    /// Keeps the masker for the later attempts of a run, until [`forget_masker`].
    pub fn keep_for(self: &Arc<Self>, run: &str) {
        if self.values.is_empty() {
            return;
        }
        let kept = &mut maskers().kept;
        kept.retain(|(other, _)| other != run);
        kept.truncate(MAX_KEPT_RUNS - 1);
        kept.push_front((run.to_owned(), self.clone()));
    }
}

/// Removes the masker and the secret values of a run that has ended from memory.
pub fn forget_masker(run: &str) {
    maskers().kept.retain(|(other, _)| other != run);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_with_the_same_values_share_a_masker_until_their_run_ends() {
        let (one, two) = (b"first-shared-value".to_vec(), b"second-shared-value".to_vec());
        let first = SharedMasker::find_or_create(&[one.clone(), two.clone()]);
        first.keep_for("run");
        let weak = Arc::downgrade(&first);
        drop(first);
        let other = SharedMasker::find_or_create(std::slice::from_ref(&one));
        assert_eq!(other.masker().mask("second-shared-value"), "second-shared-value");
        assert!(Arc::ptr_eq(&SharedMasker::find_or_create(&[two, one]), &weak.upgrade().unwrap()));
        forget_masker("run");
        // Other tests only look at the maskers while they hold this lock.
        let _all = maskers();
        assert!(weak.upgrade().is_none());
    }
}
