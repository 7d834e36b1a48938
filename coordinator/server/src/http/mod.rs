//! The HTTP API with JSON. The router and the OpenAPI document are both generated from one table of
//! routes, so that they always agree.

mod artifact_viewer;
mod artifacts;
pub mod body;
mod cluster;
mod compression;
mod events;
mod id_tokens;
mod listeners;
mod logs;
mod openapi;
mod pages;
mod parameters;
mod plain_text;
mod probes;
mod query_parameters;
mod repositories;
mod results;
mod runs;
mod schedules;
mod sign_in;
mod table;
mod trends;
mod unknown_path;

use std::collections::{BTreeMap, HashMap};

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use futures_util::future::BoxFuture;
use tenon_fault::{Fault, Result, codes};

use super::access::{AuditOutcome, Caller, is_open_method, sensitive_data};
use super::api::{Api, RequestContext};
use super::audit::CalledMethod;
use super::fault::http_status;
use super::json_response::json;
use super::runs::public::{LIST_ROUTES, PublicTarget, is_public_route};
use super::{deadline, kubernetes};
pub use openapi::generate_openapi_document;
pub use pages::percent_encode;
use parameters::Parameters;
pub use repositories::MAX_WEBHOOK_BYTES;

/// An HTTP API request, with the context that its route handler needs.
struct ApiCall {
    api: Api,
    context: RequestContext,
    /// The values of the variables in the URL path, such as `id` in `/v1/runs/{id}`.
    path: HashMap<String, String>,
    query: Parameters,
    parts: Parts,
    body: Body,
}

impl ApiCall {
    /// Sets a field of a request to a variable of the path. Fails if the body has set the field to
    /// another value.
    fn set_from_path<T>(&mut self, variable: &str, field: &mut T) -> Result<()>
    where
        T: std::str::FromStr + Default + PartialEq,
    {
        let Ok(value) = self.path.remove(variable).unwrap_or_default().parse::<T>() else {
            let message = format!("the {variable} in the path is invalid");
            return Err(Fault::new(codes::INVALID_FIELD, message).field(variable));
        };
        if *field == T::default() || *field == value {
            *field = value;
            return Ok(());
        }
        let fault = if variable == "id" && self.parts.uri.path().starts_with("/v1/runs/") {
            Fault::new(
                codes::INVALID_RUN_ID,
                "the path and the request body contain different run IDs",
            )
        } else {
            let message =
                format!("the path and the request body contain different values of {variable}");
            Fault::new(codes::INVALID_FIELD, message)
        };
        Err(fault.field(variable))
    }
}

/// Returns the HTTP method, the path and the required permission of every route of the HTTP API.
pub fn routes() -> Vec<(&'static str, String, &'static str)> {
    let own = table::routes().map(|it| (it.method, it.path.to_owned(), it.permission));
    own.chain(kubernetes::routes()).collect()
}

/// Returns the API method whose permissions apply to a request, if its route is open to everybody.
pub fn open_route(method: &str, path: &str) -> Option<&'static str> {
    find_routes(method, path).map(|route| route.permission).find(|name| is_open_method(name))
}

/// Returns whether the route of a request serves the runs of public repositories.
pub fn is_public_path(method: &str, path: &str) -> bool {
    // The router also passes HEAD requests to the handlers of GET routes.
    let method = if method == "HEAD" { "GET" } else { method };
    find_routes(method, path).any(|route| is_public_route(route.id))
}

fn find_routes(method: &str, path: &str) -> impl Iterator<Item = &'static table::Route> {
    let matches = move |pattern: &str| {
        let mut segments = path.split('/');
        let is_prefix = pattern.split('/').all(|expected| {
            segments.next().is_some_and(|actual| expected == actual || expected.starts_with('{'))
        });
        is_prefix && segments.next().is_none()
    };
    table::routes().filter(move |route| route.method == method && paths_of(route).any(matches))
}

/// Returns the paths at which a route is served. The webhooks of a listener can have a final slash,
/// because Tekton's listeners accept any path.
fn paths_of(route: &table::Route) -> impl Iterator<Item = &'static str> {
    let is_listener = route.id == listeners::POST_OPERATION;
    std::iter::once(route.path).chain(is_listener.then_some("/v1/listeners/{namespace}/{name}/"))
}

/// A function that handles the requests to an HTTP route.
type Handler = fn(ApiCall) -> BoxFuture<'static, Result<Response>>;

/// Returns the API operations that the caller may not use, as a map from OpenAPI operation ID to
/// the reason.
pub fn denied_operations(caller: &Caller) -> BTreeMap<String, String> {
    let refused = |route: &table::Route| {
        let fault = caller.for_method(route.permission).err()?;
        Some((route.id.to_owned(), fault.0.message))
    };
    table::routes().filter_map(refused).collect()
}

