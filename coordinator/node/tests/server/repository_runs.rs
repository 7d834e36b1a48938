//! Tests of who can start, approve and read the runs of a repository.

use futures_util::StreamExt as _;
use serde_json::{Value, json};
use tenon_webclient::AllowedHosts;
use tower::ServiceExt as _;

use super::permissions::Secured;
use super::{Limits, pending_run};
use crate::support::agent::{TestAgent, hello};
use crate::support::forge::Repository;
use crate::support::{TASK_RUN, wait_until};

pub const RELEASE: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: release}
spec:
  timeouts: {pipeline: 2h}
  pipelineSpec:
    params: [{name: stage, default: test}]
    tasks:
    - name: gate
      taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
      params: [{name: approvers, value: ['role:operator']}, {name: deadline, value: 1h}]
";

/// A server with the repositories `app` and `other` in the namespace `shop`.
pub struct Shop {
    pub secured: Secured,
    pub repository: Repository,
}

impl Shop {
    pub async fn start() -> Shop {
        let repository = Repository::new(&[(".tekton/release.yaml", RELEASE)]);
        repository.git(&["branch", "topic"]);
        repository.git(&["tag", "v1"]);
        let shop = Shop { secured: Secured::start(Limits::default()).await, repository };
        shop.secured.server.handle().run_builtin_tasks(AllowedHosts::Only(Vec::new()));
        shop.add_repository("app", false).await;
        shop.add_repository("other", false).await;
        shop
    }

    pub async fn add_repository(&self, name: &str, is_public: bool) {
        let request = json!({"url": self.repository.url(), "name": name, "namespace": "shop",
            "poll": "0", "public": is_public});
        let added = self.post('O', "/v1/repositories", request).await;
        assert_eq!(added["repository"]["public"], is_public, "{added}");
    }

    pub async fn get(&self, client: char, path: &str) -> (u16, Value) {
        self.secured.send(&self.secured.callers[&client], "GET", path, &Value::Null).await
    }

    pub async fn post(&self, client: char, path: &str, body: Value) -> Value {
        self.secured.send(&self.secured.callers[&client], "POST", path, &body).await.1
    }

