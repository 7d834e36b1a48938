//! Tests of the time between the election of a leader and its first command.

use tokio::time::timeout;

use crate::support::agent::hello;
use crate::support::{TEST_TIMEOUT, cluster, stop};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_accepts_an_agent_directly_after_its_election() {
    let mut nodes = cluster(1).await;
    nodes[0].stop().await;
    nodes[0].restart().await;
    let handle = nodes[0].handle();
    let elected = async {
        while !handle.leads_cluster() {
            tokio::task::yield_now().await;
        }
    };
    timeout(TEST_TIMEOUT, elected).await.unwrap();
    handle.begin_session(hello("a1", "LIFE1")).await.unwrap();
    drop(handle);
    stop(&mut nodes).await;
}
