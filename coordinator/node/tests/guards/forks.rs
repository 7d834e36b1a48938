//! Approvals and credentials of pull requests from forks.

use serde_json::{Value, json};
use tenon_engine::origin::{Starter, StarterKind};
use tenon_git::repositories::StartRequest;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_replica::replica::ObjectKey;
use tenon_service::ObjectChange;
use tenon_service::object_keys::{delivery_key, repository_key};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;

use crate::repositories::{
    ON_PUSH, ON_REQUEST, add, outcome, process_repositories, run, started, with_key,
};
use crate::support::agent::{TestAgent, hello};
use crate::support::forge::{Repository, TestForge, comment, push, request, tell};
use crate::support::{TEST_TIMEOUT, TestNode, cluster_with, text, wait_until};

/// A run that refers to Secrets in several ways.
pub const WITH_SECRETS: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: check
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push, pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
spec:
  taskRunTemplate: {podTemplate: {imagePullSecrets: [{name: registry}]}}
  pipelineSpec:
    tasks:
    - name: t
      taskSpec:
        volumes: [{name: git, secret: {secretName: '{{ git_auth_secret }}'}}]
        steps:
        - name: say
          image: a
          script: x
          volumeMounts: [{name: git, mountPath: /git}]
          env: [{name: A, valueFrom: {secretKeyRef: {name: deploy, key: key}}}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: default}
secrets: [{name: account}]
";

/// A coordinator with the repository `app`.
pub struct Project {
    pub node: TestNode,
    pub forge: TestForge,
    pub repository: Repository,
    pub workers: JoinSet<()>,
}

impl Project {
    /// Adds the repository. Its deliveries wait until [`Project::process`] is called.
    pub async fn add(files: &[(&str, &str)]) -> Project {
        let (forge, repository) = (TestForge::start().await, Repository::new(files));
        let node = cluster_with(1, with_key).await.remove(0);
        add(&node, "app", &repository, &forge).await;
        Project { node, forge, repository, workers: JoinSet::new() }
    }

    pub fn process(mut self) -> Project {
        self.workers = process_repositories(std::slice::from_ref(&self.node));
        self
    }

