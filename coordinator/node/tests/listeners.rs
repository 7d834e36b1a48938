//! Tests of the EventListeners of Tekton Triggers, from a request to its runs.

use serde_json::{Value, json};
use tenon_proto::agent::v1::coordinator_message::Message;
use tokio::task::JoinSet;

use crate::repositories::with_key;
use crate::support::agent::{TestAgent, hello};
use crate::support::forge::{SECRET, push, request};
use crate::support::http::{Response, ask};
use crate::support::{TestNode, cluster_with, find_leader, stop, text, wait_until};

const LISTENER: &str = "/v1/listeners/ci/hooks";

/// Returns a run whose step gets the Secret `deploy`, and has the branch as a param.
fn template() -> Value {
    let variable = json!({"secretKeyRef": {"name": "deploy", "key": "token", "optional": true}});
    let env = json!([{"name": "TOKEN", "valueFrom": variable}]);
    let step = json!({"name": "say", "image": "busybox", "env": env});
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"generateName": "build-"},
        "spec": {
            "params": [{"name": "branch", "value": "$(tt.params.branch)"}],
            "taskSpec": {"params": [{"name": "branch"}], "steps": [step]},
        },
    });
    json!({"params": [{"name": "branch", "default": "none"}], "resourcetemplates": [run]})
}

/// Returns a trigger for GitLab's events of one type.
fn signed_trigger(name: &str, event: &str) -> Value {
    let params = json!([
        {"name": "secretRef", "value": {"secretName": "webhook", "secretKey": "token"}},
        {"name": "eventTypes", "value": [event]},
    ]);
    let mut trigger = plain_trigger(name);
    trigger["interceptors"] = json!([{"ref": {"name": "gitlab"}, "params": params}]);
    trigger
}

fn plain_trigger(name: &str) -> Value {
    let bindings = json!([{"name": "branch", "value": "$(body.ref)"}]);
    json!({"name": name, "bindings": bindings, "template": {"ref": "build"}})
}

async fn create(node: &TestNode, kind: &str, name: &str, spec: Value) {
    let plural = format!("{}s", kind.to_lowercase());
    let path = format!("/apis/triggers.tekton.dev/v1beta1/namespaces/ci/{plural}");
    let object = json!({
        "apiVersion": "triggers.tekton.dev/v1beta1", "kind": kind, "metadata": {"name": name},
        "spec": spec,
    });
    let created = node.post(&path, object).await;
    assert_eq!(created.status, 201, "{created:?}");
}

async fn set_secret(node: &TestNode, name: &str, value: &str) {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
        "stringData": {"token": value},
    });
    assert_eq!(node.post("/api/v1/namespaces/ci/secrets", secret).await.status, 201);
}

/// Starts a cluster whose listener has these triggers.
async fn start(size: usize, triggers: Value) -> Vec<TestNode> {
    let nodes = cluster_with(size, with_key).await;
    set_secret(&nodes[0], "webhook", SECRET).await;
    set_secret(&nodes[0], "deploy", "deploy-token").await;
    create(&nodes[0], "TriggerTemplate", "build", template()).await;
    create(&nodes[0], "EventListener", "hooks", json!({"triggers": triggers})).await;
    nodes
}

fn process_deliveries(nodes: &[TestNode]) -> JoinSet<()> {
    nodes.iter().map(|node| node.git().process_listener_deliveries()).collect()
}

async fn send(node: &TestNode, token: &str, id: &str, (kind, body): &(&str, Value)) -> Response {
    let headers =
        format!("x-gitlab-event: {kind}\r\nx-gitlab-token: {token}\r\nidempotency-key: {id}\r\n");
    ask(&node.url, "POST", LISTENER, &headers, &body.to_string()).await
}

/// Waits until the delivery of a response is processed, and returns the results of its triggers.
async fn results_of(node: &TestNode, response: &Response) -> Value {
    assert_eq!(response.status, 202, "{response:?}");
    let id = response.json()["eventID"].take();
    wait_until("a processed delivery", async || {
        let all = node.get(&format!("{LISTENER}/deliveries")).await.json();
        let found = all["deliveries"].as_array()?.iter().find(|delivery| delivery["id"] == id)?;
        (found["state"] == "done").then(|| found["runs"].clone())
    })
    .await
}

async fn list_runs(node: &TestNode) -> Vec<Value> {
    node.get("/v1/runs?pageSize=100").await.json()["runs"].as_array().cloned().unwrap_or_default()
}

