//! Reads and changes stored objects, such as Secrets and schedules, for API requests.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenon_fault::{Fault, Result, codes};
use tenon_replica::replica::{ObjectKey, StoredObject};
use tenon_service::{ObjectChange, stored};
use tenon_tekton::connection::account_name;

use crate::access::Caller;
use crate::api::{Api, RequestContext};
use crate::triggers::repositories::as_operator;

/// Returns the namespaces that a list must read, so that the objects of other teams cannot slow it
/// down. `None` stands for all namespaces.
pub fn namespaces_to_list(caller: &Caller, wanted: Option<String>) -> Vec<Option<String>> {
    if wanted.is_some() || caller.can_access_all() {
        return vec![wanted];
    }
    caller.namespaces().into_iter().map(Some).collect()
}

/// Fails unless an operator changes the connection of a ServiceAccount. It decides to which
/// Kubernetes cluster the runs of all branches send their data.
fn check_connection_access(key: &ObjectKey, caller: &Caller) -> Result<()> {
    let Some(account) = account_name(&key.name).filter(|_| key.kind == "Secret") else {
        return Ok(());
    };
    as_operator(caller).and_then(|operator| operator.check_namespace(&key.namespace)).map_err(|_| {
        let message = format!(
            "the Secret {} connects the ServiceAccount {account} to Kubernetes, so only an operator can change it",
            key.name
        );
        Fault::new(codes::DENIED_ROLE, message).hint("use a token with the role operator")
    })
}

impl Api {
    /// Returns all stored objects of a kind. Objects written by a newer release are skipped if this
    /// release cannot parse them.
    pub(crate) async fn read_all<T: DeserializeOwned + Send + 'static>(
        &self,
        kind: &'static str,
        namespace: Option<String>,
    ) -> Result<Vec<T>> {
        stored::all(self.node.clone(), kind, namespace).await
    }

    /// Returns the stored objects of a kind in all namespaces of the caller, or in `namespace`, to
    /// which the caller must have access.
    pub(crate) async fn read_accessible<T: DeserializeOwned + Send + 'static>(
        &self,
        kind: &'static str,
        namespace: Option<String>,
        caller: &Caller,
    ) -> Result<Vec<T>> {
        let mut objects = Vec::new();
        for namespace in namespaces_to_list(caller, namespace) {
            objects.extend(self.read_all(kind, namespace).await?);
        }
        Ok(objects)
    }

    /// Returns a stored object and its version, or `None` if it does not exist.
    pub(crate) async fn read_stored<T: DeserializeOwned>(
        &self,
        key: ObjectKey,
    ) -> Result<Option<(T, u64)>> {
        let Some(found) = stored::read(self.node.clone(), key).await? else { return Ok(None) };
        let value = found.value.ok_or_else(|| {
            Fault::internal(
                "a newer release of Tenon has stored this object; upgrade this coordinator",
            )
        })?;
        Ok(Some((value, found.version)))
    }

    /// Stores an object. Fails if another request has changed the object since `version`.
    pub(crate) async fn write_stored(
        &self,
        key: ObjectKey,
        content: &(impl Serialize + Sync),
        version: u64,
        context: &RequestContext,
    ) -> Result<()> {
        self.change_object(stored::change(key, content, version)?, context).await.map(drop)
    }

    /// Creates, replaces or deletes an object. Fails if the objects would exceed a size limit.
    pub(crate) async fn change_object(
        &self,
        change: ObjectChange,
        context: &RequestContext,
    ) -> Result<StoredObject> {
        check_connection_access(&change.key, &context.caller)?;
        let limit = self.limits.namespace_object_bytes;
        let changed = async {
            let change = self.node.check_object_sizes(change, limit).await?;
            self.node.change_object(change, context.deadline).await
        };
        self.before_deadline(context, changed).await
    }
}
