//! The sessions of all connected executors, and the search for those that can run a task.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::custom::CustomKind;
use tenon_proto::executor::v1::Hello;
use tenon_tekton::pipelinerun::TENON_API_VERSION;

use super::queue::TaskGroup;
use super::session::ExecutorSession;
use crate::duties::SessionId;

/// Maximum number of task kinds, summed over all executors whose tokens have the same namespaces.
/// More kinds would slow down the leader when it chooses executors.
pub const MAX_OFFERED_KINDS: usize = 1_000;

#[derive(Default)]
pub(super) struct ExecutorSessions {
    by_id: BTreeMap<SessionId, ExecutorSession>,
    /// Contains no empty sets.
    by_kind: BTreeMap<CustomKind, BTreeSet<SessionId>>,
}

impl ExecutorSessions {
    pub(super) fn iter(&self) -> impl Iterator<Item = (SessionId, &ExecutorSession)> {
        self.by_id.iter().map(|(id, session)| (*id, session))
    }

    pub(super) fn get(&self, id: SessionId) -> Option<&ExecutorSession> {
        self.by_id.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: SessionId) -> Option<&mut ExecutorSession> {
        self.by_id.get_mut(&id)
    }

    pub(super) fn insert(&mut self, id: SessionId, session: ExecutorSession) {
        for kind in &session.kinds {
            self.by_kind.entry(kind.clone()).or_default().insert(id);
        }
        self.by_id.insert(id, session);
    }

    pub(super) fn remove(&mut self, id: SessionId) -> Option<ExecutorSession> {
        let session = self.by_id.remove(&id)?;
        for kind in &session.kinds {
            if let Some(ids) = self.by_kind.get_mut(kind)
                && ids.remove(&id)
                && ids.is_empty()
            {
                self.by_kind.remove(kind);
            }
        }
        Some(session)
    }

    /// Returns the executors that can run the tasks of a group.
    pub(super) fn for_group<'a>(
        &'a self,
        group: &'a TaskGroup,
    ) -> impl Iterator<Item = (SessionId, &'a ExecutorSession)> {
        let ids = self.by_kind.get(&group.kind).into_iter().flatten();
        let sessions = ids.filter_map(|id| Some((*id, self.get(*id)?)));
        sessions.filter(|(_, session)| session.serves(&group.pool.namespace))
    }

    /// Finds the session of an executor. The namespaces of its token are part of its identity, so
    /// that one team cannot replace the executor of another.
    pub(super) fn find(
        &self,
        name: &str,
        namespaces: &BTreeSet<String>,
    ) -> Option<(SessionId, &ExecutorSession)> {
        self.iter().find(|(_, it)| it.name == name && it.namespaces == *namespaces)
    }

    /// Returns whether a new session would exceed [`MAX_OFFERED_KINDS`]. The session that it
    /// replaces does not count, and the built-in executor is always accepted.
    pub(super) fn would_exceed_limit(&self, hello: &Hello, namespaces: &BTreeSet<String>) -> bool {
        let others =
            self.iter().filter(|(_, it)| it.namespaces == *namespaces && it.name != hello.name);
        let offered: usize = others.map(|(_, session)| session.kinds.len()).sum();
        let is_builtin = hello.kinds.iter().all(|kind| kind.api_version == TENON_API_VERSION);
        !is_builtin && offered + hello.kinds.len() > MAX_OFFERED_KINDS
    }
}
