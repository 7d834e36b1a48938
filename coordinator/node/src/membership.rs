//! Changes of the cluster's members.
//!
//! A node joins in three steps, each of which can be repeated:
//! 1. The leader reserves a Raft ID, which is never used again.
//! 2. It sends the ID to the new node ([`Handle::adopt`]), and adds the node as a learner.
//! 3. When the node has caught up, it becomes a voter.
//!
//! Only the leader changes members, and only one at a time.

mod address;

use std::collections::BTreeMap;
use std::time::Duration;

use tenon_consensus::{
    ChangeKind, MembershipChange, PeerState, PeerStatus, ProposalError, Role, Status,
};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::StatusRequest;
use tenon_proto::raft::v1::{AdoptReply, AdoptRequest, Header, Peer};
use tenon_replica::command::Command;
use tenon_replica::entry;
use tenon_replica::replica::{Member, Reply};
use tenon_replica::threads::raft_thread::RaftInput;
use tenon_replica::wall_clock::now;
use tenon_service::{blocking, to_wall_clock};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::identity::Identity;
use super::{Handle, MemberNode, transport};

/// The interval at which the Raft status is read while waiting for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout for requesting the status of another node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of log entries that a learner may lag behind when it is promoted to voter.
const MAX_LEARNER_LAG: u64 = 256;
/// The maximum time to wait for the Raft status to list all active members. The list is briefly
/// incomplete after each periodic reset by the leader, until the members respond.
const ACTIVITY_TIMEOUT: Duration = Duration::from_millis(500);

impl Handle {
    /// Creates a cluster from this node, and adds the new nodes at the URLs `peers`.
    pub async fn init(&self, peers: &[String], deadline: Instant) -> Result<()> {
        let _changing = self.shared.changing.lock().await;
        if self.member().is_some() {
            return Err(already_member_error(self));
        }
        let entropy = || u128::from(self.shared.disk.entropy());
        let millis = u64::try_from(now().0).unwrap_or_default();
        let cluster = ulid::Ulid::from_parts(millis, entropy() << 64 | entropy());
        let identity = Identity {
            cluster: cluster.to_string(),
            node: 1,
            name: self.options().name.clone(),
            first: true,
            peers: BTreeMap::new(),
        };
        self.become_member(identity).await?;
        self.wait_for_status(deadline, "this node to become the leader", |status| {
            status.leads_fully
        })
        .await?;
        for url in peers {
            self.add_locked(url, "", false, None, deadline).await?;
        }
        Ok(())
    }

    /// Makes this new node a member of a cluster, as requested by the cluster's leader.
    pub async fn adopt(&self, request: AdoptRequest) -> Result<AdoptReply> {
        let _changing = self.shared.changing.lock().await;
        if request.protocol != u32::from(entry::VERSION) {
            return Err(Fault::new(
                codes::CONFLICT_PROTOCOL,
                format!(
                    "this node uses protocol {}, but the cluster uses {}",
                    entry::VERSION,
                    request.protocol
                ),
            ));
        }
        if request.key_fingerprint != self.key_fingerprint() {
            return Err(Fault::new(
                codes::CONFLICT_SECRETS_KEY,
                "the secrets key of this node differs from the key of the cluster",
            )
            .hint(
                "start the node with the key file of the cluster (--secrets-key), and add it again",
            ));
        }
        if self.certificate_node_id().is_some_and(|id| id != request.id) {
            return Err(Fault::new(
                codes::CONFLICT_CERTIFICATE,
                "the certificate of this node was issued for another ID",
            ));
        }
        let peer =
            |peer: &Peer| (peer.id, Member { name: peer.name.clone(), url: peer.url.clone() });
        let identity = Identity {
            cluster: request.cluster_id,
            node: request.id,
            name: match request.name {
                name if name.is_empty() => self.options().name.clone(),
                name => name,
            },
            first: false,
            peers: request.peers.iter().map(peer).collect(),
        };
        let name = identity.name.clone();
        match self.member() {
            // The leader did not get the first response, and repeats its request.
            Some(member) if member.identity == identity => {}
            Some(_) => return Err(already_member_error(self)),
            None => self.become_member(identity).await?,
        }
        Ok(AdoptReply {
            protocol: u32::from(entry::VERSION),
            software: env!("CARGO_PKG_VERSION").to_owned(),
            name,
        })
    }

    async fn become_member(&self, identity: Identity) -> Result<()> {
        let shared = self.shared.clone();
        let run = move || {
            identity.write(&*shared.disk, &shared.options.data_dir)?;
            shared.start_member(identity)
        };
        blocking(move || run().map_err(Fault::internal)).await
    }

