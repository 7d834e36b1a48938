//! Tests the permissions of every API method for every kind of client.
//!
//! The list of methods comes from the gRPC reflection service and from the HTTP routes. A new
//! method therefore fails these tests until the table below agrees with the permissions that its
//! `.proto` file declares.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::http::{Request, StatusCode};
use prost::Message;
use prost_types::FileDescriptorSet;
use serde_json::Value;
use tenon_client::Access;
use tenon_proto::status::CODE_KEY;
use tenon_server::access::{methods, now};
use tenon_server::routes;
use tenon_trust::tls::ExpectedCoordinator;
use tenon_trust::{
    ApiToken, Authority, Change, Grant, Identity, JoinToken, Millis, SecretHash, SharedIdentity,
    Subject, Token, TokenKind,
};
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt;

use super::{Limits, Server};

const HOUR: Millis = 3_600_000;

/// The clients that may call each method. Each letter is a client:
/// - `V`, `S`, `O`, `A`: viewer, submitter, operator and admin of all namespaces
/// - `s`, `d`: submitter and admin of a single namespace
/// - `E`, `M`, `B`, `J`: the roles executor, metrics, backup and join
/// - `a`, `n`: an agent and a coordinator with a certificate
/// - `0`: no credentials
/// - `1`, `2`, `3`: a revoked token, a revoked agent certificate and an expired token
const PERMITTED_CLIENTS: &[(&str, &str)] = &[
    ("tenon.control.v1.Control/Submit", "SOAsd"),
    ("tenon.control.v1.Control/GetRun", "VSOAsd"),
    ("tenon.control.v1.Control/ListRuns", "VSOAsd"),
    ("tenon.control.v1.Control/CancelRun", "SOAsd"),
    ("tenon.control.v1.Control/RerunRun", "SOAsd"),
    ("tenon.control.v1.Control/ReleaseRun", "SOAsd"),
    ("tenon.control.v1.Control/DecideRun", "SOAsd"),
    ("tenon.control.v1.Control/RemoveRun", "OAd"),
    ("tenon.control.v1.Control/ExplainRun", "VSOAsd"),
    ("tenon.control.v1.Control/ListRunWorkspaces", "VSOAsd"),
    ("tenon.control.v1.Control/GetRunObjects", "VSOAsd"),
    ("tenon.control.v1.Control/ListCachedTasks", "VSOAsd"),
    ("tenon.control.v1.Control/ClearCachedTasks", "SOAsd"),
    ("tenon.control.v1.Events/Subscribe", "VSOAsd"),
    ("tenon.control.v1.Logs/Read", "VSOAsd"),
    ("tenon.control.v1.Logs/Search", "VSOAsd"),
    ("tenon.control.v1.Logs/Marks", "VSOAsd"),
    ("tenon.control.v1.Retention/GetRetention", "VSOA"),
    ("tenon.control.v1.Retention/SetRetention", "A"),
    ("tenon.control.v1.Retention/TestRetention", "OA"),
    ("tenon.control.v1.Retention/PinRun", "OAd"),
    ("tenon.control.v1.Retention/UnpinRun", "OAd"),
    ("tenon.control.v1.Trends/GetTrends", "VSOAsd"),
    ("tenon.control.v1.Trends/AddBadge", "OAd"),
    ("tenon.control.v1.Trends/ListBadges", "VSOAsd"),
    ("tenon.control.v1.Trends/RemoveBadge", "OAd"),
    ("http/badge", ALL_CLIENTS),
    ("tenon.control.v1.IdTokens/GetIssuer", "VSOA"),
    ("tenon.control.v1.IdTokens/SetIssuer", "A"),
    ("tenon.control.v1.IdTokens/RotateIssuerKey", "A"),
    ("http/issuer-documents", ALL_CLIENTS),
    ("tenon.agent.v1.Credentials/IssueToken", "a"),
    ("tenon.agent.v1.Credentials/AuthorizeSecrets", "a"),
    ("tenon.agent.v1.Credentials/RecordSecretRead", "a"),
    ("tenon.control.v1.Cluster/Init", "A"),
    ("tenon.control.v1.Cluster/Status", "VSOAsdn"),
    ("tenon.control.v1.Cluster/Add", "An"),
    ("tenon.control.v1.Cluster/Remove", "A"),
    ("tenon.control.v1.Cluster/Transfer", "OA"),
    ("tenon.control.v1.Cluster/Backup", "AB"),
    ("tenon.control.v1.Backups/GetBackupChunks", "AB"),
    ("tenon.control.v1.Backups/GetBackupSnapshotChunks", "AB"),
    ("tenon.control.v1.Backups/ConfirmBackup", "AB"),
    ("tenon.control.v1.Backups/GetAuditFile", "AB"),
    ("tenon.control.v1.Backups/GetOwnAuditFile", "n"),
    ("tenon.control.v1.Cluster/Audit", "An"),
    ("tenon.control.v1.Cluster/Probe", "OA"),
    ("tenon.control.v1.Fleet/ListAgents", "VSOAsd"),
    ("tenon.control.v1.Fleet/GetAgent", "VSOA"),
    ("tenon.control.v1.Fleet/CordonAgent", "OA"),
    ("tenon.control.v1.Fleet/UncordonAgent", "OA"),
    ("tenon.control.v1.Fleet/DrainAgent", "OA"),
    ("tenon.control.v1.Fleet/RemoveAgent", "OA"),
    ("tenon.control.v1.Fleet/ListExecutors", "VSOAsd"),
    ("tenon.control.v1.DirectoryCaches/ListCachedDirectories", "VSOAsd"),
    ("tenon.control.v1.DirectoryCaches/ClearCachedDirectories", "SOAsd"),
    ("tenon.control.v1.DirectoryCaches/GetCacheLimits", "VSOAsd"),
    ("tenon.control.v1.DirectoryCaches/SetCacheLimits", "A"),
    ("tenon.control.v1.Artifacts/ListArtifacts", "VSOAsd"),
    ("tenon.control.v1.Artifacts/GetArtifact", "VSOAsd"),
    ("tenon.control.v1.Artifacts/GetArtifactChunks", "VSOAsd"),
    ("tenon.control.v1.Artifacts/RemoveArtifact", "OAd"),
    ("tenon.control.v1.Artifacts/GetArtifactStorage", "VSOAsd"),
    ("tenon.control.v1.Artifacts/SetArtifactLimits", "A"),
    ("tenon.control.v1.Pools/CreatePoolToken", "A"),
    ("tenon.control.v1.Pools/ListPoolTokens", "OA"),
    ("tenon.control.v1.Pools/RevokePoolTokens", "A"),
    ("tenon.control.v1.Pools/GetDemand", "VSOAM"),
    ("tenon.control.v1.Claims/ListClaims", "VSOAsd"),
    ("tenon.control.v1.Claims/GetClaim", "VSOAsd"),
    ("tenon.control.v1.Claims/CreateClaim", "SOAsd"),
    ("tenon.control.v1.Claims/RemoveClaim", "SOAsd"),
    ("tenon.control.v1.Quotas/ListQuotas", "VSOAsd"),
    ("tenon.control.v1.Quotas/GetUsage", "VSOAsd"),
    ("tenon.control.v1.Quotas/SetQuota", "OA"),
    ("tenon.control.v1.Quotas/RemoveQuota", "OA"),
    ("tenon.control.v1.HostLists/ListHostLists", "VSOAsd"),
    ("tenon.control.v1.HostLists/SetHostList", "OAd"),
    ("tenon.control.v1.HostLists/RemoveHostList", "OAd"),
    ("tenon.control.v1.Sinks/ListSinks", "OA"),
    ("tenon.control.v1.Sinks/GetSink", "OA"),
    ("tenon.control.v1.Sinks/AddSink", "OA"),
    ("tenon.control.v1.Sinks/TestSink", "OA"),
    ("tenon.control.v1.Sinks/RemoveSink", "OA"),
    ("tenon.control.v1.Connections/AddConnection", "OA"),
    ("tenon.control.v1.Connections/ListConnections", "OA"),
    ("tenon.control.v1.Connections/GetConnection", "OA"),
    ("tenon.control.v1.Connections/RemoveConnection", "OA"),
    ("tenon.control.v1.Repositories/AddRepository", "OAd"),
    ("tenon.control.v1.Repositories/ConnectRepository", "OAd"),
    ("tenon.control.v1.Repositories/ListRepositories", "VSOAsd"),
    ("tenon.control.v1.Repositories/GetRepository", "VSOAsd"),
    ("tenon.control.v1.Repositories/RemoveRepository", "OAd"),
    ("tenon.control.v1.Repositories/TestRepository", "OAd"),
    ("tenon.control.v1.Repositories/ListRepositoryPipelines", "SOAsd"),
    ("tenon.control.v1.Repositories/StartRepositoryRun", "SOAsd"),
    ("tenon.control.v1.Repositories/ListDeliveries", "VSOAsd"),
    ("tenon.control.v1.Repositories/RepeatDelivery", "SOAsd"),
    ("tenon.control.v1.Reproductions/GetReproduction", "SOAsd"),
    ("tenon.control.v1.Reviews/ListWaiting", "VSOAsd"),
    ("tenon.control.v1.Reviews/DecidePullRequest", "SOAsd"),
    ("tenon.control.v1.Reviews/ListContributors", "VSOAsd"),
    ("tenon.control.v1.Reviews/WithdrawContributor", "OAd"),
    ("tenon.control.v1.Reviews/GetRunActivity", "VSOAsd"),
    ("tenon.control.v1.Verdicts/GetPullRequestVerdict", "VSOAsd"),
    ("tenon.control.v1.Verdicts/GetCommitVerdict", "VSOAsd"),
    ("tenon.control.v1.Verdicts/GetBranchVerdict", "VSOAsd"),
    ("tenon.control.v1.Verdicts/ListPullRequests", "VSOAsd"),
    ("tenon.control.v1.Secrets/SetSecret", "SOAsd"),
    ("tenon.control.v1.Secrets/LimitSecret", "OAd"),
    ("tenon.control.v1.Secrets/ListSecrets", "VSOAsd"),
    ("tenon.control.v1.Secrets/RemoveSecret", "OAd"),
    ("tenon.control.v1.Listeners/ListListeners", "VSOAsd"),
    ("tenon.control.v1.Listeners/SetListenerPermissions", "OAd"),
    ("tenon.control.v1.Listeners/ListListenerDeliveries", "VSOAsd"),
    ("tenon.control.v1.Listeners/RepeatListenerDelivery", "SOAsd"),
    ("tenon.control.v1.Schedules/AddSchedule", "SOAsd"),
    ("tenon.control.v1.Schedules/ListSchedules", "VSOAsd"),
    ("tenon.control.v1.Schedules/GetSchedule", "VSOAsd"),
    ("tenon.control.v1.Schedules/RemoveSchedule", "SOAsd"),
    ("tenon.control.v1.Schedules/StartSchedule", "SOAsd"),
    ("tenon.control.v1.Schedules/PauseSchedule", "SOAsd"),
    ("http/hooks", ALL_CLIENTS),
    ("tenon.control.v1.Trust/Join", ALL_CLIENTS),
    ("tenon.control.v1.Trust/Renew", "a"),
    ("tenon.control.v1.Trust/WhoAmI", "VSOAsd"),
    ("tenon.control.v1.Trust/CreateToken", "A"),
    ("tenon.control.v1.Trust/ListTokens", "A"),
    ("tenon.control.v1.Trust/RevokeToken", "A"),
    ("tenon.control.v1.People/ListPeople", "A"),
    ("tenon.control.v1.People/RevokePerson", "A"),
    ("tenon.control.v1.People/CreatePersonalToken", "VSOAsd"),
    ("tenon.control.v1.People/ListPersonalTokens", "VSOAsd"),
    ("tenon.control.v1.People/RevokePersonalToken", "VSOAsd"),
    ("http/sign-in-read", ALL_CLIENTS),
    ("http/sign-in", ALL_CLIENTS),
    ("http/confirm-login", "VSOAsd"),
    ("tenon.control.v1.Trust/CreateJoinToken", "AJ"),
    ("tenon.control.v1.Trust/ListCertificates", "OA"),
    ("tenon.control.v1.Trust/RevokeCertificate", "A"),
    ("tenon.control.v1.Files/MissingChunks", "SOAsd"),
    ("tenon.control.v1.Files/GetChunks", "SOAsd"),
    ("tenon.control.v1.Files/PutChunks", "SOAsd"),
    ("tenon.control.v1.Shells/Open", "SOAsd"),
    ("tenon.executor.v1.Executors/Serve", "AdE"),
    ("tenon.agent.v1.Agents/Session", "a"),
    ("tenon.agent.v1.Departures/PrepareExit", "a"),
    ("tenon.agent.v1.Evictions/FindEvictableHome", "a"),
    ("tenon.agent.v1.Shells/Serve", "a"),
    ("tenon.agent.v1.Blobs/Missing", "a"),
    ("tenon.agent.v1.Blobs/Put", "a"),
    ("tenon.agent.v1.Blobs/Get", "a"),
    ("tenon.agent.v1.Blobs/OpenSnapshot", "a"),
    ("tenon.agent.v1.Blobs/GrantPacks", "a"),
    ("tenon.agent.v1.Blobs/CreatePacks", "a"),
    ("tenon.agent.v1.Blobs/ReadPack", "a"),
    ("tenon.agent.v1.Blobs/WritePack", "a"),
    ("tenon.agent.v1.Blobs/CommitSnapshot", "a"),
    ("tenon.agent.v1.Agents/WatchMembers", "a"),
    ("tenon.raft.v1.Peers/Chunks", "n"),
    ("tenon.raft.v1.Peers/Exchange", "n"),
    ("tenon.raft.v1.Peers/Fetch", "n"),
    ("tenon.raft.v1.Peers/Adopt", "n"),
    ("tekton.results.v1alpha2.Results/ListResults", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/GetResult", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/ListRecords", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/GetRecord", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/GetRecordListSummary", "VSOAsd"),
    ("tekton.results.v1alpha2.Logs/ListLogs", "VSOAsd"),
    ("tekton.results.v1alpha2.Logs/GetLog", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/CreateResult", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/UpdateResult", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/CreateRecord", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/UpdateRecord", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/DeleteRecord", "VSOAsd"),
    ("tekton.results.v1alpha2.Logs/UpdateLog", "VSOAsd"),
    ("tekton.results.v1alpha2.Logs/DeleteLog", "VSOAsd"),
    ("tekton.results.v1alpha2.Results/DeleteResult", "OAd"),
    ("grpc.health.v1.Health/Check", ALL_CLIENTS),
    ("grpc.health.v1.Health/Watch", ALL_CLIENTS),
    ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "VSOAsd"),
    ("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", "VSOAsd"),
    ("http/healthz", ALL_CLIENTS),
    ("http/readyz", ALL_CLIENTS),
    ("http/metrics", "VSOAM"),
    ("http/openapi", "VSOAsd"),
    ("http/session", "VSOAsd"),
    ("http/kubernetes", "VSOAsd"),
    ("http/objects-read", "VSOAsd"),
    ("http/objects-write", "SOAsd"),
    ("http/objects-delete", "OAd"),
    ("http/namespaces", "OA"),
];

