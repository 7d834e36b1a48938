//! The HTTP routes for schedules and webhooks.

use tenon_proto::control::v1::{AddScheduleRequest, Delivery, Schedule};

use super::{POST, ResponseContent, Route, handler, schema};
use crate::http::{repositories, schedules};

pub fn routes() -> &'static [Route] {
    &[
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
            statuses: &[200, 202],
            response: ResponseContent::Json(schema::<Delivery>),
            handler: handler!(repositories::receive_webhook),
            ..POST
        },
    ]
}
