//! Validates the ResourceQuotas that clients write, and adds the usage to those that clients read.

use std::sync::Arc;

use serde_json::Value;
use tenon_engine::plan::quota::object::{self, InvalidQuota};
use tenon_fault::Result;
use tenon_kubernetes::Status;
use tenon_kubernetes::path::ObjectPath;
use tenon_kubernetes::status::StatusCause;
use tenon_node::Handle;

use super::cache::CachedObject;
use super::cache::object::key_of;

/// Validates a ResourceQuota, and records in its status which limits are enforced. Objects of other
/// kinds are not changed.
pub fn activate(at: &ObjectPath, new: &mut Value) -> Result<(), Status> {
    if at.kind.kind != object::KIND {
        return Ok(());
    }
    if let Some(reason) = object::explain_unenforced(new) {
        return Err(Status::refused(at.kind, &at.name, &reason));
    }
    object::activate(new).map_err(|InvalidQuota { field, value, expected }| {
        Status::invalid(at.kind, &at.name, vec![StatusCause::invalid(&field, &value, expected)])
    })
}

/// Returns a ResourceQuota with its current usage in `status.used`. Objects of other kinds are
/// returned unchanged. Blocks the thread.
///
/// The watch cache does not contain the usage, because it changes whenever a task starts or ends.
pub fn with_usage(node: &Handle, cached: Arc<CachedObject>) -> Result<Arc<CachedObject>> {
    if cached.outline()["kind"] != object::KIND {
        return Ok(cached);
    }
    let namespace = key_of(cached.outline()).namespace;
    let usage = node.quota_usage(Some(&namespace))?.remove(&namespace).unwrap_or_default();
    let mut value = cached.value().into_owned();
    object::set_used(&mut value, &usage.used);
    Ok(cached.with_value(value))
}