const ALL_CLIENTS: &str = "VSOAsdEMBJan0123";

/// Returns the clients with a single grant whose permissions a client combines. Only `x` and `y`
/// have several grants.
fn single_grant_clients(client: char) -> Vec<char> {
    match client {
        'x' => vec!['d', 'V'],
        'y' => vec!['s', 'B'],
        other => vec![other],
    }
}

/// A server with TLS and authentication, and the credentials of all kinds of clients.
pub struct Secured {
    pub server: Server,
    pub authority: Authority,
    pub callers: BTreeMap<char, Access>,
}

impl Secured {
    pub async fn start(limits: Limits) -> Secured {
        Secured::with_server(Server::start_with(limits, true).await).await
    }

    pub async fn with_server(server: Server) -> Secured {
        let authority = server.handle().authority().unwrap();
        let mut secured = Secured { server, authority, callers: BTreeMap::new() };
        let pem = secured.authority.certificate().to_owned();
        secured.callers.insert('0', Access::of_user(None, Some(&pem)).unwrap());
        for (name, grants, expires) in [
            ('V', "viewer", None),
            ('S', "submitter", None),
            ('O', "operator", Some(now() + HOUR)),
            ('A', "admin", None),
            ('s', "submitter:team", None),
            ('d', "admin:team", None),
            ('E', "executor", None),
            ('M', "metrics", None),
            ('B', "backup", None),
            ('J', "join", None),
            ('1', "admin", None),
            ('3', "admin", Some(now() - 1)),
            ('x', "admin:team viewer", None),
            ('y', "submitter:team viewer:docs backup", None),
        ] {
            let token =
                Token::random(TokenKind::Api, secured.authority.fingerprint().unwrap()).unwrap();
            let mut grants = grants.split(' ').map(|grant| grant.parse::<Grant>().unwrap());
            let (hash, grant) = (SecretHash::of(&token.secret), grants.next().unwrap());
            let record = ApiToken::new(name.to_string(), hash, grant, now(), "the test".to_owned());
            let record = ApiToken { additional_grants: grants.collect(), expires, ..record };
            secured.change(Change::AddToken(token.id.clone(), record)).await;
            if name == '1' {
                secured.change(Change::RemoveToken(token.id.clone())).await;
            }
            let access = Access::of_user(Some(&token.reveal()), None).unwrap();
            secured.callers.insert(name, access);
        }
        for (name, agent) in [('a', "a1"), ('2', "a2")] {
            let own = secured.join(agent).await;
            secured.callers.insert(name, Access::of_machine(SharedIdentity::new(own)));
        }
        secured.change(Change::Revoke { agent: "a2".to_owned() }).await;
        let own = identity(&secured.authority, &Subject::Node(2));
        secured.callers.insert('n', Access::of_machine(SharedIdentity::new(own)));
        secured
    }