    pub async fn deliver(&self, id: &str, event: (&'static str, Value)) -> Value {
        assert_eq!(tell(&self.node.url, "app", id, &event).await.status, 202);
        outcome(&self.node, "app", id).await
    }

    pub async fn configure(&self, mut settings: Value) -> Value {
        settings["url"] = self.repository.url().into();
        self.node.post("/v1/repositories", settings).await.json()
    }

    /// Changes one field of an object directly in the store. Tests use this for states that they
    /// cannot reach through the API.
    pub async fn set_field(&self, key: ObjectKey, field: &str, value: Value) {
        let handle = self.node.handle();
        let stored = block_in_place(|| handle.stored_object(&key)).unwrap().unwrap();
        let mut content = (*stored.content).clone();
        content[field] = value;
        let change = ObjectChange { key, content: Some(content), expected: None };
        handle.change_object(change, Instant::now() + TEST_TIMEOUT).await.unwrap();
    }

    pub async fn wait_for_description(&self, part: &str) {
        wait_until(&format!("a commit status with {part:?}"), async || {
            let heard = self.forge.heard.lock().unwrap().clone();
            let mut texts = heard.iter().filter_map(|(_, _, body)| body["description"].as_str());
            texts.any(|text| text.contains(part)).then_some(())
        })
        .await;
    }
}

/// Returns the event for a comment of a maintainer on the merge request 7 from a fork.
pub fn maintainer_comment(commit: &str, words: &str) -> (&'static str, Value) {
    let (kind, mut body) = comment(commit, 7, words, 5);
    body["merge_request"] = request(commit, 7, "", true).1["object_attributes"].take();
    (kind, body)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_approval_of_the_commit_starts_the_code_of_a_fork() {
    let check = run("check", &[ON_REQUEST[0], ON_REQUEST[1], ("on-comment", ".")]);
    let files = [(".tekton/check.yaml", &*check), (".tekton/broken.yaml", "a: [\n")];
    let mut project = Project::add(&files).await.process();
    let first = project.repository.propose(&[]);
    let held = project.deliver("open", request(&first, 7, "open", true)).await;
    assert!(!held.to_string().contains("broken.yaml"), "no file is read yet: {held:#}");

    // The author closes the request, so that it begins to wait anew with another commit.
    project.deliver("close", request(&first, 7, "close", true)).await;
    let second = project.repository.propose(&[]);
    project.deliver("reopen", request(&second, 7, "reopen", true)).await;
    project.wait_for_description(&format!("/ok-to-test {second}")).await;
    let approves_first = format!("/ok-to-test {first}");
    let comments = ["No.", "/test", "/retest", "/test check", "/ok-to-test", &approves_first];
    for (number, words) in comments.into_iter().enumerate() {
        let id = format!("comment-{number}");
        let refused = project.deliver(&id, maintainer_comment(&second, words)).await;
        assert!(text(&refused["message"]).ends_with(&format!("/ok-to-test {second}")), "{refused}");
    }
    for id in ["reopen", "comment-4"] {
        let path = format!("/v1/deliveries/{id}/repeat");
        assert_eq!(project.node.post(&path, Value::Null).await.status, 200);
        assert!(started(&outcome(&project.node, "app", id).await).is_empty());
    }
    // Each command has got one reply. The remark, a stranger and the reply itself get none.
    let replies = || {
        let heard = project.forge.heard.lock().unwrap();
        let notes =
            heard.iter().filter_map(|(_, _, body)| body["body"].as_str().map(str::to_owned));
        notes.filter(|note| note.starts_with("Tenon did not")).collect::<Vec<_>>()
    };
    project.deliver("stranger", comment(&second, 7, "/ok-to-test", 6)).await;
    let echo = project.deliver("reply", maintainer_comment(&second, &replies()[0])).await;
    assert!(text(&echo["message"]).ends_with("a reply of Tenon"), "{echo}");
    assert_eq!(replies().len(), comments.len() - 1, "{:#?}", replies());
    let runs = project.node.get("/v1/runs").await.json();
    assert_eq!(runs["runs"].as_array().map_or(0, Vec::len), 0, "{runs}");

    let approval = maintainer_comment(&second, &format!("/ok-to-test {second:.12}"));
    assert_eq!(started(&project.deliver("approve", approval).await).len(), 1);
    let repeated = project.deliver("test", maintainer_comment(&second, "/test")).await;
    assert_eq!(started(&repeated).len(), 1);
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approved_commit_never_looks_green_before_its_runs_have_ended() {
    let check = run("check", &ON_REQUEST);
    let mut project = Project::add(&[(".tekton/check.yaml", &check)]).await.process();
    let commit = project.repository.propose(&[]);
    project.deliver("open", request(&commit, 7, "open", true)).await;
    project.wait_for_description("/ok-to-test").await;
    project.deliver("ok", maintainer_comment(&commit, &format!("/ok-to-test {commit}"))).await;
    project.wait_for_description("approved by").await;

    let heard = project.forge.heard.lock().unwrap().clone();
    let statuses = heard.iter().map(|(_, _, body)| body);
    let mut before_green = statuses.take_while(|body| body["state"] != "success");
    let is_of_run = |body: &Value| body["name"].as_str().is_some_and(|it| it.ends_with("check"));
    assert!(before_green.any(is_of_run), "{heard:#?}");
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_gets_only_the_credentials_that_an_operator_allows() {
    let mut project = Project::add(&[(".tekton/check.yaml", WITH_SECRETS)]).await.process();
    for name in ["deploy", "registry", "account"] {
        let secret = json!({"name": name, "key": "key", "value": "a-value"});
        assert_eq!(project.node.post("/v1/secrets", secret).await.status, 200);
    }
    let mut agent = TestAgent::dial(&project.node.url, hello("a", "x")).await.unwrap();
    // Returns the names of the next task's Secrets, and the token among them.
    let mut next_credentials = async || loop {
        let Message::Start(start) = agent.hear().await.unwrap() else { continue };
        agent.succeed(&start.attempt.unwrap()).await;
        let secrets = start.secrets_json.iter().map(|json| serde_json::from_str(json).unwrap());
        let secrets: Vec<Value> = secrets.collect();
        let names: Vec<String> =
            secrets.iter().map(|secret| text(&secret["metadata"]["name"])).collect();
        let token =
            secrets.iter().find_map(|secret| secret["stringData"].get("git-provider-token"));
        return (names.join(" "), text(token.unwrap()));
    };

    let commit = project.repository.commit(&[]);
    let pushed = project.deliver("push", push("refs/heads/main", "", &commit)).await;
    let (names, token) = next_credentials().await;
    assert_eq!([names, token], ["account deploy pac-git-auth registry", "token-of-the-forge"]);
    let run = &started(&pushed)["check"];
    project.node.wait_for_run_status(run, "succeeded").await;
    let rebind = json!({"workspaces": [{"name": "w", "source": "emptyDir"}]});
    let refused = project.node.post(&format!("/v1/runs/{run}/rerun"), rebind).await;
    assert_eq!(refused.fault().1, "conflict/repository-secrets");

    project.deliver("open", request(&commit, 7, "open", true)).await;
    let approved = project.deliver("approve", maintainer_comment(&commit, "/ok-to-test")).await;
    assert_eq!(next_credentials().await, ("pac-git-auth".to_owned(), String::new()));
    let message = text(&approved["message"]);
    assert!(message.contains("--allow-fork-secret") && message.contains("--fork-token-file"));

    let same = project.configure(json!({"forkToken": "token-of-the-forge"})).await;
    assert_eq!(same["code"], "invalid/fork-token");
    // No server can say whether a token can push, because this repository is a directory.
    let untested = project.configure(json!({"forkToken": "reading-token"})).await;
    assert_eq!(untested["code"], "invalid/fork-token");
    project.set_field(repository_key("app"), "forkToken", "reading-token".into()).await;
    let shown = project.configure(json!({"allowForkSecrets": ["deploy"]})).await;
    assert!(shown["repository"]["hasForkToken"] == true && !shown.to_string().contains("reading"));
    let tested = project.deliver("test", maintainer_comment(&commit, "/test")).await;
    let (names, token) = next_credentials().await;
    assert_eq!([names, token], ["deploy pac-git-auth", "reading-token"]);

    // A rerun keeps no credentials that the operator has replaced or withdrawn.
    let run = &started(&tested)["check"];
    project.node.wait_for_run_status(run, "succeeded").await;
    let rerun = format!("/v1/runs/{run}/rerun");
    project.set_field(repository_key("app"), "forkToken", "another-token".into()).await;
    let second = project.node.post(&rerun, json!({})).await.json();
    let (names, token) = next_credentials().await;
    assert_eq!([names, token], ["deploy pac-git-auth", "another-token"]);
    project.node.wait_for_run_status(&text(&second["run"]["id"]), "succeeded").await;
    project.configure(json!({"forkToken": "", "denyForkSecrets": ["deploy"]})).await;
    project.node.post(&rerun, json!({})).await;
    assert_eq!(next_credentials().await, ("pac-git-auth".to_owned(), String::new()));
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_cannot_run_on_kubernetes_even_with_all_secrets_of_the_namespace() {
    let labels = "  labels: {tenon.dev/backend: cluster}\n  annotations:\n";
    let check = run("check", &ON_REQUEST).replace("  annotations:\n", labels);
    let mut project = Project::add(&[(".tekton/check.yaml", &*check)]).await.process();
    let shown = project.configure(json!({"allowForkSecrets": ["*"]})).await;
    assert_eq!(shown["repository"]["forkSecrets"], json!(["*"]), "{shown:#}");

    let commit = project.repository.propose(&[]);
    project.deliver("open", request(&commit, 7, "open", true)).await;
    let approved = project.deliver("approve", maintainer_comment(&commit, "/ok-to-test")).await;
    assert!(started(&approved).is_empty(), "{approved:#}");
    project.wait_for_description("a fork cannot run on Kubernetes").await;

    let own = project.deliver("own", request(&commit, 8, "open", false)).await;
    assert_eq!(started(&own).len(), 1, "{own:#}");
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_cannot_choose_the_trace_of_its_run() {
    let chosen = format!("00-{}-{}-01", "1".repeat(32), "2".repeat(16));
    let annotation = format!("  annotations:\n    tekton.dev/pipelinerunSpanContext: {chosen}\n");
    let events = [("on-event", "[push, pull_request]"), ON_REQUEST[1]];
    let check = run("check", &events).replace("  annotations:\n", &annotation);
    let mut project = Project::add(&[(".tekton/check.yaml", &*check)]).await.process();
    let mut agent = TestAgent::dial(&project.node.url, hello("a", "x")).await.unwrap();
    let mut uses_chosen_trace = async || loop {
        let Message::Start(start) = agent.hear().await.unwrap() else { continue };
        agent.succeed(&start.attempt.unwrap()).await;
        return start.traceparents["step-say"][..35] == chosen[..35];
    };

    let commit = project.repository.commit(&[]);
    project.deliver("push", push("refs/heads/main", "", &commit)).await;
    assert!(uses_chosen_trace().await);
    project.deliver("open", request(&commit, 7, "open", true)).await;
    project.deliver("approve", maintainer_comment(&commit, "/ok-to-test")).await;
    assert!(!uses_chosen_trace().await);
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approved_commit_stays_pending_until_a_run_has_started() {
    let (deploy, e2e) = (run("deploy", &ON_PUSH), run("e2e", &[("on-comment", "^/e2e")]));
    let files = [(".tekton/deploy.yaml", &*deploy), (".tekton/e2e.yaml", &e2e)];
    for is_pushed in [false, true] {
        let mut project = Project::add(&files).await.process();
        let commit = project.repository.propose(&[]);
        project.deliver("open", request(&commit, 7, "open", true)).await;
        project.wait_for_description("Pending approval").await;
        let is_green = || {
            let heard = project.forge.heard.lock().unwrap().clone();
            heard.iter().any(|(_, _, body)| body["state"] == "success")
        };

        let approval =
            json!({"repository": "app", "number": 7, "commit": commit, "approved": true});
        assert_eq!(project.node.post("/v1/reviews", approval).await.status, 200);
        project.wait_for_description("but no PipelineRun matches").await;
        assert!(!is_green());

        let event = match is_pushed {
            true => push("refs/heads/main", "", &commit),
            false => maintainer_comment(&commit, "/e2e"),
        };
        assert_eq!(started(&project.deliver("start", event).await).len(), 1);
        wait_until("a green approval", async || is_green().then_some(())).await;
        project.workers.shutdown().await;
        project.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_rerun_of_an_older_commit_of_a_pull_request_is_outdated() {
    let check = run("check", &ON_REQUEST);
    let mut project = Project::add(&[(".tekton/check.yaml", &check)]).await.process();
    let mut runs = Vec::new();
    for action in ["open", "reopen"] {
        let event = request(&project.repository.commit(&[]), 7, action, false);
        runs.push(started(&project.deliver(action, event).await)["check"].clone());
    }
    for (run, is_outdated) in runs.iter().zip([true, false]) {
        project.node.post(&format!("/v1/runs/{run}/cancel"), json!({})).await;
        project.node.wait_for_run_status(run, "cancelled").await;
        let rerun = project.node.post(&format!("/v1/runs/{run}/rerun"), json!({})).await.json();
        assert_eq!(rerun["run"]["origin"]["outdated"] == true, is_outdated, "{rerun:#}");
    }
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_push_that_a_newer_one_has_overtaken_is_outdated() {
    let file = run("build", &ON_PUSH);
    let mut project = Project::add(&[(".tekton/build.yaml", &file)]).await.process();
    let commit = |number: u8| project.repository.commit(&[("number", &number.to_string())]);
    let commits: Vec<String> = (0..8).map(commit).collect();
    // The branch is already at the last commit. The pushes 2, 3 and 5 arrive late, and push 6 never.
    let deliveries = [(1, false), (4, false), (2, true), (7, false), (3, true), (5, true)];
    for (number, is_outdated) in deliveries {
        let event = push("refs/heads/main", &commits[number - 1], &commits[number]);
        let id = started(&project.deliver(&commits[number], event).await).remove("build").unwrap();
        let run = project.node.get(&format!("/v1/runs/{id}")).await.json();
        assert_eq!(run["origin"]["outdated"] == true, is_outdated, "push {number}");
    }
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manual_start_that_a_push_has_overtaken_is_outdated() {
    let file = run("build", &ON_PUSH);
    let mut project = Project::add(&[(".tekton/build.yaml", &file)]).await.process();
    let old = project.repository.commit(&[]);
    let handle = project.node.handle();
    let stored = block_in_place(|| handle.stored_object(&repository_key("app"))).unwrap().unwrap();
    let repository = serde_json::from_value((*stored.content).clone()).unwrap();
    let revision = project.node.git().fetch_revision(&repository, "main").await.unwrap();
    let request = StartRequest {
        pipeline: String::new(),
        params: Vec::new(),
        is_operator: false,
        starter: Starter::new(StarterKind::Schedule, "nightly"),
        key: None,
    };
    for is_outdated in [false, true] {
        let started = project.node.git().start_revision(&revision, &request).await.unwrap();
        assert_eq!(started.run.origin.unwrap().outdated, is_outdated);
        let newer = project.repository.commit(&[("newer", &is_outdated.to_string())]);
        project.deliver(&newer, push("refs/heads/main", &old, &newer)).await;
    }
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_that_a_manual_start_has_overtaken_is_outdated() {
    let mut project = Project::add(&[(".tekton/build.yaml", &run("build", &ON_PUSH))]).await;
    let [before, old, _] = ["a", "b", "c"].map(|text| project.repository.commit(&[("file", text)]));
    let event = push("refs/heads/main", &before, &old);
    assert_eq!(tell(&project.node.url, "app", "late", &event).await.status, 202);
    let manual = project.node.post("/v1/repositories/app/runs", json!({})).await.json();
    assert!(manual["id"].is_string() && manual["origin"]["outdated"] != true, "{manual:#}");
    project = project.process();
    let id = started(&outcome(&project.node, "app", "late").await).remove("build").unwrap();
    let run = project.node.get(&format!("/v1/runs/{id}")).await.json();
    assert_eq!(run["origin"]["outdated"], true, "{run:#}");
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_push_is_outdated_only_for_the_pipelines_that_the_head_has_started() {
    let (build, lint) = (run("build", &ON_PUSH), run("lint", &ON_PUSH));
    let lint =
        lint.replace("annotations:\n", "annotations:\n    tenon.dev/concurrency-key: lint\n");
    assert!(lint.contains("concurrency-key"));
    let files = [(".tekton/build.yaml", &*build), (".tekton/lint.yaml", &*lint)];
    let mut project = Project::add(&files).await.process();
    let [before, old, _] = ["a", "b", "c"].map(|text| project.repository.commit(&[("file", text)]));
    project.node.post("/v1/repositories/app/runs", json!({"pipeline": "build"})).await;
    let runs = started(&project.deliver("late", push("refs/heads/main", &before, &old)).await);
    for (name, is_outdated) in [("build", true), ("lint", false)] {
        let run = project.node.get(&format!("/v1/runs/{}", runs[name])).await.json();
        assert_eq!(run["origin"]["outdated"] == true, is_outdated, "{run:#}");
    }
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_late_push_of_a_discarded_commit_is_outdated() {
    let file = run("build", &ON_PUSH);
    let mut project = Project::add(&[(".tekton/build.yaml", &file)]).await.process();
    let [base, discarded] = ["a", "b"].map(|text| project.repository.commit(&[("file", text)]));
    project.repository.git(&["branch", "kept"]);
    project.repository.git(&["reset", "--quiet", "--hard", &base]);
    let [amended, _] = ["c", "d"].map(|text| project.repository.commit(&[("file", text)]));
    for (commit, is_outdated) in [(amended, false), (discarded, true)] {
        let runs =
            started(&project.deliver(&commit, push("refs/heads/main", &base, &commit)).await);
        let run = project.node.get(&format!("/v1/runs/{}", runs["build"])).await.json();
        assert_eq!(run["origin"]["outdated"] == true, is_outdated, "{run:#}");
    }
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_run_of_its_parent_does_not_make_an_amended_commit_outdated() {
    let file = run("build", &ON_PUSH);
    let mut project = Project::add(&[(".tekton/build.yaml", &file)]).await.process();
    let parent = project.repository.commit(&[("file", "a")]);
    project.node.post("/v1/repositories/app/runs", json!({"pipeline": "build"})).await;
    let commit = project.repository.commit(&[("file", "b")]);
    project.repository.git(&["branch", "kept"]);
    project.repository.git(&["reset", "--quiet", "--hard", &parent]);
    project.repository.commit(&[("file", "amended")]);
    let runs = started(&project.deliver("late", push("refs/heads/main", &parent, &commit)).await);
    let run = project.node.get(&format!("/v1/runs/{}", runs["build"])).await.json();
    assert_ne!(run["origin"]["outdated"], true, "{run:#}");
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_event_of_a_pull_request_is_outdated() {
    let check = run("check", &ON_REQUEST);
    let mut project = Project::add(&[(".tekton/check.yaml", &check)]).await.process();
    project.repository.git(&["checkout", "--quiet", "-B", "topic"]);
    let [old, head] = ["a", "b"].map(|text| project.repository.commit(&[("file", text)]));
    for (commit, is_outdated) in [(head, false), (old, true)] {
        let runs = started(&project.deliver(&commit, request(&commit, 7, "update", false)).await);
        let run = project.node.get(&format!("/v1/runs/{}", runs["check"])).await.json();
        assert_eq!(run["origin"]["outdated"] == true, is_outdated, "{run:#}");
    }
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restricted_repository_cannot_connect_to_a_private_address() {
    let mut project = Project::add(&[]).await;
    let commit = project.repository.commit(&[]);
    // This is the state after the host name of a repository has got a private address.
    let url = format!("{}/team/app", project.forge.url);
    project.set_field(repository_key("app"), "hasRestrictedAddresses", true.into()).await;
    project.set_field(repository_key("app"), "url", url.into()).await;
    project = project.process();
    let pushed = project.deliver("push", push("refs/heads/main", "", &commit)).await;
    assert!(text(&pushed["message"]).contains("has a private address"), "{pushed:#}");
    let tested = project.node.post("/v1/repositories/app/test", Value::Null).await.json();
    for check in tested["checks"].as_array().unwrap() {
        assert!(text(&check["message"]).contains("has a private address"), "{tested:#}");
    }
    assert_eq!(*project.forge.heard.lock().unwrap(), []);
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_request_that_is_given_up_fails_unless_the_main_branch_has_its_commit() {
    let mut project = Project::add(&[]).await.process();
    let (proposed, head) = (project.repository.propose(&[]), project.repository.commit(&[]));
    project.deliver("push", push("refs/heads/main", "", &head)).await;
    project.workers.shutdown().await;
    for (number, commit) in [(7, &head), (8, &proposed)] {
        tell(&project.node.url, "app", commit, &request(commit, number, "open", true)).await;
        project.set_field(delivery_key("app", commit), "begunBy", json!([1, 2, 3])).await;
    }
    project = project.process();
    project.wait_for_description("a coordinator stopped 3 times").await;
    assert_eq!(outcome(&project.node, "app", &head).await["statuses"], json!([]));
    assert_eq!(project.forge.statuses(&head), []);
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_is_given_up_after_three_coordinators_have_died_during_it() {
    let mut project = Project::add(&[(".tekton/push.yaml", &run("build", &ON_PUSH))]).await;
    for (id, dead) in [("thrice", json!([1, 2, 3])), ("twice", json!([1, 2]))] {
        let pushed = push("refs/heads/main", "", &project.repository.commit(&[]));
        assert_eq!(tell(&project.node.url, "app", id, &pushed).await.status, 202);
        project.set_field(delivery_key("app", id), "begunBy", dead).await;
    }
    project = project.process();
    let given_up = outcome(&project.node, "app", "thrice").await;
    assert!(started(&given_up).is_empty() && given_up["runs"][0]["failed"] == true);
    project.wait_for_description("a coordinator stopped 3 times").await;
    assert_eq!(started(&outcome(&project.node, "app", "twice").await).len(), 1);

    project.node.post("/v1/deliveries/thrice/repeat", Value::Null).await;
    assert_eq!(started(&outcome(&project.node, "app", "thrice").await).len(), 1);
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_is_marked_only_while_an_attempt_is_in_progress() {
    let mut project = Project::add(&[]).await;
    let commit = project.repository.commit(&[]);
    // The server accepts the connection of Git, and closes it when the test tells it to.
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/team/app", server.local_addr().unwrap());
    project.configure(json!({"poll": "0"})).await;
    project.set_field(repository_key("app"), "url", url.into()).await;
    project = project.process();
    tell(&project.node.url, "app", "push", &push("refs/heads/main", "", &commit)).await;
    let handle = project.node.handle();
    let stored = || block_in_place(|| handle.stored_object(&delivery_key("app", "push")));
    let connection = tokio::time::timeout(TEST_TIMEOUT, server.accept()).await.unwrap();
    assert_eq!(stored().unwrap().unwrap().content["begunBy"].as_array().unwrap().len(), 1);

    drop((connection, server));
    wait_until("the temporary error to be stored", async || {
        let delivery = stored().unwrap()?.content;
        let is_retried = delivery["tries"] != 0 && delivery["stage"] == "waiting";
        (is_retried && delivery["begunBy"].is_null()).then_some(())
    })
    .await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_exceeds_a_limit_gets_a_status_with_this_limit() {
    let mut project = Project::add(&[]).await.process();
    let runs = |count: usize| {
        let all = (0..count).map(|number| run(&format!("run-{number}"), &ON_PUSH));
        vec![(".tekton/runs.yaml".to_owned(), all.collect::<Vec<_>>().join("---\n"))]
    };
    let many = (0..1_001).map(|number| (format!(".tekton/{number}.yaml"), String::new()));
    for (files, limit) in [
        (runs(501), "the limit is 500 runs for one delivery"),
        (runs(1_001), "define 1001 runs, but the limit is 1000"),
        (vec![(".tekton/runs.yaml".to_owned(), "#".repeat(9 << 20))], "limit of 8 MiB"),
        (many.collect(), "1002 YAML files, but the limit is 1000"),
    ] {
        let files: Vec<(&str, &str)> =
            files.iter().map(|(name, text)| (&**name, &**text)).collect();
        let commit = project.repository.commit(&files);
        let pushed = project.deliver(&commit, push("refs/heads/main", "", &commit)).await;
        assert!(started(&pushed).is_empty(), "{limit}");
        project.wait_for_description(limit).await;
    }
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_requests_cannot_use_up_the_quotas_of_the_main_branch() {
    for (resource, limit) in [("count/pipelineruns.tekton.dev", "1"), ("requests.storage", "1")] {
        let (check, build) = (run("check", &ON_REQUEST), run("build", &ON_PUSH));
        let files = [(".tekton/check.yaml", &*check), (".tekton/build.yaml", &*build)];
        let mut project = Project::add(&files).await.process();
        let proposed = project.repository.propose(&[]);
        let first = project.deliver("first", request(&proposed, 7, "open", false)).await;
        assert_eq!(started(&first).len(), 1, "{first:#}");
        let quota = json!({
            "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "small"},
            "spec": {"hard": {resource: limit}},
        });
        let stored = project.node.post("/api/v1/namespaces/default/resourcequotas", quota).await;
        assert_eq!(stored.status, 201);

        let second = project.deliver("second", request(&proposed, 8, "open", false)).await;
        assert!(started(&second).is_empty() && second.to_string().contains("quota"), "{second:#}");
        let commit = project.repository.commit(&[]);
        let pushed = project.deliver("push", push("refs/heads/main", "", &commit)).await;
        assert_eq!(started(&pushed).len(), 1, "{resource}: {pushed:#}");
        project.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_cannot_keep_the_commit_of_another_pull_request_pending() {
    let check = run("check", &ON_REQUEST);
    let mut project = Project::add(&[(".tekton/check.yaml", &check)]).await.process();
    let commit = project.repository.propose(&[]);
    project.deliver("earlier", request(&commit, 8, "open", true)).await;
    project.wait_for_description("Pending approval").await;
    project.deliver("original", request(&commit, 7, "open", false)).await;
    project.wait_for_description("No longer needed").await;

    let later = project.deliver("later", request(&commit, 9, "open", true)).await;
    assert!(later.to_string().contains("must first comment /ok-to-test"), "{later:#}");
    assert_eq!(later["statuses"].as_array().map_or(0, Vec::len), 0, "{later:#}");
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_cannot_keep_a_commit_pending_that_reaches_the_main_branch_without_runs() {
    let check = run("check", &ON_REQUEST);
    let mut project = Project::add(&[(".tekton/check.yaml", &check)]).await.process();
    let commit = project.repository.propose(&[]);
    project.deliver("copy", request(&commit, 8, "open", true)).await;
    project.wait_for_description("Pending approval").await;
    project.deliver("merge", push("refs/heads/main", &"1".repeat(40), &commit)).await;
    project.wait_for_description("No longer needed").await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_writer_can_pass_code_in_the_title_of_a_pull_request_between_own_branches() {
    let title =
        "body.object_kind == 'note' ? body.merge_request.title : body.object_attributes.title";
    let params = format!("spec:\n  params: [{{name: title, value: \"{{{{ cel: {title} }}}}\"}}]\n");
    let check = run("check", &ON_REQUEST).replacen("spec:\n", &params, 1);
    let mut project = Project::add(&[(".tekton/check.yaml", &check)]).await.process();
    // User 5 can write. User 6 is no member, but the branch shows that a member has pushed it.
    let cases = [(6, "Fix a typo", true), (6, "$(DEPLOY)", false), (5, "$(DEPLOY)", true)];
    for (number, (author, title, starts)) in cases.into_iter().enumerate() {
        let commit = project.repository.propose(&[]);
        let (kind, mut opened) = request(&commit, 7, "open", false);
        opened["object_kind"] = "merge_request".into();
        opened["object_attributes"]["title"] = title.into();
        opened["object_attributes"]["author_id"] = author.into();
        let (comment_kind, mut test) = comment(&commit, 7, "/test", 5);
        test["object_kind"] = "note".into();
        test["merge_request"] = opened["object_attributes"].clone();
        for (id, event) in [("open", (kind, opened)), ("test", (comment_kind, test))] {
            let delivery = project.deliver(&format!("{id}-{number}"), event).await;
            assert_eq!(started(&delivery).len(), usize::from(starts), "{delivery:#}");
            assert_eq!(delivery.to_string().contains("needs write permission"), !starts);
        }
        if !starts {
            project.wait_for_description("a placeholder would pass").await;
            continue;
        }
        // A reader's second pull request fails too, and counts for the commit until it is closed.
        let (kind, mut copy) = request(&commit, 8, "open", false);
        copy["object_kind"] = "merge_request".into();
        copy["object_attributes"]["title"] = "it's".into();
        copy["object_attributes"]["author_id"] = 6.into();
        let delivery = project.deliver(&format!("copy-{number}"), (kind, copy)).await;
        assert!(delivery.to_string().contains("needs write permission"), "{delivery:#}");
        let wait_for_check = async |state: &str| {
            let latest = || {
                project
                    .forge
                    .statuses(&commit)
                    .into_iter()
                    .rfind(|(name, _)| name.ends_with("/ check"))
            };
            wait_until(state, async || latest().filter(|(_, shown)| shown == state)).await;
        };
        wait_for_check("failed").await;
        project.deliver(&format!("close-{number}"), request(&commit, 8, "close", false)).await;
        wait_for_check("running").await;
    }
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn placeholders_cannot_create_further_runs() {
    let hidden = r#"{apiVersion: "{{ cel: 'tekton.dev/v1' }}", kind: "{{ cel: 'PipelineRun' }}",
        metadata: {name: hidden}, spec: {pipelineRef: {name: large}}}"#;
    let files = [(".tekton/build.yaml", &*run("build", &ON_PUSH)), (".tekton/hidden.yaml", hidden)];
    let mut project = Project::add(&files).await.process();
    let commit = project.repository.commit(&[]);
    let delivery = project.deliver("push", push("refs/heads/main", "", &commit)).await;
    assert!(format!("{delivery:?}").contains("must not create further runs"), "{delivery:?}");
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_push_stays_overtaken_after_the_run_of_the_head_has_ended() {
    let (build, lint) = (run("build", &ON_PUSH), run("lint", &ON_PUSH));
    let files = [(".tekton/build.yaml", &*build), (".tekton/lint.yaml", &*lint)];
    let mut project = Project::add(&files).await.process();
    let [before, old, _] = ["a", "b", "c"].map(|text| project.repository.commit(&[("file", text)]));
    let head = project.node.post("/v1/repositories/app/runs", json!({"pipeline": "build"})).await;
    let head = text(&head.json()["id"]);
    project.node.post(&format!("/v1/runs/{head}/cancel"), json!({})).await;
    project.node.wait_for_run_status(&head, "cancelled").await;

    let runs = started(&project.deliver("late", push("refs/heads/main", &before, &old)).await);
    let origin = block_in_place(|| project.node.handle().run_origin(runs["lint"].parse().unwrap()));
    assert!(origin.is_ok_and(|origin| origin.is_overtaken && !origin.is_outdated));
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rerun_of_a_fork_with_other_files_keeps_only_the_secrets_of_its_own_files() {
    let own =
        "---\napiVersion: v1\nkind: Secret\nmetadata: {name: account}\nstringData: {key: own}\n";
    let workspace =
        "  workspaces: [{name: w, emptyDir: {}}]\n  pipelineSpec:\n    workspaces: [{name: w}]\n";
    let file = WITH_SECRETS.replace("  pipelineSpec:\n", workspace) + own;
    let mut project = Project::add(&[(".tekton/check.yaml", &file)]).await.process();
    let secret = json!({"name": "registry", "key": "key", "value": "a-value"});
    assert_eq!(project.node.post("/v1/secrets", secret).await.status, 200);
    project.configure(json!({"allowForkSecrets": ["*"]})).await;
    let mut agent = TestAgent::dial(&project.node.url, hello("a", "x")).await.unwrap();
    let mut next_secrets = async || loop {
        let Message::Start(start) = agent.hear().await.unwrap() else { continue };
        agent.succeed(&start.attempt.unwrap()).await;
        return ["account", "registry"].map(|name| start.secrets_json.concat().contains(name));
    };
    let commit = project.repository.commit(&[]);
    project.deliver("open", request(&commit, 7, "open", true)).await;
    let approved = project.deliver("approve", maintainer_comment(&commit, "/ok-to-test")).await;
    assert_eq!(next_secrets().await, [true, true]);

    let run = &started(&approved)["check"];
    project.node.wait_for_run_status(run, "succeeded").await;
    let rebind = json!({"workspaces": [{"name": "w", "source": "emptyDir"}]});
    project.node.post(&format!("/v1/runs/{run}/rerun"), rebind).await;
    assert_eq!(next_secrets().await, [true, false]);
    project.workers.shutdown().await;
    project.node.stop().await;
}
