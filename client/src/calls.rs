//! The requests to a cluster: a method of [`Client`] for each request of the gRPC API.

use std::time::Duration;

use tenon_proto::agent::v1::{ChunkIds, Chunks, Kept};
use tenon_proto::control::v1::claims_client::ClaimsClient;
use tenon_proto::control::v1::cluster_client::ClusterClient;
use tenon_proto::control::v1::control_client::ControlClient;
use tenon_proto::control::v1::files_client::FilesClient;
use tenon_proto::control::v1::fleet_client::FleetClient;
use tenon_proto::control::v1::repositories_client::RepositoriesClient;
use tenon_proto::control::v1::schedules_client::SchedulesClient;
use tenon_proto::control::v1::sinks_client::SinksClient;
use tenon_proto::control::v1::trust_client::TrustClient;
use tenon_proto::control::v1::{
    AddMemberRequest, Agent, AuditRequest, AuditResponse, BackupChunk, BackupRequest,
    CancelRunRequest, Claim, ClusterStatus, CordonAgentRequest, CreateClaimRequest,
    CreateJoinTokenRequest, CreateJoinTokenResponse, CreateTokenRequest, CreateTokenResponse,
    DecideRunRequest, DrainAgentRequest, ExplainRunRequest, ExplainRunResponse, GetAgentRequest,
    GetClaimRequest, GetRunObjectsRequest, GetRunRequest, InitRequest, JoinRequest, JoinResponse,
    ListAgentsRequest, ListAgentsResponse, ListCertificatesRequest, ListCertificatesResponse,
    ListClaimsRequest, ListClaimsResponse, ListExecutorsRequest, ListExecutorsResponse,
    ListRunWorkspacesRequest, ListRunWorkspacesResponse, ListRunsRequest, ListRunsResponse,
    ListTokensRequest, ListTokensResponse, ProbeRequest, ProbeResponse, ReleaseRunRequest,
    RemoveAgentRequest, RemoveAgentResponse, RemoveClaimRequest, RemoveClaimResponse,
    RemoveMemberRequest, RemoveRunRequest, RenewRequest, RenewResponse, RerunRunRequest,
    RerunRunResponse, RevokeCertificateRequest, RevokeCertificateResponse, RevokeTokenRequest,
    RevokeTokenResponse, Run, RunObjects, StatusRequest, SubmitRequest, SubmitResponse,
    TransferRequest, UncordonAgentRequest, WhoAmIRequest, WhoAmIResponse,
};
use tenon_proto::control::v1::{
    AddRepositoryRequest, AddRepositoryResponse, Delivery, GetRepositoryRequest,
    ListDeliveriesRequest, ListDeliveriesResponse, ListRepositoriesRequest,
    ListRepositoriesResponse, RemoveRepositoryRequest, RemoveRepositoryResponse,
    RepeatDeliveryRequest, Repository, TestRepositoryRequest, TestRepositoryResponse,
};
use tenon_proto::control::v1::{
    AddScheduleRequest, GetScheduleRequest, ListSchedulesRequest, ListSchedulesResponse,
    PauseScheduleRequest, RemoveScheduleRequest, RemoveScheduleResponse, Schedule,
};
use tenon_proto::control::v1::{
    AddSinkRequest, AddSinkResponse, GetSinkRequest, ListSinksRequest, ListSinksResponse,
    RemoveSinkRequest, RemoveSinkResponse, Sink, TestSinkRequest, TestSinkResponse,
};
use tenon_proto::control::v1::{
    ClearCachedTasksRequest, ClearCachedTasksResponse, ListCachedTasksRequest,
    ListCachedTasksResponse,
};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::client::{Client, Repeat};
use crate::connect::{MAX_MESSAGE, connect, random};
use crate::error::{Error, Result};
use crate::notice::Notice;

/// Per-coordinator timeout when querying the other coordinators for the cluster status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

fn control(channel: Channel) -> ControlClient<Channel> {
    ControlClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE)
}

fn cluster(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn fleet(channel: Channel) -> FleetClient<Channel> {
    FleetClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn files(channel: Channel) -> FilesClient<Channel> {
    FilesClient::new(channel)
}

fn claims(channel: Channel) -> ClaimsClient<Channel> {
    ClaimsClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn sinks(channel: Channel) -> SinksClient<Channel> {
    SinksClient::new(channel)
}

fn repositories(channel: Channel) -> RepositoriesClient<Channel> {
    RepositoriesClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

fn schedules(channel: Channel) -> SchedulesClient<Channel> {
    SchedulesClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE)
}

fn trust(channel: Channel) -> TrustClient<Channel> {
    TrustClient::new(channel)
}

/// Defines a [`Client`] method for each listed request. Each method tries the coordinators in turn
/// until one responds. `$repeat` specifies whether the request is safe to retry.
macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident: $request:ty => $response:ty, $service:ident, $repeat:ident;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, message: $request) -> Result<$response> {
                    self.call(Repeat::$repeat, message, |channel, request| async move {
                        $service(channel).$name(request).await
                    })
                    .await
                }
            )*
        }
    };
}
pub(crate) use calls;