    /// Lets an agent join the cluster, and returns its certificate and key.
    pub async fn join(&self, agent: &str) -> Identity {
        let own = identity(&self.authority, &Subject::Agent(agent.to_owned()));
        let token = Token::random(TokenKind::Join, self.authority.fingerprint().unwrap()).unwrap();
        let hash = SecretHash::of(&token.secret);
        let (created, created_by) = (now(), "the test".to_owned());
        let expires = created + HOUR;
        let record =
            JoinToken { node: false, agent: None, hash, created, expires, created_by, used: None };
        self.change(Change::AddJoinToken(token.id.clone(), record)).await;
        self.change(Change::JoinAgent {
            token: token.id.clone(),
            hash: token.secret.hash(),
            agent: agent.to_owned(),
            serial: own.certificate().serial.clone(),
            until: own.certificate().until,
        })
        .await;
        own
    }

    pub async fn change(&self, change: Change) {
        self.server.handle().change_trust(change, super::deadline()).await.unwrap();
    }

    pub async fn dial(&self, access: &Access) -> tenon_client::Result<Channel> {
        let url = format!("https://{}", self.server.address);
        access.dial(&url, ExpectedCoordinator::AnyNode, |endpoint| endpoint).await
    }

    /// Sends an HTTP request with a token or without credentials. Returns the status and the JSON
    /// body.
    pub async fn send(
        &self,
        access: &Access,
        method: &str,
        path: &str,
        body: &Value,
    ) -> (u16, Value) {
        let mut request =
            Request::builder().method(method).uri(path).header("content-type", "application/json");
        if let Some(header) = access.header() {
            request = request.header("authorization", header.to_str().unwrap());
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = request.body(Body::new(axum::body::Body::from(body))).unwrap();
        let response = self.dial(access).await.unwrap().oneshot(request);
        let response = tokio::time::timeout(super::TEST_TIMEOUT, response).await.unwrap().unwrap();
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(axum::body::Body::new(response.into_body()), 1 << 20);
        (status, serde_json::from_slice(&body.await.unwrap()).unwrap_or_default())
    }

    /// Creates a token with grants such as `submitter:web viewer`.
    pub async fn add_user(&self, grants: &str) -> Access {
        let token = Token::random(TokenKind::Api, self.authority.fingerprint().unwrap()).unwrap();
        let mut grants = grants.split(' ').map(|grant| grant.parse::<Grant>().unwrap());
        let (hash, grant) = (SecretHash::of(&token.secret), grants.next().unwrap());
        let record = ApiToken::new("user".to_owned(), hash, grant, now(), "the test".to_owned());
        let record = ApiToken { additional_grants: grants.collect(), ..record };
        self.change(Change::AddToken(token.id.clone(), record)).await;
        Access::of_user(Some(&token.reveal()), None).unwrap()
    }

    /// Sends a request, and returns the error code if the request is rejected for lack of
    /// permissions. Returns `None` otherwise.
    pub async fn refusal(
        &self,
        channel: &Channel,
        access: &Access,
        method: &str,
        path: &str,
        is_grpc: bool,
    ) -> Option<String> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(header) = access.header() {
            request = request.header("authorization", header.to_str().unwrap());
        }
        let body = match is_grpc {
            true => {
                request =
                    request.header("content-type", "application/grpc").header("te", "trailers");
                Body::new(axum::body::Body::from(vec![0; 5]))
            }
            false => Body::empty(),
        };
        let response = channel.clone().oneshot(request.body(body).unwrap());
        let answer = tokio::time::timeout(super::TEST_TIMEOUT, response).await.unwrap();
        let answer = answer.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
        let code = answer.headers().get(CODE_KEY).map(|code| code.to_str().unwrap().to_owned());
        match answer.status() {
            StatusCode::UNAUTHORIZED => Some("unauthenticated/".to_owned()),
            StatusCode::FORBIDDEN => Some("denied/".to_owned()),
            _ => code.filter(|it| it.starts_with("denied/") || it.starts_with("unauthenticated/")),
        }
    }
}

