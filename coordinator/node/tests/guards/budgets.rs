//! Input that grows after parsing cannot stop a coordinator.

use futures_util::future::try_join_all;
use serde_json::json;
use tenon_engine::command::RunObject;
use tenon_forge::{Delivery, Event, EventKind};
use tenon_replica::command::{ChangeClaim, ClaimChange};
use tenon_replica::wall_clock::now;
use tenon_service::object_keys::delivery_key;
use tenon_service::{ObjectChange, stored};
use tenon_webclient::AllowedHosts;
use tokio::time::{Duration, Instant};

use crate::repositories::{
    ON_PUSH, ON_REQUEST, add, outcome, process_repositories, run, started, with_key,
};
use crate::support::forge::{Repository, TestForge, push, request, tell};
use crate::support::{cluster_with, prepare_run, stop, wait_until};

/// Returns a TaskRun whose script contains a param of 200 kB `uses` times.
fn repeating_run(uses: usize) -> String {
    let step = json!({"name": "s", "image": "busybox", "script": "$(params.a) ".repeat(uses)});
    let params = [json!({"name": "a", "value": "x".repeat(200_000)})];
    let spec = json!({"params": params, "taskSpec": {"steps": [step]}});
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "large"}, "spec": spec})
        .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_errors_about_a_request_stay_small() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let submit = async |name: String| {
        let run =
            "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {generateName: a}, spec: {}}";
        let text = format!("apiVersion: v1\nkind: List\nitems: [{}]", vec![run; 2_000].join(","));
        node.post("/v1/runs", json!({"files": [{"name": name, "text": text}]})).await
    };
    assert_eq!(submit("x".repeat(5_000)).await.fault(), (413, "too-large/manifest".to_owned()));
    let refused = submit("runs.yaml".to_owned()).await;
    // Each error names two fields.
    assert!(refused.text().contains("501 errors"), "{:.500}", refused.text());
    assert_eq!(refused.text().matches("runs.yaml").count(), tenon_fault::MAX_DETAILS);
    node.stop().await;
}

/// Starts the Pipeline `large` as three nested runs, and checks that the third is refused.
async fn assert_third_nested_run_is_refused(large: serde_json::Value) {
    let mut node = cluster_with(1, with_key).await.remove(0);
    node.handle().run_builtin_tasks(AllowedHosts::Only(Vec::new()));
    let object = |kind, spec| {
        let metadata = json!({"name": "p"});
        json!({"apiVersion": "tekton.dev/v1", "kind": kind, "metadata": metadata, "spec": spec})
    };
    let nested = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "name": "p"});
    let [a, b, c] = ["a", "b", "c"].map(|name| json!({"name": name, "taskRef": nested}));
    let parent = object("PipelineRun", json!({"pipelineSpec": {"tasks": [a, b], "finally": [c]}}));
    let text = format!("{}\n---\n{parent}", object("Pipeline", large));
    let run = node.post("/v1/runs", json!({"manifest": text})).await.json();
    let run = run["run"]["id"].as_str().unwrap();
    node.wait_for_run_status(run, "failed").await;

    let objects = node.get(&format!("/v1/runs/{run}/objects")).await;
    for message in ["the size limit of 64 MiB", "the limit of 2 nested runs"] {
        assert!(objects.text().contains(message), "{}", objects.text());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_two_oversized_nested_runs_the_others_are_not_prepared() {
    let step = json!({"image": "i", "script": "$(params.x)".repeat(7_000)});
    let params = [json!({"name": "x", "default": "x".repeat(10_000)})];
    let tasks = [json!({"name": "t", "taskSpec": {"steps": [step]}})];
    assert_third_nested_run_is_refused(json!({"params": params, "tasks": tasks})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_runs_that_become_oversized_after_their_start_count_too() {
    let wait = json!({"apiVersion": "tenon.dev/v1", "kind": "Wait", "spec": {"until": "1s"}});
    let step = json!({"image": "i", "script": "$(params.x)".repeat(7_000)});
    let task = json!({"params": [{"name": "x", "default": "x".repeat(10_000)}], "steps": [step]});
    let tasks = json!([
        {"name": "wait", "taskSpec": wait},
        {"name": "t", "runAfter": ["wait"], "taskSpec": task},
    ]);
    assert_third_nested_run_is_refused(json!({"tasks": tasks})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_nested_runs_than_a_namespace_can_start_at_once_all_succeed() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    node.handle().run_builtin_tasks(AllowedHosts::Only(Vec::new()));
    let never = json!([{"input": "a", "operator": "in", "values": ["b"]}]);
    let skipped = json!({"name": "t", "when": never, "taskSpec": {"steps": [{"image": "i"}]}});
    let spec = json!({"pipelineSpec": {"tasks": [skipped]}});
    let nested = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec});
    let tasks: Vec<_> =
        (0..40).map(|n| json!({"name": format!("t{n}"), "taskSpec": nested})).collect();
    let parent = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"name": "parent"},
        "spec": {"pipelineSpec": {"tasks": tasks}},
    });

    let started = node.post("/v1/runs", json!({"manifest": parent.to_string()})).await.json();

    let run = node.wait_for_run_status(started["run"]["id"].as_str().unwrap(), "succeeded").await;
    assert!(run["message"].as_str().unwrap().contains("Tasks Completed: 40"), "{run}");
    node.stop().await;
}

