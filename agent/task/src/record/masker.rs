//! The masker of a running attempt, which can learn new secret values at any time.
//!
//! *Late* values are those that the coordinators do not know: ID tokens, external secrets, and the
//! values that steps write to their mask files or print after `::add-mask::`. The agent must
//! therefore also remove them from results, which the coordinators store.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use tenon_confined::ConfinedDir;
use tenon_limits::{Bytes, Count};
use tenon_proto::agent::v1::StepEnded;

use super::shared_masker::SharedMasker;
use crate::mask::Masker;

/// The name of the file to which a container appends values that must be masked, one per line. It
/// is in the same directory as the container's record file.
pub const MASK_FILE: &str = "mask";
/// Maximum number of bytes that are read from a mask file.
const MAX_MASK_FILE_BYTES: u64 = 1 << 20;
/// Maximum number of values in the `::add-mask::` commands of an attempt.
const MAX_REQUESTED_VALUES: usize = 1_000;
/// Maximum total length of these values, in bytes.
pub(super) const MAX_REQUESTED_BYTES: usize = 256 << 10;
/// Maximum length of one of these values, in bytes. A command must fit into one part of a line.
pub(super) const MAX_REQUESTED_VALUE_BYTES: usize = 32 << 10;
/// The line that explains why the output of a task is hidden.
pub(super) static OVERFLOW_WARNING: LazyLock<String> = LazyLock::new(|| {
    format!(
        "warning: the remaining output is hidden, because the task masks too much; the limits are \
         {} values of {} and {} in total for add-mask, and {} for $TENON_MASK_FILE",
        Count(MAX_REQUESTED_VALUES as u64),
        Bytes(MAX_REQUESTED_VALUE_BYTES as u64),
        Bytes(MAX_REQUESTED_BYTES as u64),
        Bytes(MAX_MASK_FILE_BYTES)
    )
});

/// The secret values of an attempt. All clones share the same values.
#[derive(Clone, Default)]
pub struct AttemptMasker(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    initial: Arc<SharedMasker>,
    late: BTreeSet<Vec<u8>>,
    /// The masker for both the initial and the late values.
    all: Masker,
    /// The values of `::add-mask::` commands, as the steps have printed them.
    requested: BTreeSet<Vec<u8>>,
    has_overflowed: bool,
}

impl AttemptMasker {
    /// Creates a masker for the secret values that the coordinators know.
    pub fn new(initial: &[Vec<u8>]) -> AttemptMasker {
        let initial = SharedMasker::find_or_create(initial);
        let state = State { all: initial.masker(), initial, ..State::default() };
        AttemptMasker(Arc::new(Mutex::new(state)))
    }

    /// Lets later attempts of a run reuse the masker for the values that the coordinators know.
    pub fn keep_for_run(&self, run: &str) {
        self.state().initial.keep_for(run);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds late secret values.
    pub fn add(&self, values: impl IntoIterator<Item = Vec<u8>>) {
        let mut state = self.state();
        let known = state.late.len();
        state.late.extend(values.into_iter().filter(|value| !value.is_empty()));
        if state.late.len() > known {
            state.all =
                Masker::new(state.initial.values.iter().chain(&state.late).map(Vec::as_slice));
        }
    }

    /// Adds each line of a text as a late secret value.
    pub fn add_lines(&self, text: &[u8]) {
        self.add(text.split(|byte| *byte == b'\n').map(<[u8]>::to_vec));
    }

    /// Adds the values of `::add-mask::` commands, up to the first one that exceeds a limit. Returns
    /// those that are new.
    pub(super) fn add_requested(&self, values: impl IntoIterator<Item = Vec<u8>>) -> Vec<Vec<u8>> {
        let mut state = self.state();
        let mut new_values = Vec::new();
        for value in values.into_iter().filter(|value| !value.is_empty()) {
            if !state.has_overflowed && state.requested.insert(value.clone()) {
                state.has_overflowed = value.len() > MAX_REQUESTED_VALUE_BYTES
                    || state.requested.len() > MAX_REQUESTED_VALUES
                    || state.requested.iter().map(Vec::len).sum::<usize>() > MAX_REQUESTED_BYTES;
                new_values.push(value);
            }
        }
        drop(state);
        // GitHub's toolkit escapes these characters, but `echo` does not.
        let unescape = |value: &Vec<u8>| {
            let text = String::from_utf8_lossy(value);
            text.replace("%0D", "\r").replace("%0A", "\n").replace("%25", "%").into_bytes()
        };
        self.add(new_values.iter().flat_map(|value| [value.clone(), unescape(value)]));
        new_values
    }

    /// Returns whether the steps have asked to mask more than the limits allow. Their output can then
    /// contain values that this masker does not know.
    pub(crate) fn has_overflowed(&self) -> bool {
        self.state().has_overflowed
    }

    /// Returns a masker for all values that are known at this moment.
    pub fn current(&self) -> Masker {
        self.state().all.clone()
    }

    /// Returns a masker for the known values in lower case.
    pub(crate) fn for_lower_case(&self) -> Masker {
        let state = self.state();
        let values = state.initial.values.iter().chain(&state.late);
        let values: Vec<Vec<u8>> = values.map(|value| value.to_ascii_lowercase()).collect();
        Masker::new(values.iter().map(Vec::as_slice))
    }

    /// Returns the late secret values.
    pub fn late_values(&self) -> Vec<Vec<u8>> {
        self.state().late.iter().cloned().collect()
    }

    /// Replaces the late secret values in the results, artifacts and message of a step with `***`.
    pub fn mask_results(&self, step: &mut StepEnded) {
        let masker = Masker::new(self.state().late.iter().map(Vec::as_slice));
        let results = step.task_results.values_mut().chain(step.step_results.values_mut());
        let others = [&mut step.message, &mut step.step_artifacts, &mut step.task_artifacts];
        for text in results.chain(others) {
            *text = masker.mask(text);
        }
    }
}

/// The file to which one container appends values that must be masked.
pub(crate) struct MaskFile {
    path: PathBuf,
    /// The size and modification time that the file had when it was last read.
    seen: Option<(u64, Option<std::time::SystemTime>)>,
}

impl MaskFile {
    /// Returns the mask file of the container with the given record file.
    pub fn beside(record: &Path) -> MaskFile {
        MaskFile { path: record.with_file_name(MASK_FILE), seen: None }
    }

    /// Adds the lines of the file to `masker` if the file has changed.
    pub fn load_changes(&mut self, masker: &AttemptMasker) {
        let found = ConfinedDir::containing(&self.path).and_then(|(dir, name)| dir.find(name));
        let Some(entry) = found.ok().filter(|entry| entry.metadata.is_file()) else { return };
        let state = Some((entry.metadata.len(), entry.metadata.modified().ok()));
        if state == self.seen {
            return;
        }
        let file = entry.open_file();
        if file.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock) {
            // The step holds a lease on the file. The next call tries again.
            return;
        }
        self.seen = state;
        masker.state().has_overflowed |= entry.metadata.len() > MAX_MASK_FILE_BYTES;
        let mut text = Vec::new();
        if let Err(error) = file.and_then(|it| it.take(MAX_MASK_FILE_BYTES).read_to_end(&mut text))
        {
            tracing::warn!(%error, "cannot read the values that a step wants to mask");
        }
        masker.add_lines(&text);
    }
}