pub fn identity(authority: &Authority, subject: &Subject) -> Identity {
    let request = tenon_trust::SigningRequest::new().unwrap();
    let issued = authority.issue(&request.request, subject, &[], now(), now() + HOUR).unwrap();
    Identity::new(authority.certificate(), &issued, &request.key).unwrap()
}

/// Returns all gRPC methods of the server.
fn grpc_methods() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for set in [
        tenon_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ] {
        for file in FileDescriptorSet::decode(set).unwrap().file {
            for service in &file.service {
                let methods = service.method.iter();
                names.extend(methods.map(|method| {
                    format!("{}.{}/{}", file.package(), service.name(), method.name())
                }));
            }
        }
    }
    names
}

fn permitted_clients(name: &str) -> &'static str {
    let known = PERMITTED_CLIENTS.iter().find(|(known, _)| *known == name);
    known.unwrap_or_else(|| panic!("the table contains no permissions for {name}")).1
}

#[test]
fn the_permission_table_contains_exactly_the_existing_methods() {
    let routes = routes().into_iter().map(|(_, _, rights)| rights.to_owned());
    let all: BTreeSet<String> = grpc_methods().into_iter().chain(routes).collect();
    let table: BTreeSet<String> = methods().map(|method| method.name.to_owned()).collect();
    assert_eq!(all, table);
}

