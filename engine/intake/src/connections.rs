//! Gives the ServiceAccounts of a run their connections to Kubernetes clusters.

use tenon_tekton::connection::account_name;
use tenon_tekton::k8s::{ObjectMeta, ObjectReference, ServiceAccount};

use crate::PreparedRun;

impl PreparedRun {
    /// Lists each connection that the run has among the Secrets of its ServiceAccount. This changes
    /// only the run's copy, so a stored ServiceAccount can be replaced without losing its connection.
    ///
    /// A delegated run loses its connections, because its Pods have credentials of their own.
    pub fn connect_service_accounts(&mut self) {
        let PreparedRun { submission, materials } = self;
        if submission.delegated {
            materials.secrets.retain(|name, _| account_name(name).is_none());
        }
        for secret in materials.secrets.keys() {
            let Some(name) = account_name(secret) else { continue };
            let accounts = &mut submission.service_accounts;
            let account = accounts.entry(name.to_owned()).or_insert_with(|| new_account(name));
            if account.secrets.iter().all(|listed| listed.name != *secret) {
                let name = secret.clone();
                account.secrets.push(ObjectReference { name, ..ObjectReference::default() });
            }
        }
    }
}

fn new_account(name: &str) -> ServiceAccount {
    ServiceAccount {
        api_version: "v1".to_owned(),
        kind: "ServiceAccount".to_owned(),
        metadata: ObjectMeta { name: name.to_owned(), ..ObjectMeta::default() },
        ..ServiceAccount::default()
    }
}
