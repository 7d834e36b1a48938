//! PersistentVolumeClaims whose files exist on only one agent. An agent saves these claims in
//! snapshots before it leaves the cluster.

use serde::{Deserialize, Serialize};

use crate::claims::{Claim, Files};
use crate::{Engine, RunId, Time};

/// Identifies the directory in which an agent stores a PersistentVolumeClaim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClaimDirectory {
    /// The name of the PersistentVolumeClaim, without the namespace.
    pub name: String,
    /// The ID under which the agent stores the directory, see [`Claim::owner`].
    pub owner: RunId,
    /// The version of the directory, see [`Claim::moves`].
    pub moves: u64,
}

/// Returns the directory of a claim if `agent` has the only copy of its files. `key` has the form
/// `namespace/name`.
fn unsaved_directory(key: &str, claim: &Claim, agent: &str) -> Option<ClaimDirectory> {
    if claim.home != agent || claim.files != Files::AtHome {
        return None;
    }
    let name = key.split_once('/')?.1.to_owned();
    Some(ClaimDirectory { name, owner: claim.owner?, moves: claim.moves })
}

impl Engine {
    /// Returns the shared claims and the claims of active runs whose only copy is on this agent.
    pub fn unsaved_claims(&self, agent: &str) -> Vec<ClaimDirectory> {
        let of_runs = self.runs.values().flat_map(|run| run.claims.iter());
        let of_runs = of_runs.filter(|(_, claim)| claim.lender.is_none());
        let shared = self.shared_claims();
        let shared = shared.filter_map(|(key, claim)| Some((key, claim.place.as_ref()?)));
        let claims = of_runs.chain(shared);
        claims.filter_map(|(key, claim)| unsaved_directory(key, claim, agent)).collect()
    }

    /// Records that an agent has saved a claim's directory in a snapshot, so that other agents can
    /// restore the claim. Has no effect while the agent has attempts, which could change the files.
    pub(crate) fn record_saved_claim(
        &mut self,
        now: Time,
        agent: &str,
        directory: &ClaimDirectory,
        snapshot: &str,
    ) {
        if self.used().get(agent).is_some_and(|used| used.attempts > 0) {
            return;
        }
        let is_saved = |key: &str, claim: &Claim| {
            unsaved_directory(key, claim, agent).as_ref() == Some(directory)
        };
        let mut of_runs = Vec::new();
        for run in self.runs.values() {
            let claims = run.claims.iter().filter(|(key, claim)| is_saved(key, claim));
            of_runs.extend(claims.map(|(key, _)| (run.id(), key.to_owned())));
        }
        for (run, key) in of_runs {
            self.change(run, now, |run, _| run.claims.set_snapshot(&key, snapshot));
        }
        let shared = self
            .shared_claims()
            .find(|(key, claim)| claim.place.as_ref().is_some_and(|place| is_saved(key, place)));
        if let Some(key) = shared.map(|(key, _)| key.to_owned()) {
            self.shared.change(&key, |claim| {
                claim.lost = None;
                if let Some(place) = &mut claim.place {
                    place.files = Files::Saved(snapshot.to_owned());
                }
            });
        }
    }
}
