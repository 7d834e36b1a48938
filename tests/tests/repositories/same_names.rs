//! Tests with two repositories whose pipelines have the same name. Lists, chat messages, retention
//! and cancellation must keep their runs apart.

use serde_json::{Value, json};
use tenon_tests::wait_until;

use super::world::{Repository, World, runs};
use crate::resolvers::git::run as git;

const NO_COMMIT: &str = "0000000000000000000000000000000000000000";

/// Returns the PipelineRun `build`, which executes `script` for all pushes and pull requests.
fn build(script: &str, annotations: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: build
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push, pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[*]'
    {annotations}
spec: {{pipelineSpec: {{tasks: [{{name: t, taskSpec: {{steps: [{{name: s, image: busybox, script: '{script}'}}]}}}}]}}}}
"
    )
}

/// Returns the ID of the only run that a delivery has started.
fn started_run(delivery: &Value) -> String {
    let [("build", run)] = runs(delivery)[..] else { panic!("{delivery:#}") };
    run.to_owned()
}

/// Pushes a new version of the PipelineRun to a branch, and returns the ID of its run.
fn push(repository: &Repository<'_>, branch: &str, file: &str, title: &str) -> String {
    let commit = repository.commit(branch, &[(".tekton/build.yaml", file)], title);
    started_run(&repository.tells("push", &repository.push(branch, NO_COMMIT, &commit)))
}

/// Pushes a commit to a pull request without reporting it. Returns the state of the request.
fn update_request(repository: &Repository<'_>, number: u32, file: &str, title: &str) -> Value {
    repository.commit(&format!("topic-{number}"), &[(".tekton/build.yaml", file)], title);
    repository.request(number, "main", &[])
}

/// Returns the IDs of the runs that `tenon runs list` finds with these options.
fn list(world: &World, options: &[&str]) -> Vec<String> {
    let found = world.fleet.json(&[&["runs", "list"], options].concat());
    found.as_array().unwrap().iter().map(|run| run["id"].as_str().unwrap().to_owned()).collect()
}

/// Returns the headlines of the chat messages that the mock server has received, except for those
/// about approvals.
fn chat_headlines(world: &World) -> Vec<String> {
    let messages = world.forge.asked().into_iter().filter(|request| request.path == "/chat");
    let texts =
        messages.map(|it| serde_json::from_slice::<Value>(&it.body).unwrap()["text"].take());
    let heads = texts.map(|text| text.as_str().unwrap().split('*').nth(1).unwrap().to_owned());
    heads.filter(|head| !head.ends_with("needs approval")).collect()
}

#[test]
fn lists_chat_messages_and_retention_keep_repositories_apart() {
    let world = World::start();
    let url = world.fleet.tenon.file("chat.url", &format!("{}/chat", world.forge.url));
    let url = format!("@{}", url.display());
    world.fleet.ask(&["sinks", "add", "chat", "--to", "slack", "--url", &url]).expect(0);
    let (shop, blog) = (world.repository("shop", &[], &[]), world.repository("blog", &[], &[]));
    // The main branch of the blog is `trunk`, although it also has a branch `main`.
    let served_blog = world.fleet.tenon.dir().join("served/o/blog.git");
    git(&served_blog, &["symbolic-ref", "HEAD", "refs/heads/trunk"]);
    let (passing, failing) = (build("true", ""), build("false", ""));
    let finish = |run: String| world.ended(&run)["id"].as_str().unwrap().to_owned();

    let broken = finish(push(&shop, "main", &failing, "Break the cart"));
    let blog_trunk = finish(push(&blog, "trunk", &passing, "Write a post"));
    let blog_main = finish(push(&blog, "main", &failing, "Try a theme"));
    let topic = finish(push(&shop, "fix/cart", &passing, "Try a repair"));
    let request = update_request(&shop, 7, &passing, "Round prices");
    let proposed = finish(started_run(&shop.changed("opened", &request)));
    let blog_broken = finish(push(&blog, "trunk", &failing, "Break the feed"));
    let fixed = finish(push(&shop, "main", &passing, "Repair the cart"));

    wait_until("three chat messages", || chat_headlines(&world).len() >= 3);
    let expected = [
        "default/build (shop, main) is broken",
        "default/build (blog, trunk) is broken",
        "default/build (shop, main) works again",
    ];
    assert_eq!(chat_headlines(&world), expected);

    let run = world.ended(&proposed);
    let commit = request["head"]["sha"].as_str().unwrap();
    let fields = ["repository", "branch", "commit", "author", "pullRequestUrl", "mainBranch"];
    assert_eq!(
        Value::from_iter(fields.map(|field| run[field].clone())),
        json!(["shop", "topic-7", commit, "t", "https://github.com/o/r/pull/7", false])
    );
    assert_eq!(list(&world, &["--repository", "shop", "--branch", "main"]), [&*fixed, &*broken]);
    assert_eq!(list(&world, &["--branch", "fix/cart", "--since", "24h"]), [&*topic]);
    assert_eq!(list(&world, &["--search", "BLOG break"]), [&*blog_broken]);
    assert_eq!(list(&world, &["--search", "theme", "--author", "octocat"]), [&*blog_main]);
    for options in [["--search", "prices"], ["--commit", &commit[..7]], ["--pull-request", "7"]] {
        assert_eq!(list(&world, &options), [&*proposed], "{options:?}");
    }
    assert!(list(&world, &["--until", "2020-01-01"]).is_empty());
    world.fleet.ask(&["runs", "list", "--since", "2026-02-30"]).expect(2);
    let table = world.fleet.ask(&["runs", "list", "--pull-request", "7"]).expect(0).stdout;
    assert!(
        table.contains(&format!("#7 topic-7  {}  t       shop/build #3", &commit[..7])),
        "{table}"
    );

    let rules = json!({"rules": [{"keep": 1}]}).to_string();
    let headers = "Content-Type: application/json\r\n";
    let preview = world.client.ask("POST", "/v1/retention/test", headers, &rules).json();
    let removed = preview["past"].as_array().unwrap_or_else(|| panic!("{preview}")).iter();
    let removed: Vec<&str> = removed.map(|it| it["run"]["id"].as_str().unwrap()).collect();
    assert_eq!(removed, [&*blog_trunk, &*broken]);
}

