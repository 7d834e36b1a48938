//! The HTTP routes for schedules, webhooks and the summaries of repositories.

use tenon_proto::control::v1::{AddScheduleRequest, Delivery, Schedule};

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::REPOSITORY_SUMMARIES;
use crate::http::{listeners, pages, repositories, schedules};
use crate::runs::public::LIST_SUMMARIES_ROUTE;
use crate::statistics::repositories::{RepositoryDetails, RepositorySummaries};
use crate::triggers::listeners::ListenerReceipt;

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/repository-summaries",
            id: LIST_SUMMARIES_ROUTE,
            permission: "tenon.control.v1.Control/ListRuns",
            description: "Lists repositories with the newest run of each pipeline on their main \
                          branch; includes public repositories",
            parameters: REPOSITORY_SUMMARIES,
            response: ResponseContent::Json(schema::<RepositorySummaries>),
            handler: handler!(pages::repository_summaries),
            ..GET
        },
        Route {
            path: "/v1/repositories/{name}/summary",
            id: "getRepositorySummary",
            permission: "tenon.control.v1.Control/ListRuns",
            description: "Returns the recent branches, tags and pull requests of a repository, \
                          with their newest runs",
            response: ResponseContent::Json(schema::<RepositoryDetails>),
            handler: handler!(pages::repository_summary),
            ..GET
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
            body: Some(schema::<serde_json::Map<String, serde_json::Value>>),
            statuses: &[200, 202],
            response: ResponseContent::Json(schema::<Delivery>),
            handler: handler!(repositories::receive_webhook),
            ..POST
        },
        Route {
            path: "/v1/hooks/connections/{name}",
            id: "connectionHook",
            permission: "http/hooks",
            description: "Receives the webhook requests of a connected organisation, which must \
                          be signed with its secret",
            body: Some(schema::<serde_json::Map<String, serde_json::Value>>),
            statuses: &[202],
            response: ResponseContent::Json(schema::<Delivery>),
            handler: handler!(repositories::receive_connection_webhook),
            ..POST
        },
        Route {
            path: "/v1/listeners/{namespace}/{name}",
            id: listeners::POST_OPERATION,
            permission: "http/hooks",
            description: "Receives a request to an EventListener, which must be signed with a \
                          trigger's secret or have a submitter's token",
            body: Some(schema::<serde_json::Map<String, serde_json::Value>>),
            statuses: &[202],
            response: ResponseContent::Json(schema::<ListenerReceipt>),
            handler: handler!(listeners::post),
            ..POST
        },
    ]
}
