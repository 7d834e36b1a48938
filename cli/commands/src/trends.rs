//! The command `tenon trends`: prints the weekly statistics of a pipeline and of its tasks.

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{
    GetTrendsRequest, PipelineSelector, PipelineTrends, TaskTrend, WeekStatistics,
};
use tenon_query::trends::to_key;
use tenon_reporter::pretty::{duration, escape_controls};

use crate::args::{PipelineScopeArgs, TrendsArgs};
use crate::output::{format_table, print_output};
use crate::remote::{PipelineName, needs_cluster, with_cluster};
use crate::times::{format_change, format_duration};

/// Executes `tenon trends`.
pub fn trends(args: &TrendsArgs, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("trends"))?;
    let trends = with_cluster(server, async |remote| {
        let name = args.pipeline.as_deref().unwrap_or_default();
        let pipeline = PipelineSelector {
            pull_request: args.pull_request,
            ..pipeline_selector(&remote.client, name, &args.scope).await
        };
        let request = GetTrendsRequest {
            pipeline: Some(pipeline),
            weeks: Some(args.weeks),
            run: String::new(),
        };
        Ok(remote.client.get_trends(request).await?)
    })?;
    print_output(args.output, &trends, || format_trends(&trends))?;
    Ok(Exit::Success)
}

/// Converts the name and the options from the command line to the selector of the API.
pub async fn pipeline_selector(
    client: &Client,
    text: &str,
    scope: &PipelineScopeArgs,
) -> PipelineSelector {
    let name = PipelineName::resolve(client, text).await;
    PipelineSelector {
        namespace: name.namespace_or(scope.namespace.as_deref()),
        name: name.pipeline.to_owned(),
        repository: scope.repository.clone().or_else(|| name.repository.map(str::to_owned)),
        branch: scope.branch.clone(),
        pull_request: None,
    }
}

/// Formats the pipeline in a response for a terminal, such as `team/build (shop, main)`.
pub fn format_pipeline(pipeline: Option<&PipelineSelector>) -> String {
    escape_controls(&pipeline.map(to_key).unwrap_or_default().to_string()).into_owned()
}

fn format_trends(trends: &PipelineTrends) -> String {
    let pipeline = format_pipeline(trends.pipeline.as_ref());
    let weeks: Vec<[String; 6]> =
        trends.weeks.iter().skip_while(|week| run_count(week) == 0).map(week_row).collect();
    if weeks.is_empty() {
        return format!("{pipeline} has no ended runs in this period; --weeks extends it\n");
    }
    let heading = ["WEEK OF", "RUNS", "SUCCESS", "DURATION", "P90", "WAITING"];
    let mut text = format!("{pipeline}\n\n{}", format_table(&heading, &weeks));
    if !trends.tasks.is_empty() {
        let tasks: Vec<[String; 4]> = trends.tasks.iter().map(task_row).collect();
        text.push('\n');
        text.push_str(&format_table(&["TASK", "EARLIER", "RECENT", "CHANGE"], &tasks));
    }
    text
}

fn run_count(week: &WeekStatistics) -> u32 {
    week.succeeded + week.failed + week.cancelled
}

fn week_row(week: &WeekStatistics) -> [String; 6] {
    // The rate is rounded down, so that a week with a failure never shows 100%.
    let percent = (week.succeeded * 100).checked_div(week.succeeded + week.failed);
    [
        week.start.clone(),
        run_count(week).to_string(),
        percent.map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")),
        format_duration(week.median_duration_ms),
        format_duration(week.p90_duration_ms),
        format_duration(week.median_wait_ms),
    ]
}

fn task_row(task: &TaskTrend) -> [String; 4] {
    let change = format_change(task.earlier_ms, Some(task.recent_ms));
    [
        escape_controls(&task.name).into_owned(),
        format_duration(task.earlier_ms),
        duration(task.recent_ms),
        if task.slower { format!("{change} slower") } else { change },
    ]
}
