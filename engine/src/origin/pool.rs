//! The runs that share a limit.

use super::VerifiedOrigin;
use crate::{Engine, RunId};

/// Separates main branches, pull requests and other runs. Each class has its own limits, so other
/// runs cannot use up those of main branches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OriginClass {
    pub is_main_branch: bool,
    pub is_pull_request: bool,
}

/// The runs of one class in a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunPool {
    pub namespace: String,
    pub class: OriginClass,
}

impl VerifiedOrigin {
    /// Returns the pool of the runs with this origin.
    pub fn pool(&self) -> RunPool {
        RunPool { namespace: self.namespace.clone(), class: self.class() }
    }

    pub(crate) fn class(&self) -> OriginClass {
        OriginClass { is_main_branch: self.is_main_branch, is_pull_request: self.is_proposal() }
    }
}

impl Engine {
    /// Returns a text that is equal for the runs that may reuse each other's directories on an agent.
    pub fn tree_scope(&self, run: RunId) -> String {
        let origin = self.runs.get(&run).and_then(|run| run.materials.origin.as_deref());
        origin.and_then(VerifiedOrigin::tree_scope).unwrap_or_default()
    }

    /// Returns the pool of a run, or `None` if the engine does not have this run.
    pub fn pool_of(&self, run: RunId) -> Option<RunPool> {
        let (namespace, _) = self.name_of(run)?;
        let origin = self.runs.get(&run)?.materials.origin.as_deref();
        let class = origin.map(VerifiedOrigin::class).unwrap_or_default();
        Some(RunPool { namespace: namespace.to_owned(), class })
    }
}