    pub async fn start_run(&self, repository: &str) -> String {
        let path = format!("/v1/repositories/{repository}/runs");
        let run = self.post('S', &path, json!({"gitRef": "v1"})).await;
        run["id"].as_str().unwrap_or_else(|| panic!("{run}")).to_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_set_params_for_the_main_branch_and_for_tags() {
    let shop = Shop::start().await;
    let params = json!([{"name": "stage", "value": "production"}]);
    let start = async |client, git_ref: &str| {
        let request = json!({"gitRef": git_ref, "params": params});
        shop.post(client, "/v1/repositories/app/runs", request).await
    };
    for (client, git_ref, code) in [
        ('S', "", Some("denied/params")),
        ('S', "refs/heads/main", Some("denied/params")),
        ('S', "v1", Some("denied/params")),
        ('S', "HEAD", Some("invalid/git-ref")),
        ('S', "heads/main", Some("invalid/git-ref")),
        ('d', "topic", Some("not-found/repository")),
        ('S', "topic", None),
        ('O', "main", None),
    ] {
        let response = start(client, git_ref).await;
        assert_eq!(response["code"].as_str(), code, "{client}, {git_ref}: {response}");
    }
    let schedule = json!({"cron": "0 3 * * *", "repository": "app", "params": params});
    assert_eq!(shop.post('S', "/v1/schedules", schedule).await["code"], "denied/params");

    let limits = json!({"repository": "app", "limits": {"branches": ["topic"]}, "create": true});
    shop.post('O', "/v1/secrets/deploy/limits", limits).await;
    assert_eq!(start('S', "topic").await["code"], "denied/params");
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_set_params_for_a_run_with_a_secret_of_its_repository() {
    let shop = Shop::start().await;
    let with_secret = format!(
        "{RELEASE}    - name: deploy
      taskSpec: {{steps: [{{image: busybox, envFrom: [{{secretRef: {{name: deploy}}}}]}}]}}
"
    );
    shop.repository.commit(&[(".tekton/release.yaml", &with_secret)]);
    shop.repository.git(&["branch", "--force", "topic"]);
    let secret = json!({"repository": "app", "name": "deploy", "key": "token", "value": "marker"});
    assert_eq!(shop.post('O', "/v1/secrets", secret).await["name"], "deploy");
    for (client, is_refused) in [('S', true), ('O', false)] {
        let (_, list) = shop.get(client, "/v1/repositories/app/pipelines?gitRef=topic").await;
        let refusal = list["pipelines"][0]["paramsRefusal"].as_str().unwrap();
        assert_eq!(refusal.contains("only an operator"), is_refused, "{client}: {list}");
    }
    let params = json!([{"name": "stage", "value": "x; env"}]);
    for (client, params, code) in
        [('S', &params, Some("denied/params")), ('S', &json!([]), None), ('O', &params, None)]
    {
        let request = json!({"gitRef": "topic", "params": params});
        let response = shop.post(client, "/v1/repositories/app/runs", request).await;
        assert_eq!(response["code"].as_str(), code, "{client}: {response}");
    }
    let schedule =
        json!({"cron": "0 3 * * *", "repository": "app", "gitRef": "topic", "params": params});
    assert_eq!(shop.post('S', "/v1/schedules", schedule).await["code"], "denied/params");
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_set_params_if_a_task_from_elsewhere_can_get_credentials() {
    let shop = Shop::start().await;
    let settings = json!({"url": shop.repository.url(), "name": "app", "token": "marker"});
    assert_eq!(shop.post('O', "/v1/repositories", settings).await["repository"]["hasToken"], true);
    let secret = json!({"repository": "app", "name": "deploy", "key": "token", "value": "marker"});
    assert_eq!(shop.post('O', "/v1/secrets", secret).await["name"], "deploy");
    let task = "apiVersion: tekton.dev/v1
kind: Task
metadata: {name: push}
spec:
  steps:
  - image: busybox
    envFrom:
    - secretRef:
        name: '{{ git_auth_secret }}'
";
    let annotated = "name: release, annotations: {pipelinesascode.tekton.dev/task: ci/push.yaml}";
    let remote = "{resolver: http, params: [{name: url, value: 'https://tasks.invalid/a.yaml'}]}";
    for (metadata, reference) in [(annotated, "{name: push}"), ("name: release", remote)] {
        let run = RELEASE.replace("name: release", metadata);
        let run = format!("{run}    - name: push\n      taskRef: {reference}\n");
        shop.repository.commit(&[(".tekton/release.yaml", &run), ("ci/push.yaml", task)]);
        shop.repository.git(&["branch", "--force", "topic"]);
        let request = json!({"gitRef": "topic", "params": [{"name": "stage", "value": "x; env"}]});
        let response = shop.post('S', "/v1/repositories/app/runs", request).await;
        assert_eq!(response["code"], "denied/params", "{reference}: {response}");
    }
    shop.secured.server.stop().await;
}

/// Adds a token to the repository `app`, and a checkout and `task` to the pipeline of its branch
/// `topic`. Returns the response to a submitter who starts this pipeline with the param `stage`.
async fn start_with_checkout(shop: &Shop, task: &str, stage: &str) -> Value {
    let settings = json!({"url": shop.repository.url(), "name": "app", "token": "marker"});
    assert_eq!(shop.post('O', "/v1/repositories", settings).await["repository"]["hasToken"], true);
    let run = RELEASE
        .replace("name: release", "name: release, annotations: {tenon.dev/checkout: code}")
        .replace(
            "  pipelineSpec:\n",
            "  workspaces: [{name: code, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    workspaces: [{name: code}]
",
        );
    let run = format!("{run}    - name: build\n      {task}\n");
    shop.repository.commit(&[(".tekton/release.yaml", &run)]);
    shop.repository.git(&["branch", "--force", "topic"]);
    let request = json!({"gitRef": "topic", "params": [{"name": "stage", "value": stage}]});
    shop.post('S', "/v1/repositories/app/runs", request).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_params_of_a_submitter_cannot_select_the_token_of_a_checkout() {
    let shop = Shop::start().await;
    let with_secret = |name: &str| {
        let step = json!({"image": "busybox", "envFrom": [{"secretRef": {"name": name}}]});
        format!("taskSpec: {}", json!({"steps": [step]}))
    };
    let remote = "taskRef: {resolver: http, params: [{name: url, value: $(params.stage)}]}";
    for (task, code) in [
        (with_secret("$(params.stage)"), Some("denied/params")),
        (remote.to_owned(), Some("denied/params")),
        (with_secret("$(params.stage)-login"), None),
    ] {
        let response = start_with_checkout(&shop, &task, "pac-git-auth").await;
        assert_eq!(response["code"].as_str(), code, "{task}: {response}");
    }
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_param_cannot_contain_the_placeholder_of_a_secret() {
    let shop = Shop::start().await;
    let task = "taskSpec: {steps: [{image: busybox, args: [$(params.stage)]}]}";
    let response = start_with_checkout(&shop, task, "\u{F7E0}0\u{F7E1}").await;
    assert!(response["message"].as_str().is_some_and(|text| text.contains("U+F7E0")), "{response}");
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_describes_its_run_and_refuses_an_answer_that_would_not_count() {
    let shop = Shop::start().await;
    let run = shop.start_run("app").await;
    let find_item = async |client| shop.get(client, "/v1/waiting").await.1["items"].get(0).cloned();
    let item = wait_until("the approval", async || find_item('S').await).await;
    assert_eq!((&item["repository"], &item["gitRef"]), (&json!("app"), &json!("refs/tags/v1")));
    assert_eq!(item["commit"], shop.repository.git(&["rev-parse", "v1"]));
    assert_eq!(item["startedBy"], "S");
    assert_ne!(item["expiresAt"], "");
    assert_eq!(item["refusal"], "the answer of S would not count: it must come from any operator");
    assert_eq!(find_item('O').await.unwrap()["refusal"], "");

    let (path, approval) = (format!("/v1/runs/{run}/decisions"), json!({"approved": true}));
    assert_eq!(shop.post('S', &path, approval.clone()).await["code"], "denied/approver");
    shop.post('O', &path, approval).await;
    shop.secured.server.wait_for_end(run.parse().unwrap()).await;
    assert_eq!(shop.get('V', &format!("/v1/runs/{run}")).await.1["status"], "succeeded");
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn anybody_reads_the_runs_of_a_public_repository_and_nothing_else() {
    let shop = Shop::start().await;
    shop.repository.commit(&[(".tekton/release.yaml", TASK_RUN)]);
    shop.repository.git(&["tag", "--force", "v1"]);
    let channel = shop.secured.dial(&shop.secured.callers[&'a']).await.unwrap();
    let mut agent = TestAgent::start_session(channel, hello("a1", "first")).await.unwrap();
    let public = shop.start_run("app").await;
    let attempt = agent.next_attempt().await;
    agent.end(&attempt, 0).await;
    shop.secured.server.wait_for_end(public.parse().unwrap()).await;
    drop(agent);
    let private = shop.start_run("other").await;
    let mut labelled = pending_run("labelled");
    labelled["metadata"]["labels"] = json!({"pipelinesascode.tekton.dev/repository": "app"});
    let labelled = shop.secured.server.submit("shop", &labelled).await.to_string();
    let missing = shop.get('0', "/v1/runs/01JD3ZQ2T9F8V6K4M1N7P5R3S0").await;
    assert_eq!(missing.0, 401);
    assert_eq!(shop.get('0', &format!("/v1/runs/{public}")).await, missing);
    shop.add_repository("app", true).await;
    let logs = format!("/v1/runs/{public}/logs");
    let (_, lines) = shop.get('0', &logs).await;
    assert!(lines.to_string().contains("three"), "{lines}");

    // The client `s` only has a role in another namespace.
    for client in ['0', 's'] {
        let (_, list) = shop.get(client, "/v1/runs?repository=app&pageSize=1").await;
        assert_eq!(list["runs"][0]["id"], public, "{list}");
        assert_eq!((&list["nextPageToken"], &list["lastSeq"]), (&json!(""), &json!(0)));
        assert_eq!(list["runs"][0]["origin"]["name"], "");
        for path in ["", "/tasks", "/logs", "/logs/search?q=x"] {
            let (status, body) = shop.get(client, &format!("/v1/runs/{public}{path}")).await;
            assert_eq!(status, 200, "{client}, {path}: {body}");
        }
    }
    for path in [
        format!("/v1/runs/{private}"),
        format!("/v1/runs/{private}/tasks"),
        format!("/v1/runs/{private}/logs"),
        format!("/v1/runs/{labelled}"),
        format!("/v1/runs/{public}/events"),
        format!("/v1/runs/{public}/objects"),
        format!("/v1/runs/{public}/activity"),
        "/v1/runs".to_owned(),
        "/v1/runs?repository=other".to_owned(),
        "/v1/runs?repository=unknown".to_owned(),
        "/v1/repositories/app".to_owned(),
        "/v1/events".to_owned(),
    ] {
        assert_eq!(shop.get('0', &path).await, missing, "{path}");
    }
    let cancelled = shop.post('0', &format!("/v1/runs/{public}/cancel"), json!({})).await;
    assert_eq!(cancelled, missing.1);

    shop.add_repository("app", false).await;
    assert_eq!(shop.get('0', &logs).await, missing);
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_members_learn_who_has_cancelled_a_public_run_and_why() {
    let shop = Shop::start().await;
    shop.add_repository("app", true).await;
    let run = shop.start_run("app").await;
    let path = format!("/v1/runs/{run}");
    shop.post('S', &format!("{path}/cancel"), json!({"message": "embargo"})).await;
    shop.secured.server.wait_for_end(run.parse().unwrap()).await;
    let (_, shown) = shop.get('V', &path).await;
    let expected = json!({"cause": "request", "by": shown["origin"]["name"], "message": "embargo"});
    assert_eq!(shown["cancellation"], expected);

    let redacted = json!({"cause": "request", "message": "cancelled on request"});
    assert_eq!(shop.get('0', &path).await.1["cancellation"], redacted);
    assert_eq!(shop.get('0', &format!("{path}/tasks")).await.1["run"]["cancellation"], redacted);
    assert_eq!(
        shop.get('0', "/v1/runs?repository=app").await.1["runs"][0]["cancellation"],
        redacted
    );
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_of_a_schedule_names_the_run_that_has_replaced_it() {
    let shop = Shop::start().await;
    let schedule = json!({"name": "nightly", "namespace": "shop", "cron": "0 3 1 1 *",
        "repository": "app", "overlap": "replace"});
    shop.post('O', "/v1/schedules", schedule).await;
    let start = async || {
        let run = shop.post('O', "/v1/schedules/shop/nightly/start", json!({})).await;
        run["id"].as_str().unwrap_or_else(|| panic!("{run}")).to_owned()
    };
    let (first, second) = (start().await, start().await);
    shop.secured.server.wait_for_end(first.parse().unwrap()).await;
    let (_, run) = shop.get('V', &format!("/v1/runs/{first}")).await;
    assert_eq!(run["cancellation"]["cause"], "schedule", "{run}");
    assert_eq!(run["cancellation"]["replacedBy"], second);
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_log_ends_when_its_repository_becomes_private() {
    let shop = Shop::start().await;
    shop.repository.commit(&[(".tekton/release.yaml", TASK_RUN)]);
    shop.repository.git(&["tag", "--force", "v1"]);
    shop.add_repository("app", true).await;
    let connect = async |client| shop.secured.dial(&shop.secured.callers[&client]).await.unwrap();
    let mut agent =
        TestAgent::start_session(connect('a').await, hello("a1", "first")).await.unwrap();
    let logs = format!("/v1/runs/{}/logs", shop.start_run("app").await);
    let attempt = agent.next_attempt().await;
    agent.begin(&attempt).await;
    agent.print(&attempt, "for everybody").await;
    let has_line = async || shop.get('0', &logs).await.1.to_string().find("for everybody");
    wait_until("the first line", has_line).await;
    let request = axum::http::Request::get(format!("{logs}?format=text"));
    let request = request.body(tonic::body::Body::empty()).unwrap();
    let body = connect('0').await.oneshot(request).await.unwrap().into_body();
    let mut pieces = axum::body::Body::new(body).into_data_stream();
    let mut next = async || tokio::time::timeout(super::TEST_TIMEOUT, pieces.next()).await.unwrap();
    assert!(format!("{:?}", next().await).contains("for everybody"));

    shop.add_repository("app", false).await;
    agent.print(&attempt, "for members").await;
    while let Some(Ok(piece)) = next().await {
        assert!(!format!("{piece:?}").contains("for members"));
    }
    drop((agent, pieces));
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_origin_records_that_a_submitter_has_set_params() {
    let shop = Shop::start().await;
    let request = json!({"gitRef": "topic", "params": [{"name": "stage", "value": "x"}]});
    for (client, expected) in [('S', true), ('O', false)] {
        let run = shop.post(client, "/v1/repositories/app/runs", request.clone()).await;
        let run = run["id"].as_str().unwrap().parse().unwrap();
        let origin = tokio::task::block_in_place(|| shop.secured.server.handle().run_origin(run));
        assert_eq!(origin.unwrap().has_params_of_submitter, expected, "{client}");
    }
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_param_with_an_enum_accepts_only_its_values() {
    let shop = Shop::start().await;
    let with_enum = RELEASE.replace(
        "default: test",
        "default: test, enum: [test, production]}, {name: note, default: x",
    );
    shop.repository.commit(&[(".tekton/release.yaml", &with_enum)]);
    let start = async |client, params: &[(&str, &str)]| {
        let params = params.iter().map(|(name, value)| json!({"name": name, "value": value}));
        let request = json!({"params": params.collect::<Value>()});
        shop.post(client, "/v1/repositories/app/runs", request).await
    };
    for client in ['O', 'S'] {
        let started = start(client, &[("stage", "production")]).await;
        assert_eq!(started["status"], "running", "{started}");
        let run = started["id"].as_str().unwrap().parse().unwrap();
        let origin = tokio::task::block_in_place(|| shop.secured.server.handle().run_origin(run));
        assert!(!origin.unwrap().has_params_of_submitter);
        let refused = start(client, &[("stage", "other"), ("stage", "test")]).await;
        assert_eq!(refused["code"], "invalid/param", "{refused}");
    }
    let refused = start('S', &[("stage", "test"), ("note", "x; env")]).await;
    assert_eq!(refused["code"], "denied/params", "{refused}");
    assert!(refused["message"].as_str().unwrap().contains("\"note\" has no `enum`"), "{refused}");
    let (_, list) = shop.get('S', "/v1/repositories/app/pipelines").await;
    assert_eq!([&list["paramsRefusal"], &list["pipelines"][0]["paramsRefusal"]], ["", ""]);
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_does_not_count_approvals_and_is_only_visible_in_the_namespace() {
    let shop = Shop::start().await;
    shop.add_repository("app", true).await;
    let run = shop.start_run("app").await;
    let find_item = async || shop.get('O', "/v1/waiting").await.1["items"].get(0).cloned();
    wait_until("the approval", find_item).await;
    shop.post('O', &format!("/v1/runs/{run}/decisions"), json!({"approved": true})).await;
    shop.secured.server.wait_for_end(run.parse().unwrap()).await;

    let (_, report) = shop.get('V', "/v1/usage?period=week&count=2").await;
    let [usage] = &report["usage"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!((&usage["namespace"], &usage["runs"]), (&json!("shop"), &json!(1)));
    assert_eq!((&usage["agentMs"], &usage["unmeasuredRuns"]), (&json!(0), &json!(0)));
    // The client `s` only has a role in another namespace, and `0` is anonymous.
    assert_eq!(shop.get('s', "/v1/usage").await.1["usage"], json!([]));
    assert_eq!(shop.get('s', "/v1/usage?namespace=shop").await.1["code"], "denied/namespace");
    assert_eq!(shop.get('0', "/v1/usage").await.0, 401);
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_waits_for_the_people_who_can_unlock_the_secret_of_its_run() {
    let shop = Shop::start().await;
    let run = RELEASE.replace("{name: approvers, value: ['role:operator']}, ", "");
    let run = format!(
        "{run}    - name: deploy
      runAfter: [gate]
      taskSpec: {{steps: [{{image: busybox, envFrom: [{{secretRef: {{name: deploy}}}}]}}]}}
"
    );
    shop.repository.commit(&[(".tekton/release.yaml", &run)]);
    shop.repository.git(&["tag", "--force", "v1"]);
    let secret = json!({"repository": "app", "name": "deploy", "key": "token", "value": "marker"});
    shop.post('O', "/v1/secrets", secret).await;
    let limits = json!({"repository": "app", "limits": {"approvers": ["role:operator"]}});
    shop.post('O', "/v1/secrets/deploy/limits", limits).await;
    let first = shop.start_run("app").await;
    let find_item = async |client| shop.get(client, "/v1/waiting").await.1["items"].get(0).cloned();
    let item = wait_until("the approval", async || find_item('S').await).await;
    assert_eq!(item["approvers"], "any operator");
    let path = format!("/v1/runs/{first}/decisions");
    assert_eq!(shop.post('S', &path, json!({"approved": true})).await["code"], "denied/approver");
    shop.post('O', &path, json!({"approved": false})).await;
    shop.secured.server.wait_for_end(first.parse().unwrap()).await;

    // A task that names its approvers keeps them. They get a warning.
    let named = "{name: approvers, value: ['role:submitter']}, {name: deadline";
    shop.repository.commit(&[(".tekton/release.yaml", &run.replace("{name: deadline", named))]);
    shop.repository.git(&["tag", "--force", "v1"]);
    shop.start_run("app").await;
    let item = wait_until("the approval", async || find_item('S').await).await;
    let warning = item["warning"].as_str().unwrap();
    assert!(warning.ends_with("Secret deploy, which needs an approval by any operator"), "{item}");
    assert_eq!(find_item('O').await.unwrap()["warning"], "");
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_change_the_labels_of_a_run_of_a_repository() {
    let shop = Shop::start().await;
    let (_, run) = shop.get('S', &format!("/v1/runs/{}", shop.start_run("app").await)).await;
    let name = run["name"].as_str().unwrap();
    let path = format!("/apis/tekton.dev/v1/namespaces/shop/pipelineruns/{name}");
    for (client, field, expected) in
        [('S', "labels", 403), ('S', "annotations", 200), ('O', "labels", 200)]
    {
        let update = async || {
            let (_, mut object) = shop.get(client, &path).await;
            object["metadata"][field]["release"] = "true".into();
            shop.secured.send(&shop.secured.callers[&client], "PUT", &path, &object).await
        };
        let (mut status, mut response) = update().await;
        // The run changes a few times while its task starts.
        for _ in 0..20 {
            if status == 409 {
                (status, response) = update().await;
            }
        }
        assert_eq!(status, expected, "{client}, {field}: {response}");
    }
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_connect_a_service_account_to_kubernetes() {
    let shop = Shop::start().await;
    let name = "deployer.kubernetes-access";
    let secret = json!({"namespace": "shop", "name": name, "key": "connection", "value": "marker"});
    assert_eq!(shop.post('S', "/v1/secrets", secret.clone()).await["code"], "denied/role");
    let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
    assert_eq!(shop.post('S', "/api/v1/namespaces/shop/secrets", object).await["code"], 403);
    assert_eq!(shop.post('O', "/v1/secrets", secret).await["name"], name);
    shop.secured.server.stop().await;
}
