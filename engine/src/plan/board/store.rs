//! Holds back the attempts that need the store of the cluster's files while this store fails.
//!
//! They keep their place in the queue, but get no slot, no reservation and no share of a quota.

use std::sync::Arc;

use super::Scheduler;
use crate::plan::fit;
use crate::work::{Requirements, StoreUse};

/// The health of the store for workspaces, artifacts and caches, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreState {
    #[default]
    Available,
    /// The store returns files, but accepts no new ones.
    ReadOnly,
    Unavailable,
}

impl StoreState {
    /// Returns the name of the state in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            StoreState::Available => "available",
            StoreState::ReadOnly => "read-only",
            StoreState::Unavailable => "unavailable",
        }
    }
}

impl Scheduler {
    pub fn store_state(&self) -> StoreState {
        self.store
    }

    pub fn set_store_state(&mut self, state: StoreState) {
        self.store = state;
        self.hopeless.clear();
    }

    /// Returns whether an attempt cannot start until the store has recovered.
    pub(super) fn waits_for_store(&self, requirements: &Requirements) -> bool {
        match &requirements.store_use {
            StoreUse::None => false,
            StoreUse::Save => self.store != StoreState::Available,
            StoreUse::Restore { except_on } => {
                let agent = except_on.as_deref().and_then(|name| self.fleet.get(name));
                self.store == StoreState::Unavailable
                    && agent.is_none_or(|agent| fit::check_idle_agent(agent, requirements).is_err())
            }
        }
    }

    /// Pins an attempt to the agent that has its files, while no other agent can restore them.
    pub(super) fn pin_to_local_files(&self, requirements: &Arc<Requirements>) -> Arc<Requirements> {
        match &requirements.store_use {
            StoreUse::Restore { except_on: Some(agent) }
                if self.store == StoreState::Unavailable && requirements.home.is_none() =>
            {
                let home = Some(agent.clone());
                Arc::new(Requirements { home, near: None, ..requirements.as_ref().clone() })
            }
            _ => requirements.clone(),
        }
    }

    /// Returns the message for an attempt that waits for the store. It omits the store's address and
    /// error, because the events of a run can be public.
    pub(super) fn explain_store(&self) -> String {
        let problem =
            if self.store == StoreState::ReadOnly { "accepts no files" } else { "is unavailable" };
        format!("waits for the cluster's file store, which {problem}; see `tenon cluster status`")
    }
}
