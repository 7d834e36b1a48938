//! Tests of a cluster during an upgrade, when one of its nodes still has an older release.

use serde_json::json;
use tenon_engine::{GENERATION, PREVIOUS_GENERATION};
use tenon_proto::control::v1::cluster_server::{Cluster, ClusterServer};
use tenon_proto::control::v1::{
    AddMemberRequest, AuditRequest, AuditResponse, BackupChunk, BackupRequest, ClusterStatus,
    InitRequest, Member, ProbeRequest, ProbeResponse, RemoveMemberRequest, StatusRequest,
    TransferRequest,
};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use crate::support::{TASK_RUN, TestNode, cluster, find_leader, stop, wait_until};

/// A simulated node of an older release, which reports this generation.
struct OldNode(u32);

type Reply<T> = Result<Response<T>, Status>;

fn unimplemented<T>() -> Reply<T> {
    Err(Status::unimplemented("this node is only there to be asked how it is"))
}

#[tonic::async_trait]
impl Cluster for OldNode {
    type BackupStream = tokio_stream::Empty<Result<BackupChunk, Status>>;

    async fn status(&self, _: Request<StatusRequest>) -> Reply<ClusterStatus> {
        Ok(Response::new(ClusterStatus { generation: self.0, ..ClusterStatus::default() }))
    }

    async fn init(&self, _: Request<InitRequest>) -> Reply<ClusterStatus> {
        unimplemented()
    }

    async fn add(&self, _: Request<AddMemberRequest>) -> Reply<ClusterStatus> {
        unimplemented()
    }

    async fn remove(&self, _: Request<RemoveMemberRequest>) -> Reply<ClusterStatus> {
        unimplemented()
    }

    async fn transfer(&self, _: Request<TransferRequest>) -> Reply<ClusterStatus> {
        unimplemented()
    }

    async fn backup(&self, _: Request<BackupRequest>) -> Reply<Self::BackupStream> {
        unimplemented()
    }

    async fn audit(&self, _: Request<AuditRequest>) -> Reply<AuditResponse> {
        unimplemented()
    }

    async fn probe(&self, _: Request<ProbeRequest>) -> Reply<ProbeResponse> {
        unimplemented()
    }
}

/// Stops a node, and serves an [`OldNode`] at its address until the result is shut down.
async fn replace_with_old_node(
    node: &mut TestNode,
    generation: u32,
) -> JoinSet<Result<(), tonic::transport::Error>> {
    node.stop().await;
    let address = node.url.strip_prefix("http://").unwrap().to_owned();
    let listener = wait_until("the port", async || TcpListener::bind(&address).await.ok()).await;
    let old = tonic::transport::Server::builder()
        .add_service(ClusterServer::new(OldNode(generation)))
        .serve_with_incoming(TcpListenerStream::new(listener));
    let mut serving = JoinSet::new();
    serving.spawn(old);
    serving
}

async fn generation_of_new_run(node: &TestNode) -> Option<u32> {
    let run = node.submit().await.parse().unwrap();
    node.handle().query(move |it| it.replica().engine().generation_of(run)).await.flatten()
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_get_the_previous_rules_until_all_members_are_upgraded() {
    let mut nodes = cluster(3).await;
    let leader = find_leader(&nodes).await;
    let behind = (leader + 1) % 3;
    let mut serving = replace_with_old_node(&mut nodes[behind], PREVIOUS_GENERATION).await;
    assert_eq!(generation_of_new_run(&nodes[leader]).await, Some(PREVIOUS_GENERATION));
    serving.shutdown().await;
    assert_eq!(generation_of_new_run(&nodes[leader]).await, Some(PREVIOUS_GENERATION));

    nodes[behind].restart().await;
    wait_until("a run with the current rules", async || {
        (generation_of_new_run(&nodes[leader]).await == Some(GENERATION)).then_some(())
    })
    .await;
    nodes[behind].stop().await;
    let other = &nodes[(leader + 2) % 3];
    wait_until("the follower to know the upgrade", async || {
        (generation_of_new_run(other).await == Some(GENERATION)).then_some(())
    })
    .await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_are_refused_while_a_member_has_a_release_before_the_previous_one() {
    let mut nodes = cluster(3).await;
    let leader = find_leader(&nodes).await;
    let behind = (leader + 1) % 3;
    let _serving = replace_with_old_node(&mut nodes[behind], PREVIOUS_GENERATION - 1).await;
    let refused = wait_until("the old member to be noticed", async || {
        let response = nodes[leader].post("/v1/runs", json!({"manifest": TASK_RUN})).await;
        (response.status >= 300).then_some(response)
    })
    .await;
    assert_eq!(refused.fault(), (409, "conflict/old-member".to_owned()));
    assert!(refused.text().contains(&nodes[behind].name), "{}", refused.text());
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_continue_on_all_members_while_one_does_not_answer() {
    let mut nodes = cluster(3).await;
    let next_number = async |node: &TestNode| {
        let run = node.submit().await;
        node.get(&format!("/v1/runs/{run}")).await.json()["number"].as_u64()
    };
    let leader = find_leader(&nodes).await;
    let (follower, stopped) = ((leader + 1) % 3, (leader + 2) % 3);
    let first = wait_until("a number", async || next_number(&nodes[leader]).await).await;
    assert_eq!(first, 1);
    nodes[stopped].stop().await;
    assert_eq!(next_number(&nodes[follower]).await, Some(2));
    wait_until("the follower to report the stopped member", async || {
        let members = nodes[follower].handle().status().await.members;
        let is_right = |member: &Member| member.unreachable == (member.name == nodes[stopped].name);
        members.iter().all(is_right).then_some(())
    })
    .await;
    nodes[stopped].restart().await;
    assert_eq!(next_number(&nodes[stopped]).await, Some(3));
    stop(&mut nodes).await;
}