#[test]
fn a_chat_ignores_a_run_that_ends_after_a_newer_one_with_the_selected_labels() {
    let world = World::start();
    let url = world.fleet.tenon.file("chat.url", &format!("{}/chat", world.forge.url));
    let url = format!("@{}", url.display());
    let add = ["sinks", "add", "chat", "--to", "slack", "--url", &url, "--label", "env=prod"];
    world.fleet.ask(&add).expect(0);
    let (shop, blog) = (world.repository("shop", &[], &[]), world.repository("blog", &[], &[]));
    let labelled = |env: &str, script: &str| {
        build(script, "").replace("metadata:", &format!("metadata:\n  labels: {{env: {env}}}"))
    };
    let approval = "{name: ask, taskRef: {apiVersion: tenon.dev/v1, kind: Approval}}";
    let tasks = format!("tasks: [{approval}, {{runAfter: [ask], ");
    let waiting = |script: &str| labelled("prod", script).replace("tasks: [{", &tasks);
    let finish = |run: &str| {
        wait_until("the approval", || {
            world.fleet.ask(&["runs", "explain", run]).stdout.contains("waits for approval")
        });
        world.fleet.ask(&["runs", "approve", run]).expect(0);
        world.ended(run);
    };

    let older = push(&shop, "main", &waiting("true"), "Add the cart");
    world.ended(&push(&shop, "main", &labelled("prod", "false"), "Break the cart"));
    finish(&older);
    let older = push(&blog, "main", &waiting("false"), "Break the feed");
    world.ended(&push(&blog, "main", &labelled("test", "true"), "Try a theme"));
    finish(&older);

    wait_until("two chat messages", || chat_headlines(&world).len() >= 2);
    let expected = ["shop", "blog"].map(|name| format!("default/build ({name}, main) is broken"));
    assert_eq!(chat_headlines(&world), expected);
}

#[test]
fn a_push_only_cancels_the_older_runs_of_its_own_pull_request() {
    let world = World::start();
    let (shop, blog) = (world.repository("shop", &[], &[]), world.repository("blog", &[], &[]));
    let endless = build("sleep 600", "");
    let report = |repository: &Repository<'_>, request: &Value| {
        started_run(&repository.changed("synchronize", request))
    };
    let assert_replaced = |run: &str| assert_eq!(world.ended(run)["status"], "cancelled");

    let of_blog = report(&blog, &update_request(&blog, 7, &endless, "First"));
    let first_request = update_request(&shop, 7, &endless, "First");
    let first = report(&shop, &first_request);
    let delayed_request = update_request(&shop, 7, &endless, "Second");
    let latest = report(&shop, &update_request(&shop, 7, &endless, "Third"));
    assert_replaced(&first);

    // Neither a late delivery nor a repeated delivery cancels the run of the latest commit.
    assert_replaced(&report(&shop, &delayed_request));
    assert!(shop.requested_as("synchronize", &first_request).is_empty());

    let opted_out = build("sleep 600", "pipelinesascode.tekton.dev/cancel-in-progress: 'false'");
    let kept =
        ["First", "Second"].map(|it| report(&shop, &update_request(&shop, 8, &opted_out, it)));

    // A concurrency key only applies within its repository.
    let exclusive =
        "tenon.dev/concurrency-key: deploy\n    tenon.dev/concurrency-policy: cancel-running";
    let deploy = build("sleep 600", exclusive);
    let shop_deployment = push(&shop, "main", &deploy, "Deploy");
    let old_blog_deployment = push(&blog, "main", &deploy, "Deploy");
    let blog_deployment = push(&blog, "main", &deploy, "Deploy again");
    assert_replaced(&old_blog_deployment);

    let active = [&blog_deployment, &shop_deployment, &kept[1], &kept[0], &latest, &of_blog];
    assert_eq!(list(&world, &["--status", "running,pending"]), active.map(String::as_str));
    world.fleet.ask(&["runs", "cancel", "--namespace", "default", "--yes"]).expect(0);
}