calls! {
    /// Returns a run.
    get_run: GetRunRequest => Run, control, Always;
    /// Returns a page of runs, the newest first.
    list_runs: ListRunsRequest => ListRunsResponse, control, Always;
    /// Cancels a run. This has no effect if the run has already ended.
    cancel_run: CancelRunRequest => Run, control, Always;
    /// Approves or rejects a custom task that waits for approval.
    decide_run: DecideRunRequest => Run, control, Always;
    /// Starts a run that was submitted in the pending state.
    release_run: ReleaseRunRequest => Run, control, IfRefused;
    /// Removes a run from the history.
    ///
    /// Returns an error if the run does not exist. This can also happen when the client retries
    /// after a lost response.
    remove_run: RemoveRunRequest => Run, control, Always;
    /// Explains the state of each task of a run: what it does, what it waits for, or how it ended.
    explain_run: ExplainRunRequest => ExplainRunResponse, control, Always;
    /// Returns the PipelineRun or TaskRun of a run, and the objects that belong to it, as YAML.
    get_run_objects: GetRunObjectsRequest => RunObjects, control, Always;
    /// Lists the workspaces of a run that use a PersistentVolumeClaim, and where their files are
    /// stored.
    list_run_workspaces: ListRunWorkspacesRequest => ListRunWorkspacesResponse, control, Always;
    /// Lists the task results that the cluster has cached, so that it can skip identical tasks.
    list_cached_tasks: ListCachedTasksRequest => ListCachedTasksResponse, control, Always;
    /// Deletes cached task results, so that these tasks run again.
    clear_cached_tasks: ClearCachedTasksRequest => ClearCachedTasksResponse, control, Always;
    /// Returns the IDs of the given file chunks that the cluster does not store yet. Only these
    /// chunks need to be uploaded.
    missing_chunks: ChunkIds => ChunkIds, files, Always;
    /// Uploads file chunks of a local directory that a run will use as a workspace.
    put_chunks: Chunks => Kept, files, Always;
    /// Downloads file chunks from a run's workspaces.
    get_chunks: ChunkIds => Chunks, files, Always;
    /// Lists the connected executors, which are external programs that run custom tasks.
    list_executors: ListExecutorsRequest => ListExecutorsResponse, fleet, Always;
    /// Lists all agents.
    list_agents: ListAgentsRequest => ListAgentsResponse, fleet, Always;
    /// Returns an agent with its running tasks.
    get_agent: GetAgentRequest => Agent, fleet, Always;
    /// Marks an agent as unschedulable, so that it gets no new tasks. Its running tasks continue.
    cordon_agent: CordonAgentRequest => Agent, fleet, Always;
    /// Allows an agent to get new tasks again, after it was cordoned or drained.
    uncordon_agent: UncordonAgentRequest => Agent, fleet, Always;
    /// Stops assigning new tasks to an agent. Tasks that still run at the deadline are moved to
    /// other agents.
    drain_agent: DrainAgentRequest => Agent, fleet, Always;
    /// Removes an agent from the cluster.
    remove_agent: RemoveAgentRequest => RemoveAgentResponse, fleet, IfRefused;
    /// Lists the PersistentVolumeClaims that are kept after their runs have ended.
    list_claims: ListClaimsRequest => ListClaimsResponse, claims, Always;
    /// Returns a PersistentVolumeClaim.
    get_claim: GetClaimRequest => Claim, claims, Always;
    /// Creates a PersistentVolumeClaim. If it already exists, its files are kept.
    create_claim: CreateClaimRequest => Claim, claims, Always;
    /// Removes a PersistentVolumeClaim and its files.
    remove_claim: RemoveClaimRequest => RemoveClaimResponse, claims, IfRefused;
    /// Lists the sinks, which are the receivers of events. Their secrets are not included.
    list_sinks: ListSinksRequest => ListSinksResponse, sinks, Always;
    /// Returns a sink, which is a receiver of events. Its secrets are not included.
    get_sink: GetSinkRequest => Sink, sinks, Always;
    /// Adds a sink, which is a receiver of events, or changes an existing one.
    add_sink: AddSinkRequest => AddSinkResponse, sinks, IfRefused;
    /// Sends a test message to a sink, which is a receiver of events.
    test_sink: TestSinkRequest => TestSinkResponse, sinks, IfRefused;
    /// Removes a sink, so that it receives no more events.
    remove_sink: RemoveSinkRequest => RemoveSinkResponse, sinks, IfRefused;
    /// Adds a schedule, which starts a run at certain times. Replaces a schedule with the same
    /// name.
    add_schedule: AddScheduleRequest => Schedule, schedules, Always;
    /// Lists the schedules, sorted by namespace and name.
    list_schedules: ListSchedulesRequest => ListSchedulesResponse, schedules, Always;
    /// Returns a schedule.
    get_schedule: GetScheduleRequest => Schedule, schedules, Always;
    /// Removes a schedule. The runs that it has already started are kept.
    remove_schedule: RemoveScheduleRequest => RemoveScheduleResponse, schedules, IfRefused;
    /// Pauses a schedule, or resumes it.
    pause_schedule: PauseScheduleRequest => Schedule, schedules, Always;
    /// Adds a Git repository whose events, such as pushes, start runs. Changes the settings if the
    /// repository already exists.
    add_repository: AddRepositoryRequest => AddRepositoryResponse, repositories, IfRefused;
    /// Lists the Git repositories whose events, such as pushes, start runs.
    list_repositories: ListRepositoriesRequest => ListRepositoriesResponse, repositories, Always;
    /// Returns the settings of a Git repository, without its secrets.
    get_repository: GetRepositoryRequest => Repository, repositories, Always;
    /// Removes a Git repository from the cluster, so that its events start no more runs.
    remove_repository: RemoveRepositoryRequest => RemoveRepositoryResponse, repositories, IfRefused;
    /// Checks whether the cluster can read a Git repository and set commit statuses in it.
    test_repository: TestRepositoryRequest => TestRepositoryResponse, repositories, Always;
    /// Lists the latest events of Git repositories, such as webhook deliveries.
    list_deliveries: ListDeliveriesRequest => ListDeliveriesResponse, repositories, Always;
    /// Processes an earlier event of a Git repository again, such as a webhook delivery.
    repeat_delivery: RepeatDeliveryRequest => Delivery, repositories, IfRefused;
    /// Initialises a new cluster on the coordinator that receives the request. The other
    /// coordinators listed in the request are added as members.
    init: InitRequest => ClusterStatus, cluster, IfRefused;
    /// Adds a coordinator to the cluster. It must be running, and must not belong to a cluster yet.
    add: AddMemberRequest => ClusterStatus, cluster, Always;
    /// Removes a coordinator from the cluster.
    remove: RemoveMemberRequest => ClusterStatus, cluster, IfRefused;
    /// Makes another coordinator the leader of the cluster.
    transfer: TransferRequest => ClusterStatus, cluster, IfRefused;
    /// Returns the newest entries of the audit log.
    audit: AuditRequest => AuditResponse, cluster, Always;
    /// Issues a certificate to a new machine that authenticates itself with a join token.
    join: JoinRequest => JoinResponse, trust, Always;
    /// Renews the certificate of an agent. The current certificate must still be valid.
    renew: RenewRequest => RenewResponse, trust, Always;
    /// Returns the name, role and namespaces of the user who sends the request.
    who_am_i: WhoAmIRequest => WhoAmIResponse, trust, Always;
    /// Creates an API token.
    create_token: CreateTokenRequest => CreateTokenResponse, trust, IfRefused;
    /// Lists all API tokens, without their secret parts.
    list_tokens: ListTokensRequest => ListTokensResponse, trust, Always;
    /// Revokes an API token, so that it can no longer be used.
    revoke_token: RevokeTokenRequest => RevokeTokenResponse, trust, IfRefused;
    /// Creates a join token, with which a new machine can join the cluster.
    create_join_token: CreateJoinTokenRequest => CreateJoinTokenResponse, trust, IfRefused;
    /// Lists the agents that have certificates.
    list_certificates: ListCertificatesRequest => ListCertificatesResponse, trust, Always;
    /// Revokes the certificates of an agent.
    revoke_certificate: RevokeCertificateRequest => RevokeCertificateResponse, trust, Always;
    /// Checks that the cluster works by writing a no-op entry to the replicated log.
    probe: ProbeRequest => ProbeResponse, cluster, Always;
}

