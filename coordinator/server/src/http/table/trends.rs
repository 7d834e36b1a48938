//! The HTTP routes for the trends of pipelines, the comparison of runs, and status badges.

use tenon_proto::control::v1::PipelineTrends;
use tenon_query::comparison::RunComparison;

use super::{GET, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::{COMPARISON, TRENDS};
use crate::http::trends;

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/trends",
            id: "getTrends",
            permission: "tenon.control.v1.Trends/GetTrends",
            description: "Returns the weekly success rate, duration and waiting time of a \
                          pipeline, and the durations of its tasks",
            parameters: TRENDS,
            response: ResponseContent::Json(schema::<PipelineTrends>),
            handler: handler!(trends::get),
            ..GET
        },
        Route {
            path: "/v1/runs/{id}/comparison",
            id: "compareRuns",
            permission: "tenon.control.v1.Control/GetRunObjects",
            description: "Compares the commit, tasks, params, results, images and failed tests of \
                          a run with those of another run",
            parameters: COMPARISON,
            response: ResponseContent::Json(schema::<RunComparison>),
            handler: handler!(trends::compare),
            ..GET
        },
        Route {
            path: "/badges/{token}/status.svg",
            id: "getBadgeImage",
            permission: "http/badge",
            description: "Returns the image of a status badge; needs no authentication",
            response: ResponseContent::Other(&["image/svg+xml"]),
            handler: handler!(trends::badge_image),
            ..GET
        },
    ]
}
