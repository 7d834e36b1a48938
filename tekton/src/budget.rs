//! The budget that limits how much a run can grow after it was parsed.
//!
//! A small document can describe a huge run: variables, matrices, templates and references copy
//! their values many times. Each function that multiplies its input therefore takes a [`Budget`],
//! and charges it before it makes a copy. The charges depend only on the input, so all coordinators
//! reach a limit at the same point.
//!
//! Once a limit is exceeded, every further charge fails and variables are no longer replaced. The
//! functions that create a TaskRun or a Pod then return an error, so that an incomplete result is
//! never executed.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use tenon_weight::{ELEMENT_SIZE, OBJECT_SIZE, Weight};

use crate::rejection::Rejection;
use crate::v1::PipelineRunSpec;

/// Maximum size of an expanded run with all its TaskRuns, Pods and retries, in bytes.
pub const MAX_SIZE: usize = 64 << 20;
/// Maximum total size of all active runs with similar origins in a namespace, in bytes.
pub const MAX_NAMESPACE_SIZE: usize = 512 << 20;
/// Like [`MAX_NAMESPACE_SIZE`], for all namespaces.
pub const MAX_CLUSTER_SIZE: usize = 2 << 30;
/// Maximum number of operations for one change of a run. Reading or copying a byte is one
/// operation.
pub const MAX_OPERATIONS: usize = 500_000_000;

/// The reason in the status of a run that has exceeded a limit.
pub const LIMIT_EXCEEDED: &str = "LimitExceeded";

/// The limit of a [`Budget`] that was exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Exceeded {
    /// See [`MAX_SIZE`].
    #[error(
        "expanding params, results, matrices, templates and retries exceeds the size limit of {} \
         MiB for a run: pass large values in a workspace, or split the run",
        MAX_SIZE >> 20
    )]
    Size,
    /// See [`MAX_OPERATIONS`].
    #[error(
        "expanding params, results, matrices, templates and conditions exceeds the limit of {} \
         million operations for a run: use fewer or smaller values, or split the run",
        MAX_OPERATIONS / 1_000_000
    )]
    Operations,
    /// See [`MAX_NAMESPACE_SIZE`] and [`MAX_CLUSTER_SIZE`].
    #[error(
        "the active runs exceed their common size limit of {} MiB for a namespace, or {} MiB for the \
         cluster, or half of that while they wait: start fewer runs at once, or pass large values \
         in a workspace",
        MAX_NAMESPACE_SIZE >> 20,
        MAX_CLUSTER_SIZE >> 20
    )]
    SharedSize,
}

impl From<Exceeded> for Rejection {
    fn from(exceeded: Exceeded) -> Rejection {
        Rejection::new(LIMIT_EXCEEDED, exceeded.to_string())
    }
}

/// The memory and the operations that the expansion of one run has used.
///
/// Only one thread at a time charges a budget. The fields are atomic so that it can be charged
/// through a shared reference.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(from = "Spending", into = "Spending")]
pub struct Budget {
    size: AtomicUsize,
    operations: AtomicUsize,
    exceeded: OnceLock<Exceeded>,
    /// The size in bytes that other runs leave for this one. It is set for each change of the run.
    ceiling: Option<usize>,
}

/// The stored form of a [`Budget`].
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Spending {
    size: usize,
    operations: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    exceeded: Option<Exceeded>,
}

impl Budget {
    /// Creates an unused budget. A function that is called for each task or step must receive the
    /// budget of its caller instead.
    pub fn new() -> Budget {
        Budget::default()
    }

    /// Creates an unused budget for a run that shares [`MAX_NAMESPACE_SIZE`] with other runs, which leave
    /// it `ceiling` bytes.
    pub fn with_ceiling(ceiling: Option<usize>) -> Budget {
        Budget { ceiling, ..Budget::default() }
    }

    /// Returns the size in bytes that other runs leave for this one.
    pub fn ceiling(&self) -> Option<usize> {
        self.ceiling
    }

    /// Sets the size in bytes that other runs leave for this one.
    pub fn set_ceiling(&mut self, ceiling: Option<usize>) {
        self.ceiling = ceiling;
    }

