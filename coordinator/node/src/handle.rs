//! Access to a running node: requests, queries of its state, and sessions of agents.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenon_consensus::Status;
use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::agent::v1::Hello;
use tenon_proto::raft::v1::Header;
use tenon_replica::SessionId;
use tenon_replica::coordinator::{Coordinator, Request, RequestError, RequestResult};
use tenon_replica::metrics::Metrics;
use tenon_replica::replica::{Changes, Reply};
use tenon_replica::threads::apply_thread::{ApplyInput, SessionMessage};
use tenon_replica::threads::raft_thread::RaftInput;
use tenon_service::EventSource;
use tokio::sync::{mpsc, oneshot, watch};

use super::membership::not_a_member_error;
use super::{Handle, MemberNode, NodeOptions};
use crate::node::Shared;

impl Handle {
    /// Returns the options of the node.
    pub fn options(&self) -> &NodeOptions {
        &self.shared.options
    }

    /// Returns the metrics of the node.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.shared.metrics
    }

    /// Returns the node's state as a cluster member, or `None` if it has not joined a cluster.
    pub fn member(&self) -> Option<Arc<MemberNode>> {
        self.shared.member()
    }

    /// Returns a handle and the node's state as a cluster member, or `None` if the node has stopped
    /// or belongs to no cluster. Background tasks call this in each round, so that they do not keep
    /// the node alive.
    pub(crate) fn if_running(node: &Weak<Shared>) -> Option<(Handle, Arc<MemberNode>)> {
        let handle = Handle { shared: node.upgrade()? };
        let member = handle.member().filter(|member| !*member.ended.borrow())?;
        Some((handle, member))
    }

    /// Returns a channel whose value becomes `true` when the node joins a cluster.
    pub fn became_member(&self) -> watch::Receiver<bool> {
        self.shared.became_member.subscribe()
    }

    /// Returns the header for requests to the node with the ID `to`. `None` if this node belongs to
    /// no cluster.
    pub fn header(&self, to: u64) -> Option<Header> {
        self.member().map(|member| self.shared.header(&member.identity, to))
    }

    /// Returns the fingerprint of the key that encrypts secrets, or an empty string if there is no
    /// key. Nodes use it to check that they share the same key.
    pub fn key_fingerprint(&self) -> String {
        self.shared.fingerprint()
    }

    /// Sends a request to the node's apply thread and returns the response. Fails if no response
    /// arrives by `deadline`.
    ///
    /// Almost every operation awaits this future. It is boxed, because the compiler would otherwise
    /// examine its content again for each of them.
    pub fn request(&self, request: Request, deadline: Time) -> BoxFuture<'_, RequestResult> {
        Box::pin(self.check_and_send_request(request, deadline))
    }

    async fn check_and_send_request(&self, request: Request, deadline: Time) -> RequestResult {
        let Some(member) = self.member() else { return Err(RequestError::NoQuorum) };
        if member.standing.is_removed() {
            return Err(RequestError::Removed);
        }
        if member.standing.is_alone() {
            return Err(RequestError::NoQuorum);
        }
        let needs_space = matches!(&request, Request::Apply(command) if command.needs_disk_space());
        if needs_space && self.must_refuse_data(&member, deadline).await {
            return Ok(Reply::DisksFull);
        }
        self.send_request(&member, request, deadline).await
    }

    /// Passes a request to the apply thread, and waits for the response.
    pub(crate) async fn send_request(
        &self,
        member: &super::MemberNode,
        request: Request,
        deadline: Time,
    ) -> RequestResult {
        let (answer, answered) = oneshot::channel();
        let send = member.users.send(ApplyInput::Request { request, deadline, answer });
        let left = u64::try_from(deadline.0 - tenon_replica::wall_clock::now().0).unwrap_or(0);
        // Usually, the apply thread responds at the deadline. The additional time is for a thread
        // that is delayed.
        let limit = Duration::from_millis(left + 500);
        let asked = async {
            send.await.map_err(|_| RequestError::Stopping)?;
            answered.await.map_err(|_| RequestError::Stopping)?
        };
        tokio::time::timeout(limit, asked).await.unwrap_or(Err(RequestError::Deadline))
    }

    /// Calls `look` with the state of the coordinator on the apply thread. The function must return
    /// quickly. Returns `None` if the node has stopped or belongs to no cluster.
    pub async fn query<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Coordinator) -> T + Send + 'static,
    ) -> Option<T> {
        let member = self.member()?;
        let (reply, seen) = oneshot::channel();
        let look = ApplyInput::Look(Box::new(move |coordinator| {
            // The caller may have stopped waiting.
            let _ = reply.send(look(coordinator));
        }));
        member.users.send(look).await.ok()?;
        seen.await.ok()
    }

    /// The blocking version of [`Handle::query`].
    pub fn query_blocking<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Coordinator) -> T + Send + 'static,
    ) -> Option<T> {
        let member = self.member()?;
        let (reply, seen) = oneshot::channel();
        let look = ApplyInput::Look(Box::new(move |coordinator| {
            let _ = reply.send(look(coordinator));
        }));
        member.users.blocking_send(look).ok()?;
        seen.blocking_recv().ok()
    }

    /// Returns the status of Raft. `None` if the node has stopped or belongs to no cluster.
    pub async fn raft_status(&self) -> Option<Status> {
        let member = self.member()?;
        let (reply, status) = oneshot::channel();
        member.raft.send(RaftInput::Status(reply)).ok()?;
        status.await.ok()
    }

    /// Starts the session of an agent. The returned channel contains the messages for the agent.
    pub async fn attach(
        &self,
        hello: Hello,
    ) -> Option<(SessionId, mpsc::UnboundedReceiver<SessionMessage>)> {
        let member = self.member()?;
        let (to_agent, messages) = mpsc::unbounded_channel();
        let (reply, session) = oneshot::channel();
        member.users.send(ApplyInput::Attach { hello, to_agent, session: reply }).await.ok()?;
        Some((session.await.ok()?, messages))
    }

    /// Forwards a message from a session to the apply thread. Returns `false` if the node has
    /// stopped.
    pub(crate) async fn forward(&self, message: ApplyInput) -> bool {
        match self.member() {
            Some(member) => member.users.send(message).await.is_ok(),
            None => false,
        }
    }

    /// Ends the session of an agent or executor.
    pub async fn detach(&self, session: SessionId) {
        if let Some(member) = self.member() {
            let _ = member.users.send(ApplyInput::Detached(session)).await;
        }
    }

    /// Waits until the node has stopped, for example because of an error.
    pub async fn ended(&self) {
        let mut became_member = self.became_member();
        // The sender exists as long as this handle.
        let _ = became_member.wait_for(|became| *became).await;
        if let Some(member) = self.member() {
            let _ = member.ended.clone().wait_for(|ended| *ended).await;
        }
    }

    /// Hands over leadership, if this node holds it, so that stopping the node does not trigger an
    /// election. Returns within three seconds.
    pub async fn leave(&self) {
        let Some(member) = self.member() else { return };
        let began = std::time::Instant::now();
        let mut asked = false;
        while began.elapsed() < Duration::from_secs(3) {
            let Some(status) = self.raft_status().await else { return };
            if status.role != tenon_consensus::Role::Leader {
                return;
            }
            let voters = &status.conf_state.voters;
            let best = status
                .peers
                .iter()
                .filter(|peer| peer.id != status.id && voters.contains(&peer.id))
                .filter(|peer| peer.recent_active)
                .max_by_key(|peer| peer.matched);
            let Some(best) = best else { return };
            if !std::mem::replace(&mut asked, true) {
                let _ = member.raft.send(RaftInput::Transfer(best.id));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) fn require_member(&self) -> Result<Arc<MemberNode>> {
        self.member().ok_or_else(not_a_member_error)
    }

    /// Returns the error for a request that only the leader can handle.
    pub(crate) fn not_leader(&self) -> Fault {
        let fault = Fault::new(codes::UNAVAILABLE_NOT_LEADER, "this node is not the leader");
        match self.leader_url() {
            Some(url) => fault.leader(url),
            None => fault.hint("there is no leader at the moment; try again"),
        }
    }

    pub(crate) fn leader_url(&self) -> Option<String> {
        let member = self.member()?;
        let leader = member.standing.raft().leader?;
        let members = member.members.borrow();
        members.get(&leader).map(|leader| leader.url.clone())
    }

    /// Returns the URL under which users and Git servers reach the cluster, without a slash at the
    /// end. Returns an empty string if no URL is known.
    pub fn public_url(&self) -> String {
        let options = self.options();
        let url = options.public_url.as_deref().unwrap_or(&options.url);
        url.trim_end_matches('/').to_owned()
    }

    /// Returns true if [`Handle::public_url`] was configured explicitly, rather than derived from
    /// this coordinator's address.
    pub fn has_public_url(&self) -> bool {
        self.options().public_url.is_some()
    }

    /// Returns read access to the event log of this coordinator.
    pub fn events(&self) -> EventSource {
        self.member().map_or_else(EventSource::empty, |member| member.state.events())
    }

    /// Returns a list of the recent changes of runs and stored objects, with the log index of the
    /// latest change. Does not block the thread.
    pub fn changes(&self) -> Changes {
        // Without a cluster, there are no changes.
        self.member().map_or_else(|| Changes::after(0), |member| member.changes.clone())
    }
}
