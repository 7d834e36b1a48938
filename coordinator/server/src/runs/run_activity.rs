//! The API operation that shows who approved a run's tasks or pull request, and who started the run
//! again.

use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_git::repositories::parse_decision;
use tenon_node::Handle;
use tenon_proto::control::v1::{GetRunActivityRequest, RunActivity, RunDecision, SubscribeRequest};
use tenon_query::fields;

use super::queue::find_approvals;
use crate::api::{Api, RequestContext};
use crate::events::event_buffer::{DecodedEvent, DecodedEvents};
use crate::events::subscription::StreamItem;

impl Api {
    /// Returns the approvals and rejections of a run, and the person who started it again.
    pub async fn get_run_activity(
        &self,
        request: GetRunActivityRequest,
        context: RequestContext,
    ) -> Result<RunActivity> {
        let run = fields::run_id(&request.id)?;
        let git = self.git.clone();
        let (mut activity, approvals) = self
            .read(&context, run, move |node| {
                Ok(Some((git.submitted_activity(run)?, find_approvals(node, run)?)))
            })
            .await?;
        if !approvals.is_empty() {
            let names = approvals.into_keys().collect();
            activity.decisions.extend(self.read_task_decisions(run, names, &context).await?);
        }
        Ok(activity)
    }

    /// Returns whether a rerun of only the failed tasks may skip an Approval task. If the run is itself
    /// such a rerun, its objects lack the tasks that it has kept.
    pub(crate) async fn may_keep_approval(
        &self,
        run: RunId,
        context: &RequestContext,
    ) -> Result<bool> {
        let found = self.find_run(run).await?;
        if !found.origin.is_some_and(|origin| origin.git_ref.starts_with("refs/tags/")) {
            return Ok(false);
        }
        let read = move |node: &Handle| Ok(Some(!find_approvals(node, run)?.is_empty()));
        Ok(found.rerun_of.is_some() || self.read(context, run, read).await?)
    }

    /// Reads the answers from the logs of a run's Approval tasks. `approvals` contains the names of
    /// their CustomRuns.
    async fn read_task_decisions(
        &self,
        run: RunId,
        approvals: Vec<String>,
        context: &RequestContext,
    ) -> Result<Vec<RunDecision>> {
        let request = SubscribeRequest {
            run: run.to_string(),
            kinds: vec!["step-log".to_owned()],
            tasks: approvals.clone(),
            ..SubscribeRequest::default()
        };
        let mut events = self.subscribe::<DecodedEvents>(request, context).await?;
        let mut decisions: Vec<RunDecision> = Vec::new();
        // The filter of the subscription also matches an ordinary task whose name equals the name
        // of a CustomRun.
        let is_approval = |it: &&DecodedEvent| {
            it.event.task_run.as_ref().is_some_and(|name| approvals.contains(name))
        };
        loop {
            let batch = match self.before_deadline(context, events.next()).await? {
                StreamItem::Batch(batch) => batch,
                StreamItem::Idle(_) => continue,
                StreamItem::End => return Ok(decisions),
            };
            for decision in batch.iter().filter(is_approval).flat_map(parse_decisions) {
                // Each combination of a matrix logs the same answer.
                if !decisions.contains(&decision) {
                    decisions.push(decision);
                }
            }
        }
    }
}

fn parse_decisions(decoded: &DecodedEvent) -> impl Iterator<Item = RunDecision> {
    let task = decoded.event.task.clone().unwrap_or_default();
    decoded.lines().filter_map(move |line| {
        let logged = parse_decision(line.text)?;
        Some(RunDecision {
            subject: format!("task {task}"),
            task: task.clone(),
            by: logged.by,
            time: logged.time,
            approved: logged.approved,
            message: logged.message,
            ignored: logged.is_ignored,
        })
    })
}