async fn get_run(node: &TestNode, result: &Value) -> Value {
    node.get(&format!("/v1/runs/{}", text(&result["run"]))).await.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_push_starts_its_run_once_and_shows_why_other_triggers_did_not_match() {
    let triggers = [signed_trigger("push", "Push Hook"), signed_trigger("tag", "Tag Push Hook")];
    let mut nodes = start(1, json!(triggers)).await;
    let (node, _duty) = (&nodes[0], process_deliveries(&nodes));
    let hostile = "main\u{7f}\", \"serviceAccountName\": \"admin";
    let event = push(hostile, "c0", "c1");

    let refused = send(node, "wrong", "first", &event).await;
    assert_eq!(refused.fault(), (401, "unauthenticated/listener".to_owned()));
    let accepted = send(node, SECRET, "first", &event).await;
    let results = results_of(node, &accepted).await;
    assert!(text(&results[1]["message"]).contains("Push Hook"), "{results}");
    let run = get_run(node, &results[0]).await;
    assert_eq!(run["origin"]["kind"], "listener");
    assert_eq!(run["origin"]["name"], "hooks");
    assert_eq!(run["repository"], "", "a payload proves no repository");
    let path = format!("/apis/tekton.dev/v1/namespaces/ci/taskruns/{}", text(&run["name"]));
    let spec = node.get(&path).await.json()["spec"].take();
    assert_eq!(spec["params"][0]["value"], hostile);
    assert_ne!(spec["serviceAccountName"], "admin");

    let duplicate = send(node, SECRET, "first", &event).await;
    assert_eq!(results_of(node, &duplicate).await, results);
    assert_eq!(list_runs(node).await.len(), 1);

    let id = text(&accepted.json()["eventID"]);
    let repeat = format!("{LISTENER}/deliveries/{}/repeat", &id[..8]);
    assert_eq!(node.post(&repeat, Value::Null).await.status, 200);
    assert_ne!(results_of(node, &accepted).await[0]["run"], results[0]["run"]);
    assert_eq!(list_runs(node).await.len(), 2);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_starts_the_stored_deliveries_and_repeats_none() {
    let mut nodes = start(3, json!([signed_trigger("push", "Push Hook")])).await;
    let leader = find_leader(&nodes).await;
    nodes.swap(0, leader);
    let mut accepted = Vec::new();
    for number in 0..20 {
        let event = push("refs/heads/main", "c0", "c1");
        accepted.push(send(&nodes[number % 3], SECRET, &number.to_string(), &event).await);
    }
    let _duty = process_deliveries(&nodes);
    results_of(&nodes[1], &accepted[0]).await;
    nodes[0].stop().await;
    find_leader(&nodes[1..]).await;
    for response in &accepted {
        assert_ne!(results_of(&nodes[1], response).await[0]["run"], "");
    }
    assert_eq!(list_runs(&nodes[1]).await.len(), 20);
    stop(&mut nodes[1..]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_needs_the_permission_of_an_operator_and_gets_no_secrets() {
    let mut nodes = start(1, json!([signed_trigger("review", "Merge Request Hook")])).await;
    let (node, _duty) = (&nodes[0], process_deliveries(&nodes));
    let mut agent = TestAgent::dial(&node.url, hello("a", "x")).await.unwrap();
    let mut next_run_has_secret = async || loop {
        let Message::Start(start) = agent.hear().await.unwrap() else { continue };
        agent.succeed(&start.attempt.unwrap()).await;
        return start.secrets_json.concat().contains("deploy");
    };
    let propose = async |id: &str, is_fork| {
        let (kind, mut body) = request("c1", 7, "open", is_fork);
        body["object_kind"] = json!("merge_request");
        results_of(node, &send(node, SECRET, id, &(kind, body)).await).await[0].take()
    };

    let own = get_run(node, &propose("own", false).await).await;
    assert_eq!((&own["pullRequest"], &own["mainBranch"]), (&json!(7), &json!(false)));
    assert!(next_run_has_secret().await);

    let refused = propose("refused", true).await;
    assert_eq!(refused["run"], "");
    assert!(text(&refused["message"]).ends_with("listeners allow hooks -n ci --forks"));

    let allowed = node.post(&format!("{LISTENER}/permissions"), json!({"forks": true})).await;
    assert_eq!(allowed.json()["allowsForks"], true, "{allowed:?}");
    let fork = get_run(node, &propose("allowed", true).await).await;
    assert_eq!(fork["origin"]["fromFork"], true);
    assert!(!next_run_has_secret().await);

    node.wait_for_run_status(&text(&fork["id"]), "succeeded").await;
    let rerun = node.post(&format!("/v1/runs/{}/rerun", text(&fork["id"])), json!({})).await;
    assert_eq!(rerun.status, 201, "{rerun:?}");
    assert!(!next_run_has_secret().await);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_gives_a_secret_to_the_forks_of_one_trigger() {
    let triggers =
        [signed_trigger("review", "Merge Request Hook"), signed_trigger("preview", "Note Hook")];
    let mut nodes = start(1, json!(triggers)).await;
    let (node, _duty) = (&nodes[0], process_deliveries(&nodes));
    let mut agent = TestAgent::dial(&node.url, hello("a", "x")).await.unwrap();
    let mut next_run_has_secret = async || loop {
        let Message::Start(start) = agent.hear().await.unwrap() else { continue };
        agent.succeed(&start.attempt.unwrap()).await;
        return start.secrets_json.concat().contains("deploy");
    };
    let permit = async |change: Value| node.post(&format!("{LISTENER}/permissions"), change).await;
    let start_fork = async |kind: &'static str, trigger: usize| {
        let (_, mut body) = request("c1", 7, "open", true);
        body["object_kind"] = json!("merge_request");
        let results = results_of(node, &send(node, SECRET, kind, &(kind, body)).await).await;
        text(&results[trigger]["run"])
    };
    let rerun = async |run: &str| {
        node.wait_for_run_status(run, "succeeded").await;
        assert_eq!(node.post(&format!("/v1/runs/{run}/rerun"), json!({})).await.status, 201);
    };

    for invalid in ["previews:deploy", "preview:", "*"] {
        assert_eq!(permit(json!({"addForkSecrets": [invalid]})).await.status, 400, "{invalid}");
    }
    let allowed = permit(json!({"forks": true, "addForkSecrets": ["preview:deploy"]})).await;
    assert_eq!(allowed.json()["forkSecrets"], json!(["preview:deploy"]));
    let review = start_fork("Merge Request Hook", 0).await;
    assert!(!next_run_has_secret().await);
    rerun(&review).await;
    assert!(!next_run_has_secret().await, "a rerun gets no Secret of another trigger");
    let preview = start_fork("Note Hook", 1).await;
    assert!(next_run_has_secret().await);
    rerun(&preview).await;
    assert!(next_run_has_secret().await);

    assert_eq!(permit(json!({"addForkSecrets": ["deploy"]})).await.status, 200);
    assert_eq!(permit(json!({"removeForkSecrets": ["preview:deploy"]})).await.status, 400);
    let moved = json!({"removeForkSecrets": ["deploy"], "addForkSecrets": ["review:deploy"]});
    assert_eq!(permit(moved).await.json()["forkSecrets"], json!(["review:deploy"]));
    rerun(&preview).await;
    assert!(!next_run_has_secret().await);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_cannot_start_is_a_failed_run_and_starts_after_a_fix() {
    let mut trigger = signed_trigger("push", "Push Hook");
    trigger["template"]["ref"] = json!("broken");
    let mut nodes = start(1, json!([trigger])).await;
    let mut broken = template();
    broken["resourcetemplates"][0]["spec"]["timeout"] = json!("soon");
    create(&nodes[0], "TriggerTemplate", "broken", broken).await;
    let (node, _duty) = (&nodes[0], process_deliveries(&nodes));
    let event = push("refs/heads/main", "c0", "c1");
    let failed = results_of(node, &send(node, SECRET, "first", &event).await).await[0].take();
    assert!(failed["failed"] == true && text(&failed["message"]).contains("soon"), "{failed}");
    assert_eq!(get_run(node, &failed).await["status"], "failed");

    let path = "/apis/triggers.tekton.dev/v1beta1/namespaces/ci/triggertemplates/broken";
    assert_eq!(node.ask("DELETE", path, &Value::Null).await.status, 200);
    create(node, "TriggerTemplate", "broken", template()).await;
    let fixed = results_of(node, &send(node, SECRET, "first", &event).await).await[0].take();
    assert!(fixed["failed"] == false && fixed["run"] != failed["run"], "{fixed}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_stays_in_the_namespace_of_its_listener_unless_an_operator_allows_more() {
    let mut trigger = plain_trigger("anywhere");
    trigger["template"] = json!({"spec": template()});
    trigger["template"]["spec"]["resourcetemplates"][0]["metadata"]["namespace"] =
        json!("$(tt.params.branch)");
    let mut nodes = start(1, json!([trigger])).await;
    let (node, _duty) = (&nodes[0], process_deliveries(&nodes));
    let post = async || results_of(node, &node.post(LISTENER, json!({"ref": "prod"})).await).await;
    assert_eq!(post().await[0]["failed"], true);
    assert!(list_runs(node).await.is_empty());

    node.post(&format!("{LISTENER}/permissions"), json!({"otherNamespaces": true})).await;
    let run = get_run(node, &post().await[0]).await;
    assert_eq!((&run["namespace"], &run["origin"]["name"]), (&json!("prod"), &json!("ci/hooks")));

    let object = "/apis/triggers.tekton.dev/v1beta1/namespaces/ci/eventlisteners/hooks";
    let spec = node.get(object).await.json()["spec"].take();
    assert_eq!(node.ask("DELETE", object, &Value::Null).await.status, 200);
    create(node, "EventListener", "hooks", spec).await;
    assert_eq!(post().await[0]["failed"], true, "a new listener has no permissions");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_lets_the_runs_of_a_listener_use_the_tasks_of_another_namespace() {
    let params =
        json!([{"name": "namespace", "value": "shared"}, {"name": "name", "value": "lint"}]);
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"generateName": "lint-"},
        "spec": {"taskRef": {"resolver": "cluster", "params": params}},
    });
    let mut nodes = start(1, json!([{"template": {"spec": {"resourcetemplates": [run]}}}])).await;
    let (node, _duty) = (&nodes[0], process_deliveries(&nodes));
    let task = json!({
        "apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "lint"},
        "spec": {"steps": [{"image": "busybox"}]},
    });
    assert_eq!(node.post("/apis/tekton.dev/v1/namespaces/shared/tasks", task).await.status, 201);
    let start_run = async || {
        get_run(node, &results_of(node, &node.post(LISTENER, json!({})).await).await[0]).await
    };
    let refused = start_run().await;
    assert!(text(&refused["message"]).contains("--tasks-from"), "{refused}");

    node.post(&format!("{LISTENER}/permissions"), json!({"addTaskNamespaces": ["shared"]})).await;
    let run = start_run().await;
    assert_ne!(run["status"], "failed", "{run}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_waits_for_the_quota_and_is_not_overtaken() {
    let mut nodes = start(1, json!([plain_trigger("deploy")])).await;
    let (node, _duty) = (&nodes[0], process_deliveries(&nodes));
    let quota =
        json!({"namespace": "ci", "name": "small", "hard": {"count/pipelineruns.tekton.dev": "1"}});
    let set = node.post("/v1/quotas", quota).await;
    assert_eq!(set.status, 200, "{set:?}");
    let post = async || node.post(LISTENER, json!({"ref": "main"})).await;
    let active = results_of(node, &post().await).await[0]["run"].take();
    let older = post().await;
    wait_until("a waiting delivery", async || {
        let all = node.get(&format!("{LISTENER}/deliveries")).await.json();
        text(&all["deliveries"][0]["message"]).contains("quota").then_some(())
    })
    .await;

    node.post(&format!("/v1/runs/{}/cancel", text(&active)), json!({})).await;
    node.wait_for_run_status(&text(&active), "cancelled").await;
    post().await;
    assert_ne!(results_of(node, &older).await[0]["run"], "");
    assert_eq!(list_runs(node).await.len(), 2, "the newer delivery waits now");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_posts_its_body_to_a_listener() {
    let mut nodes = start(1, json!([plain_trigger("nightly")])).await;
    let (node, _duty) = (&nodes[0], process_deliveries(&nodes));
    let add = async |listener: &str, body: &str| {
        let schedule =
            json!({"cron": "0 3 * * *", "namespace": "ci", "listener": listener, "body": body});
        node.post("/v1/schedules", schedule).await
    };
    assert_eq!(add("other", "{}").await.fault(), (404, "not-found/listener".to_owned()));
    assert_eq!(add("hooks", "ref=main").await.fault(), (400, "invalid/webhook".to_owned()));
    assert_eq!(add("hooks", r#"{"ref": "release"}"#).await.json()["listener"], "hooks");

    let start = async || node.post("/v1/schedules/ci/hooks/start", Value::Null).await;
    let run = start().await.json();
    let path = format!("/apis/tekton.dev/v1/namespaces/ci/taskruns/{}", text(&run["name"]));
    assert_eq!(node.get(&path).await.json()["spec"]["params"][0]["value"], "release");
    assert_eq!(start().await.fault().1, "conflict/run-active", "runs do not overlap by default");
    stop(&mut nodes).await;
}