#[test]
fn a_manual_run_does_not_reach_a_sink_for_main_branches() {
    let world = World::start();
    let url = world.fleet.tenon.file("chat.url", &format!("{}/chat", world.forge.url));
    let url = format!("@{}", url.display());
    let add = ["sinks", "add", "chat", "--to", "slack", "--url", &url];
    world.fleet.ask(&[&add[..], &["--label", "tenon.dev/main-branch=true"]].concat()).expect(0);

    // A run would inherit the labels of its Pipeline, so a Pipeline cannot have this one.
    let metadata = "{name: manual, labels: {tenon.dev/main-branch: 'true'}}";
    let spec =
        "{tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'false'}]}}]}";
    let of_run = format!("{{pipelineSpec: {spec}}}");
    for (kind, spec, code) in [("Pipeline", spec, 4), ("PipelineRun", &of_run, 5)] {
        let text = format!(
            "{{apiVersion: tekton.dev/v1, kind: {kind}, metadata: {metadata}, spec: {spec}}}"
        );
        let file = world.fleet.tenon.file("manual.yaml", &text);
        world.fleet.ask(&["run", "-f", file.to_str().unwrap()]).expect(code);
    }
    let shop = world.repository("shop", &[], &[]);
    world.ended(&push(&shop, "main", &build("false", ""), "Break the cart"));

    wait_until("a chat message", || !chat_headlines(&world).is_empty());
    assert_eq!(chat_headlines(&world), ["default/build (shop, main) is broken"]);
}

#[test]
fn a_repository_does_not_delete_the_runs_of_a_removed_one_with_its_name() {
    let world = World::start();
    let file = build("true", "pipelinesascode.tekton.dev/max-keep-runs: '1'");
    let run_on_main = |repository: &Repository<'_>| {
        let run = push(repository, "main", &file, "Build");
        world.ended(&run);
        run
    };
    let mut predecessor = world.repository("old", &["--name", "app"], &[]);
    let commit = predecessor.commit("main", &[(".tekton/build.yaml", &file)], "Build");
    let event = predecessor.push("main", NO_COMMIT, &commit);
    predecessor.name = "app".to_owned();
    let of_predecessor = started_run(&predecessor.tells("push", &event));
    world.ended(&of_predecessor);
    world.fleet.ask(&["repos", "remove", "app"]).expect(0);
    let app = world.repository("app", &[], &[]);
    let first = run_on_main(&app);

    // With the same URL, it is still the same repository.
    world.fleet.ask(&["repos", "remove", "app"]).expect(0);
    let url = format!("{}/o/app.git", world.forge.url);
    let add = ["repos", "add", &url, "--secret-file", "secret", "--token-file", "token"];
    world.fleet.ask(&add).expect(0);
    run_on_main(&app);
    let exists = |run: &str| world.fleet.json(&["runs", "list"]).to_string().contains(run);
    wait_until("the deletion of the first run", || !exists(&first));
    assert!(exists(&of_predecessor));
}

#[test]
fn a_late_push_does_not_cancel_a_newer_run_from_before_a_rename() {
    let world = World::start();
    let exclusive =
        "tenon.dev/concurrency-key: deploy\n    tenon.dev/concurrency-policy: cancel-running";
    let file = build("sleep 600", exclusive);
    let mut app = world.repository("old", &["--name", "app"], &[]);
    let [older, newer] =
        ["Older", "Newer"].map(|title| app.commit("main", &[(".tekton/build.yaml", &file)], title));
    let event = app.push("main", &older, &newer);
    app.name = "app".to_owned();
    let latest = started_run(&app.tells("push", &event));

    let served = world.fleet.tenon.dir().join("served/o");
    std::fs::rename(served.join("old.git"), served.join("app.git")).unwrap();
    world.fleet.ask(&["repos", "remove", "app"]).expect(0);
    let url = format!("{}/o/app.git", world.forge.url);
    let add = ["repos", "add", &url, "--secret-file", "secret", "--token-file", "token"];
    world.fleet.ask(&add).expect(0);
    let late = started_run(&app.tells("push", &app.push("main", NO_COMMIT, &older)));

    assert_eq!(list(&world, &["--status", "pending"]), [late]);
    assert_eq!(list(&world, &["--status", "running"]), [latest]);
    world.fleet.ask(&["runs", "cancel", "--namespace", "default", "--yes"]).expect(0);
}
