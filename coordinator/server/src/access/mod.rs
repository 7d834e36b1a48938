//! Authentication and authorisation of all requests.
//!
//! [`listen`] accepts connections and checks client certificates, [`caller`] represents the client
//! of a request, and [`authorize`] is the middleware that every request passes.
//!
//! A server with a TLS certificate only accepts TLS, and checks the permissions of every client
//! with the table of [`methods()`]. A server without a certificate lets its own user and root do
//! everything, and treats other users as anonymous. Only with the option `--insecure` does it listen
//! on other addresses than loopback, and let every client do everything.

mod anonymous;
mod caller;
mod clients;
mod connection_memory;
mod failed_logins;
mod frame_meter;
pub mod http1;
pub mod listen;
mod local_users;
mod methods;
mod origin;
mod permissions;
mod request_body;
mod request_size;
mod response_body;
mod reverse_proxy;
mod revocable_body;
mod socket_owner;
mod unread_responses;
mod write_turn;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, SEC_WEBSOCKET_PROTOCOL};
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tenon_fault::{Fault, codes};
use tenon_limits::EvictingPool;
use tenon_node::Handle;
use tenon_node::audit::Audit;
use tenon_service::ThreadLimit;
use tenon_trust::{Millis, Token, TokenKind, Trust};

pub use anonymous::AnonymousRequests;
pub use caller::{Caller, CallerIdentity};
pub use clients::{Account, Clients};
pub use connection_memory::ConnectionBudgets;
pub use failed_logins::{FailedLogins, network_of};
pub use listen::ConnectionInfo;
pub use local_users::LocalUsers;
pub use methods::{Method, MethodAccess, NamespaceAccess, method, methods};

use super::audit::{CalledMethod, describe_call, outcome_of};
use super::fault::to_status;
use super::http::{fault_response, is_public_path, open_route};
use super::kubernetes;
use crate::identity::session;
use clients::Client;
use failed_logins::is_failed_login;
pub use origin::is_web_socket;
pub use reverse_proxy::ReverseProxies;
use revocable_body::{RevocableBody, Termination};
pub use revocable_body::{StreamErrorFormat, wait_until_invalid};
use unread_responses::charge_response;

/// The prefix of the WebSocket subprotocol that carries an API token, encoded as URL-safe base64.
/// Browsers need this because they cannot set headers on WebSocket requests.
pub const TOKEN_PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// The gRPC methods that can revoke the caller's own token. Their response is still delivered, so
/// that the caller learns that the revocation has succeeded.
const REVOKING_METHODS: [&str; 3] = [
    "tenon.control.v1.People/RevokePerson",
    "tenon.control.v1.People/RevokePersonalToken",
    "tenon.control.v1.Trust/RevokeToken",
];

/// The name of the budget that all anonymous readers of public repositories share.
const PUBLIC_READERS: &str = "http/public-runs";

/// The outcome of a request, such as an error code, for the audit log. It is attached to responses
/// whose headers do not reveal the outcome.
#[derive(Clone)]
pub struct AuditOutcome(pub String);

/// The data that the middleware [`authorize`] needs to check requests.
#[derive(Clone)]
pub struct Authorization {
    /// The coordinator that knows the valid tokens and certificates.
    pub node: Handle,
    /// Whether clients must authenticate. This is the case if the server uses TLS.
    pub secured: bool,
    /// Whether every client has full access if the server does not use TLS.
    pub insecure: bool,
    /// Whether single sign-on is configured.
    pub has_sign_in: bool,
    /// The audit log, or `None` if the server has none.
    pub audit: Option<Audit>,
    /// The host names that browsers may use to reach this server when TLS is disabled.
    pub names: Arc<[String]>,
    /// The memory budget of requests that need no token or certificate.
    pub anonymous: Arc<AnonymousRequests>,
    /// The budgets of threads and memory of all clients.
    pub clients: Arc<Clients>,
    /// The memory budget of the responses that no client pays for.
    pub unread: Arc<EvictingPool>,
    /// The memory budgets of HTTP/2 connections.
    pub connections: Arc<ConnectionBudgets>,
    /// The recent failed logins of each address.
    pub failed_logins: Arc<FailedLogins>,
    /// The reverse proxies whose requests name the real client.
    pub proxies: Arc<ReverseProxies>,
}

