//! Requests from other members: their permission, and the transfer of Raft snapshots.

pub(crate) mod clocks;

use bytes::Bytes;
use tenon_consensus::Role;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::raft::v1::{Chunk, FetchRequest, Header};
use tenon_replica::command::Command;
use tenon_replica::entry;
use tenon_replica::replica::Member;
use tenon_replica::threads::raft_thread::RaftInput;
use tenon_replica::wall_clock::now;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::membership::{lost_data_message, not_a_member_error, stopping_error};
use super::{Handle, MemberNode, ResultStream};

/// The timeout for telling all members about the new URL of a member, in milliseconds.
const MOVE_TIMEOUT_MS: i64 = 5_000;
/// The maximum number of unknown members from which this node accepts messages. A new member is
/// unknown until this node learns that it has joined.
const MAX_UNKNOWN_MEMBERS: u64 = 16;

impl MemberNode {
    /// Returns whether an unknown ID may belong to a member that this node has not heard of yet.
    ///
    /// Member IDs are assigned in ascending order. An unknown ID in the range assigned so far
    /// belongs to a node that was removed or never added.
    pub(crate) fn may_have_joined(&self, id: u64) -> bool {
        let next = self.standing.state().next_node;
        (next..=next + MAX_UNKNOWN_MEMBERS).contains(&id)
    }
}

impl Handle {
    pub(crate) fn check_header(&self, header: &Header) -> Result<Header> {
        let member = self.require_member().inspect_err(|_| {
            self.shared
                .warned_of_lost_data
                .call_once(|| tracing::warn!("{}", lost_data_message(header)));
        })?;
        let me = &member.identity;
        let refuse = |code: &'static str, why: String| Err(Fault::new(code, why));
        if header.cluster_id != me.cluster {
            return refuse(
                codes::PEER_CLUSTER,
                format!("this node belongs to cluster {}", me.cluster),
            );
        }
        if header.to != me.node {
            return refuse(
                codes::PEER_NOT_ME,
                format!("this node has id {}, not {}", me.node, header.to),
            );
        }
        // A node can read the format of the previous release.
        let known = [u32::from(entry::VERSION), u32::from(entry::VERSION) - 1];
        if !known.contains(&header.protocol) {
            let why =
                format!("this node uses protocol {}, not {}", entry::VERSION, header.protocol);
            return refuse(codes::PEER_PROTOCOL, why);
        }
        if header.key_fingerprint != self.key_fingerprint() {
            return refuse(codes::PEER_KEY, "the two nodes have different secrets keys".to_owned());
        }
        self.check_member(&member, header)?;
        self.header(header.from).ok_or_else(not_a_member_error)
    }

    /// Sends a part of a Raft snapshot to another coordinator as a stream.
    pub fn send_snapshot_part(&self, request: FetchRequest) -> Result<ResultStream<Chunk>> {
        let header = request.header.clone().unwrap_or_default();
        self.check_header(&header)?;
        let member = self.require_member()?;
        let (sender, receiver) = mpsc::channel(2);
        self.shared.runtime.spawn_blocking(move || {
            let _ = member.raft.send(RaftInput::SnapshotProgress(header.from));
            // Each request returns one chunk. The receiver requests the next one after it has
            // stored this one.
            let chunk = member.snapshots.read(&request).map_err(Fault::from);
            let _ = sender.blocking_send(chunk);
        });
        Ok(Box::pin(ReceiverStream::new(receiver)))
    }

    /// Checks that the sender of a message is a member of the cluster.
    fn check_member(&self, member: &MemberNode, header: &Header) -> Result<()> {
        let known = member.members.borrow().get(&header.from).cloned();
        if let Some(known) = known {
            self.announce_move(member, header, &known);
            return Ok(());
        }
        if !member.may_have_joined(header.from) {
            let why = format!("node {} is not a member of this cluster", header.from);
            return Err(Fault::new(codes::PEER_STRANGER, why));
        }
        self.update_address(member, header);
        member.raft.send(RaftInput::Vouch(header.from)).map_err(|_| stopping_error())
    }

    /// Announces a member's new URL to all members. Does nothing unless the URL has changed and
    /// this node is the leader.
    fn announce_move(&self, member: &MemberNode, header: &Header, known: &Member) {
        let moved = !header.from_url.is_empty() && header.from_url != known.url;
        if moved && member.standing.raft().role == Role::Leader {
            let (handle, node, url) = (self.clone(), header.from, header.from_url.clone());
            self.shared.runtime.spawn(async move {
                let deadline = now().plus_millis(MOVE_TIMEOUT_MS);
                // If this fails, it is repeated with the next request of the member.
                let _ =
                    handle.request(Command::Move { time: now(), node, url }.into(), deadline).await;
            });
        }
    }

    /// Checks the header that another coordinator sends before its Raft messages. Returns the
    /// header of this coordinator for the response. The codes of its errors begin with `peer/`.
    pub fn check_peer(&self, header: &Header) -> Result<Header> {
        let own = self.check_header(header)?;
        self.update_address(&*self.require_member()?, header);
        Ok(own)
    }

    /// Accepts Raft messages from another coordinator. Its header must have passed
    /// [`Handle::check_peer`] before. Waits while the queue for incoming messages is full.
    pub async fn receive_raft_messages(&self, header: &Header, messages: Vec<Bytes>) -> Result<()> {
        let member = self.require_member()?;
        // A node that catches up applies old lists of members, which can lack the sender or its
        // current URL. It would never get the newer lists if it could not answer the leader.
        self.update_address(&member, header);
        member.raft.send(RaftInput::Messages(header.from, messages)).map_err(|_| stopping_error())
    }
}
