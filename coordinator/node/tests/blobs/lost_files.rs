//! Tests of the check for lost files in a cluster with several coordinators.

use tempfile::TempDir;
use tenon_blobs::{LocalStore, Options, save};

use super::artifacts::{artifact, list, run_with};
use super::{save_snapshot, workspace};
use crate::support::agent::{TestAgent, hello};
use crate::support::{cluster, find_leader, stop, wait_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_only_lost_if_every_coordinator_confirms_it() {
    let (mut nodes, files, elsewhere) = (cluster(3).await, workspace(), TempDir::new().unwrap());
    let store = LocalStore::open(elsewhere.path(), 0).unwrap();
    let snapshot = save(files.path(), &store, None, &Options::default()).unwrap().id;
    let leader = find_leader(&nodes).await;
    let follower = (leader + 1) % nodes.len();
    nodes[follower].stop().await;
    let mut agent = TestAgent::dial(&nodes[leader].url, hello("a1", "LIFE1")).await.unwrap();
    run_with(&nodes[leader], &mut agent, vec![artifact("app", &snapshot, 100)]).await;

    let error = nodes[leader].handle().check_all_files().await.unwrap_err();
    assert!(error.code().starts_with("unavailable/"), "{error}");
    assert_eq!(list(&nodes[leader], "").await[0]["lost"], false);

    nodes[follower].restart().await;
    let wait_for_mark = async |is_lost: bool| {
        let is_marked = async || {
            nodes[leader].handle().check_all_files().await.ok()?;
            (list(&nodes[leader], "").await[0]["lost"] == is_lost).then_some(())
        };
        wait_until("the mark of the artifact", is_marked).await;
    };
    wait_for_mark(true).await;
    assert_eq!(save_snapshot(&nodes[leader], files.path()).await, snapshot);
    wait_for_mark(false).await;
    stop(&mut nodes).await;
}