    /// Fails if any charge has exceeded a limit.
    pub fn check(&self) -> Result<(), Exceeded> {
        self.exceeded.get().map_or(Ok(()), |exceeded| Err(*exceeded))
    }

    /// Returns true if any charge has exceeded a limit.
    pub fn is_exceeded(&self) -> bool {
        self.check().is_err()
    }

    /// Returns the number of bytes that were charged for lasting copies.
    pub fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    /// Returns the number of operations that were charged since the count was restarted.
    pub fn operations(&self) -> usize {
        self.operations.load(Ordering::Relaxed)
    }

    /// Calls `work` with a separate budget, for data that the run does not keep. Only the operations
    /// are charged to this budget.
    pub fn with_temporary<T>(&self, work: impl FnOnce(&Budget) -> T) -> Result<T, Exceeded> {
        self.check()?;
        let temporary = Budget::new();
        let result = work(&temporary);
        self.charge_operations(temporary.operations())?;
        Ok(result)
    }

    /// Limits the total size of all further copies to `bytes`.
    pub fn limit_room(&self, bytes: usize) {
        self.size.fetch_max(MAX_SIZE.saturating_sub(bytes), Ordering::Relaxed);
    }

    /// Restarts the count of operations for the next change of the run.
    pub fn reset_operations(&mut self) {
        *self.operations.get_mut() = 0;
    }

    /// Charges operations that need no lasting memory, such as a search.
    pub fn charge_operations(&self, count: usize) -> Result<(), Exceeded> {
        self.check()?;
        let total = self.operations.load(Ordering::Relaxed).saturating_add(count);
        if total > MAX_OPERATIONS {
            return Err(*self.exceeded.get_or_init(|| Exceeded::Operations));
        }
        self.operations.store(total, Ordering::Relaxed);
        Ok(())
    }

    /// Checks that there is room for temporary data of this size in bytes.
    pub fn check_room(&self, bytes: usize) -> Result<(), Exceeded> {
        self.check()?;
        let size = self.size().saturating_add(bytes);
        if size > MAX_SIZE {
            return Err(*self.exceeded.get_or_init(|| Exceeded::Size));
        }
        if self.ceiling.is_some_and(|ceiling| size > ceiling) {
            return Err(*self.exceeded.get_or_init(|| Exceeded::SharedSize));
        }
        Ok(())
    }

    /// Charges a lasting copy of this size in bytes.
    pub fn charge_size(&self, bytes: usize) -> Result<(), Exceeded> {
        self.check_room(bytes)?;
        self.size.store(self.size() + bytes, Ordering::Relaxed);
        self.charge_operations(bytes)
    }

    /// Takes the size of copies that no longer exist, or that are counted elsewhere, off the budget.
    pub fn release(&mut self, bytes: usize) {
        let size = self.size.get_mut();
        *size = size.saturating_sub(bytes);
    }

    /// Charges `count` lasting copies of a value.
    pub fn charge_copies(&self, value: &impl Serialize, count: usize) -> Result<(), Exceeded> {
        self.check()?;
        let Weight { size, comparisons } = Weight::of(value);
        self.charge_size(size.saturating_mul(count))?;
        self.charge_operations(comparisons.saturating_mul(count))
    }

    /// Charges a value that the run keeps.
    pub fn charge(&self, value: &impl Serialize) -> Result<(), Exceeded> {
        self.charge_copies(value, 1)
    }

    /// Charges the decoding of the untyped `spec` of a `Run` task. Call it each time a spec is
    /// decoded, even if the spec is part of another one that was already charged.
    pub fn charge_embedded_run(&self, spec: &Value) -> Result<(), Exceeded> {
        /// The JSON value, its text, its syntax tree and the typed object.
        const COPIES: usize = 4;
        self.charge_copies(spec, COPIES)?;
        self.charge_size(count_implicit_objects(spec).saturating_mul(COPIES * OBJECT_SIZE))
    }

    /// Decodes the `spec` of a `Run` task. Returns `None` if it is invalid or exceeds the budget.
    pub fn decode_embedded_run(&self, spec: &Value) -> Option<PipelineRunSpec> {
        self.charge_embedded_run(spec).ok()?;
        crate::json::from_value(spec).ok()
    }

