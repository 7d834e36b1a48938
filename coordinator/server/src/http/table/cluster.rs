//! The HTTP routes for backups, and for the sessions of browsers.

use tenon_proto::control::v1::WhoAmIResponse;

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::{cluster, pages};

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/cluster/backup",
            id: "clusterBackup",
            permission: "tenon.control.v1.Cluster/Backup",
            description: "Returns a consistent backup of the cluster, for `tenon cluster restore`",
            response: ResponseContent::Other(&["application/octet-stream"]),
            handler: handler!(cluster::backup),
            ..GET
        },
        Route {
            path: "/v1/session",
            id: "signIn",
            permission: "http/session",
            description: "Signs in a browser: stores a new token with the caller's permissions \
                          in a cookie, for at most 12 hours",
            response: ResponseContent::Json(schema::<WhoAmIResponse>),
            handler: handler!(pages::sign_in),
            ..POST
        },
        Route {
            method: "DELETE",
            path: "/v1/session",
            id: "signOut",
            permission: "http/session",
            description: "Signs out a browser: revokes its token and deletes the cookie",
            response: ResponseContent::Json(schema::<WhoAmIResponse>),
            handler: handler!(pages::sign_out),
            ..GET
        },
    ]
}
