//! API operations for the members of the cluster, and for the status of this coordinator.

mod backups;

use bytes::Bytes;
use tenon_fault::{Fault, Result, codes};
use tenon_node::{ClusterChange, Readiness, ResultStream};
use tenon_proto::control::v1::{
    AddMemberRequest, ClusterStatus, InitRequest, ProbeRequest, ProbeResponse, RemoveMemberRequest,
    StatusRequest, TransferRequest,
};

use super::api::{Api, RequestContext};
use crate::agents::fleet::hide_foreign_executors;

impl Api {
    /// Returns whether this coordinator can serve requests. A coordinator that is stopping is not
    /// ready.
    pub fn readiness(&self) -> Readiness {
        match self.shutdown.is_cancelled() {
            true => Readiness::NotReady("the coordinator is stopping".to_owned()),
            false => self.node.readiness(),
        }
    }

    /// Returns the status of the cluster from the perspective of this coordinator.
    pub async fn status(&self, _: StatusRequest, context: RequestContext) -> Result<ClusterStatus> {
        let mut status = self.node.status().await;
        hide_foreign_executors(&mut status.executors, |it| context.caller.can_access(it));
        Ok(status)
    }

    /// Creates a new cluster with this coordinator as the first member.
    pub async fn init(
        &self,
        request: InitRequest,
        context: RequestContext,
    ) -> Result<ClusterStatus> {
        request.peers.iter().try_for_each(|url| check_coordinator_url("peers", url))?;
        context.caller.add_audit_detail("a new cluster");
        self.change(ClusterChange::Init { peers: request.peers }, &context).await
    }

    /// Adds a coordinator to the cluster. If the request contains no name, the coordinator chooses
    /// its own.
    pub async fn add(
        &self,
        request: AddMemberRequest,
        context: RequestContext,
    ) -> Result<ClusterStatus> {
        check_coordinator_url("url", &request.url)?;
        let AddMemberRequest { url, name, learner } = request;
        context.caller.add_audit_detail(format!("node at {url}"));
        // A coordinator may only add itself, whereas an administrator may add any coordinator.
        let only = context.caller.coordinator_id();
        self.change(ClusterChange::Add { url, name, learner, only }, &context).await
    }

    /// Removes a coordinator from the cluster.
    pub async fn remove(
        &self,
        request: RemoveMemberRequest,
        context: RequestContext,
    ) -> Result<ClusterStatus> {
        if request.member.is_empty() {
            return Err(Fault::new(codes::INVALID_MEMBER, "the request does not specify a member")
                .field("member"));
        }
        let RemoveMemberRequest { member, force } = request;
        context.caller.add_audit_detail(format!("member {member}"));
        self.change(ClusterChange::Remove { member, force }, &context).await
    }

    /// Makes another coordinator the leader of the cluster.
    pub async fn transfer(
        &self,
        request: TransferRequest,
        context: RequestContext,
    ) -> Result<ClusterStatus> {
        context.caller.add_audit_detail(format!("to {:?}", request.to));
        self.change(ClusterChange::Transfer { to: request.to }, &context).await
    }

    /// Streams a consistent backup of the whole cluster.
    pub async fn backup(&self, context: RequestContext) -> Result<ResultStream<Bytes>> {
        self.before_deadline(&context, self.node.backup(context.deadline)).await
    }

    /// Writes a no-op log entry to test whether the cluster has a quorum and to measure write
    /// latency.
    pub async fn probe(
        &self,
        request: ProbeRequest,
        context: RequestContext,
    ) -> Result<ProbeResponse> {
        let ProbeRequest { payload } = request;
        if payload.len() > self.limits.probe_bytes {
            let message = format!("the payload is larger than {} bytes", self.limits.probe_bytes);
            return Err(Fault::new(codes::TOO_LARGE_PAYLOAD, message).field("payload"));
        }
        self.before_deadline(&context, self.node.probe(payload, context.deadline)).await
    }

    async fn change(
        &self,
        change: ClusterChange,
        context: &RequestContext,
    ) -> Result<ClusterStatus> {
        self.before_deadline(context, self.node.change_cluster(change, context.deadline)).await?;
        Ok(self.node.status().await)
    }
}

fn check_coordinator_url(field: &str, url: &str) -> Result<()> {
    let uri = url.parse::<axum::http::Uri>().ok();
    let good = uri.is_some_and(|uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.port_u16().is_some()
            && uri.path() == "/"
    });
    match good {
        true => Ok(()),
        false => Err(Fault::new(
            codes::INVALID_URL,
            format!("{url:?} is not a valid URL of a coordinator"),
        )
        .hint("use a URL with a port and without a path, for example http://10.0.0.2:7420")
        .field(field)),
    }
}
