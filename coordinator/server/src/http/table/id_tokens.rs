//! The HTTP routes for verifying ID tokens.

use tenon_id_tokens::{DISCOVERY_PATH, KEY_SET_PATH};

use super::{GET, ResponseContent, Route, handler};
use crate::http::id_tokens;

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: DISCOVERY_PATH,
            id: "getIssuerDiscovery",
            permission: "http/issuer-documents",
            description: "Returns the OpenID Connect discovery document for ID tokens",
            response: ResponseContent::Other(&["application/json"]),
            handler: handler!(id_tokens::discovery),
            ..GET
        },
        Route {
            path: KEY_SET_PATH,
            id: "getIssuerKeySet",
            permission: "http/issuer-documents",
            description: "Returns the public keys for verifying ID tokens",
            response: ResponseContent::Other(&["application/json"]),
            handler: handler!(id_tokens::key_set),
            ..GET
        },
    ]
}