impl Client {
    /// Submits a run.
    ///
    /// If the request has no idempotency key, the client adds a random one. The cluster then
    /// recognises a repeated request, and does not start a second run.
    pub async fn submit(&self, mut message: SubmitRequest) -> Result<SubmitResponse> {
        message.idempotency_key.get_or_insert_with(random_idempotency_key);
        self.call(Repeat::Always, message, |channel, request| async move {
            control(channel).submit(request).await
        })
        .await
    }

    /// Starts a new run from the documents of an earlier run. Retrying after a lost response does
    /// not start a duplicate.
    pub async fn rerun_run(&self, mut message: RerunRunRequest) -> Result<RerunRunResponse> {
        message.idempotency_key.get_or_insert_with(random_idempotency_key);
        self.call(Repeat::Always, message, |channel, request| async move {
            control(channel).rerun_run(request).await
        })
        .await
    }

    /// Returns the cluster status as seen by the responding coordinator. The client remembers the
    /// members' addresses for later requests.
    ///
    /// After [`Client::seek_leader`], the other members are also queried if that coordinator cannot
    /// reach a leader.
    pub async fn status(&self) -> Result<ClusterStatus> {
        let status: ClusterStatus = self
            .call(Repeat::Always, StatusRequest {}, |channel, request| async move {
                cluster(channel).status(request).await
            })
            .await?;
        self.add_nodes(status.members.iter().map(|member| member.url.clone()));
        let has_no_leader = status.leader == 0 && !status.cluster_id.is_empty();
        if has_no_leader
            && self.seeks_leader()
            && let Some(other) = self.status_of_others(&status).await
        {
            return Ok(other);
        }
        Ok(status)
    }