#[test]
fn many_objects_that_quote_one_large_name_cause_few_and_short_diagnostics() {
    let builtin = |name: &str, kind: &str, spec| json!({"name": name, "taskSpec": {"apiVersion": "tenon.dev/v1", "kind": kind, "spec": spec}});
    let object = |kind: &str, name: &str, spec| json!({"apiVersion": "tekton.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let mut tasks = vec![builtin(&"a".repeat(1_000), "Approval", json!({"deadline": "100h"}))];
    tasks
        .extend((0..300).map(|n| builtin(&format!("t{n}"), "Run", json!({"params": vec![1; 50]}))));
    let mut items = vec![object("Pipeline", "p", json!({"tasks": tasks}))];
    let run = |n| object("PipelineRun", &format!("r{n}"), json!({"pipelineRef": {"name": "p"}}));
    items.extend((0..500).map(run));
    let text = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string().into();

    let source = tenon_tekton::load::Source { name: "a.json".to_owned(), text };
    let found = tenon_intake::check(&[source], &Default::default()).diagnostics;
    assert!((1_000..1_300).contains(&found.len()), "{}", found.len());
    assert!(found.iter().all(|it| it.message.len() < 17_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_grows_too_much_is_refused_or_fails_alone() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let refused = node.post("/v1/runs", json!({"manifest": repeating_run(20_000)})).await;
    assert_eq!(refused.fault(), (413, "too-large/expansion".to_owned()));
    assert!(refused.text().contains("size limit of 64 MiB"), "{refused:?}");

    // A coordinator without this check can write the same run to the log.
    let mut prepared = prepare_run(&repeating_run(1), "default");
    let RunObject::TaskRun(task_run) = &mut prepared.submission.run else { panic!("no TaskRun") };
    task_run.spec.task_spec.as_mut().unwrap().steps[0].script = "$(params.a) ".repeat(20_000);
    let deadline = Instant::now() + Duration::from_secs(60);
    let id = node
        .handle()
        .submit_run(prepared, crate::support::manual_origin("default"), None, false, deadline)
        .await
        .unwrap()
        .run
        .id;
    node.stop().await;
    node.restart().await;
    assert_eq!(node.wait_for_run_status(&id, "failed").await["reason"], "LimitExceeded");
    node.submit().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_ends_after_two_runs_that_grow_too_much() {
    let step = json!({"name": "s", "image": "a", "script": "$(params.a)".repeat(1000)});
    let oversized = |number: usize| {
        let head = run(&format!("r{number}"), &ON_PUSH);
        let spec = json!({
            "params": [{"name": "a", "value": "x".repeat(100_000)}],
            "pipelineSpec": {"tasks": [{"name": "t", "taskSpec": {"steps": [&step]}}]},
        });
        format!("{}spec: {spec}\n", head.split_once("spec:").unwrap().0)
    };
    let files = (0..5).map(oversized).collect::<Vec<_>>().join("---\n");
    let repository = Repository::new(&[("README", "")]);
    let forge = TestForge::start().await;
    let mut nodes = cluster_with(1, with_key).await;
    let _duties = process_repositories(&nodes);
    add(&nodes[0], "app", &repository, &forge).await;
    let commit = repository.commit(&[(".tekton/runs.yaml", &files)]);

    tell(&nodes[0].url, "app", "one", &push("refs/heads/main", "", &commit)).await;

    let delivery = outcome(&nodes[0], "app", "one").await.to_string();
    assert!(
        delivery.contains("starts no further ones") && !delivery.contains("\"r2\""),
        "{delivery}"
    );
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expensive_condition_prevents_only_its_own_run() {
    let forge = TestForge::start().await;
    let doubling = format!("size([\"a\"]{}) == 0", ".map(x, x + x)".repeat(32));
    let repository = Repository::new(&[
        (".tekton/a.yaml", &run("doubling", &[("on-cel-expression", &doubling)])),
        (".tekton/b.yaml", &run("check", &ON_REQUEST)),
    ]);
    let mut nodes = cluster_with(1, with_key).await;
    let _duties = process_repositories(&nodes);
    add(&nodes[0], "app", &repository, &forge).await;
    repository.git(&["checkout", "--quiet", "-B", "topic", "main"]);
    let commit = repository.commit(&[("a", "changed")]);

    tell(&nodes[0].url, "app", "one", &request(&commit, 1, "open", false)).await;

    let delivery = outcome(&nodes[0], "app", "one").await;
    assert_eq!(started(&delivery).into_keys().collect::<Vec<_>>(), ["check"]);
    assert!(delivery.to_string().contains("limit of 16 MiB for a value"), "{delivery}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn annotations_and_aliases_count_for_a_delivery_even_if_their_runs_fail() {
    let task = |name: &str, description: &str| {
        format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: {name}}}\n\
             spec: {{description: {description}, steps: [{{name: s, image: a}}]}}\n"
        )
    };
    let large = "x".repeat(3 << 20);
    // With this file, 41 runs are 2 MiB below the limit before their annotations are read.
    let shared = task("shared", &large);
    let (long, aliases) = ("x".repeat(10_000), "*a,".repeat(300));
    let copies = format!("apiVersion: v1\nkind: Service\nspec: [&a {long}, {aliases}]\n");
    let repository =
        Repository::new(&[("ci/task.yaml", &task("t", &large)), ("ci/no-task.yaml", &large)]);
    let forge = TestForge::start().await;
    let mut nodes = cluster_with(1, with_key).await;
    let _duties = process_repositories(&nodes);
    add(&nodes[0], "app", &repository, &forge).await;
    let names: Vec<String> = (0..5).map(|number| format!(".tekton/{number}.yaml")).collect();
    for (file, contents) in [
        ("ci/task.yaml", vec![&shared]),
        ("ci/no-task.yaml", vec![&shared]),
        ("ci/none.yaml", vec![&copies; 5]),
    ] {
        let annotations = [ON_PUSH[0], ON_PUSH[1], ("task", file)];
        let runs: Vec<String> = (0..41).map(|it| run(&format!("r{it}"), &annotations)).collect();
        let runs = runs.join("---\n");
        let mut files: Vec<(&str, &str)> =
            names.iter().zip(contents).map(|(name, text)| (name.as_str(), text.as_str())).collect();
        files.push((".tekton/runs.yaml", &runs));
        let commit = repository.commit(&files);

        tell(&nodes[0].url, "app", &commit, &push("refs/heads/main", "", &commit)).await;

        let delivery = outcome(&nodes[0], "app", &commit).await;
        assert!(started(&delivery).is_empty(), "{file}");
        assert!(delivery.to_string().contains("limit of 128 MiB for one delivery"), "{file}");
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_with_too_many_lines_are_refused() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let step =
        json!({"name": "s", "image": "busybox", "envFrom": [{"secretRef": {"name": "lines"}}]});
    let spec = json!({"taskSpec": {"steps": [step]}});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "r"}, "spec": spec});
    let lines = "a-secret-line\n".repeat(30_000);
    for value in [json!({"file": lines}).to_string(), lines] {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "lines"},
            "stringData": {"key": value},
        });
        let refused =
            node.post("/v1/runs", json!({"manifest": format!("{secret}\n---\n{run}")})).await;
        assert_eq!(refused.fault(), (413, "too-large/secrets".to_owned()));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_that_start_nothing_are_limited_in_size_and_number() {
    let mut nodes = cluster_with(1, with_key).await;
    let (repository, forge) = (Repository::new(&[]), TestForge::start().await);
    add(&nodes[0], "app", &repository, &forge).await;
    let _workers = process_repositories(&nodes);
    let many_objects = ("Push Hook", json!(vec![json!({}); 200_000]));
    let refused = tell(&nodes[0].url, "app", "large", &many_objects).await;
    assert_eq!(refused.fault(), (413, "too-large/body".to_owned()));

    let ignored = ("Wiki Page Hook", json!({}));
    for number in 0..205 {
        assert_eq!(tell(&nodes[0].url, "app", &format!("d{number}"), &ignored).await.status, 202);
    }
    wait_until("the deletion of old deliveries", async || {
        let list = nodes[0].get("/v1/deliveries?repository=app").await.json();
        (list["deliveries"].as_array().unwrap().len() == 200).then_some(())
    })
    .await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_of_pull_requests_refuses_further_ones_but_no_pushes() {
    let mut nodes = cluster_with(1, with_key).await;
    let (repository, forge) = (Repository::new(&[]), TestForge::start().await);
    add(&nodes[0], "app", &repository, &forge).await;
    let (handle, deadline) = (nodes[0].handle(), Instant::now() + Duration::from_secs(120));
    let store = |number: u32| {
        let waiting = Delivery {
            id: number.to_string(),
            received_ms: now().0,
            next_ms: i64::MAX,
            events: vec![Event { kind: EventKind::Request, ..Event::default() }],
            ..Delivery::default()
        };
        let change = stored::change(delivery_key("app", &waiting.id), &waiting, 0).unwrap();
        handle.change_object(change, deadline)
    };
    try_join_all((0..1000).map(store)).await.unwrap();
    let _workers = process_repositories(&nodes);

    let (url, commit) = (&nodes[0].url, "a".repeat(40));
    let pull_request = request(&commit, 1, "open", true);
    let refused = wait_until("the refusal of a pull request", async || {
        Some(tell(url, "app", "request", &pull_request).await).filter(|sent| sent.status != 202)
    })
    .await;
    assert_eq!(refused.fault(), (429, "overloaded/deliveries".to_owned()));
    let pushed = push("refs/heads/main", &"b".repeat(40), &commit);
    assert_eq!(tell(url, "app", "push", &pushed).await.status, 202);

    for id in ["1", "2"] {
        let removal = ObjectChange { key: delivery_key("app", id), content: None, expected: None };
        handle.change_object(removal, deadline).await.unwrap();
    }
    wait_until("the acceptance of a pull request", async || {
        (tell(url, "app", "request", &pull_request).await.status == 202).then_some(())
    })
    .await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_has_a_limited_number_of_claims() {
    let mut nodes = cluster_with(1, with_key).await;
    let (handle, deadline) = (nodes[0].handle(), Instant::now() + Duration::from_secs(120));
    let create = |number: u32| {
        let (namespace, name) = ("team".to_owned(), format!("c{number}"));
        let change = ClaimChange::Make { saves: None };
        let command = ChangeClaim { time: now(), namespace, name, change };
        handle.perform(command.into(), deadline)
    };
    try_join_all((0..1000).map(create)).await.unwrap();

    let refused = nodes[0].post("/v1/claims/team/another", json!({})).await;
    assert_eq!(refused.fault(), (413, "too-large/namespace".to_owned()));
    assert_eq!(nodes[0].post("/v1/claims/team/c7", json!({})).await.status, 200);
    assert_eq!(nodes[0].post("/v1/claims/team-two/another", json!({})).await.status, 200);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_could_not_be_read_again_is_not_stored() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let store = async |depth: usize| {
        let content = (0..depth).fold(json!(1), |inner, _| json!({"a": inner}));
        let key = tenon_replica::replica::ObjectKey::new("Role", "team", "deep");
        let change = ObjectChange { key, content: Some(content), expected: None };
        node.handle().change_object(change, Instant::now() + Duration::from_secs(60)).await
    };
    store(127).await.unwrap();
    assert_eq!(store(128).await.unwrap_err().code(), "too-large/object");
    let list = node.get("/apis/tekton.dev/v1/namespaces/other/pipelineruns").await;
    assert_eq!(list.status, 200, "{list:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_private_key_of_the_json_library_is_an_ordinary_key() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    // Tenon stores keys in sorted order, and the library only recognises this one in first place.
    let affinity = r#"{"z": 1, "$serde_json::private::RawValue": "x"}"#;
    let template = format!(r#""spec":{{"podTemplate": {{"affinity": {affinity}}}, "#);
    let manifest = repeating_run(1).replace(r#""spec":{"#, &template);
    let accepted = node.post("/v1/runs", json!({"manifest": manifest})).await;
    assert_eq!(accepted.status / 100, 2, "{accepted:?}");

    node.stop().await;
    node.restart().await;
    let stored = node.get("/apis/tekton.dev/v1/namespaces/default/taskruns/large").await.json();
    let expected = json!({"z": 1, "$serde_json::private::RawValue": "x"});
    assert_eq!(stored["spec"]["podTemplate"]["affinity"], expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_could_not_be_decoded_never_reaches_the_log() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let mut prepared = prepare_run(&repeating_run(1), "default");
    let RunObject::TaskRun(task_run) = &mut prepared.submission.run else { panic!("no TaskRun") };
    let deep = (0..128).fold(json!(1), |inner, _| json!({"a": inner}));
    task_run.spec.pod_template.get_or_insert_default().affinity = deep;
    let origin = crate::support::manual_origin("default");
    let deadline = Instant::now() + Duration::from_secs(60);
    let refused = node.handle().submit_run(prepared, origin, None, false, deadline).await;
    assert_eq!(refused.err().unwrap().code(), "too-large/submission");
    node.submit().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_json_in_the_strings_of_a_resolved_reference_is_limited() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let maps = |count: usize| json!({"a": vec![json!({}); count]});
    let usual =
        json!({"uri": "https://git.test/tasks", "digest": {"sha1": "0a"}, "entryPoint": "t.yaml"});
    for (params, source, is_accepted) in
        [(maps(0), &usual, true), (maps(2000), &usual, false), (maps(0), &maps(10), false)]
    {
        let reference = json!(["Task", "git", params]).to_string();
        let resolved = [json!({"reference": reference, "source": source.to_string()})];
        let manifest = repeating_run(1);
        let response =
            node.post("/v1/runs", json!({"manifest": manifest, "resolved": resolved})).await;
        assert_eq!(response.status / 100 == 2, is_accepted, "{response:?}");
        assert_eq!(response.text().contains("the limit of"), !is_accepted, "{response:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kubernetes_object_with_too_many_maps_is_refused_before_its_validation() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let spec = json!({"steps": vec![json!({"name": "a"}); 60_000]});
    let task = json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "large"}, "spec": spec});
    let refused = node.post("/apis/tekton.dev/v1/namespaces/default/tasks", task).await.json();
    assert!(refused.to_string().contains("limit of 32 MiB in memory"), "{refused}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_a_claim_is_limited_after_substitution() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let task = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "$(params.a)"}}],
        "steps": [{"name": "s", "image": "busybox", "script": "true"}],
        "params": [{"name": "a", "default": "x".repeat(254)}]});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun",
        "metadata": {"name": "large"}, "spec": {"taskSpec": task}});
    let started = node.post("/v1/runs", json!({"manifest": run.to_string()})).await.json();
    let ended = node.wait_for_run_status(started["run"]["id"].as_str().unwrap(), "failed").await;
    assert!(ended["message"].as_str().unwrap().contains("name of a claim"), "{ended:#}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_summary_of_an_ended_run_stays_small() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    // The error message repeats the name, because both volumes have it after the substitution.
    let volumes =
        ["$(params.a)", "$(params.a)$(params.b)"].map(|name| json!({"name": name, "emptyDir": {}}));
    let task = json!({"volumes": volumes, "steps": [{"name": "s", "image": "busybox", "script": "true"}],
        "params": [{"name": "a", "default": "x".repeat(200_000)}, {"name": "b", "default": ""}]});
    let labels = json!({"large": "x".repeat(200_000), "team": "web"});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun",
        "metadata": {"name": "large", "labels": labels}, "spec": {"taskSpec": task}});
    let started = node.post("/v1/runs", json!({"manifest": run.to_string()})).await.json();
    node.wait_for_run_status(started["run"]["id"].as_str().unwrap(), "failed").await;

    let list = node.get("/v1/runs?labels=team%3Dweb").await.json();
    assert!(list["runs"][0]["message"].as_str().unwrap().ends_with("xxx…"));
    assert!(list.to_string().len() < 20_000);
    node.stop().await;
}
