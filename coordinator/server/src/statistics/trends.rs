//! API operations that analyse earlier runs: the weekly trends of a pipeline, and the comparison of
//! two runs.

use tenon_engine::{PipelineKey, RunId, Time};
use tenon_fault::{Result, codes};
use tenon_proto::control::v1::{
    GetRunRequest, GetTrendsRequest, PipelineSelector, PipelineTrends, Run, SubscribeRequest,
};
use tenon_query::comparison::{BaselineSearch, RunComparison, RunDetails, compare_runs};
use tenon_query::task_outcomes::{OutcomeCollector, TASK_EVENT_KINDS, TaskOutcome};
use tenon_query::trends::{WeeklyRuns, choose_pipeline, to_selector};
use tenon_query::{fields, pipeline_key};
use tenon_service::{blocking, with_thread};
use tokio::time::Instant;

use crate::access::now;
use crate::api::{Api, RequestContext};
use crate::events::event_buffer::DecodedEvents;
use crate::events::subscription::StreamItem;

impl Api {
    /// Returns the weekly statistics of a pipeline, and the trends of its tasks.
    pub async fn get_trends(
        &self,
        request: GetTrendsRequest,
        context: RequestContext,
    ) -> Result<PipelineTrends> {
        let mut weekly = WeeklyRuns::new(Time(now()), request.weeks)?;
        let key = match request.run.as_str() {
            "" => self.select_pipeline(request.pipeline.unwrap_or_default(), &context).await?,
            id => pipeline_key(&self.read_run(id, &context).await?),
        };
        let pipeline = Some(to_selector(&key));
        // The selection of the pipeline has already waited for all earlier writes.
        let context = RequestContext { stale: true, ..context };
        let read = self.read_history(&context, move |_, search_index| {
            search_index.read(|index| weekly.add_runs(index.ended_runs(&key)));
            Ok(weekly)
        });
        let mut weekly = read.await?;
        self.read_samples(&mut weekly, &context).await?;
        Ok(PipelineTrends { pipeline, weeks: weekly.statistics(), tasks: weekly.task_trends() })
    }

    /// Returns the key of the pipeline that a selector refers to. Pipelines in namespaces that the
    /// caller cannot access are treated as if they did not exist.
    pub(crate) async fn select_pipeline(
        &self,
        selector: PipelineSelector,
        context: &RequestContext,
    ) -> Result<PipelineKey> {
        if !selector.namespace.is_empty() {
            context.caller.check_namespace(fields::namespace(&selector.namespace)?)?;
        }
        let caller = context.caller.clone();
        let select = self.read_history(context, move |_, search_index| {
            let mut matches = search_index.read(|index| index.find_pipelines(&selector));
            matches.retain(|pipeline| caller.can_access(&pipeline.key.namespace));
            choose_pipeline(&selector, &matches)
        });
        select.await
    }

    /// Reads the task outcomes of a sample of the runs. Stops after half of the remaining time of
    /// the request, so that slow storage makes the sample smaller instead of causing a timeout.
    async fn read_samples(&self, weekly: &mut WeeklyRuns, context: &RequestContext) -> Result<()> {
        let until = context.deadline - context.deadline.duration_since(Instant::now()) / 2;
        for run in weekly.choose_samples() {
            let read = with_thread(self.read_task_outcomes(run.id, context));
            match tokio::time::timeout_at(until, read).await {
                Ok(Ok(tasks)) => weekly.add_sample(&run, tasks),
                // The run or its events have been deleted.
                Ok(Err(fault))
                    if [codes::NOT_FOUND_RUN, codes::GONE_EVENTS].contains(&fault.code()) => {}
                Ok(Err(fault)) => return Err(fault),
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Compares the run `id` with the run `baseline`. If `baseline` is empty, the previous
    /// successful run of the same pipeline is used.
    pub async fn compare_runs(
        &self,
        id: &str,
        baseline: &str,
        context: RequestContext,
    ) -> Result<RunComparison> {
        let run = self.read_run(id, &context).await?;
        // Reading the run has already waited for all earlier writes.
        let context = RequestContext { stale: true, ..context };
        let baseline = match baseline {
            "" => {
                let (namespace, search) = (run.namespace.clone(), BaselineSearch::new(&run));
                let search =
                    self.visit_recent_runs(namespace, &context, search, BaselineSearch::add);
                self.read_run(&search.await?.finish()?.id, &context).await?
            }
            id => self.read_run(id, &context).await?,
        };
        let compare = with_thread(async {
            let baseline = self.read_details(baseline, &context).await?;
            let run = self.read_details(run, &context).await?;
            blocking(move || Ok(compare_runs(&baseline, &run))).await
        });
        self.before_deadline(&context, compare).await
    }

    async fn read_run(&self, id: &str, context: &RequestContext) -> Result<Run> {
        self.get_run(GetRunRequest { id: id.to_owned() }, context.clone()).await
    }

    async fn read_details(&self, run: Run, context: &RequestContext) -> Result<RunDetails> {
        let id = fields::run_id(&run.id)?;
        let tasks = self.read_task_outcomes(id, context).await?;
        let read = self.read(context, id, move |node| {
            let stored = node.run_objects_as_json(id, None)?;
            Ok(stored.map(|stored| RunDetails::new(run, tasks, stored.objects)))
        });
        read.await
    }

    async fn read_task_outcomes(
        &self,
        run: RunId,
        context: &RequestContext,
    ) -> Result<Vec<TaskOutcome>> {
        let request = SubscribeRequest {
            run: run.to_string(),
            kinds: TASK_EVENT_KINDS.map(str::to_owned).to_vec(),
            ..SubscribeRequest::default()
        };
        let mut stream = self.subscribe::<DecodedEvents>(request, context).await?;
        let mut outcomes = OutcomeCollector::default();
        loop {
            match self.before_deadline(context, stream.next()).await? {
                StreamItem::Batch(batch) => batch.iter().for_each(|it| outcomes.add(&it.event)),
                StreamItem::Idle(_) => {}
                StreamItem::End => return Ok(outcomes.finish()),
            }
        }
    }
}
