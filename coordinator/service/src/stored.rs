//! Reads and writes stored objects of Tenon's own kinds, such as schedules, as Rust types.

use std::ops::ControlFlow;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenon_fault::{Fault, Result};
use tenon_replica::replica::ObjectKey;

use crate::{ObjectChange, ReadState, blocking};

/// A stored object as a Rust value, with its version.
pub struct StoredValue<T> {
    /// The object, or `None` if it cannot be parsed because a newer release has stored it.
    pub value: Option<T>,
    /// The version of the stored object. Updates must include it, so that they cannot overwrite a
    /// concurrent change.
    pub version: u64,
}

/// Returns all stored objects of a kind as Rust values. Skips objects that this release cannot
/// parse. If the namespace is `None`, returns the objects in all namespaces.
pub async fn all<T: DeserializeOwned + Send + 'static>(
    node: impl ReadState + 'static,
    kind: &'static str,
    namespace: Option<String>,
) -> Result<Vec<T>> {
    let visit = move || {
        let mut all = Vec::new();
        node.state()?.visit_stored_objects(kind, namespace.as_deref(), &mut |object| {
            all.extend(T::deserialize(&*object.content).ok());
            ControlFlow::Continue(())
        })?;
        Ok(all)
    };
    blocking(visit).await
}

/// Returns a stored object as a Rust value, or `None` if it does not exist.
pub async fn read<T: DeserializeOwned>(
    node: impl ReadState + 'static,
    key: ObjectKey,
) -> Result<Option<StoredValue<T>>> {
    let found = blocking(move || node.state()?.stored_object(&key)).await?;
    let kept = |found: tenon_replica::replica::StoredObject| StoredValue {
        value: T::deserialize(&*found.content).ok(),
        version: found.version,
    };
    Ok(found.map(kept))
}

/// Creates a request to store an object. The request will fail if the stored object does not have
/// the given version. Version 0 means that the object must not exist.
pub fn change(key: ObjectKey, content: &impl Serialize, version: u64) -> Result<ObjectChange> {
    let content = Some(serde_json::to_value(content).map_err(Fault::internal)?);
    Ok(ObjectChange { key, content, expected: Some(version) })
}