/// Middleware that authenticates each request.
///
/// It rejects unauthorized gRPC calls and cross-site requests. HTTP routes do their own permission
/// checks. A client's open streams are closed when its token or certificate becomes invalid.
///
/// Each request is charged to a budget, and failed logins are slowed down.
pub async fn authorize(
    State(authorization): State<Authorization>,
    request: Request,
    next: Next,
) -> Response {
    let connection = request.extensions().get::<ConnectionInfo>().cloned();
    let track = |response: Response| match &connection {
        Some(connection) => charge_response(response, &authorization.unread, &connection.closing),
        None => response,
    };
    if let Some(refusal) = reverse_proxy::refuse_downgraded_grpc(&request) {
        return track(refusal);
    }
    let credential = authorization.secured.then(|| Credential::of(&request, connection.as_ref()));
    let identity = match credential {
        Some(credential) => authorization.identify(&credential).await,
        None if authorization.insecure
            || connection.as_ref().is_some_and(|it| it.is_from_owner) =>
        {
            Ok(CallerIdentity::AuthDisabled)
        }
        None => Ok(CallerIdentity::Unauthenticated(local_users::other_user_error())),
    };
    let trust = authorization.node.trust();
    let proxies = &authorization.proxies;
    let from =
        connection.as_ref().map(|connection| proxies.client_address(connection, request.headers()));
    let endorsement = proxies.endorsement_for(&request);
    let caller = match identity {
        Ok(identity) => Caller::new(identity, from),
        Err(RejectedCredential { name, fault }) => Caller::rejected(fault, &name, from),
    };
    if let Some(connection) = &connection {
        authorization.connections.assign(connection, &caller);
    }
    if let (Some(audit), CallerIdentity::User { id, .. }) = (&authorization.audit, &caller.identity)
    {
        audit.uses().record(id, from, now());
    }
    let path = authorization.audit.is_some().then(|| request.uri().path().to_owned());
    let is_kubernetes = kubernetes::is_kubernetes_path(request.uri().path());
    let name = grpc_method(request.uri().path()).map(str::to_owned);
    let is_grpc = name.is_some() || is_grpc(&request);
    let route = open_route(request.method().as_str(), request.uri().path());
    let open_method = name.as_deref().filter(|name| is_open_method(name)).or(route);
    // Probes and badges reveal nothing, and their clients use all kinds of host names.
    let is_open_read = open_method.is_some_and(|name| !is_mutating(name));
    let names = (!authorization.secured && !is_open_read).then_some(&*authorization.names);
    // A browser adds a cookie to requests from any web page, but never an `Authorization` header. A
    // request with such a header is therefore safe, whatever page has sent it.
    let has_token =
        matches!(caller.identity, CallerIdentity::User { .. }) && shown_token(&request).is_some();
    let permitted =
        if has_token { Ok(()) } else { origin::check(&request, names) }.and_then(|()| {
            name.as_deref().map_or_else(|| Ok(caller.clone()), |name| caller.for_method(name))
        });
    let refuse = |fault: Fault| {
        let outcome = AuditOutcome(fault.code().to_owned());
        let mut response = if is_grpc {
            to_status(fault).into_http()
        } else if is_kubernetes {
            kubernetes::fault_response(&fault)
        } else {
            fault_response(&fault)
        };
        response.extensions_mut().insert(outcome);
        if let Some(route) = route {
            response.extensions_mut().insert(CalledMethod(route));
        }
        response
    };
    // The block takes the request, so that its memory is free before a failed login is delayed.
    let handled = async {
        authorization.serve(permitted?, name.as_deref(), open_method, request, next).await
    };
    let mut response = handled.await.unwrap_or_else(refuse);
    if let Some(endorsement) = endorsement {
        response.headers_mut().insert(tenon_client::endorsement::HEADER, endorsement);
    }
    if let Some(audit) = &authorization.audit
        && let Some(call) = describe_call(&caller, name.as_deref(), path.as_deref(), &response)
    {
        audit.log_call(call).await;
    }
    if let Some(from) = from.filter(|_| is_failed_login(outcome_of(&response)))
        && let Err(fault) = authorization.failed_logins.delay(from.ip()).await
    {
        response = refuse(fault);
    }
    if !is_machine(&caller, name.as_deref()) {
        response = track(response);
    }
    match caller.identity {
        _ if name.as_deref().is_some_and(|name| REVOKING_METHODS.contains(&name)) => response,
        CallerIdentity::User { .. } | CallerIdentity::Machine(_) => {
            let termination = match response.extensions().get::<StreamErrorFormat>() {
                _ if is_grpc => Termination::GrpcStatus,
                Some(format) => Termination::LastMessage(*format),
                None => Termination::Abort,
            };
            response.map(|body| Body::new(RevocableBody::new(body, caller, trust, termination)))
        }
        CallerIdentity::AuthDisabled | CallerIdentity::Unauthenticated(_) => response,
    }
}

