//! The labels, annotations and params of a run have no effect on the runs of other origins.

use serde_json::{Value, json};
use tenon_engine::RunId;

use super::origins::{SPEC, Team, build, next_start};
use crate::repositories::{KEY, outcome, started};
use crate::support::agent::{TestAgent, hello};
use crate::support::forge::{comment, request, tell};
use crate::support::http::ask;
use crate::support::{text, wait_until};

const RESULTS: &str = "/apis/results.tekton.dev/v1alpha2/parents/default/results";

/// Sends the event of a comment, and returns the run of `build` if the comment has started one.
async fn send_comment(team: &Team, id: &str, event: (&str, Value)) -> Option<String> {
    tell(&team.node().url, "app", id, &event).await;
    started(&outcome(team.node(), "app", id).await).remove("build")
}

/// Returns the event for a comment on a commit of the main branch.
fn commit_comment(commit: &Value, note: &str) -> (&'static str, Value) {
    let body = json!({
        "user": {"username": "ann", "id": 5}, "commit": {"id": commit},
        "project": {"web_url": "https://git.test/team/app", "default_branch": "main"},
        "object_attributes": {"note": note},
    });
    ("Note Hook", body)
}

async fn cancel(team: &Team, run: &str) -> Value {
    team.node().post(&format!("/v1/runs/{run}/cancel"), json!({})).await;
    team.node().wait_for_run_status(run, "cancelled").await
}

async fn rerun_successfully(team: &Team, run: &str) {
    let rerun = team.node().post(&format!("/v1/runs/{run}/rerun"), json!({})).await.json();
    team.node().wait_for_run_status(&text(&rerun["run"]["id"]), "succeeded").await;
}

/// Repeats the delivery that has started a run, and returns the new run after its success.
async fn repeat_delivery(team: &Team, run: &str) -> Value {
    let delivery = text(&team.get(run).await["labels"]["tenon.dev/delivery"]);
    team.node().post(&format!("/v1/deliveries/{delivery}/repeat"), json!({})).await;
    let new = started(&outcome(team.node(), "app", &delivery).await).remove("build").unwrap();
    team.node().wait_for_run_status(&new, "succeeded").await;
    team.get(&new).await
}

