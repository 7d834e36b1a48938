//! The HTTP routes for single sign-on, people and personal tokens.

use tenon_proto::control::v1::{
    BeginLoginRequest, BeginLoginResponse, CreateTokenRequest, CreateTokenResponse,
    DecideLoginRequest, ListPeopleResponse, ListSignInProvidersResponse, ListTokensResponse,
    LoginStatus, PendingLogin, RevokePersonResponse, RevokeTokenResponse,
};

use super::{GET, POST, Parameter, ResponseContent, Route, handler, schema};
use crate::http::{people, sign_in};

/// Query parameters of `GET /v1/sign-in/start`.
const START: &[Parameter] = &[
    Parameter {
        name: "provider",
        description: "The name of the identity provider",
        kind: "string",
        many: false,
    },
    Parameter {
        name: "return",
        description: "The path of the page to open after signing in; default /",
        kind: "string",
        many: false,
    },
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
        Route {
            path: "/v1/people",
            id: "listPeople",
            permission: "tenon.control.v1.People/ListPeople",
            description: "Lists the people who have a session or a personal token",
            response: ResponseContent::Json(schema::<ListPeopleResponse>),
            handler: handler!(people::list),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/v1/people/{person}",
            id: "revokePerson",
            permission: "tenon.control.v1.People/RevokePerson",
            description: "Revokes all sessions and personal tokens of a person, by name or ID",
            response: ResponseContent::Json(schema::<RevokePersonResponse>),
            handler: handler!(people::revoke),
            ..GET
        },
        Route {
            path: "/v1/personal-tokens",
            id: "createPersonalToken",
            permission: "tenon.control.v1.People/CreatePersonalToken",
            description: "Creates a token that belongs to the signed-in person",
            statuses: &[201],
            body: Some(schema::<CreateTokenRequest>),
            response: ResponseContent::Json(schema::<CreateTokenResponse>),
            handler: handler!(people::create_token),
            ..POST
        },
        Route {
            path: "/v1/personal-tokens",
            id: "listPersonalTokens",
            permission: "tenon.control.v1.People/ListPersonalTokens",
            description: "Lists the sessions and personal tokens of the signed-in person",
            response: ResponseContent::Json(schema::<ListTokensResponse>),
            handler: handler!(people::list_tokens),
            ..GET
        },
        Route {
            method: "DELETE",
            path: "/v1/personal-tokens/{token}",
            id: "revokePersonalToken",
            permission: "tenon.control.v1.People/RevokePersonalToken",
            description: "Revokes a session or a personal token of the signed-in person",
            response: ResponseContent::Json(schema::<RevokeTokenResponse>),
            handler: handler!(people::revoke_token),
            ..GET
        },
    ]
}