impl Authorization {
    /// Identifies the client. Only a coordinator whose state is current rejects a credential, because
    /// another one may have issued it a moment ago.
    async fn identify(
        &self,
        credential: &Credential<'_>,
    ) -> Result<CallerIdentity, RejectedCredential> {
        let check = || {
            let trust = self.node.trust().borrow().clone();
            identify(credential, &trust, self.has_sign_in)
        };
        let rejected = match check() {
            Ok(identity) => return Ok(identity),
            Err(rejected) => rejected,
        };
        match self.node.catch_up_with_credentials().await {
            Ok(()) => check(),
            Err(fault) => Err(RejectedCredential { fault, ..rejected }),
        }
    }

    /// Executes a permitted request within the budget of its sender. `open_method` is the API method
    /// if the request needs no credentials.
    async fn serve(
        &self,
        caller: Caller,
        grpc_method: Option<&str>,
        open_method: Option<&str>,
        mut request: Request,
        next: Next,
    ) -> Result<Response, Fault> {
        request.extensions_mut().insert(caller.clone());
        let anonymous = || {
            ThreadLimit::for_handler(
                self.clients.budget(Client::Anonymous(open_method.map(str::to_owned))),
            )
        };
        if let Some(method) = open_method {
            return anonymous().scope(self.anonymous.serve(method, request, next)).await;
        }
        match caller.identity {
            CallerIdentity::Unauthenticated(_)
                if is_public_path(request.method().as_str(), request.uri().path()) =>
            {
                let request = request.map(|_| Body::empty());
                let handled = self.anonymous.serve(PUBLIC_READERS, request, next);
                self.clients.serve_anonymous(PUBLIC_READERS, handled).await
            }
            // No handler can read the body of an anonymous request outside the budget.
            CallerIdentity::Unauthenticated(_) => {
                Ok(anonymous().scope(next.run(request.map(|_| Body::empty()))).await)
            }
            // Agents and coordinators do the work of all users, so they have no budget.
            _ if is_machine(&caller, grpc_method) => Ok(next.run(request).await),
            _ => self.clients.serve(caller.name_and_roles().0, grpc_method, request, next).await,
        }
    }
}

/// Returns whether a request comes from an agent or a coordinator. Without authentication, only its
/// method shows this.
fn is_machine(caller: &Caller, grpc_method: Option<&str>) -> bool {
    use MethodAccess::{Agent, Node, NodeOr};
    match caller.identity {
        CallerIdentity::Machine(_) => true,
        CallerIdentity::AuthDisabled => grpc_method
            .and_then(method)
            .is_some_and(|method| matches!(method.right, Agent | Node | NodeOr(_))),
        CallerIdentity::User { .. } | CallerIdentity::Unauthenticated(_) => false,
    }
}

/// The reason why a client's token or certificate was rejected.
struct RejectedCredential {
    /// The name of the token or certificate for the audit log, or a placeholder if the name is
    /// unknown.
    name: String,
    fault: Fault,
}

/// The proof of identity that a client has sent.
enum Credential<'a> {
    /// An API token, or `None` if it is malformed.
    Token(Option<Token>),
    /// The request has no token, but its connection may have a certificate.
    Connection(Option<&'a ConnectionInfo>),
}