    /// Charges the operations to process a value, and returns its size in bytes.
    pub fn charge_reading(&self, value: &impl Serialize) -> Result<usize, Exceeded> {
        self.check()?;
        let Weight { size, comparisons } = Weight::of(value);
        self.charge_operations(size.saturating_add(comparisons))?;
        Ok(size)
    }

    /// Returns a copy of a value if the budget allows it.
    pub fn copy<T: Clone + Serialize>(&self, value: &T) -> Result<T, Exceeded> {
        self.charge(value)?;
        Ok(value.clone())
    }

    fn spending(&self) -> Spending {
        Spending {
            size: self.size(),
            operations: self.operations.load(Ordering::Relaxed),
            exceeded: self.check().err(),
        }
    }
}

impl From<Spending> for Budget {
    fn from(Spending { size, operations, exceeded }: Spending) -> Budget {
        let exceeded = exceeded.map_or_else(OnceLock::new, OnceLock::from);
        Budget { size: size.into(), operations: operations.into(), exceeded, ceiling: None }
    }
}

impl From<Budget> for Spending {
    fn from(budget: Budget) -> Spending {
        budget.spending()
    }
}

impl Clone for Budget {
    fn clone(&self) -> Budget {
        Budget { ceiling: self.ceiling, ..self.spending().into() }
    }
}

impl PartialEq for Budget {
    fn eq(&self, other: &Budget) -> bool {
        self.spending() == other.spending()
    }
}

/// Counts the lists and nulls in a value. Decoders can turn each of them into a whole object.
fn count_implicit_objects(value: &Value) -> usize {
    match value {
        Value::Null => 1,
        Value::Array(items) => 1 + items.iter().map(count_implicit_objects).sum::<usize>(),
        Value::Object(fields) => fields.values().map(count_implicit_objects).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn elements_count_even_if_they_are_empty() {
        let texts = Weight::of(&vec![""; 1000]);
        assert!(texts.size >= 1000 * ELEMENT_SIZE && texts.comparisons == 0);
        let objects = Weight::of(&json!({"steps": vec![json!({"ref": {}}); 1000]}));
        assert!(objects.size >= 2000 * OBJECT_SIZE);
        assert_eq!(objects.comparisons, 1000 * 1000);
        let labels: std::collections::BTreeMap<u32, &str> =
            (0..1100).map(|key| (key, "")).collect();
        assert!(Weight::of(&labels).size >= 1000 * OBJECT_SIZE);
    }

    #[test]
    fn an_empty_item_of_a_list_needs_at_most_three_times_its_charge() {
        use crate::{k8s, v1};
        for (name, size) in [
            ("Volume", size_of::<k8s::Volume>()),
            ("Sidecar", size_of::<v1::Sidecar>()),
            ("Step", size_of::<v1::Step>()),
            ("WorkspaceBinding", size_of::<v1::WorkspaceBinding>()),
            ("PipelineTaskRunSpec", size_of::<v1::PipelineTaskRunSpec>()),
        ] {
            assert!(size <= 3 * OBJECT_SIZE, "{name} has {size} bytes: box its large fields");
        }
    }

    #[test]
    fn an_exceeded_budget_refuses_everything_even_after_it_was_stored() {
        let mut budget = Budget::new();
        assert_eq!(budget.charge_size(MAX_SIZE), Ok(()));
        assert_eq!(budget.charge_size(1), Err(Exceeded::Size));
        budget.reset_operations();
        let stored: Budget = serde_json::from_value(json!(budget)).expect("a budget");
        assert_eq!(stored, budget);
        assert_eq!(stored.charge_operations(0), Err(Exceeded::Size));
    }

    #[test]
    fn operations_are_counted_for_each_change() {
        let mut budget = Budget::new();
        assert_eq!(budget.charge_operations(MAX_OPERATIONS), Ok(()));
        budget.reset_operations();
        assert_eq!(budget.charge_operations(MAX_OPERATIONS), Ok(()));
        assert_eq!(budget.charge_operations(1), Err(Exceeded::Operations));
    }
}
