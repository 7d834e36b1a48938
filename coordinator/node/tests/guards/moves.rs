//! A namespace loses its access to a repository that is moved or removed.

use serde_json::{Value, json};
use tenon_client::{Client, Options};
use tenon_proto::agent::v1::{AttemptId, ShellRequest};
use tenon_service::object_keys::{branches_key, repository_key};
use tokio::task::block_in_place;

use super::forks::{Project, WITH_SECRETS, maintainer_comment};
use crate::repositories::{ON_PUSH, ON_REQUEST, add, outcome, run, started};
use crate::support::forge::{Repository, SECRET, push, request, tell};
use crate::support::{text, wait_until};

/// Returns a project whose pull request 7 comes from a fork and waits for an approval, and the
/// commit of this pull request.
async fn project_with_waiting_fork() -> (Project, String) {
    let check = run("check", &ON_REQUEST);
    let project = Project::add(&[(".tekton/check.yaml", &check)]).await.process();
    let commit = project.repository.propose(&[]);
    project.deliver("open", request(&commit, 7, "open", true)).await;
    (project, commit)
}

/// Approves a pull request and all later ones of its author. Returns the HTTP status.
async fn approve_author(project: &Project, number: u64, commit: &str) -> u16 {
    let approval = json!({"repository": "app", "number": number, "commit": commit,
        "approved": true, "always": true});
    project.node.post("/v1/reviews", approval).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_or_removal_ends_the_id_tokens_for_forks() {
    let mut project = Project::add(&[]).await;
    let moved = json!({"url": project.repository.url(), "namespace": "other"});
    for (method, path, body) in
        [("POST", "/v1/repositories", moved), ("DELETE", "/v1/repositories/app", Value::Null)]
    {
        let allowed = project.node.post("/v1/id-tokens", json!({"allowForks": ["app"]})).await;
        assert_eq!(allowed.json()["allowForks"], json!(["app"]), "{allowed:?}");
        assert_eq!(project.node.ask(method, path, &body).await.status, 200);
        assert_eq!(project.node.get("/v1/id-tokens").await.json()["allowForks"], json!([]));
    }
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_in_a_new_namespace_loses_the_access_that_former_operators_have_set_up() {
    let (mut project, commit) = project_with_waiting_fork().await;
    assert_eq!(approve_author(&project, 7, &commit).await, 200);
    project.configure(json!({"allowForkSecrets": ["*"], "public": true})).await;
    project.workers.shutdown().await;
    for field in ["hasRestrictedSecret", "hasRestrictedAddresses"] {
        project.set_field(repository_key("app"), field, true.into()).await;
    }
    let contributors =
        async || project.node.get("/v1/contributors").await.json()["contributors"].take();

    let unchanged = project.configure(json!({"namespace": "default"})).await;
    assert_eq!(unchanged["repository"]["forkSecrets"], json!(["*"]));
    assert_eq!((&unchanged["secret"], contributors().await[0].is_object()), (&json!(""), true));

    let forged = push("refs/heads/main", "", &commit);
    assert_eq!(tell(&project.node.url, "app", "before", &forged).await.status, 202);
    let moved = project.configure(json!({"namespace": "other"})).await;
    assert!(!text(&moved["secret"]).is_empty(), "{moved:#}");
    // Otherwise, Tenon would refuse to send the new secret to the forge.
    let stored = block_in_place(|| project.node.handle().stored_object(&repository_key("app")));
    assert_eq!(stored.unwrap().unwrap().content["hasRestrictedSecret"], true);
    assert_eq!(moved["repository"]["forkSecrets"], json!([]));
    assert_eq!(moved["repository"]["api"], "");
    assert_eq!(moved["repository"]["public"], false);
    assert_eq!(contributors().await, json!([]));
    assert_eq!(tell(&project.node.url, "app", "after", &forged).await.status, 404);
    project = project.process();
    let refused = outcome(&project.node, "app", "before").await;
    assert!(text(&refused["message"]).contains("before the repository moved"), "{refused:#}");
    let repeated =
        project.node.post("/v1/deliveries/before/repeat", json!({"repository": "app"})).await;
    assert_eq!(repeated.fault(), (409, "conflict/delivery".to_owned()));
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_from_before_a_move_approve_no_commit_and_name_no_author() {
    let (mut project, commit) = project_with_waiting_fork().await;
    project.deliver("ok", maintainer_comment(&commit, &format!("/ok-to-test {commit}"))).await;
    project.deliver("other", request(&commit, 8, "open", true)).await;
    project.configure(json!({"namespace": "other"})).await;

    let retest = project.deliver("retest", maintainer_comment(&commit, "/test check")).await;
    assert!(text(&retest["message"]).contains("not approved"), "{retest:#}");
    let always = maintainer_comment(&commit, &format!("/ok-to-test {commit} always"));
    assert!(started(&project.deliver("always", always).await).contains_key("check"));
    assert_eq!(approve_author(&project, 8, &commit).await, 404);
    assert_eq!(project.node.get("/v1/waiting").await.json()["items"], json!([]));
    assert_eq!(project.node.get("/v1/contributors").await.json()["contributors"], json!([]));
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_in_the_former_namespace_cannot_be_repeated_after_a_move() {
    let (mut project, commit) = project_with_waiting_fork().await;
    let approval = json!({"repository": "app", "number": 7, "commit": commit, "approved": true});
    assert_eq!(project.node.post("/v1/reviews", approval).await.status, 200);
    assert!(started(&outcome(&project.node, "app", "open").await).contains_key("check"));
    project.configure(json!({"namespace": "other"})).await;

    let refused = project.node.post("/v1/deliveries/open/repeat", Value::Null).await;
    assert!(refused.text().contains("before the repository moved"), "{refused:?}");
    assert!(started(&outcome(&project.node, "app", "open").await).contains_key("check"));
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_in_the_former_namespace_does_not_replace_a_status_of_the_new_one() {
    let build = run("build", &ON_PUSH);
    let mut project = Project::add(&[(".tekton/build.yaml", &build)]).await.process();
    let commit = project.repository.git(&["rev-parse", "HEAD"]);
    let before = project.deliver("before", push("refs/heads/main", "", &commit)).await;
    let moved = json!({"namespace": "other", "forge": "gitlab", "api": project.forge.url,
        "token": "token-of-the-forge", "secret": SECRET});
    project.configure(moved).await;
    let earlier_commit = "1".repeat(40);
    let after = project.deliver("after", push("refs/heads/main", &earlier_commit, &commit)).await;
    assert_ne!(started(&before)["build"], started(&after)["build"]);

    project.node.post(&format!("/v1/runs/{}/cancel", started(&before)["build"]), json!({})).await;
    wait_until("the end of the earlier delivery", async || {
        (outcome(&project.node, "app", "before").await["state"] == "done").then_some(())
    })
    .await;
    let statuses = project.forge.statuses(&commit);
    assert!(statuses.iter().all(|(_, state)| state == "running"), "{statuses:?}");
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_in_the_former_namespace_ends_its_status_if_only_another_branch_has_a_new_one() {
    let build = run("build", &[ON_PUSH[0], ("on-target-branch", "[main, topic]")]);
    let mut project = Project::add(&[(".tekton/build.yaml", &build)]).await.process();
    let commit = project.repository.git(&["rev-parse", "HEAD"]);
    let before = project.deliver("before", push("refs/heads/main", "", &commit)).await;
    let moved = json!({"namespace": "other", "forge": "gitlab", "api": project.forge.url,
        "token": "token-of-the-forge", "secret": SECRET});
    project.configure(moved).await;
    project.repository.git(&["branch", "topic"]);
    let after = project.deliver("after", push("refs/heads/topic", "", &commit)).await;
    assert_eq!(started(&after).len(), 1, "{after:#}");

    project.node.post(&format!("/v1/runs/{}/cancel", started(&before)["build"]), json!({})).await;
    wait_until("the final status of the main branch", async || {
        let mut statuses = project.forge.statuses(&commit).into_iter();
        statuses.any(|(name, state)| !name.contains("topic") && state != "running").then_some(())
    })
    .await;
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_ends_the_pending_status_from_before_a_removal() {
    let (mut project, commit) = project_with_waiting_fork().await;
    project.wait_for_description("Pending approval").await;
    project.node.ask("DELETE", "/v1/repositories/app", &Value::Null).await;
    add(&project.node, "app", &project.repository, &project.forge).await;

    project.deliver("ok", maintainer_comment(&commit, &format!("/ok-to-test {commit}"))).await;
    project.wait_for_description("approved by").await;
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contributor_whose_approval_is_stored_after_a_move_is_not_approved() {
    let (mut project, commit) = project_with_waiting_fork().await;
    assert_eq!(approve_author(&project, 7, &commit).await, 200);
    assert_eq!(
        started(&project.deliver("known", request(&commit, 8, "open", true)).await).len(),
        1
    );

    // This is the state if the approval is stored after the move has withdrawn all approvals.
    project.set_field(repository_key("app"), "namespace", "other".into()).await;
    assert!(started(&project.deliver("new", request(&commit, 9, "open", true)).await).is_empty());
    assert_eq!(project.node.get("/v1/contributors").await.json()["contributors"], json!([]));
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_rerun_approval_or_shell_gives_credentials_of_a_repository_that_has_left_the_namespace()
{
    let mut project = Project::add(&[(".tekton/check.yaml", WITH_SECRETS)]).await.process();
    // This Secret belongs to the namespace, so the token is the run's only credential of the repository.
    let secret = json!({"name": "deploy", "key": "key", "value": "a-value"});
    assert_eq!(project.node.post("/v1/secrets", secret).await.status, 200);
    let commit = project.repository.commit(&[]);
    let delivery = project.deliver("push", push("refs/heads/main", "", &commit)).await;
    let run_id = started(&delivery)["check"].clone();
    let run = format!("/v1/runs/{run_id}");
    let rerun = format!("{run}/rerun");
    assert_eq!(project.node.post(&rerun, json!({})).await.status / 100, 2);

    project.configure(json!({"namespace": "other"})).await;
    for (path, body) in
        [(&rerun, json!({})), (&format!("{run}/decisions"), json!({"approved": true}))]
    {
        let refused = project.node.post(path, body).await;
        assert!(refused.text().contains("was moved or removed"), "{refused:?}");
    }
    let client = Client::new(&[&project.node.url], Options::default()).unwrap();
    let attempt = Some(AttemptId { run_id, ..AttemptId::default() });
    let shell = client.shell(ShellRequest { attempt, ..ShellRequest::default() }).await;
    assert_eq!(shell.err().unwrap().code(), "conflict/repository-secrets");

    project.node.ask("DELETE", "/v1/repositories/app", &Value::Null).await;
    add(&project.node, "app", &project.repository, &project.forge).await;
    let refused = project.node.post(&rerun, json!({})).await;
    assert!(refused.json().to_string().contains("was moved or removed"), "{refused:?}");
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_only_moves_if_its_params_are_set_again() {
    let mut project = Project::add(&[]).await;
    let params = json!([{"name": "level", "value": "debug"}]);
    project.configure(json!({"params": params})).await;

    let refused = project.configure(json!({"namespace": "other"})).await;
    assert_eq!(refused["code"], "conflict/repository-params", "{refused:#}");
    assert_eq!(project.configure(json!({})).await["repository"]["namespace"], "default");
    let moved = project.configure(json!({"namespace": "other", "params": params})).await;
    assert_eq!(moved["repository"]["namespace"], "other", "{moved:#}");
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_in_progress_gets_no_secret_that_was_set_after_a_move() {
    let mut project = Project::add(&[(".tekton/check.yaml", WITH_SECRETS)]).await.process();
    let commit = project.repository.commit(&[]);
    // The delivery stops when it asks the forge whether the author is a member.
    let pause = project.forge.pause.clone().lock_owned().await;
    let event = request(&commit, 7, "open", false);
    assert_eq!(tell(&project.node.url, "app", "open", &event).await.status, 202);
    wait_until("a request to the forge", async || project.forge.is_waiting().then_some(())).await;

    project.set_field(repository_key("app"), "namespace", "other".into()).await;
    let secret = json!({"name": "deploy", "key": "key", "value": "a-value", "repository": "app"});
    assert_eq!(project.node.post("/v1/secrets", secret).await.status, 200);
    drop(pause);

    let refused = outcome(&project.node, "app", "open").await;
    assert!(started(&refused).is_empty() && refused.to_string().contains("moved"), "{refused:#}");
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rerun_never_counts_as_a_run_of_another_repository_with_the_same_name() {
    let mut project =
        Project::add(&[(".tekton/build.yaml", &run("build", &ON_PUSH))]).await.process();
    let commit = project.repository.commit(&[]);
    let delivery = project.deliver("push", push("refs/heads/main", "", &commit)).await;
    let rerun = format!("/v1/runs/{}/rerun", started(&delivery)["build"]);
    let other = Repository::new(&[]);
    for (repository, is_allowed) in [(&project.repository, true), (&other, false)] {
        project.node.ask("DELETE", "/v1/repositories/app", &Value::Null).await;
        add(&project.node, "app", repository, &project.forge).await;
        let response = project.node.post(&rerun, json!({})).await;
        assert_eq!(response.status / 100 == 2, is_allowed, "{response:?}");
    }
    project.workers.shutdown().await;
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn polls_from_before_a_move_start_no_runs() {
    let mut project = Project::add(&[(".tekton/build.yaml", &run("build", &ON_PUSH))]).await;
    project.configure(json!({"poll": "1s"})).await;
    project = project.process();
    let handle = project.node.handle();
    let read_branches = || block_in_place(|| handle.stored_object(&branches_key("app"))).unwrap();
    wait_until("the first poll", async || read_branches()).await;
    project.repository.commit(&[]);
    let id = wait_until("a delivery for the push", async || {
        let list = project.node.get("/v1/deliveries?repository=app").await.json();
        list["deliveries"][0]["id"].as_str().map(str::to_owned)
    })
    .await;
    assert!(started(&outcome(&project.node, "app", &id).await).contains_key("build"));

    project.workers.shutdown().await;
    project.configure(json!({"namespace": "other"})).await;
    // The stored branches lack this tag, as if the former operators had let Tenon poll a copy.
    project.repository.git(&["tag", "v1"]);
    project = project.process();
    wait_until("the first poll after the move", async || {
        read_branches().filter(|stored| text(&stored.content["registration"]).starts_with("other"))
    })
    .await;
    let list = project.node.get("/v1/deliveries?repository=app").await.json();
    assert_eq!(list["deliveries"].as_array().unwrap().len(), 1, "{list:#}");
    let refused = project.node.post(&format!("/v1/deliveries/{id}/repeat"), Value::Null).await;
    assert!(refused.text().contains("before the repository moved"), "{refused:?}");
    project.workers.shutdown().await;
    project.node.stop().await;
}
