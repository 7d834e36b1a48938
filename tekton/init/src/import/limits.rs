//! Limits the memory and time for importing CI files. All files of a project share one [`Budget`].

use tenon_tekton::budget::{Budget, Exceeded, MAX_OPERATIONS, MAX_SIZE};

use super::Location;
use crate::Note;

/// The number of bytes of a job that count as one item in a search.
const BYTES_PER_ITEM: usize = 64;
/// The operations for comparing two items.
const OPERATIONS_PER_COMPARISON: usize = 4;
/// The operations for each byte, word and command when a script is split into commands.
const OPERATIONS_PER_BYTE: usize = 8;
const OPERATIONS_PER_WORD: usize = 32;
const OPERATIONS_PER_COMMAND: usize = 128;

/// Charges the translation of a job, or of one combination of its matrix. `size` is the size of all
/// values that the translation reads, in bytes.
pub fn charge_job(size: usize, budget: &Budget) -> Result<(), Exceeded> {
    // The task and the notes about a job can be larger than its values.
    budget.charge_size(size.saturating_mul(2))?;
    // Variables, steps and other items are compared with each other.
    let comparisons = (size / BYTES_PER_ITEM).saturating_pow(2);
    budget.charge_operations(comparisons.saturating_mul(OPERATIONS_PER_COMPARISON))
}

/// Charges a number of searches through the commands of a script.
pub fn charge_script(script: &str, searches: usize, budget: &Budget) -> Result<(), Exceeded> {
    budget.check()?;
    let costs = script.bytes().map(|byte| match byte {
        b'\n' | b';' | b'|' | b'&' | b'(' | b')' | b'`' => OPERATIONS_PER_COMMAND,
        b' ' | b'\t' => OPERATIONS_PER_WORD,
        _ => OPERATIONS_PER_BYTE,
    });
    budget.charge_operations(costs.sum::<usize>().saturating_mul(searches))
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
