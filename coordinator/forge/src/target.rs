//! Derives the target of a commit: the branch whose rules decide whether it can be merged. Triggers,
//! path filters, the summary status and comparisons with the forge all use this branch.
//!
//! | commit of | target |
//! |---|---|
//! | a pull request | its base branch |
//! | a pull request in a stack of GitHub | the base branch of the stack |
//! | a group of a merge queue | the branch of the queue, see [`Event::merge_group`] |

use serde_json::Value;

use crate::event::Event;
use crate::json::text;
use crate::refs::from_branch;

/// Returns the target of a pull request in a webhook or an API response of GitHub or Gitea.
pub(crate) fn read_target(request: &Value) -> String {
    let of_stack = text(request, "stack.base.ref");
    from_branch(&if of_stack.is_empty() { text(request, "base.ref") } else { of_stack })
}

impl Event {
    /// Returns the branch into which the commit is to be merged, or `None` for an ordinary push.
    pub fn merge_target(&self) -> Option<&str> {
        match self.number {
            Some(_) => Some(&self.target_branch),
            None => self.merge_group().map(|(base, _)| base),
        }
    }

    /// Returns whether the event belongs to a pull request or to a group of a merge queue.
    pub fn is_proposal(&self) -> bool {
        self.merge_target().is_some()
    }

    /// Returns the [`Event::merge_target`], unless that is or may be the main branch.
    pub fn other_target(&self) -> Option<&str> {
        let target = self.merge_target()?;
        (!self.main_branch.is_empty() && target != self.main_branch).then_some(target)
    }
}
