//! The HTTP routes for ID tokens.

use tenon_id_tokens::{DISCOVERY_PATH, KEY_SET_PATH};
use tenon_proto::control::v1::{IdTokenIssuer, RotateIssuerKeyRequest, SetIssuerRequest};

use super::{GET, POST, ResponseContent, Route, handler, schema};
use crate::http::id_tokens;

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/id-tokens",
            id: "getIssuer",
            permission: "tenon.control.v1.IdTokens/GetIssuer",
            description: "Returns the settings and the public keys for ID tokens",
            response: ResponseContent::Json(schema::<IdTokenIssuer>),
            handler: handler!(id_tokens::get),
            ..GET
        },
        Route {
            path: "/v1/id-tokens",
            id: "setIssuer",
            permission: "tenon.control.v1.IdTokens/SetIssuer",
            description: "Changes the settings for ID tokens",
            body: Some(schema::<SetIssuerRequest>),
            response: ResponseContent::Json(schema::<IdTokenIssuer>),
            handler: handler!(id_tokens::set),
            ..POST
        },
        Route {
            path: "/v1/id-tokens/rotate",
            id: "rotateIssuerKey",
            permission: "tenon.control.v1.IdTokens/RotateIssuerKey",
            description: "Adds a new key for signing ID tokens",
            body: Some(schema::<RotateIssuerKeyRequest>),
            response: ResponseContent::Json(schema::<IdTokenIssuer>),
            handler: handler!(id_tokens::rotate),
            ..POST
        },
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
