//! The HTTP routes for artifacts.

use tenon_proto::control::v1::{GetArtifactResponse, RemoveArtifactResponse};

use super::{GET, ResponseContent, Route, handler, schema};
use crate::http::artifacts;
use crate::http::query_parameters::ARTIFACT_FILE;

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/artifacts/{artifact}",
            id: "getArtifact",
            permission: "tenon.control.v1.Artifacts/GetArtifact",
            description: "Returns an artifact with the list of its files",
            response: ResponseContent::Json(schema::<GetArtifactResponse>),
            handler: handler!(artifacts::get),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/v1/artifacts/{artifact}",
            id: "removeArtifact",
            permission: "tenon.control.v1.Artifacts/RemoveArtifact",
            description: "Removes an artifact before it expires",
            response: ResponseContent::Json(schema::<RemoveArtifactResponse>),
            handler: handler!(artifacts::remove),
            ..GET
        },
        Route {
            path: "/v1/artifacts/{artifact}/download",
            id: "downloadArtifact",
            permission: "tenon.control.v1.Artifacts/GetArtifactChunks",
            description: "Downloads an artifact: a single file as it is, and several files as a \
                          .tar.gz archive",
            parameters: ARTIFACT_FILE,
            response: ResponseContent::Other(&["application/octet-stream"]),
            handler: handler!(artifacts::download),
            ..GET
        },
        Route {
            path: "/v1/artifacts/{artifact}/view",
            id: "viewArtifact",
            permission: "tenon.control.v1.Artifacts/GetArtifactChunks",
            description: "Redirects to an address that shows the HTML report or another file of an \
                          artifact in a sandbox; the address needs no token and is valid for one hour",
            parameters: ARTIFACT_FILE,
            statuses: &[303],
            handler: handler!(artifacts::view),
            ..GET
        },
    ]
}
