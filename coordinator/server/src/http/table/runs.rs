//! The HTTP routes for runs, their files, events and logs, and statistics about pipelines and
//! tests.

use tenon_proto::control::v1::{
    LogPage, RerunRunRequest, RerunRunResponse, SearchLogsResponse, SubmitRequest, SubmitResponse,
};
use tenon_query::test_reports::TestsView;

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::{
    EVENTS, EVENTS_OF_RUN, LOGS, PIPELINES, SEARCH_LOGS, SUBMIT, TESTS, WORKSPACE_FILE,
};
use crate::http::{events, logs, pages, runs};
use crate::overview::RunTasks;
use crate::runs::queue::QueueView;
use crate::runs::waiting_count::WaitingCount;
use crate::statistics::pipelines::PipelinesView;
use crate::storage::files::FilesView;

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/runs",
            id: "submitRun",
            permission: "tenon.control.v1.Control/Submit",
            description: "Starts a run; responds when a majority of the coordinators has stored it",
            parameters: SUBMIT,
            body: Some(schema::<SubmitRequest>),
            takes_yaml: true,
            statuses: &[201, 200],
            response: ResponseContent::Json(schema::<SubmitResponse>),
            handler: handler!(runs::submit),
            ..POST
        },
        Route {
            path: "/v1/runs/{id}/objects",
            id: "getRunObjects",
            permission: "tenon.control.v1.Control/GetRunObjects",
            description: "Returns the PipelineRun or TaskRun of a run, and the objects that it \
                          has created, as in Kubernetes",
            response: ResponseContent::Other(&["application/yaml"]),
            handler: handler!(runs::objects),
            ..GET
        },
        Route {
            path: "/v1/runs/{id}/tasks",
            id: "getRunTasks",
            permission: "tenon.control.v1.Control/ExplainRun",
            description: "Returns the task graph of a run with the current state of each task",
            response: ResponseContent::Json(schema::<RunTasks>),
            handler: handler!(pages::tasks),
            ..GET
        },
        Route {
            path: "/v1/runs/{id}/files/{workspace}",
            id: "listFiles",
            permission: "tenon.control.v1.Files/GetChunks",
            description: "Lists the files of a workspace, after the last task that could change \
                          them",
            response: ResponseContent::Json(schema::<FilesView>),
            handler: handler!(pages::files),
            ..GET
        },
        Route {
            path: "/v1/runs/{id}/files/{workspace}/content",
            id: "readFile",
            permission: "tenon.control.v1.Files/GetChunks",
            description: "Downloads a file from a workspace",
            parameters: WORKSPACE_FILE,
            response: ResponseContent::Other(&["application/octet-stream"]),
            handler: handler!(pages::file),
            ..GET
        },
        Route {
            path: "/v1/runs/{id}/rerun",
            id: "rerunRun",
            permission: "tenon.control.v1.Control/RerunRun",
            description: "Starts a new run with the specification of an earlier run",
            body: Some(schema::<RerunRunRequest>),
            statuses: &[201, 200],
            response: ResponseContent::Json(schema::<RerunRunResponse>),
            handler: handler!(runs::rerun),
            ..POST
        },
        Route {
            path: "/v1/runs/{id}/events",
            id: "runEvents",
            permission: "tenon.control.v1.Events/Subscribe",
            description: "Streams the events of a run; the stream ends after the event run-end",
            parameters: EVENTS_OF_RUN,
            statuses: &[200, 204],
            response: ResponseContent::Events,
            handler: handler!(events::run_events),
            ..GET
        },
        Route {
            path: "/v1/runs/{id}/logs",
            id: "readLog",
            permission: "tenon.control.v1.Logs/Read",
            description: "Returns log lines of a step by their number, or the complete log as a \
                          file",
            parameters: LOGS,
            response: ResponseContent::Json(schema::<LogPage>),
            handler: handler!(logs::read),
            ..GET
        },
        Route {
            path: "/v1/runs/{id}/logs/search",
            id: "searchLogs",
            permission: "tenon.control.v1.Logs/Search",
            description: "Searches the logs of a run, and streams the results; each line is a \
                          SearchLogsResponse",
            parameters: SEARCH_LOGS,
            response: ResponseContent::Lines(schema::<SearchLogsResponse>),
            handler: handler!(logs::search),
            ..GET
        },
        Route {
            path: "/v1/events",
            id: "events",
            permission: "tenon.control.v1.Events/Subscribe",
            description: "Streams the events of all runs in the order of seq, beginning at any \
                          existing event",
            parameters: EVENTS,
            response: ResponseContent::Events,
            handler: handler!(events::all_events),
            ..GET
        },
        Route {
            path: "/v1/queue",
            id: "getQueue",
            permission: "tenon.control.v1.Control/ExplainRun",
            description: "Lists everything that is waiting in all runs: for an agent, for the \
                          decision of a person, or for other runs",
            response: ResponseContent::Json(schema::<QueueView>),
            handler: handler!(pages::queue),
            ..GET
        },
        Route {
            path: "/v1/waiting/count",
            id: "countWaiting",
            permission: "tenon.control.v1.Reviews/ListWaiting",
            description: "Counts the Approval tasks and pull requests that the caller can decide",
            response: ResponseContent::Json(schema::<WaitingCount>),
            handler: handler!(pages::waiting_count),
            ..GET
        },
        Route {
            path: "/v1/pipelines",
            id: "listPipelines",
            permission: "tenon.control.v1.Control/ListRuns",
            description: "Returns statistics about each Pipeline, from the newest 10,000 runs",
            parameters: PIPELINES,
            response: ResponseContent::Json(schema::<PipelinesView>),
            handler: handler!(pages::pipelines),
            ..GET
        },
        Route {
            path: "/v1/tests",
            id: "listTests",
            permission: "tenon.control.v1.Control/ListRuns",
            description: "Lists the tests that have failed in the newest 10,000 runs, with the \
                          time or frequency of the failures",
            parameters: TESTS,
            response: ResponseContent::Json(schema::<TestsView>),
            handler: handler!(pages::tests),
            ..GET
        },
    ]
}
