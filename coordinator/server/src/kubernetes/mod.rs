//! The part of the Kubernetes API that Tekton's own tools need. For `kubectl`, `tkn` and the Tekton
//! Dashboard, Tenon looks like a Kubernetes cluster with Tekton.
//!
//! The crate [`tenon_kubernetes`] contains the formats. This module checks permissions and executes
//! the requests.

mod cache;
mod claims;
mod errors;
mod helm;
mod initial_objects;
mod list;
mod logs;
mod namespaces;
mod permissions;
mod quotas;
mod read;
mod responses;
mod runs;
pub mod settings;
mod watch;
mod write;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use axum::routing::any;
use cache::WatchCache;
use errors::{KubernetesError, Result};
use read::ObjectSelection;
use responses::{content, json};
use serde_json::Value;
use tenon_fault::Fault;
use tenon_kubernetes::options::ListOptions;
use tenon_kubernetes::path::{self, ApiResource, ObjectPath};
use tenon_kubernetes::table::IncludedObject;
use tenon_kubernetes::{Status, accept, discovery, openapi};
use tenon_service::blocking;
use tokio::time::{Duration, Instant};

use super::access::{Caller, is_web_socket};
use super::api::{Api, RequestContext};
use super::audit::CalledMethod;
use super::background_tasks::BackgroundTasks;
use super::http::body::read as read_body;

/// Maximum size, in bytes, of the body of a Kubernetes API request. Kubernetes has the same limit.
const MAX_BODY_BYTES: usize = 3 << 20;
/// The timeout of all Kubernetes API requests except watches. It is long, because `tkn` requests
/// complete lists without paging.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The state that all requests to the Kubernetes API share.
#[derive(Clone)]
struct KubernetesState {
    api: Api,
    cache: Arc<WatchCache>,
    /// Background tasks that continue after a request was answered, such as sending watch events.
    tasks: Arc<BackgroundTasks>,
    /// Serialises large additions to the metadata of runs, so that each size check sees all
    /// earlier ones.
    metadata_lock: Arc<tokio::sync::Mutex<()>>,
}

/// A request to the Kubernetes API.
struct KubernetesCall {
    state: KubernetesState,
    context: RequestContext,
    parameters: Vec<(String, String)>,
    parts: Parts,
}

