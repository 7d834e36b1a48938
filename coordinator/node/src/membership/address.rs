//! The URL of a member, which may change. The same member must not run twice: two copies would vote
//! as one member, and the cluster could lose its leader or its data.

use std::fs;
use std::io::ErrorKind;
use std::time::Duration;

use tenon_fault::{Fault, Result, codes};
use tenon_journal::disk;
use tenon_proto::control::v1::StatusRequest;
use tenon_proto::raft::v1::Header;
use tenon_replica::command::Command;
use tenon_replica::replica::Member;
use tenon_replica::wall_clock::now;
use tenon_trust::{SharedIdentity, files};

use crate::identity::Identity;
use crate::{Handle, MemberNode, Node, NodeOptions, TLS_DIR, transport};

/// The name of the file in the data directory that records the URL the node used when it last
/// started.
const URL_FILE: &str = "url";
/// The timeout for telling the cluster about the new URL of this node, in milliseconds.
const MOVE_TIMEOUT_MS: i64 = 5_000;
/// The timeout for a request to the previous URL of this node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

impl Node {
    /// Fails if another process is already running as this cluster member. Must be called before
    /// [`Node::start`].
    ///
    /// The check probes the URL that the member used when it last started, if that differs from
    /// `options.url`.
    pub async fn check_for_copy(options: &NodeOptions) -> Result<()> {
        let dir = &options.data_dir;
        let Some(member) = Identity::read(&*disk::real(), dir)? else { return Ok(()) };
        let path = dir.join(URL_FILE);
        let latest = match fs::read_to_string(&path) {
            Ok(url) => Some(url.trim().to_owned()),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                member.peers.get(&member.node).map(|it| it.url.clone())
            }
            Err(error) => return Err(tenon_replica::Error::io("read", &path)(error).into()),
        };
        if latest.as_ref() == Some(&options.url) {
            return Ok(());
        }
        if let Some(url) = latest
            && is_running(&member, &url, options).await
        {
            let Identity { name, cluster, .. } = &member;
            let message = format!(
                "node {name} of cluster {cluster} is running at {url}, and {} is a copy of its data directory",
                dir.display()
            );
            return Err(Fault::new(codes::CONFLICT_COPIED_NODE, message).hint(
                "two nodes that use the same data would corrupt the cluster. To move the node, stop the other one first; to add \
                 a node, start it with an empty --data-dir",
            ));
        }
        Ok(())
    }
}

impl Handle {
    /// Tells the cluster the URL of this node, and stores it for [`Node::check_for_copy`]. Must be
    /// called when the node is ready.
    pub async fn announce_url(&self) -> Result<()> {
        let member = self.require_member()?;
        let NodeOptions { data_dir, url, .. } = self.options();
        let node = member.identity.node;
        let known = self.query(move |it| it.replica().meta().members.get(&node).cloned()).await;
        if known.flatten().is_some_and(|known| known.url != *url) {
            let deadline = now().plus_millis(MOVE_TIMEOUT_MS);
            let moved = Command::Move { time: now(), node, url: url.clone() };
            self.request(moved.into(), deadline).await?;
        }
        let path = data_dir.join(URL_FILE);
        fs::write(&path, format!("{url}\n"))
            .map_err(|error| tenon_replica::Error::io("write", &path)(error).into())
    }

    /// Switches to the URL that another member states in its header. Waiting for the leader to
    /// announce the URL could deadlock, because electing a leader may require that member's vote.
    pub(crate) fn update_address(&self, member: &MemberNode, header: &Header) {
        let Header { from, from_url, .. } = header;
        self.shared.members.send_if_modified(|members| match members.get_mut(from) {
            Some(known) if !from_url.is_empty() && known.url != *from_url => {
                known.url.clone_from(from_url);
                true
            }
            None if member.may_have_joined(*from) => {
                members.insert(*from, Member { name: String::new(), url: from_url.clone() });
                true
            }
            _ => false,
        });
    }
}

/// Returns whether the given member is the node that responds at `url`.
async fn is_running(member: &Identity, url: &str, options: &NodeOptions) -> bool {
    let own = files::read(&options.data_dir.join(TLS_DIR)).ok().flatten().map(SharedIdentity::new);
    let status = async {
        let mut client = transport::connect_to_api(url, member.node, own.as_ref()).await.ok()?;
        Some(client.status(StatusRequest {}).await.ok()?.into_inner())
    };
    let status = tokio::time::timeout(STATUS_TIMEOUT, status).await.ok().flatten();
    status.is_some_and(|it| it.cluster_id == member.cluster && it.node == member.node)
}
