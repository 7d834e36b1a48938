//! Executors of custom tasks: the list for the API, and the sessions of executors in the
//! coordinator's own process.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use tenon_common::executor_link::{ExecutorLink, ExtractAnswer, first_hello};
use tenon_consensus::Role;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{Executor, StatusRequest};
use tokio::time::timeout;

use super::{Handle, SessionChannels, transport};

/// The timeout for requesting the list of executors from the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which an executor in this process checks whether the node has become the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(300);

impl Handle {
    /// Returns the executors that are connected to the leader.
    pub async fn executors(&self) -> Result<Vec<Executor>> {
        let member = self.require_member()?;
        let raft = member.standing.raft();
        if raft.role == Role::Leader {
            return Ok(self.query(|it| it.executors()).await.unwrap_or_default());
        }
        let leader = raft
            .leader
            .and_then(|leader| Some((leader, member.members.borrow().get(&leader)?.url.clone())));
        let Some((leader, url)) = leader else { return Err(self.not_leader()) };
        let own = self.identity();
        let ask = async {
            let mut client = transport::connect_to_api(&url, leader, own.as_ref()).await.ok()?;
            Some(client.status(StatusRequest {}).await.ok()?.into_inner().executors)
        };
        timeout(LEADER_TIMEOUT, ask).await.ok().flatten().ok_or_else(|| {
            Fault::new(
                codes::UNAVAILABLE_LEADER,
                "the leader does not respond to the request for the list of executors",
            )
            .hint("try again, or use another node")
        })
    }

    /// Attaches an in-process executor that runs custom tasks whenever this node is the leader. It
    /// is detached when the node stops or the other end of `link` is closed.
    pub fn executor(&self, link: ExecutorLink) {
        let handle = self.clone();
        self.shared.runtime.spawn(async move { handle.serve_executor(link).await });
    }

    async fn serve_executor(self, mut link: ExecutorLink) {
        let Some(hello) = first_hello(&mut link.from_executor).await else { return };
        while !link.to_executor.is_closed() {
            let stopped = self.member().is_some_and(|member| *member.ended.borrow());
            if stopped {
                return;
            }
            if let Ok(session) = self.begin_executor_session(hello.clone(), BTreeSet::new()).await
                && !forward_messages(&mut link, session).await
            {
                return;
            }
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        }
    }
}

type ExecutorSession = SessionChannels<
    tenon_proto::executor::v1::Answer,
    tenon_proto::executor::v1::CoordinatorMessage,
>;

/// Forwards messages between an executor and the node until the session ends. Returns `false` if
/// the executor has stopped.
async fn forward_messages(link: &mut ExecutorLink, session: ExecutorSession) -> bool {
    let SessionChannels { to_node, mut from_node } = session;
    loop {
        tokio::select! {
            message = from_node.next() => match message {
                Some(Ok(message)) => {
                    if link.to_executor.send(message).await.is_err() {
                        return false;
                    }
                }
                Some(Err(_)) | None => return true,
            },
            answer = link.from_executor.recv() => match answer {
                Some(message) => {
                    if let Some(answer) = message.answer()
                        && !to_node.send(answer).await
                    {
                        return true;
                    }
                }
                None => return false,
            },
        }
    }
}
