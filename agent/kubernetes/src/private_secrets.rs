//! Gives the Secrets of a run names that other runs cannot guess.
//!
//! A Pod can mount every Secret of its namespace whose name it knows. Therefore the names get the UID
//! of the run's note as a suffix. Kubernetes chooses it at random, and every agent can read it, but a
//! Pod that mounts the note only sees its data.

use std::collections::BTreeSet;

use serde_json::Value;
use tenon_tekton::substitute::can_expand_to;

use super::secret_references::visit_run;

/// The key in the data of a run's note that lists the original names of its private Secrets.
pub(super) const NOTE_KEY: &str = "private-secrets";

/// The Secrets of a run that have a suffix in the cluster.
pub(super) struct PrivateSecrets<'a> {
    names: BTreeSet<&'a str>,
    suffix: &'a str,
}

impl<'a> PrivateSecrets<'a> {
    /// Reads the names from a run's note. The notes of older agents contain none.
    pub fn of(note: &'a Value) -> PrivateSecrets<'a> {
        PrivateSecrets {
            names: note["data"][NOTE_KEY].as_str().unwrap_or_default().lines().collect(),
            suffix: note["metadata"]["uid"].as_str().unwrap_or_default(),
        }
    }

    /// Returns the name that a Secret has in the cluster.
    pub fn cluster_name(&self, name: &str) -> String {
        if self.names.contains(name) { format!("{name}-{}", self.suffix) } else { name.to_owned() }
    }

    /// Makes a run refer to the names in the cluster. Variables stay, and the suffix follows them.
    pub fn rename_references(&self, run: &mut Value) {
        visit_run(run, &mut |reference, possible| {
            let can_match = |text: &String| self.names.iter().any(|name| can_expand_to(text, name));
            let is_private = if possible.exact.is_empty() {
                possible.patterns.iter().any(can_match)
            } else {
                possible.exact.iter().all(|name| self.names.contains(name.as_str()))
            };
            if is_private {
                *reference = format!("{reference}-{}", self.suffix);
            }
        });
    }
}
