//! The command that creates or removes a storage claim for several runs.

use serde::{Deserialize, Serialize};
use tenon_engine::shared::{MAX_CLAIMS, RemoveClaimError};
use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, codes};

use super::{ApplyContext, ReplicatedCommand};
use crate::Coordinator;
use crate::error::{Error, Result};
use crate::replica::record::keys;
use crate::replica::{ApplyEffects, Replica, Reply};

/// Creates or removes a storage claim that several runs can use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeClaim {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The namespace of the claim.
    pub namespace: String,
    /// The name of the claim.
    pub name: String,
    /// Whether to create or remove the claim.
    pub change: ClaimChange,
}

/// The change that a command makes to a PersistentVolumeClaim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimChange {
    /// Creates the claim if it does not exist.
    Make {
        /// Whether agents snapshot the claim's files after each task. `None` keeps the current
        /// setting, or uses the cluster's default for a new claim.
        saves: Option<bool>,
    },
    /// Removes the claim.
    Remove {
        /// The ID of the claim to remove, set by [`ChangeClaim::check`]. It protects a newer claim
        /// with the same name from being removed.
        id: RunId,
    },
}

impl ChangeClaim {
    /// Refuses a new claim if its namespace has the maximum number of claims.
    ///
    /// For a removal, looks up the ID of the claim and stores it in the command. This prevents a
    /// duplicate of the command from removing a newer claim with the same name.
    pub(super) fn check(&mut self, coordinator: &Coordinator) -> tenon_fault::Result<()> {
        let ChangeClaim { namespace, name, change, .. } = self;
        let claims = || coordinator.replica().engine().shared_claims();
        let key = format!("{namespace}/{name}");
        let found = claims().find(|(other, _)| *other == key);
        if let ClaimChange::Remove { id } = change {
            *id = found.ok_or_else(|| Fault::no_such_claim(namespace, name))?.1.id;
            return Ok(());
        }
        let prefix = format!("{namespace}/");
        let count = claims().filter(|(other, _)| other.starts_with(&prefix)).count();
        if found.is_none() && count >= MAX_CLAIMS {
            let message = format!(
                "claim {name} does not fit into namespace {namespace:?}: the limit is \
                 {MAX_CLAIMS} claims"
            );
            return Err(Fault::new(codes::TOO_LARGE_NAMESPACE, message)
                .hint("remove unused claims with `tenon claims remove`"));
        }
        Ok(())
    }
}

impl ReplicatedCommand for ChangeClaim {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let ChangeClaim { namespace, name, change, .. } = self;
        let kept = match change {
            ClaimChange::Make { saves } => {
                replica.engine.make_claim(time, &namespace, &name, saves);
                Ok(())
            }
            ClaimChange::Remove { id } => replica.engine.remove_claim(&namespace, &name, id),
        };
        replica.collect_claim_changes(effects);
        Ok(match kept {
            Ok(()) => Reply::Done { index },
            Err(RemoveClaimError::Unknown) => Reply::NoSuchClaim { namespace, name },
            Err(RemoveClaimError::Held(runs)) => Reply::ClaimInUse { name, runs },
        })
    }
}

impl Replica {
    /// Adds to `effects` the storage claims whose location has changed.
    pub(in crate::replica) fn collect_claim_changes(&mut self, effects: &mut ApplyEffects) {
        effects.seats.extend(self.engine.take_claim_locations());
        effects.left_behind.append(&mut self.engine.take_unused_directories());
    }

    pub(in crate::replica) fn load_claims(&mut self) -> Result<()> {
        let Some(bytes) = self.store.get(keys::CLAIMS)? else { return Ok(()) };
        self.engine.import_claims(&bytes).map_err(|error| Error::Record(error.to_string()))
    }
}
