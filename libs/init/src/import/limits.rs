//! Limits the memory and time for importing CI files. All files of a project share one [`Budget`].

use tenon_tekton::budget::{Budget, Exceeded, MAX_OPERATIONS, MAX_SIZE};

use super::Location;
use crate::Note;

/// The number of bytes of a job that count as one item in a search.
const BYTES_PER_ITEM: usize = 64;

/// Charges the translation of a job, or of one combination of its matrix. `size` is the size of all
/// values that the translation reads, in bytes.
pub fn charge_job(size: usize, budget: &Budget) -> Result<(), Exceeded> {
    budget.charge_size(size)?;
    // Variables, steps and other items are compared with each other.
    budget.charge_operations((size / BYTES_PER_ITEM).saturating_pow(2))
}

/// Creates the error for a file whose import exceeds a limit.
pub fn limit_note(exceeded: Exceeded, location: &Location) -> Note {
    let limit = match exceeded {
        Exceeded::Size | Exceeded::SharedSize => format!("size limit of {} MiB", MAX_SIZE >> 20),
        Exceeded::Operations => {
            format!("limit of {} million operations", MAX_OPERATIONS / 1_000_000)
        }
    };
    let message = format!(
        "expanding the variables, matrices and templates of the CI files exceeds the {limit}; \
         select fewer files with --from"
    );
    location.note(tenon_tekton::codes::TOO_LARGE_EXPANSION, message)
}
