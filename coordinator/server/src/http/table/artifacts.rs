//! The HTTP routes for artifacts.

use tenon_proto::control::v1::{
    ArtifactStorage, GetArtifactResponse, ListArtifactsResponse, RemoveArtifactResponse,
    SetArtifactLimitsRequest,
};

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::artifacts;
use crate::http::query_parameters::{ARTIFACT_FILE, LIST_ARTIFACTS};

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/artifacts",
            id: "listArtifacts",
            permission: "tenon.control.v1.Artifacts/ListArtifacts",
            description: "Lists the artifacts that tasks have saved, newest first",
            parameters: LIST_ARTIFACTS,
            response: ResponseContent::Json(schema::<ListArtifactsResponse>),
            handler: handler!(artifacts::list),
            ..GET
        },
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
        Route {
            path: "/v1/artifact-storage",
            id: "getArtifactStorage",
            permission: "tenon.control.v1.Artifacts/GetArtifactStorage",
            description: "Returns the limits for artifacts, and the storage that each namespace uses",
            response: ResponseContent::Json(schema::<ArtifactStorage>),
            handler: handler!(artifacts::storage),
            ..GET
        },
        Route {
            path: "/v1/artifact-storage",
            id: "setArtifactLimits",
            permission: "tenon.control.v1.Artifacts/SetArtifactLimits",
            description: "Changes the limits for the size and the retention of new artifacts",
            body: Some(schema::<SetArtifactLimitsRequest>),
            response: ResponseContent::Json(schema::<ArtifactStorage>),
            handler: handler!(artifacts::set_limits),
            ..POST
        },
    ]
}