    /// Asks all other coordinators for the cluster status, and returns the first response that
    /// names a leader. Returns `None` if no other coordinator of the same cluster knows the leader.
    async fn status_of_others(&self, known: &ClusterStatus) -> Option<ClusterStatus> {
        let asked = self.current_node();
        let others = self.nodes().into_iter().filter(|url| *url != asked);
        let ask = |url: String| {
            let access = self.options().access.clone();
            Box::pin(async move {
                let answer = async {
                    let channel = connect(&url, &access).await.ok()?;
                    let request = access.create_request(StatusRequest {});
                    Some(cluster(channel).status(request).await.ok()?.into_inner())
                };
                let status =
                    tokio::time::timeout(STATUS_TIMEOUT, answer).await.ok().flatten().ok_or(())?;
                let knows_leader = status.leader != 0 && status.cluster_id == known.cluster_id;
                if knows_leader { Ok((url, status)) } else { Err(()) }
            })
        };
        let mut asked_others = others.map(ask).peekable();
        asked_others.peek()?;
        let (url, status) = futures_util::future::select_ok(asked_others).await.ok()?.0;
        let why = match known.not_ready_because.as_str() {
            "" => "it knows no leader",
            why => why,
        };
        let why = format!("{asked} has lost contact to its cluster: {why}");
        (self.options().on_notice)(Notice::Retrying { why });
        (self.options().on_notice)(Notice::Answering { url });
        Some(status)
    }

    /// Downloads a consistent backup of the cluster, and passes each part of it to `take`.
    ///
    /// A backup is not retried after a connection error, because `take` has already received some
    /// parts.
    pub async fn backup(
        &self,
        mut take: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<(), BackupError> {
        let node = self.connect_node(Instant::now()).await?;
        let to_error = |status: &tonic::Status| Error::of_status(&node.url, status);
        let mut stream = cluster(node.channel.clone())
            .backup(self.options().access.create_request(BackupRequest {}))
            .await
            .map_err(|status| to_error(&status))?
            .into_inner();
        self.record_success(&node.url);
        while let Some(BackupChunk { data }) =
            stream.message().await.map_err(|status| to_error(&status))?
        {
            take(&data)?;
        }
        Ok(())
    }
}

/// The reason why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The cluster has rejected the request, or the connection failed before the end of the backup.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The backup could not be written.
    #[error("cannot write the backup: {0}")]
    Write(#[from] std::io::Error),
}

/// Generates a random idempotency key, which lets the cluster detect a retried request.
fn random_idempotency_key() -> String {
    format!("client-{:016x}{:016x}", random(), random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idempotency_keys_are_valid_and_unique() {
        let (one, other) = (random_idempotency_key(), random_idempotency_key());
        assert_ne!(one, other);
        assert!(one.len() <= 128 && one.bytes().all(|byte| byte.is_ascii_graphic()));
    }
}