/// Returns whether a URL path belongs to the Kubernetes API. Errors of such requests must have the
/// format of Kubernetes.
pub fn is_kubernetes_path(path: &str) -> bool {
    ["/api", "/apis", "/openapi", "/version"].iter().any(|own| {
        path.strip_prefix(own).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Creates the router for the Kubernetes API, and starts the background updates of the watch cache.
pub fn router(api: &Api) -> Router {
    let cache = WatchCache::new(api.node.clone());
    let tasks = Arc::new(BackgroundTasks::default());
    tasks.spawn(cache.clone().follow(api.shutdown.clone()));
    let mut router = Router::new();
    for path in ["/api", "/apis", "/openapi", "/version"] {
        router = router
            .route(path, any(handle_request))
            .route(&format!("{path}/"), any(handle_request))
            .route(&format!("{path}/{{*rest}}"), any(handle_request));
    }
    router.with_state(KubernetesState {
        api: api.clone(),
        cache,
        tasks,
        metadata_lock: Arc::default(),
    })
}

/// Converts an error to an HTTP response in the format of Kubernetes. This is for requests that are
/// rejected before they reach a route.
pub fn fault_response(fault: &Fault) -> Response {
    let refused = KubernetesError::from(fault.clone());
    let code = refused.code();
    errors::error_response(&refused.into_status(&Caller::unrestricted(), "", None), code)
}

async fn handle_request(State(state): State<KubernetesState>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let caller = parts.extensions.get::<Caller>().cloned().unwrap_or_else(Caller::unrestricted);
    let target = path::parse(parts.uri.path());
    let at = match &target {
        Some(ApiResource::Objects(at)) => Some(at.clone()),
        _ => None,
    };
    let query = Query::<Vec<(String, String)>>::try_from_uri(&parts.uri);
    let parameters = query.map(|query| query.0).unwrap_or_default();
    let verb = verb(&parts.method, at.as_ref(), &parameters);
    let permission =
        at.as_ref().map_or(permissions::DISCOVER, |at| permissions::permission_for(at.kind, verb));
    let api = state.api.clone();
    let mut refused = None;
    let done = async {
        let context = RequestContext {
            deadline: Instant::now() + DEFAULT_TIMEOUT,
            stale: false,
            caller: caller.clone(),
        };
        let call = KubernetesCall { state, context, parameters, parts };
        call.answer(target, verb, permission, body).await.map_err(|why| {
            let fault = Fault::new(why.code(), "");
            refused = Some(why);
            fault
        })
    };
    let mut response = match (api.with_metrics("kubernetes", verb, done).await, refused) {
        (Ok(response), _) => response,
        (Err(fault), why) => {
            let why = why.unwrap_or(KubernetesError::Fault(fault));
            let code = why.code();
            errors::error_response(&why.into_status(&caller, verb, at.as_ref()), code)
        }
    };
    response.extensions_mut().insert(CalledMethod(permission));
    response
}

/// Returns the Kubernetes verb of a request, such as `list`. Returns an empty string if the method
/// is not supported.
fn verb(method: &Method, at: Option<&ObjectPath>, parameters: &[(String, String)]) -> &'static str {
    let Some(at) = at else { return if method == Method::GET { "get" } else { "" } };
    let watches = || {
        parameters
            .iter()
            .any(|(name, value)| name == "watch" && !["0", "false"].contains(&&**value))
    };
    match (method.as_str(), at.name.is_empty()) {
        ("GET", false) => "get",
        ("GET", true) if watches() => "watch",
        ("GET", true) => "list",
        ("POST", true) => "create",
        ("PUT", false) => "update",
        ("PATCH", false) => "patch",
        ("DELETE", false) => "delete",
        _ => "",
    }
}

impl KubernetesCall {
    async fn answer(
        mut self,
        target: Option<ApiResource>,
        verb: &'static str,
        permission: &'static str,
        body: Body,
    ) -> Result<Response> {
        // Clients without valid credentials get the same error for all paths except `/version`.
        let path = self.parts.uri.path().trim_end_matches('/').to_owned();
        if path != "/version" {
            self.context.caller.check_method(permissions::DISCOVER)?;
        }
        if let Some(ApiResource::Objects(ObjectPath { subresource: Some(below), .. })) = &target
            && below.verbs.is_empty()
        {
            return Err(Status::no_connection_to_pods().into());
        }
        if verb.is_empty() {
            let nothing = target.is_none() && !path.starts_with("/openapi") && path != "/version";
            return Err(match nothing {
                true => Status::no_such_path(),
                false => Status::method_not_allowed(),
            }
            .into());
        }
        match target {
            Some(ApiResource::Objects(at)) => {
                let allows = match at.subresource {
                    Some(below) => below.verbs.contains(&verb),
                    None => at.kind.allows(verb),
                };
                let is_somewhere = !at.kind.namespaced || !at.namespace.is_empty();
                if !allows && at.subresource.is_none() {
                    return Err(Status::verb_not_allowed(at.kind).into());
                }
                if !allows || verb == "create" && !is_somewhere {
                    return Err(Status::method_not_allowed().into());
                }
                self.context.caller = self.context.caller.for_method(permission)?;
                let place = if at.kind.kind == namespaces::KIND { &at.name } else { &at.namespace };
                if !place.is_empty() && !settings::is_public(&at, verb) {
                    self.context.caller.check_namespace(place)?;
                }
                self.objects(at, verb, body).await
            }
            Some(target) => self.discover(&target),
            None => self.describe(&path),
        }
    }

    async fn objects(self, at: ObjectPath, verb: &'static str, body: Body) -> Result<Response> {
        if at.subresource.is_some_and(|it| it.name == "log") {
            return logs::handle_request(self, &at).await;
        }
        match verb {
            "get" => {
                let format =
                    accept::objects(self.header(header::ACCEPT), IncludedObject::default())?;
                self.refresh().await?;
                let (node, found) = (self.state.api.node.clone(), self.get(&at).await?);
                let caller = self.context.caller.clone();
                let respond = move || {
                    let found =
                        helm::with_release(&node, &caller, quotas::with_usage(&node, found)?)?;
                    Ok(responses::object_response(StatusCode::OK, at.kind, &found.value(), format))
                };
                Ok(blocking(respond).await?)
            }
            "list" | "watch" => {
                let options = ListOptions::read(&self.parameters)?;
                let format = accept::objects(self.header(header::ACCEPT), options.include)?;
                let wanted =
                    ObjectSelection::new(&at, options, &self.parameters, &self.context.caller)?;
                match verb {
                    "watch" => watch::handle_watch(self, wanted, format).await,
                    _ => list::handle_list(self, wanted, format).await,
                }
            }
            _ => {
                let object = format!("{} {}/{}", at.kind.kind, at.namespace, at.name);
                self.context.caller.add_audit_detail(object.trim_end_matches('/'));
                let body = read_body(body, MAX_BODY_BYTES, self.context.deadline).await?;
                write::handle_write(&self, at, verb, &body).await
            }
        }
    }

    /// Returns a Kubernetes object in its storage API version. Call [`KubernetesCall::refresh`]
    /// first to update the watch cache.
    async fn get(&self, at: &ObjectPath) -> Result<Arc<cache::CachedObject>> {
        let (node, cache, at) = (self.state.api.node.clone(), self.state.cache.clone(), at.clone());
        let caller = self.context.caller.clone();
        let read = blocking(move || Ok(read::read_object(&node, &cache, &caller, &at)));
        let object = self.state.api.before_deadline(&self.context, read).await??;
        // The objects of older runs are not in the watch cache, so each request has its own copy.
        if Arc::strong_count(&object) == 1 {
            self.reserve_for_stored_data(object.size)?;
        }
        Ok(object)
    }

    /// Charges the client for copies of stored objects that this request holds.
    fn reserve_for_stored_data(&self, bytes: usize) -> Result<()> {
        let account = self.parts.extensions.get::<crate::access::Account>();
        Ok(account.map_or(Ok(()), |account| account.reserve_for_stored_data(bytes))?)
    }

    /// Updates the watch cache, so that it includes all writes that were acknowledged before the
    /// request.
    async fn refresh(&self) -> Result<()> {
        self.state.api.barrier(&self.context).await?;
        Ok(self.state.api.before_deadline(&self.context, self.state.cache.catch_up()).await?)
    }

    fn discover(&self, target: &ApiResource) -> Result<Response> {
        let format = || accept::discovery(self.header(header::ACCEPT));
        let found = match target {
            ApiResource::Core => Some(discovery::core(format()?)),
            ApiResource::Groups => Some(discovery::groups(format()?)),
            ApiResource::Group(group) => discovery::group(group).map(plain),
            ApiResource::Resources { group, version } => {
                discovery::resources(group, version).map(plain)
            }
            ApiResource::Objects(_) => None,
        };
        let (value, kind) = found.ok_or_else(Status::no_such_path)?;
        Ok(content(StatusCode::OK, kind, value.to_string()))
    }

    /// Handles requests that ask for the version or the description of the API: `/version` and the
    /// paths below `/openapi`.
    fn describe(&self, path: &str) -> Result<Response> {
        if path == "/version" {
            let version = discovery::version(env!("CARGO_PKG_VERSION"));
            return Ok(json(StatusCode::OK, version.to_string()));
        }
        if path == "/openapi/v2" {
            return Ok(content(StatusCode::OK, openapi::V2_CONTENT_TYPE, Body::empty()));
        }
        let below = path.strip_prefix("/openapi/v3").map(|rest| rest.trim_matches('/'));
        let document = match below.map(|rest| rest.split('/').collect::<Vec<_>>()).as_deref() {
            Some([""]) => Some(openapi::index()),
            Some(["api", version]) => openapi::document("", version),
            Some(["apis", group, version]) => openapi::document(group, version),
            _ => None,
        };
        let document = document.ok_or_else(Status::no_such_path)?;
        Ok(json(StatusCode::OK, document.to_string()))
    }

    fn header(&self, name: header::HeaderName) -> &str {
        self.parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    fn is_web_socket(&self) -> bool {
        is_web_socket(&self.parts.headers)
    }
}

fn plain(value: Value) -> (Value, &'static str) {
    (value, "application/json")
}

/// Returns the HTTP method, an example path and the required permission of every route of the
/// Kubernetes API.
pub fn routes() -> Vec<(&'static str, String, &'static str)> {
    let mut routes = vec![("GET", "/api".to_owned(), permissions::DISCOVER)];
    for kind in tenon_kubernetes::kinds::ALL {
        let below = if kind.namespaced { "/namespaces/{namespace}" } else { "" };
        let root = if kind.group.is_empty() { "/api" } else { "/apis" };
        let all = format!("{root}/{}{below}/{}", kind.api_version(), kind.plural);
        let one = match kind.kind {
            namespaces::KIND => format!("{all}/{{namespace}}"),
            _ => format!("{all}/x"),
        };
        for verb in kind.verbs {
            let (method, path) = match *verb {
                "list" => ("GET", all.clone()),
                "watch" => ("GET", format!("{all}?watch=true&timeoutSeconds=1")),
                "get" => ("GET", one.clone()),
                "create" => ("POST", all.clone()),
                "update" => ("PUT", one.clone()),
                "patch" => ("PATCH", one.clone()),
                _ => ("DELETE", one.clone()),
            };
            routes.push((method, path, permissions::permission_for(kind, verb)));
        }
    }
    routes
}
