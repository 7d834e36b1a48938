//! A coordinator answers the other members, even while its copy of the state has outdated
//! addresses.

use tempfile::TempDir;
use tenon_proto::raft::v1::Header;
use tokio::time::Instant;

use crate::support::{TEST_TIMEOUT, TestNode, cluster, find_leader, stop, wait_until};

async fn add(leader: &TestNode, name: &str) -> TestNode {
    let node = TestNode::start(name).await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    leader.handle().add_member(&node.url, "", false, None, deadline).await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_before_the_leader_has_announced_its_new_address() {
    let mut first = cluster(1).await.remove(0);
    first.stop().await;
    let dir = std::mem::replace(&mut first.dir, TempDir::new().unwrap());
    let mut nodes = vec![TestNode::start_in(dir, "n1").await];
    find_leader(&nodes).await;

    nodes.push(add(&nodes[0], "n2").await);

    // With two voters, a run needs the confirmation of the new node.
    nodes[0].submit().await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_list_of_members_does_not_hide_a_new_member_that_sends_messages() {
    let mut nodes = cluster(1).await;
    let (handle, url) = (nodes[0].handle(), "http://127.0.0.1:1");
    let header = Header { from: 5, from_url: url.to_owned(), ..handle.header(1).unwrap() };
    handle.check_peer(&header).unwrap();
    nodes.push(add(&nodes[0], "n2").await);
    let knows_url = async || handle.status().await.members.iter().any(|member| member.url == url);
    wait_until("the older list", async || (!knows_url().await).then_some(())).await;

    wait_until("the address of the sender", async || {
        handle.receive_raft_messages(&header, Vec::new()).await.unwrap();
        knows_url().await.then_some(())
    })
    .await;
    stop(&mut nodes).await;
}