    /// Adds the new node at `url` to the cluster. If `only` is set, any node with a different Raft
    /// ID is rejected.
    pub async fn add_member(
        &self,
        url: &str,
        name: &str,
        learner: bool,
        only: Option<u64>,
        deadline: Instant,
    ) -> Result<()> {
        let _changing = self.shared.changing.lock().await;
        self.add_locked(url, name, learner, only, deadline).await
    }

    async fn add_locked(
        &self,
        url: &str,
        name: &str,
        learner: bool,
        only: Option<u64>,
        deadline: Instant,
    ) -> Result<()> {
        let member = self.leading_member()?;
        let known = member.members.borrow().clone();
        let known = known.into_iter().find(|(_, known)| known.url == url);
        let id = match known {
            Some((id, known)) if only.is_some_and(|only| only != id) => {
                return Err(address_in_use(codes::DENIED_NOT_ITSELF, id, &known));
            }
            Some((id, known)) if self.is_replaced(&member, id, url).await => {
                return Err(address_in_use(codes::CONFLICT_LOST_MEMBER, id, &known));
            }
            Some((id, _)) => id,
            None => self.add_learner(&member, url, name, only, deadline).await?,
        };
        let caught_up = |status: &Status| {
            status.peers.iter().any(|peer| {
                peer.id == id
                    && peer.state != PeerState::Snapshot
                    && peer.matched > 0
                    && peer.matched + MAX_LEARNER_LAG >= status.last
            })
        };
        self.wait_for_status(deadline, "the new node to catch up", caught_up).await?;
        if !learner {
            let votes = move |status: &Status| status.conf_state.voters.contains(&id);
            let change = vec![(ChangeKind::AddVoter, id)];
            self.change_members(change, BTreeMap::new(), deadline, votes).await?;
        }
        Ok(())
    }

    /// Returns whether a member's URL is now served by a different node.
    async fn is_replaced(&self, member: &MemberNode, id: u64, url: &str) -> bool {
        if let Some(own) = self.identity() {
            return transport::fetch_node_id(url, &own).await.is_ok_and(|there| there != id);
        }
        let Ok(mut client) = transport::connect_to_api(url, id, None).await else { return false };
        let status = tokio::time::timeout(STATUS_TIMEOUT, client.status(StatusRequest {})).await;
        let status = status.ok().and_then(std::result::Result::ok);
        status.is_some_and(|it| it.get_ref().cluster_id != member.identity.cluster)
    }

    /// Assigns a new node its cluster identity and adds it as a learner.
    async fn add_learner(
        &self,
        member: &MemberNode,
        url: &str,
        name: &str,
        only: Option<u64>,
        deadline: Instant,
    ) -> Result<u64> {
        let unreachable = |why: String| {
            Fault::new(
                codes::UNAVAILABLE_NEW_NODE,
                format!("cannot reach the new node at {url}: {why}"),
            )
            .hint("check the URL, and that `tenon coordinator` is running there")
        };
        let own = self.identity();
        let id = match &own {
            Some(own) => {
                let id = transport::fetch_node_id(url, own).await.map_err(&unreachable)?;
                if only.is_some_and(|only| only != id) {
                    return Err(not_itself_error());
                }
                if !member.trust.newest().joining.contains_key(&id) {
                    let message = format!("the node at {url} has no certificate of this cluster");
                    return Err(Fault::new(codes::DENIED_NOT_JOINED, message)
                        .hint("start it with --join and a token from `tenon tokens join --node`"));
                }
                id
            }
            None => match self
                .request(Command::NewNode { time: now() }.into(), to_wall_clock(deadline))
                .await?
            {
                Reply::NewNode(id) => id,
                _ => {
                    return Err(Fault::internal("unexpected response to the request for a new ID"));
                }
            },
        };
        let client = transport::connect(url, id, own.as_ref()).await;
        let mut client = client.map_err(&unreachable)?;
        let mut members = member.members.borrow().clone();
        let mut new = Member { name: name.to_owned(), url: url.to_owned() };
        members.insert(id, new.clone());
        let peers = members.into_iter();
        let request = AdoptRequest {
            cluster_id: member.identity.cluster.clone(),
            id,
            name: name.to_owned(),
            peers: peers.map(|(id, peer)| Peer { id, name: peer.name, url: peer.url }).collect(),
            protocol: u32::from(entry::VERSION),
            key_fingerprint: self.key_fingerprint(),
        };
        let adopted = tokio::time::timeout_at(deadline, client.adopt(request)).await;
        let adopted = adopted.map_err(|_| unreachable("it did not respond in time".to_owned()))?;
        let adopted = adopted.map_err(|status| transport::new_node_error(url, &status))?;
        new.name = adopted.into_inner().name;
        let is_member = move |status: &Status| status.conf_state.contains(id);
        let change = vec![(ChangeKind::AddLearner, id)];
        self.change_members(change, BTreeMap::from([(id, new)]), deadline, is_member).await?;
        Ok(id)
    }

