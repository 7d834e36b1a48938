//! Counts the decisions that wait for the caller. Web pages poll this number, so it is computed without
//! reading the stored documents of runs.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use schemars::JsonSchema;
use serde::Serialize;
use tenon_engine::Time;
use tenon_fault::Result;
use tenon_forge::Repository;
use tenon_git::repositories::keys::{HELD_REQUEST, repository_scope};
use tenon_node::Handle;
use tenon_service::blocking;

use crate::access::{Caller, now};
use crate::api::{Api, RequestContext};

/// Maximum number of pull requests that are counted.
const MAX_PULL_REQUESTS: usize = 1000;

/// The number of decisions that the caller can make now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitingCount {
    /// The sum of `approvals` and `pullRequests`.
    pub count: usize,
    /// The number of Approval tasks for which the caller's answer would count.
    pub approvals: usize,
    /// The number of pull requests whose runs the caller can approve.
    pub pull_requests: usize,
}

impl Api {
    /// Counts the Approval tasks and pull requests that the caller can decide.
    pub async fn count_waiting(&self, context: RequestContext) -> Result<WaitingCount> {
        // Decisions about pull requests need the same role.
        let Ok(caller) = context.caller.for_method("tenon.control.v1.Control/DecideRun") else {
            return Ok(WaitingCount::default());
        };
        let context = RequestContext { caller: caller.clone(), ..context };
        let repositories = self.visible_repositories(&context).await?;
        let node = self.node.clone();
        let count = blocking(move || {
            let approvals = count_approvals(&node, &caller)?;
            let pull_requests = count_pull_requests(&node, &repositories)?;
            Ok(WaitingCount { count: approvals + pull_requests, approvals, pull_requests })
        });
        self.before_deadline(&context, count).await
    }
}

fn count_approvals(node: &Handle, caller: &Caller) -> Result<usize> {
    let scope = caller.clone();
    // One answer applies to all combinations of a task with a matrix.
    let mut tasks = BTreeSet::new();
    for (run, approval) in node.find_all_pending_approvals(move |name| scope.can_access(name))? {
        let (name, roles) = caller.in_namespace(&approval.namespace)?.name_and_roles();
        if approval.check_answer(&name, &roles, Time(now())).is_ok() {
            tasks.insert((run, approval.task));
        }
    }
    Ok(tasks.len())
}

fn count_pull_requests(node: &Handle, repositories: &[Repository]) -> Result<usize> {
    let mut count = 0;
    for repository in repositories {
        let scope = repository_scope(&repository.name);
        node.visit_stored_objects(HELD_REQUEST, Some(&scope), &mut |_| {
            if count == MAX_PULL_REQUESTS {
                return ControlFlow::Break(());
            }
            count += 1;
            ControlFlow::Continue(())
        })?;
    }
    Ok(count)
}