#[tokio::test(flavor = "multi_thread")]
async fn retest_only_skips_a_pipeline_whose_commit_status_shows_a_success() {
    let mut team = Team::start().await;
    let file = build("tenon.dev/delivery: forged", "");
    let (pushed, proposed) = (team.push("main", &file).await, team.propose(&file).await);
    let main_commit = cancel(&team, &pushed).await["commit"].take();
    let proposed_commit = text(&cancel(&team, &proposed).await["commit"]);
    team.start_agent().await;

    let by_hand =
        text(&team.node().post("/v1/repositories/app/runs", json!({})).await.json()["id"]);
    team.node().wait_for_run_status(&by_hand, "succeeded").await;
    rerun_successfully(&team, &by_hand).await;
    let retest = || commit_comment(&main_commit, "/retest");
    let repeated = send_comment(&team, "first", retest()).await.expect("a new run");
    team.node().wait_for_run_status(&repeated, "succeeded").await;
    assert_eq!(send_comment(&team, "second", retest()).await, None);

    rerun_successfully(&team, &proposed).await;
    let retest = comment(&proposed_commit, 7, "/retest", 5);
    assert_eq!(send_comment(&team, "third", retest).await, None);
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retest_repeats_a_pipeline_whose_success_a_rerun_has_replaced() {
    let team = Team::start().await;
    let mut agent = TestAgent::dial(&team.node().url, hello("a", "x")).await.unwrap();
    let group = build("tenon.dev/concurrency-key: one", "");
    let proposed = team.propose(&group).await;
    let attempt = next_start(&mut agent).await.attempt.unwrap();
    agent.succeed(&attempt).await;
    let commit = text(&team.node().wait_for_run_status(&proposed, "succeeded").await["commit"]);

    // The run of main occupies the group, so that the rerun is cancelled before it starts.
    team.push("main", &group).await;
    let rerun = team.node().post(&format!("/v1/runs/{proposed}/rerun"), json!({})).await.json();
    cancel(&team, &text(&rerun["run"]["id"])).await;
    assert!(send_comment(&team, "retest", comment(&commit, 7, "/retest", 5)).await.is_some());
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_request_cannot_take_the_name_of_a_run_of_the_main_branch() {
    let team = Team::start().await;
    let main = team.push("main", &build("", "")).await;
    let name = text(&team.get(&main).await["name"]);
    let file = build("", "").replace("name: build", &format!("name: {name}\n  generateName: x-"));
    let commit = team.commit("topic", &file);
    tell(&team.node().url, "app", "open", &request(&commit, 7, "open", false)).await;
    let proposed = started(&outcome(team.node(), "app", "open").await).remove(&name).unwrap();
    assert!(text(&team.get(&proposed).await["name"]).starts_with("x-"));
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manual_run_does_not_keep_the_label_of_the_main_branch() {
    let team = Team::start().await;
    let manual = team.submit(&build("tenon.dev/main-branch: 'true'", "")).await;
    assert_eq!(manual["run"]["labels"]["tenon.dev/main-branch"], "false", "{manual:#}");
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn patches_do_not_change_the_list_of_main_branch_runs() {
    let team = Team::start().await;
    let main = team.push("main", &build("", "")).await;
    let manual = text(&team.submit(&build("", "")).await["run"]["id"]);
    for (run, value) in [(&main, None), (&manual, Some("true"))] {
        let name = text(&team.get(run).await["name"]);
        let path = format!("/apis/tekton.dev/v1/namespaces/default/pipelineruns/{name}");
        let patch = json!({"metadata": {"labels": {"tenon.dev/main-branch": value}}}).to_string();
        let header = "content-type: application/merge-patch+json\r\n";
        assert_eq!(ask(&team.node().url, "PATCH", &path, header, &patch).await.status, 200);
    }
    let list = team.node().get("/v1/runs?labels=tenon.dev/main-branch%3Dtrue").await.json();
    let ids: Vec<_> = list["runs"].as_array().unwrap().iter().map(|run| text(&run["id"])).collect();
    assert_eq!(ids, [main.as_str()]);
    let path = "/apis/tekton.dev/v1/pipelineruns?labelSelector=tenon.dev/main-branch%3Dtrue";
    let list = team.node().get(path).await.json();
    let names: Vec<_> =
        list["items"].as_array().unwrap().iter().map(|run| &run["metadata"]["name"]).collect();
    assert_eq!(names, [&team.get(&main).await["name"]]);
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_cannot_label_its_runs_as_those_of_the_main_branch() {
    let team = Team::start().await;
    let manifest = "
{apiVersion: tekton.dev/v1, kind: PipelineRun, metadata: {name: manual}, spec: {pipelineRef: {name: p}}}
---
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: p, labels: {tenon.dev/main-branch: 'true'}}
spec: {tasks: [{name: t, taskSpec: {steps: [{image: busybox, script: 'true'}]}}]}";
    let refusal = team.submit(manifest).await;
    assert_eq!(refusal["details"][0]["code"], "annotation/misplaced", "{refusal:#}");
    team.stop().await;
}

/// Submits a manual run that asks for a result of Tekton Results.
async fn submit_into_result(team: &Team, result: &str) -> String {
    let manifest = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  generateName: mine-\n  \
         annotations: {{results.tekton.dev/result: default/results/{result}}}\n{SPEC}"
    );
    text(&team.submit(&manifest).await["run"]["id"])
}

async fn uid_of(team: &Team, run: &str) -> String {
    let name = text(&team.get(run).await["name"]);
    run.parse::<RunId>().unwrap().object_uid("PipelineRun", &name)
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_requests_and_manual_runs_cannot_join_a_result_of_the_main_branch() {
    let team = Team::start().await;
    let file = build("", "results.tekton.dev/result: default/results/release");
    let (proposed, early) = (team.propose(&file).await, submit_into_result(&team, "release").await);
    let main = team.push("main", &file).await;
    let main_uid = uid_of(&team, &main).await;
    let late = submit_into_result(&team, &main_uid).await;

    let list = team.node().get(RESULTS).await.json();
    let summaries = list["results"].as_array().unwrap().iter();
    let mut records: Vec<_> = summaries.map(|it| text(&it["summary"]["record"])).collect();
    // The test uses the commit as the ID of the delivery.
    let delivery = text(&team.get(&proposed).await["commit"]);
    let [of_request, early, late] =
        [uid_of(&team, &proposed).await, uid_of(&team, &early).await, uid_of(&team, &late).await];
    let mut expected =
        [("release", &main_uid), (&delivery, &of_request), (&early, &early), (&late, &late)]
            .map(|(result, uid)| format!("default/results/{result}/records/{uid}"));
    records.sort();
    expected.sort();
    assert_eq!(records, expected);

    let path = format!("{RESULTS}/release/records?filter=data_type==PIPELINE_RUN");
    let joined = team.node().get(&path).await.json();
    let [only] = &joined["records"].as_array().unwrap()[..] else { panic!("{joined}") };
    assert_eq!(only["uid"], main_uid);
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_with_the_params_of_a_comment_does_not_displace_a_run_of_the_main_branch() {
    let mut team = Team::start().await;
    team.change_repository(json!({"params": [{"name": "level", "value": "1"}]})).await;
    team.start_agent().await;
    let file = build("", &format!("{KEY}/max-keep-runs: '2'"));
    let oldest = team.push("main", &file).await;
    team.node().wait_for_run_status(&oldest, "succeeded").await;
    let kept = team.push("main", &file).await;
    let commit = team.node().wait_for_run_status(&kept, "succeeded").await["commit"].take();
    let with_params = send_comment(&team, "params", commit_comment(&commit, "/test build level=2"));
    team.node().wait_for_run_status(&with_params.await.unwrap(), "succeeded").await;
    team.push("main", &file).await;

    // Newer runs are deleted before older ones.
    let path = format!("/v1/runs/{oldest}");
    wait_until("the deletion", async || (team.node().get(&path).await.status == 404).then_some(()))
        .await;
    assert_eq!(team.get(&kept).await["status"], "succeeded");
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rerun_of_an_older_commit_does_not_apply_its_limit_of_kept_runs() {
    let mut team = Team::start().await;
    team.start_agent().await;
    let mut runs = Vec::new();
    for keep in [1, 50, 50] {
        let run = team.push("main", &build("", &format!("{KEY}/max-keep-runs: '{keep}'"))).await;
        team.node().wait_for_run_status(&run, "succeeded").await;
        runs.push(run);
    }
    rerun_successfully(&team, &runs[0]).await;
    assert_eq!(repeat_delivery(&team, &runs[0]).await["origin"]["outdated"], true);
    assert_ne!(repeat_delivery(&team, &runs[2]).await["origin"]["outdated"], true);

    // The deletion for this later branch shows that the end of the rerun was processed.
    let file = build("", &format!("{KEY}/max-keep-runs: '1'"));
    let deleted = team.push("other", &file).await;
    team.node().wait_for_run_status(&deleted, "succeeded").await;
    team.push("other", &file).await;
    let path = format!("/v1/runs/{deleted}");
    wait_until("the deletion", async || (team.node().get(&path).await.status == 404).then_some(()))
        .await;
    for run in &runs {
        assert_eq!(team.get(run).await["status"], "succeeded");
    }
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_runs_do_not_displace_the_latest_result() {
    let team = Team::start().await;
    let mut agent = TestAgent::dial(&team.node().url, hello("a", "x")).await.unwrap();
    let file = build("", &format!("{KEY}/max-keep-runs: '1'"));
    let succeeded = team.push("main", &file).await;
    let attempt = next_start(&mut agent).await.attempt.unwrap();
    agent.succeed(&attempt).await;
    team.node().wait_for_run_status(&succeeded, "succeeded").await;

    let pending =
        file.replace("spec: {pipelineSpec", "spec: {status: PipelineRunPending, pipelineSpec");
    let first = team.push("main", &pending).await;
    cancel(&team, &first).await;
    cancel(&team, &team.push("main", &pending).await).await;
    let path = format!("/v1/runs/{first}");
    wait_until("the deletion", async || (team.node().get(&path).await.status == 404).then_some(()))
        .await;
    assert_eq!(team.get(&succeeded).await["status"], "succeeded");
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_reruns_do_not_displace_the_cancelled_run_of_a_push() {
    let team = Team::start().await;
    let mut runs = vec![team.push("main", &build("", &format!("{KEY}/max-keep-runs: '1'"))).await];
    for earlier in 0..2 {
        cancel(&team, &runs[earlier]).await;
        let rerun = team.node().post(&format!("/v1/runs/{}/rerun", runs[earlier]), json!({})).await;
        runs.push(text(&rerun.json()["run"]["id"]));
    }
    cancel(&team, &runs[2]).await;
    let path = format!("/v1/runs/{}", runs[1]);
    wait_until("the deletion", async || (team.node().get(&path).await.status == 404).then_some(()))
        .await;
    assert_eq!(team.get(&runs[0]).await["status"], "cancelled");
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reruns_only_displace_each_other() {
    let mut team = Team::start().await;
    team.start_agent().await;
    let pushed = team.push("main", &build("", &format!("{KEY}/max-keep-runs: '1'"))).await;
    team.node().wait_for_run_status(&pushed, "succeeded").await;
    let first = team.node().post(&format!("/v1/runs/{pushed}/rerun"), json!({})).await.json();
    let first = text(&first["run"]["id"]);
    team.node().wait_for_run_status(&first, "succeeded").await;
    rerun_successfully(&team, &first).await;

    let path = format!("/v1/runs/{first}");
    wait_until("the deletion", async || (team.node().get(&path).await.status == 404).then_some(()))
        .await;
    assert_eq!(team.get(&pushed).await["status"], "succeeded");
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_text_of_a_comment_needs_write_permission_and_turns_no_commit_red() {
    let mut team = Team::start().await;
    team.change_repository(json!({"params": [{"name": "level", "value": "1"}]})).await;
    team.commit_owners("approvers: [user-7]");
    team.start_agent().await;
    let file = build("", "note: '{{ body.project.web_url }}'")
        .replace("image: a", "image: a, script: 'echo {{ level }}'");
    let (pushed, proposed) = (team.push("main", &file).await, team.propose(&file).await);
    let main = team.get(&pushed).await["commit"].take();
    let topic = text(&team.get(&proposed).await["commit"]);
    let of_reader = |note: &str| {
        let mut on_commit = commit_comment(&main, note);
        on_commit.1["user"] = json!({"username": "user-7", "id": 7});
        [("commit", on_commit), ("request", comment(&topic, 7, note, 7))]
    };

    for (id, event) in of_reader("/test build level=2") {
        assert_eq!(send_comment(&team, id, event).await, None);
        let delivery = outcome(team.node(), "app", id).await.to_string();
        assert!(delivery.contains("requires write permission"), "{delivery}");
    }
    let invalid = commit_comment(&main, "/test build level=a;b");
    assert_eq!(send_comment(&team, "invalid", invalid).await, None);

    for (id, event) in of_reader("The network was down.\n/test build") {
        let run = send_comment(&team, &format!("plain-{id}"), event).await.unwrap();
        let rerun = json!({"run": {"id": run}});
        wait_until("the commit status", async || team.has_status_for(&rerun).then_some(())).await;
    }
    assert!(!team.has_failed_status());
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_a_branch_in_a_comment_on_a_pull_request_is_free_text() {
    let team = Team::start().await;
    team.commit_owners("approvers: [user-7]");
    let proposed = team.propose(&build("", "note: '{{ trigger_comment }}'")).await;
    let topic = text(&team.get(&proposed).await["commit"]);
    for (id, note, starts) in [("a", "/test build branch:x", false), ("b", "/test build", true)] {
        let run = send_comment(&team, id, comment(&topic, 7, note, 7)).await;
        assert_eq!(run.is_some(), starts, "{note}");
    }
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_labels_do_not_suppress_the_commit_status_of_a_run() {
    let team = Team::start().await;
    // Both long and short labels are needed to use up the room exactly.
    let labels = (0..1_000).map(|n| format!("a{n}: {}", "x".repeat(63)));
    let labels: Vec<_> = labels.chain((0..100).map(|n| format!("b{n}: x"))).collect();
    let run = team.propose(&build(&labels.join(", "), "")).await;
    cancel(&team, &run).await;
    let run = json!({"run": team.get(&run).await});
    assert!(run["run"]["labels"]["a999"].is_null());
    wait_until("the commit status", async || team.has_status_for(&run).then_some(())).await;
    team.stop().await;
}