    /// Removes a member, which is identified by its ID, name or URL.
    pub async fn remove_member(&self, which: &str, force: bool, deadline: Instant) -> Result<()> {
        let mut pending_removal = self.shared.changing.lock().await;
        let member = self.leading_member()?;
        let id = find_member(&member, which)?;
        let rest_has_majority = |status: &Status| {
            let up = |voter: u64| {
                voter == status.id || active_voters(status).any(|peer| peer.id == voter)
            };
            let rest = status.conf_state.voters.iter().copied().filter(|voter| *voter != id);
            rest.clone().filter(|voter| up(*voter)).count() * 2 > rest.count()
        };
        let status = self.poll_status(rest_has_majority).await?;
        let voters = &status.conf_state.voters;
        if voters == &[id] {
            return Err(Fault::new(
                codes::CONFLICT_LAST_MEMBER,
                "the only voter of the cluster cannot be removed",
            ));
        }
        if !force && voters.contains(&id) && !rest_has_majority(&status) {
            return Err(Fault::new(
                codes::CONFLICT_QUORUM,
                "too few of the other members respond, so the cluster would have no majority without this one",
            )
            .hint("start the other members first, or use --force"));
        }
        if !force && voters.contains(&id) {
            self.wait_for_copies(&mut pending_removal, id, voters, deadline).await?;
        }
        if id == status.id {
            self.transfer_locked("", deadline).await?;
            return Err(self.not_leader());
        }
        let is_gone = move |status: &Status| !status.conf_state.contains(id);
        let change = vec![(ChangeKind::Remove, id)];
        self.change_members(change, BTreeMap::new(), deadline, is_gone).await
    }

    /// Transfers the leadership to a member, which is identified by its ID, name or URL. If `to` is
    /// empty, selects the voter with the most complete log.
    pub async fn transfer(&self, to: &str, deadline: Instant) -> Result<()> {
        let _changing = self.shared.changing.lock().await;
        self.transfer_locked(to, deadline).await
    }

    async fn transfer_locked(&self, to: &str, deadline: Instant) -> Result<()> {
        let member = self.leading_member()?;
        let status = self.poll_status(|status| active_voters(status).next().is_some()).await?;
        let to = match to {
            "" => {
                let best =
                    active_voters(&status).max_by_key(|peer| peer.matched).map(|peer| peer.id);
                best.ok_or_else(|| {
                    Fault::new(codes::CONFLICT_NO_OTHER_VOTER, "no other voter responds")
                })?
            }
            which => find_member(&member, which)?,
        };
        if to == status.id {
            return Ok(());
        }
        if !status.conf_state.voters.contains(&to) {
            return Err(Fault::new(
                codes::CONFLICT_NOT_A_VOTER,
                "this member is not a voter, so it cannot become the leader",
            ));
        }
        while Instant::now() < deadline {
            let _ = member.raft.send(RaftInput::Transfer(to));
            for _ in 0..25 {
                tokio::time::sleep(POLL_INTERVAL).await;
                let status = self.raft_status().await.ok_or_else(stopping_error)?;
                if status.leader.is_some_and(|leader| leader != status.id) {
                    return Ok(());
                }
            }
        }
        Err(Fault::deadline())
    }