#[tokio::test]
async fn each_client_can_only_call_permitted_methods() {
    // Two of the clients send an invalid token with each of their requests.
    let limits = Limits { failed_login_interval: Duration::ZERO, ..Limits::default() };
    let secured = Secured::start(limits).await;
    let grpc = grpc_methods().into_iter().map(|name| ("POST", format!("/{name}"), name, true));
    let http = routes().into_iter().map(|(method, path, rights)| {
        let path = path.replace("{id}", "01JD3ZQ2T9F8V6K4M1N7P5R3S0");
        let path = path.replace("{namespace}", "team");
        (method, path.replace(['{', '}'], ""), rights.to_owned(), false)
    });
    let requests: Vec<_> = grpc.chain(http).collect();
    let check_client = async |(who, access): (&char, &Access)| {
        let mut wrong = Vec::new();
        let channel = secured.dial(access).await.unwrap();
        for (method, path, name, is_grpc) in &requests {
            let refusal = secured.refusal(&channel, access, method, path, *is_grpc).await;
            // The route of a listener is open, but an unsigned request needs a submitter's token.
            let is_delivery = name == "http/hooks" && path.starts_with("/v1/listeners/");
            let permitted = if is_delivery { "SOAsd" } else { permitted_clients(name) };
            if refusal.is_none() != permitted.contains(&*single_grant_clients(*who)) {
                wrong.push(format!("{who}: {method} {path}: {refusal:?}"));
            }
        }
        wrong
    };
    let wrong =
        futures_util::future::join_all(secured.callers.iter().map(check_client)).await.concat();
    assert!(wrong.is_empty(), "{wrong:#?}");
    secured.server.stop().await;
}