/// Creates the router with all HTTP routes. Requests with any other path get a `not-found/path`
/// error, or a page that says so.
pub fn router(api: &Api, pages: Router) -> Router {
    let mut router = Router::new();
    for route in table::routes() {
        let filter = match route.method {
            "POST" => MethodFilter::POST,
            "DELETE" => MethodFilter::DELETE,
            "PATCH" => MethodFilter::PATCH,
            _ => MethodFilter::GET,
        };
        let handle =
            move |state: State<Api>, path: Path<HashMap<String, String>>, request: Request| {
                handle_request(route, state.0, path.0, request)
            };
        for path in paths_of(route) {
            router = router.route(path, on(filter, handle));
        }
    }
    router
        .with_state(api.clone())
        .merge(kubernetes::router(api))
        .merge(artifact_viewer::router(api))
        .merge(pages.clone())
        .fallback(move |request| unknown_path::respond(pages.clone(), request))
        .method_not_allowed_fallback(|request: Request| async move {
            let message = format!(
                "method {} is not supported for {}",
                request.method(),
                request.uri().path()
            );
            fault_response(&Fault::new(codes::INVALID_METHOD, message))
        })
}

async fn handle_request(
    route: &'static table::Route,
    api: Api,
    path: HashMap<String, String>,
    request: Request,
) -> Response {
    let metrics = api.clone();
    let compresses = compression::accepts_gzip(request.headers());
    let wants_plain_text = plain_text::is_requested(request.headers());
    let done = async move {
        let (parts, body) = request.into_parts();
        let mut query = Parameters::parse(&parts.uri)?;
        if ![sign_in::CALLBACK_OPERATION, listeners::POST_OPERATION].contains(&route.id) {
            query.refuse_unknown(route.parameters)?;
        }
        let stale = route.id != listeners::POST_OPERATION && query.flag("stale")?.unwrap_or(false);
        let caller = parts.extensions.get::<Caller>().cloned().unwrap_or_else(Caller::unrestricted);
        let caller = match find_public_reader(&api, route, &caller, &path, &parts).await? {
            Some(reader) => reader,
            None => caller.for_method(route.permission)?,
        };
        if let (Some(_), Some(run)) = (sensitive_data(route.permission), path.get("id")) {
            caller.add_audit_detail(format!("run {run}"));
        }
        let context =
            RequestContext { deadline: deadline::from_headers(&parts.headers)?, stale, caller };
        (route.handler)(ApiCall { api, context, path, query, parts, body }).await
    };
    let mut response = match metrics.with_metrics("http", route.id, done).await {
        Ok(response) if compresses => compression::compress(response).await,
        Ok(response) => response,
        Err(fault) => {
            let mut response = match route.path.starts_with(crate::results::ROOT) {
                true => crate::results::fault_response(&fault),
                false => fault_response(&fault),
            };
            response.extensions_mut().insert(AuditOutcome(fault.code().to_owned()));
            response
        }
    };
    if wants_plain_text {
        plain_text::relabel(&mut response);
    }
    response.extensions_mut().insert(CalledMethod(route.permission));
    response
}

/// Returns the caller as a reader of a public repository, if the request reads the runs of one and the
/// caller is not a member of its namespace.
async fn find_public_reader(
    api: &Api,
    route: &table::Route,
    caller: &Caller,
    path: &HashMap<String, String>,
    parts: &Parts,
) -> Result<Option<Caller>> {
    let reads_everything =
        || caller.for_method(route.permission).is_ok_and(|own| own.can_access_all());
    if !is_public_route(route.id) || reads_everything() {
        return Ok(None);
    }
    if LIST_ROUTES.contains(&route.id) {
        // The handler selects the repositories by the caller's own roles, even if it has none.
        let has_no_role = caller.for_method(route.permission).is_err();
        return Ok((has_no_role && api.has_public_repositories().await?).then(|| caller.clone()));
    }
    let target = match (path.get("id"), path.get("name")) {
        (Some(id), _) => id.parse().ok().map(PublicTarget::Run),
        (None, Some(name)) => Some(PublicTarget::Repository(name.clone())),
        (None, None) => {
            Parameters::parse(&parts.uri)?.optional("repository")?.map(PublicTarget::Repository)
        }
    };
    let Some(target) = target else { return Ok(None) };
    let deadline = deadline::from_headers(&parts.headers)?;
    let context = RequestContext { deadline, stale: false, caller: caller.clone() };
    let repository = api.find_public_repository(&target, &context).await?;
    Ok(repository.map(|repository| caller.as_reader_of(repository)))
}

/// Converts an error to a JSON HTTP response.
pub fn fault_response(fault: &Fault) -> Response {
    let status = http_status(fault);
    let mut response = (status, json(&*fault.0)).into_response();
    if status.as_u16() == 401 {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    if status.as_u16() == 503 {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

/// Creates a non-cacheable response with the given content type.
fn content(kind: &'static str, body: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-store")], body.into())
        .into_response()
}