    /// Polls the Raft status until `holds` returns `true` or a short timeout expires. Returns the
    /// latest status.
    async fn poll_status(&self, holds: impl Fn(&Status) -> bool) -> Result<Status> {
        let until = Instant::now() + ACTIVITY_TIMEOUT;
        loop {
            let status = self.raft_status().await.ok_or_else(stopping_error)?;
            if holds(&status) || Instant::now() >= until {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Proposes a change of the cluster's members, and waits until the change is complete.
    async fn change_members(
        &self,
        changes: Vec<(ChangeKind, u64)>,
        members: BTreeMap<u64, Member>,
        deadline: Instant,
        done: impl Fn(&Status) -> bool,
    ) -> Result<()> {
        let context = serde_json::to_vec(&members).map_err(Fault::internal)?;
        let id = self.shared.disk.entropy().to_le_bytes().to_vec();
        let change = MembershipChange { id, changes, context };
        let mut proposed: Option<Instant> = None;
        loop {
            let status = self.raft_status().await.ok_or_else(stopping_error)?;
            if done(&status) && !status.conf_state.is_joint() {
                return Ok(());
            }
            if status.role != Role::Leader {
                return Err(self.not_leader());
            }
            if Instant::now() >= deadline {
                return Err(Fault::deadline());
            }
            let again = proposed.is_none_or(|at| at.elapsed() > Duration::from_secs(1));
            if again && !status.change_pending {
                self.propose_change(change.clone()).await?;
                proposed = Some(Instant::now());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn propose_change(&self, change: MembershipChange) -> Result<()> {
        let member = self.member().ok_or_else(stopping_error)?;
        let (reply, answer) = oneshot::channel();
        member.raft.send(RaftInput::Change(change, reply)).map_err(|_| stopping_error())?;
        match answer.await.map_err(|_| stopping_error())? {
            Ok(()) => Ok(()),
            Err(ProposalError::NoLeader | ProposalError::NotLeader { .. }) => {
                Err(self.not_leader())
            }
            // Another change is in progress, or the leader is new. The caller checks the status and
            // tries again.
            Err(_) => Ok(()),
        }
    }

    /// Waits until the leader's Raft status satisfies the predicate `stands`. `what` describes the
    /// expected status in the timeout error.
    async fn wait_for_status(
        &self,
        deadline: Instant,
        what: &str,
        stands: impl Fn(&Status) -> bool,
    ) -> Result<()> {
        loop {
            let status = self.raft_status().await.ok_or_else(stopping_error)?;
            if stands(&status) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Fault::new(
                    codes::DEADLINE_EXCEEDED,
                    format!("timeout while waiting for {what}; this may still happen later"),
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn leading_member(&self) -> Result<std::sync::Arc<MemberNode>> {
        let member = self.member().ok_or_else(not_a_member_error)?;
        match member.standing.raft().role {
            Role::Leader => Ok(member),
            _ => Err(self.not_leader()),
        }
    }
}

/// Returns the other voters that the leader has recently heard from.
fn active_voters(status: &Status) -> impl Iterator<Item = &PeerStatus> {
    let others = status.peers.iter().filter(|peer| peer.id != status.id && peer.recent_active);
    others.filter(|peer| status.conf_state.voters.contains(&peer.id))
}

/// Returns the error for adding a new node whose URL already belongs to a member. Usually, this
/// member has lost its data.
fn address_in_use(code: &'static str, id: u64, member: &Member) -> Fault {
    let Member { name, url } = member;
    Fault::new(
        code,
        format!("{url} is the address of member {name} ({id}), but another node responds there"),
    )
    .hint(format!(
        "if the data of {name} is lost, run `tenon cluster remove {name}` and then add the new \
             node; otherwise, start the new node with another address (--advertise)"
    ))
}

/// Returns the error message for a node that is still listed as a cluster member but has lost its
/// data.
pub(crate) fn lost_data_message(header: &Header) -> String {
    let Header { cluster_id, to, from_url, .. } = header;
    format!(
        "cluster {cluster_id} has a member {to} at this address, but this node has no data of it. If the data is lost, run \
         `tenon cluster remove {to} --server {from_url}`, then add this node as a new one"
    )
}

fn not_itself_error() -> Fault {
    Fault::new(codes::DENIED_NOT_ITSELF, "a node can only add itself to the cluster")
}

fn already_member_error(handle: &Handle) -> Fault {
    let cluster = handle.member().map(|member| member.identity.cluster.clone());
    Fault::new(
        codes::CONFLICT_ALREADY_MEMBER,
        format!("this node is already a member of cluster {}", cluster.unwrap_or_default()),
    )
    .hint("only a node with a new data directory can join a cluster")
}

/// Returns the Raft ID of a member. The user can specify the member by its ID, name or URL.
fn find_member(member: &MemberNode, which: &str) -> Result<u64> {
    let members = member.members.borrow();
    let found = members.iter().find(|(id, member)| {
        id.to_string() == which || member.name == which || member.url == which
    });
    found.map(|(id, _)| *id).ok_or_else(|| {
        let names: Vec<&str> = members.values().map(|member| member.name.as_str()).collect();
        Fault::new(codes::NOT_FOUND_MEMBER, format!("there is no member {which}"))
            .hint(format!("members: {}", names.join(", ")))
    })
}

pub(crate) fn not_a_member_error() -> Fault {
    Fault::new(codes::UNAVAILABLE_UNINITIALISED, "this node does not belong to a cluster yet")
        .hint("create a cluster with `tenon cluster init`, or add the node to one with `tenon cluster add`")
}

pub(crate) fn stopping_error() -> Fault {
    Fault::new(codes::UNAVAILABLE_STOPPING, "the node is stopping")
}