#[tokio::test]
async fn the_tokens_of_a_namespace_share_a_part_of_the_streams() {
    let secured = Secured::start(Limits { max_event_streams: 8, ..Limits::default() }).await;
    let follow = async |name: char| {
        let caller = &secured.callers[&name];
        let request = Request::builder()
            .uri("/v1/events?follow=true")
            .header("authorization", caller.header().unwrap().to_str().unwrap())
            .body(Body::empty())
            .unwrap();
        secured.dial(caller).await.unwrap().oneshot(request).await.unwrap()
    };
    let mut streams = Vec::new();
    for (name, status) in [('s', 200), ('d', 200), ('s', 429), ('d', 429), ('V', 200)] {
        let response = follow(name).await;
        assert_eq!(response.status(), status, "{name}");
        streams.push(response);
    }
    streams.clear();
    let is_accepted = async || (follow('s').await.status() == 200).then_some(());
    crate::support::wait_until("the share to be free", is_accepted).await;
    secured.server.stop().await;
}

#[tokio::test]
async fn revoking_a_token_ends_open_streams() {
    use tenon_proto::control::v1::SubscribeRequest;
    use tenon_proto::control::v1::events_client::EventsClient;

    let secured = Secured::start(Limits::default()).await;
    let viewer = &secured.callers[&'V'];
    let channel = secured.dial(viewer).await.unwrap();
    let request = SubscribeRequest {
        follow: true,
        kinds: vec!["run-end".to_owned()],
        ..SubscribeRequest::default()
    };
    let mut request = tonic::Request::new(request);
    request.metadata_mut().insert("authorization", viewer.header().unwrap().clone());
    let mut stream =
        EventsClient::new(channel.clone()).subscribe(request).await.unwrap().into_inner();
    let mut over_http = Vec::new();
    for format in ["ndjson", "sse"] {
        let request = Request::builder()
            .uri(format!("/v1/events?follow=true&kind=run-end&format={format}"))
            .header("authorization", viewer.header().unwrap().to_str().unwrap())
            .body(Body::empty())
            .unwrap();
        over_http.push(channel.clone().oneshot(request).await.unwrap().into_body());
    }
    let id = {
        let trust = secured.server.handle().trust().borrow().clone();
        trust.tokens.iter().find(|(_, token)| token.name == "V").unwrap().0.clone()
    };
    secured.change(Change::RemoveToken(id)).await;
    let ended =
        tokio::time::timeout(super::TEST_TIMEOUT, stream.message()).await.unwrap().unwrap_err();
    assert_eq!(tenon_proto::status::from_status(&ended).code, "unavailable/distrusted");
    for (body, begins) in
        over_http.into_iter().zip(["{\"kind\":\"stream-error\"", "event: error\n"])
    {
        let read = axum::body::to_bytes(axum::body::Body::new(body), 1 << 20);
        let said = tokio::time::timeout(super::TEST_TIMEOUT, read).await.unwrap().unwrap();
        let said = std::str::from_utf8(&said).unwrap();
        assert!(said.starts_with(begins) && said.contains("unavailable/distrusted"), "{said}");
    }
    secured.server.stop().await;
}