impl<'a> Credential<'a> {
    fn of(request: &Request, connection: Option<&'a ConnectionInfo>) -> Credential<'a> {
        let kept = || session::cookie_token(request.headers()).map(Some);
        let parse = |text: String| Token::parse(TokenKind::Api, &text).ok();
        match shown_token(request).or_else(kept) {
            Some(shown) => Credential::Token(shown.and_then(parse)),
            None => Credential::Connection(connection),
        }
    }
}

/// Identifies the client by its token or its certificate.
fn identify(
    credential: &Credential<'_>,
    trust: &Trust,
    has_sign_in: bool,
) -> Result<CallerIdentity, RejectedCredential> {
    let now = now();
    let connection = match credential {
        Credential::Token(Some(token)) => return authenticate_token(token, trust, has_sign_in),
        Credential::Token(None) => {
            let fault = Fault::new(
                codes::UNAUTHENTICATED_TOKEN,
                "invalid token: it does not have the format of an API token",
            )
            .hint("send the complete token in the header `Authorization: Bearer TOKEN`");
            return Ok(CallerIdentity::Unauthenticated(fault));
        }
        Credential::Connection(connection) => *connection,
    };
    let Some(certificate) = connection.and_then(|connection| connection.certificate.as_ref())
    else {
        let hint = if has_sign_in {
            "sign in with `tenon login`, or set TENON_TOKEN to an API token"
        } else {
            "set TENON_TOKEN to an API token; an administrator can create one with `tenon tokens create`"
        };
        let fault =
            Fault::new(codes::UNAUTHENTICATED_MISSING, "this cluster requires authentication");
        return Ok(CallerIdentity::Unauthenticated(fault.hint(hint)));
    };
    let certificate = match certificate {
        Ok(certificate) => certificate,
        Err(why) => {
            return Ok(CallerIdentity::Unauthenticated(Fault::new(
                codes::DENIED_CERTIFICATE,
                why.clone(),
            )));
        }
    };
    let name = certificate.subject.to_string();
    if !trust.is_certificate_valid(&certificate.subject, &certificate.serial) {
        let fault =
            Fault::new(codes::DENIED_REVOKED, format!("the certificate of {name} was revoked"))
                .hint(
                    "create a new join token with `tenon tokens join`, and join the cluster again",
                );
        return Err(RejectedCredential { name, fault });
    }
    if certificate.until <= now {
        // A new connection would fail during the handshake. The client may already have a newer
        // certificate, so this error allows a retry.
        let message = format!("the certificate of {name} has expired");
        let fault = Fault::new(codes::UNAVAILABLE_CERTIFICATE_EXPIRED, message);
        return Err(RejectedCredential { name, fault });
    }
    Ok(CallerIdentity::Machine(Arc::clone(certificate)))
}

/// Returns the user to whom a token belongs. Fails if the token is unknown, revoked or expired.
fn authenticate_token(
    token: &Token,
    trust: &Trust,
    has_sign_in: bool,
) -> Result<CallerIdentity, RejectedCredential> {
    let now = now();
    let reject = |name: &str, why: &str| {
        let hint = match has_sign_in {
            true => "sign in again with `tenon login`, or use another token",
            false => {
                "an administrator can create a new token with `tenon tokens create`; if the admin \
                 token is lost, use `tenon cluster reset-admin`"
            }
        };
        let fault = Fault::new(codes::UNAUTHENTICATED_TOKEN, format!("token {} {why}", token.id));
        RejectedCredential { name: format!("{name} (token {})", token.id), fault: fault.hint(hint) }
    };
    let Some(known) = trust.api_token(token) else {
        return Err(reject("unknown", "is unknown: it was revoked, or belongs to another cluster"));
    };
    let owner = trust.owner_of(known);
    let name = owner.map_or(&known.name, |person| &person.name).clone();
    match trust.current_grants(known, now) {
        Some(grants) => {
            let is_emergency_admin = has_sign_in && known.is_emergency_admin();
            Ok(CallerIdentity::User { id: token.id.clone(), name, grants, is_emergency_admin })
        }
        None if known.is_expired(now) => Err(reject(&name, "has expired")),
        None if owner.is_some_and(|person| !person.is_active(now)) => {
            Err(reject(&name, "is suspended until its owner signs in again"))
        }
        None => Err(reject(
            &name,
            "permits nothing, because its owner no longer has the required roles",
        )),
    }
}

/// Returns the API token in the headers of a request. Returns `None` if there is no token, and
/// `Some(None)` if the header with the token is malformed.
fn shown_token(request: &Request) -> Option<Option<String>> {
    if let Some(header) = request.headers().get(AUTHORIZATION) {
        let shown = header.to_str().ok().and_then(|text| text.split_once(' '));
        let shown = shown.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        return Some(shown.map(|(_, text)| text.to_owned()));
    }
    let offered = request.headers().get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let shown = offered.split(',').find_map(|it| it.trim().strip_prefix(TOKEN_PROTOCOL_PREFIX))?;
    let text = URL_SAFE_NO_PAD.decode(shown.trim_end_matches('=')).ok();
    Some(text.and_then(|text| String::from_utf8(text).ok()))
}

/// Returns the gRPC method to which a URL path belongs, in the form `package.Service/Method`.
/// Returns `None` for other paths.
fn grpc_method(path: &str) -> Option<&str> {
    let name = path.strip_prefix('/')?;
    let (service, rest) = name.split_once('/')?;
    // Paths below `/.well-known/` are HTTP routes.
    (service.contains('.') && !service.starts_with('.') && !rest.is_empty()).then_some(name)
}

fn is_grpc(request: &Request) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Returns whether an API method modifies state. All calls to such methods are recorded in the
/// audit log.
pub fn is_mutating(name: &str) -> bool {
    method(name).is_none_or(|method| method.mutates)
}

/// Returns whether an API method can be called without a token or a certificate.
pub fn is_open_method(name: &str) -> bool {
    method(name).is_some_and(|method| method.right == MethodAccess::Anyone)
}

/// Returns the kind of sensitive data that an API method returns, or `None` if it returns none.
pub fn sensitive_data(name: &str) -> Option<&'static str> {
    method(name).and_then(|method| method.reveals)
}

/// Returns the current time in milliseconds since 1970.
pub fn now() -> Millis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis::try_from(since.as_millis()).unwrap_or(Millis::MAX)
}
