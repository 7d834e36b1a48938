//! Gives the free places of executors to the custom tasks in the queue.

use std::collections::VecDeque;

use tenon_engine::AttemptId;
use tenon_engine::custom::{ExecutorCall, ExecutorStep};

use super::queue::TaskGroup;
use super::session::ExecutorSession;
use super::{ExecutorAction, Executors, PendingProposal};
use crate::duties::SessionId;

impl Executors {
    /// Takes attempts from the queue until their executors are full. Each group gets one attempt
    /// per round. Groups whose pool has the fewest calls and assignments come first, so that one
    /// pool cannot keep an executor busy alone.
    pub(super) fn serve_queue(&mut self, now: u64, actions: &mut Vec<ExecutorAction>) {
        let servable = self.queue.groups().filter(|(group, _)| self.has_place_for(group));
        let mut groups: Vec<(u32, u64, TaskGroup)> = servable
            .map(|(group, last_turn)| {
                let used = self.sessions.for_group(group).map(|(_, it)| it.used_by(&group.pool));
                (used.sum(), last_turn, group.clone())
            })
            .collect();
        groups.sort_unstable();
        let mut groups: VecDeque<TaskGroup> = groups.into_iter().map(|(.., group)| group).collect();
        while let Some(group) = groups.pop_front() {
            if self.has_place_for(&group)
                && let Some(attempt) = self.queue.pop(&group)
            {
                actions.extend(self.give_place(&attempt, now));
                groups.push_back(group);
            }
        }
    }

    fn has_place_for(&self, group: &TaskGroup) -> bool {
        self.sessions.for_group(group).any(|(_, session)| session.has_place_for(group))
    }

    /// Gives a free place to an attempt that has left the queue. A task that has not started is
    /// assigned to the executor first.
    fn give_place(&mut self, attempt: &AttemptId, now: u64) -> Option<ExecutorAction> {
        self.tasks.get_mut(attempt)?.queue_position = None;
        let id = self.choose_executor(attempt)?;
        let task = self.tasks.get_mut(attempt)?;
        match task.next {
            ExecutorStep::Give | ExecutorStep::Ask(ExecutorCall::Start) => {
                let session = self.sessions.get_mut(id)?;
                session.occupy_place(&task.group.pool);
                task.assignment = Some((id, now));
                task.proposed = Some(PendingProposal { asked: None, after: 0 });
                Some(ExecutorAction::Assign(attempt.clone(), session.name.clone()))
            }
            ExecutorStep::Ask(verb) => self.start_call(attempt, id, verb, now),
        }
    }

    /// Chooses the executor for an attempt's next call. Prefers the previous executor if it
    /// answered its last call. Otherwise, picks the executor with the fewest occupied places.
    fn choose_executor(&self, attempt: &AttemptId) -> Option<SessionId> {
        let task = self.tasks.get(attempt)?;
        let fit =
            self.sessions.for_group(&task.group).filter(|(_, it)| it.has_place_for(&task.group));
        let worth = |id: SessionId, session: &ExecutorSession| match task.last {
            Some((last, is_silent)) if last == id => (if is_silent { 2 } else { 0 }, 0),
            _ => (1, session.used_places()),
        };
        fit.min_by_key(|(id, session)| worth(*id, session)).map(|(id, _)| id)
    }
}