#[tokio::test]
async fn certificates_of_other_authorities_are_rejected() {
    let secured = Secured::start(Limits::default()).await;
    let (other, _) = Authority::random(now()).unwrap();
    let foreign = identity(&other, &Subject::Node(1));
    // This client trusts the cluster, but has a certificate from another certificate authority.
    let ours = secured.authority.certificate();
    let foreign = Access::of_machine(SharedIdentity::new(foreign)).trusting(ours).unwrap();
    let request = Request::builder().uri("/healthz").body(Body::empty()).unwrap();
    let refused = match secured.dial(&foreign).await {
        // With TLS 1.3, the server rejects the certificate after the client has finished its part
        // of the handshake.
        Ok(channel) => channel.oneshot(request).await.is_err(),
        Err(_) => true,
    };
    assert!(refused);
    secured.dial(&Access::of_user(None, Some(other.certificate())).unwrap()).await.unwrap_err();
    secured.server.stop().await;
}

#[tokio::test]
async fn silent_connections_do_not_lock_out_other_clients() {
    let handshake_timeout = Duration::from_secs(600);
    let server =
        Server::start(Limits { handshakes: 3, handshake_timeout, ..Limits::default() }).await;
    let silent: Vec<_> =
        (0..10).map(|_| std::net::TcpStream::connect(server.address).unwrap()).collect();
    assert_eq!(server.get("/healthz").await.status, 200);
    drop(silent);
    server.stop().await;
}

