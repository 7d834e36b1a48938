//! The HTTP routes for sinks, repositories, webhook deliveries and schedules.

use tenon_proto::control::v1::{
    AddRepositoryRequest, AddRepositoryResponse, AddScheduleRequest, AddSinkRequest,
    AddSinkResponse, Delivery, ListDeliveriesResponse, ListRepositoriesResponse,
    ListSchedulesResponse, ListSinksResponse, RemoveRepositoryResponse, RemoveScheduleResponse,
    RemoveSinkResponse, Repository, Schedule, Sink, TestRepositoryResponse, TestSinkResponse,
};

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::{DELIVERIES, REPOSITORIES, SCHEDULES};
use crate::http::{repositories, schedules, sinks};

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/sinks",
            id: "listSinks",
            permission: "tenon.control.v1.Sinks/ListSinks",
            description: "Lists the sinks, which receive events of runs; sorted by name, without \
                          their secrets",
            response: ResponseContent::Json(schema::<ListSinksResponse>),
            handler: handler!(sinks::list),
            ..GET
        },
        Route {
            path: "/v1/sinks",
            id: "addSink",
            permission: "tenon.control.v1.Sinks/AddSink",
            description: "Creates or changes a sink; a changed sink continues at its last position",
            body: Some(schema::<AddSinkRequest>),
            response: ResponseContent::Json(schema::<AddSinkResponse>),
            handler: handler!(sinks::add),
            ..POST
        },
        Route {
            path: "/v1/sinks/{name}",
            id: "getSink",
            permission: "tenon.control.v1.Sinks/GetSink",
            description: "Returns a sink with its state and its position in the event stream",
            response: ResponseContent::Json(schema::<Sink>),
            handler: handler!(sinks::get),
            ..GET
        },
        Route {
            path: "/v1/sinks/{name}/test",
            id: "testSink",
            permission: "tenon.control.v1.Sinks/TestSink",
            description: "Sends a test message to a sink",
            response: ResponseContent::Json(schema::<TestSinkResponse>),
            handler: handler!(sinks::test),
            ..POST
        },
        Route {
            method: "DELETE",
            path: "/v1/sinks/{name}",
            id: "removeSink",
            permission: "tenon.control.v1.Sinks/RemoveSink",
            description: "Deletes a sink, which then receives no further events",
            response: ResponseContent::Json(schema::<RemoveSinkResponse>),
            handler: handler!(sinks::remove),
            ..GET
        },
        Route {
            path: "/v1/repositories",
            id: "addRepository",
            permission: "tenon.control.v1.Repositories/AddRepository",
            description: "Adds a Git repository whose events start runs, or changes its settings",
            body: Some(schema::<AddRepositoryRequest>),
            response: ResponseContent::Json(schema::<AddRepositoryResponse>),
            handler: handler!(repositories::add),
            ..POST
        },
        Route {
            path: "/v1/repositories",
            id: "listRepositories",
            permission: "tenon.control.v1.Repositories/ListRepositories",
            description: "Lists the Git repositories whose events start runs, sorted by name",
            parameters: REPOSITORIES,
            response: ResponseContent::Json(schema::<ListRepositoriesResponse>),
            handler: handler!(repositories::list),
            ..GET
        },
        Route {
            path: "/v1/repositories/{name}",
            id: "getRepository",
            permission: "tenon.control.v1.Repositories/GetRepository",
            description: "Returns a Git repository without its secrets",
            response: ResponseContent::Json(schema::<Repository>),
            handler: handler!(repositories::get),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/v1/repositories/{name}",
            id: "removeRepository",
            permission: "tenon.control.v1.Repositories/RemoveRepository",
            description: "Removes a Git repository; its events no longer start runs",
            response: ResponseContent::Json(schema::<RemoveRepositoryResponse>),
            handler: handler!(repositories::remove),
            ..GET
        },
        Route {
            path: "/v1/repositories/{name}/test",
            id: "testRepository",
            permission: "tenon.control.v1.Repositories/TestRepository",
            description: "Checks whether the cluster can read a repository and set commit statuses",
            response: ResponseContent::Json(schema::<TestRepositoryResponse>),
            handler: handler!(repositories::test),
            ..POST
        },
        Route {
            path: "/v1/deliveries",
            id: "listDeliveries",
            permission: "tenon.control.v1.Repositories/ListDeliveries",
            description: "Lists the recent webhook deliveries with their results, newest first",
            parameters: DELIVERIES,
            response: ResponseContent::Json(schema::<ListDeliveriesResponse>),
            handler: handler!(repositories::deliveries),
            ..GET
        },
        Route {
            path: "/v1/deliveries/{id}/repeat",
            id: "repeatDelivery",
            permission: "tenon.control.v1.Repositories/RepeatDelivery",
            description: "Processes a webhook delivery again",
            parameters: DELIVERIES,
            response: ResponseContent::Json(schema::<Delivery>),
            handler: handler!(repositories::repeat_delivery),
            ..POST
        },
        Route {
            path: "/v1/schedules",
            id: "addSchedule",
            permission: "tenon.control.v1.Schedules/AddSchedule",
            description: "Creates a schedule that starts runs at certain times; replaces a \
                          schedule with the same name",
            body: Some(schema::<AddScheduleRequest>),
            response: ResponseContent::Json(schema::<Schedule>),
            handler: handler!(schedules::add),
            ..POST
        },
        Route {
            path: "/v1/schedules",
            id: "listSchedules",
            permission: "tenon.control.v1.Schedules/ListSchedules",
            description: "Lists all schedules, sorted by namespace and name",
            parameters: SCHEDULES,
            response: ResponseContent::Json(schema::<ListSchedulesResponse>),
            handler: handler!(schedules::list),
            ..GET
        },
        Route {
            path: "/v1/schedules/{namespace}/{name}",
            id: "getSchedule",
            permission: "tenon.control.v1.Schedules/GetSchedule",
            description: "Returns a schedule with its latest run",
            response: ResponseContent::Json(schema::<Schedule>),
            handler: handler!(schedules::get),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/v1/schedules/{namespace}/{name}",
            id: "removeSchedule",
            permission: "tenon.control.v1.Schedules/RemoveSchedule",
            description: "Deletes a schedule, but not the runs that it has started",
            response: ResponseContent::Json(schema::<RemoveScheduleResponse>),
            handler: handler!(schedules::remove),
            ..GET
        },
        Route {
            path: "/v1/schedules/{namespace}/{name}/pause",
            id: "pauseSchedule",
            permission: "tenon.control.v1.Schedules/PauseSchedule",
            description: "Pauses a schedule",
            response: ResponseContent::Json(schema::<Schedule>),
            handler: handler!(schedules::pause),
            ..POST
        },
        Route {
            path: "/v1/schedules/{namespace}/{name}/resume",
            id: "resumeSchedule",
            permission: "tenon.control.v1.Schedules/PauseSchedule",
            description: "Resumes a paused schedule; runs that were missed during the pause are not started",
            response: ResponseContent::Json(schema::<Schedule>),
            handler: handler!(schedules::resume),
            ..POST
        },
        Route {
            path: "/v1/hooks/{name}",
            id: "hook",
            permission: "http/hooks",
            description: "Receives the webhook requests of a Git repository, which must be \
                          signed with its secret",
            statuses: &[200, 202],
            response: ResponseContent::Json(schema::<Delivery>),
            handler: handler!(repositories::receive_webhook),
            ..POST
        },
    ]
}
