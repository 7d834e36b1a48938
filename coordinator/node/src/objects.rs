//! Stored objects, such as Tasks and Secrets, which runs refer to by name.

use std::ops::ControlFlow;

use tenon_fault::Result;
use tenon_replica::command::{ChangeObject, ObjectChange as Change};
use tenon_replica::replica::{ObjectKey, StoredObject};
use tenon_replica::wall_clock::now;
use tenon_service::{Cluster, ObjectChange, ReadState as _};
use tokio::time::Instant;

use super::Handle;

impl Handle {
    /// Returns a stored object, or `None` if it does not exist. The result includes the values of
    /// Secrets, which must not be shown to users. Blocks the thread.
    pub fn stored_object(&self, key: &ObjectKey) -> Result<Option<StoredObject>> {
        self.state()?.stored_object(key)
    }

    /// Calls `visit` for each stored object of a kind, in one namespace or in all. Blocks the thread.
    pub fn visit_stored_objects(
        &self,
        kind: &str,
        namespace: Option<&str>,
        visit: &mut dyn FnMut(StoredObject) -> ControlFlow<()>,
    ) -> Result<()> {
        self.state()?.visit_stored_objects(kind, namespace, visit)
    }

    /// Creates, replaces or deletes an object, and waits until a majority has stored the change.
    pub async fn change_object(
        &self,
        change: ObjectChange,
        deadline: Instant,
    ) -> Result<StoredObject> {
        <dyn Cluster>::change_object(self, change, deadline).await
    }

    /// Deletes all stored objects in a namespace, such as Tasks and Secrets. The runs in the
    /// namespace are kept.
    pub async fn clear_namespace(&self, namespace: &str, deadline: Instant) -> Result<()> {
        let key = ObjectKey::new("", namespace, "");
        let (change, content) = (Change::Clear, Vec::new());
        let clear = ChangeObject { time: now(), key, expected: 0, change, content };
        self.perform(clear.into(), deadline).await
    }
}