#[tokio::test]
async fn anonymous_clients_cannot_occupy_all_connections() {
    let handshake_timeout = Duration::from_secs(600);
    let secured =
        Secured::start(Limits { connections: 64, handshake_timeout, ..Limits::default() }).await;
    let mut idle = Vec::new();
    for _ in 0..100 {
        let silent = std::net::TcpStream::connect(secured.server.address).unwrap();
        let channel = secured.dial(&secured.callers[&'0']).await.unwrap();
        let request = Request::get("/healthz").body(Body::empty()).unwrap();
        assert_eq!(channel.clone().oneshot(request).await.unwrap().status(), StatusCode::OK);
        idle.push((silent, channel));
    }
    assert_eq!(secured.send(&secured.callers[&'V'], "GET", "/v1/runs", &Value::Null).await.0, 200);
    drop(idle);
    secured.server.stop().await;
}

#[tokio::test]
async fn slow_handshakes_are_aborted() {
    let limits = Limits { handshake_timeout: Duration::from_secs(3), ..Limits::default() };
    let secured = Secured::start(limits).await;
    // The client sends nothing, an incomplete handshake, or plain HTTP.
    for said in [&b""[..], b"\x16\x03\x01", b"GET /healthz HTTP/1.1\r\n\r\n"] {
        let told = secured.server.raw(said).await;
        assert_eq!(told.contains("speaks TLS"), said.starts_with(b"GET"), "{told}");
    }
    secured.server.stop().await;
    let open = Server::start(limits).await;
    for said in [&b""[..], b"P", b"PRI * HTTP/2.0\r\n\r\nSM"] {
        assert_eq!(open.raw(said).await, "");
    }
    assert_eq!(open.get("/healthz").await.status, 200);
    open.stop().await;
}
