//! Tests of schedules that the leader starts.

use std::time::UNIX_EPOCH;

use tenon_replica::command::LARGEST_OBJECT;
use tenon_schedule::{Overlap, Schedule};
use tenon_service::object_keys::schedule_key;
use tokio::task::JoinSet;

use super::cluster::MemoryCluster;
use super::wait_until;

const HOUR_MS: i64 = 3_600_000;
const TASK_RUN: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {generateName: hello-}\nspec:\n  \
    taskSpec: {steps: [{name: say, image: busybox, script: echo}]}\n";

#[tokio::test(flavor = "multi_thread")]
async fn schedules_that_were_changed_together_start_independently() {
    let cluster = MemoryCluster::new();
    let an_hour_ago = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - HOUR_MS;
    let write = async |name: &str, paused: bool| {
        let schedule = Schedule {
            name: name.to_owned(),
            namespace: "default".to_owned(),
            cron: "* * * * *".to_owned(),
            files: vec![("run.yaml".to_owned(), TASK_RUN.to_owned())],
            overlap: Overlap::Skip,
            catches_up: true,
            created_ms: an_hour_ago,
            paused,
            ..Schedule::default()
        };
        cluster.store(schedule_key("default", name), &schedule).await
    };
    // Changes that are proposed together usually become one log entry, and then have the same
    // version.
    wait_until("changes in one entry", async || {
        let versions =
            tokio::join!(write("a-paused", true), write("due", false), write("z-paused", true));
        (versions.0 == versions.1 && versions.1 == versions.2).then_some(())
    })
    .await;
    let _duty: JoinSet<()> = [cluster.git().start_scheduled_runs()].into_iter().collect();
    wait_until("a run", async || cluster.runs("default").pop()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_that_cannot_be_updated_does_not_block_the_others() {
    let cluster = MemoryCluster::new();
    // An earlier release has stored a schedule that leaves no room for the ID of its run.
    for namespace in ["a", "b"] {
        let mut schedule = Schedule {
            name: "nightly".to_owned(),
            namespace: namespace.to_owned(),
            cron: "* * * * *".to_owned(),
            files: vec![("run.yaml".to_owned(), TASK_RUN.to_owned())],
            origin: "x".to_owned(),
            catches_up: true,
            created_ms: UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - HOUR_MS,
            ..Schedule::default()
        };
        if namespace == "a" {
            let room = LARGEST_OBJECT - serde_json::to_vec(&schedule).unwrap().len();
            schedule.origin += &"x".repeat(room);
        }
        cluster.store(schedule_key(namespace, "nightly"), &schedule).await;
    }
    let _duty: JoinSet<()> = [cluster.git().start_scheduled_runs()].into_iter().collect();
    wait_until("a run in the second namespace", async || cluster.runs("b").pop()).await;
}
