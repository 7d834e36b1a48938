//! The HTTP routes for single sign-on.

use tenon_proto::control::v1::{
    BeginLoginRequest, BeginLoginResponse, DecideLoginRequest, ListSignInProvidersResponse,
    LoginStatus, PendingLogin,
};

use super::{GET, POST, Parameter, ResponseContent, Route, handler, schema};
use crate::http::query_parameters::text;
use crate::http::sign_in;

/// Query parameters of `GET /v1/sign-in/start`.
const START: &[Parameter] = &[
    text("provider", "The name of the identity provider"),
    text("return", "The path of the page to open after signing in; default /"),
];

/// Query parameters of `GET /v1/sign-in/callback`, as defined by OAuth 2.0.
const CALLBACK: &[Parameter] = &[
    text("state", "The value that was sent to the identity provider"),
    text("code", "The authorization code"),
    text("iss", "The issuer of the identity provider"),
    text("error", "The error code, if the identity provider has refused"),
    text("error_description", "The description of the error"),
];

pub fn routes() -> &'static [Route] {
    &[
        Route {
            path: "/v1/sign-in/providers",
            id: "listSignInProviders",
            permission: "http/sign-in-read",
            description: "Lists the identity providers for single sign-on",
            response: ResponseContent::Json(schema::<ListSignInProvidersResponse>),
            handler: handler!(sign_in::providers),
            ..GET
        },
        Route {
            path: "/v1/sign-in/start",
            id: "startSignIn",
            permission: "http/sign-in-read",
            description: "Redirects a browser to an identity provider",
            parameters: START,
            statuses: &[303],
            response: ResponseContent::Other(&["text/html"]),
            handler: handler!(sign_in::start),
            ..GET
        },
        Route {
            path: "/v1/sign-in/callback",
            id: sign_in::CALLBACK_OPERATION,
            permission: "http/sign-in",
            description: "Verifies an identity provider's response, and signs the browser in",
            parameters: CALLBACK,
            response: ResponseContent::Other(&["text/html"]),
            handler: handler!(sign_in::callback),
            ..GET
        },
        Route {
            path: "/v1/logins",
            id: "beginLogin",
            permission: "http/sign-in",
            description: "Starts a sign-in from the command line",
            body: Some(schema::<BeginLoginRequest>),
            response: ResponseContent::Json(schema::<BeginLoginResponse>),
            handler: handler!(sign_in::begin_login),
            ..POST
        },
        Route {
            path: "/v1/login-status/{token}",
            id: "loginStatus",
            permission: "http/sign-in-read",
            description: "Returns the state of a sign-in from the command line, by token ID",
            response: ResponseContent::Json(schema::<LoginStatus>),
            handler: handler!(sign_in::login_status),
            ..GET
        },
        Route {
            path: "/v1/logins/{code}",
            id: "getLogin",
            permission: "tenon.control.v1.People/ListPersonalTokens",
            description: "Describes a pending sign-in from the command line",
            response: ResponseContent::Json(schema::<PendingLogin>),
            handler: handler!(sign_in::get_login),
            ..GET
        },
        Route {
            path: "/v1/logins/{code}",
            id: "decideLogin",
            permission: "http/confirm-login",
            description: "Confirms or rejects a pending sign-in from the command line",
            body: Some(schema::<DecideLoginRequest>),
            response: ResponseContent::Json(schema::<LoginStatus>),
            handler: handler!(sign_in::decide_login),
            ..POST
        },
    ]
}
