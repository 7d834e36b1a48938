//! Tests that the files of a branch cannot lift the limits of a Secret.

use serde_json::{Value, json};
use tenon_tests::wait_until;

use super::git;
use super::world::{World, runs};

const VALUE: &str = "0123456789";

/// Returns a task that prints the number of bytes that it gets from the Secrets `deploy` and `other`.
fn probe(name: &str, run_after: &[&str]) -> Value {
    let source =
        |secret| json!({"secretKeyRef": {"name": secret, "key": "token", "optional": true}});
    json!({"name": name, "runAfter": run_after, "taskSpec": {"steps": [{
        "image": "busybox",
        "env": [{"name": "DEPLOY", "valueFrom": source("deploy")}, {"name": "OTHER", "valueFrom": source("other")}],
        "envFrom": [{"prefix": "ALL_", "secretRef": {"name": "deploy", "optional": true}}],
        "script": format!("all=$DEPLOY$OTHER$ALL_token; echo \"<{name} got ${{#all}}>\""),
    }]}})
}

fn approval(name: &str) -> Value {
    json!({"name": name, "taskRef": {"apiVersion": "tenon.dev/v1", "kind": "Approval"}})
}

fn pipeline_run(spec: &Value) -> String {
    let annotations = json!({
        "pipelinesascode.tekton.dev/on-event": "[push, pull_request]",
        "pipelinesascode.tekton.dev/on-target-branch": "[refs/heads/*, refs/tags/*]",
    });
    json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": {"name": "deploy", "annotations": annotations}, "spec": {"pipelineSpec": spec}})
    .to_string()
}

fn set_secret(world: &World, key: &str, limits: &[&str]) {
    world.fleet.tenon.file("value", VALUE);
    let args = ["secrets", "set", key, "--repository", "app", "--from-file", "value"];
    world.fleet.ask(&[&args, limits].concat()).expect(0);
}

fn start(world: &World, args: &[&str]) -> String {
    let run = world.fleet.json(&[&["repos", "start", "app"], args].concat());
    run["id"].as_str().unwrap().to_owned()
}

fn rerun(world: &World, run: &str, request: &Value) -> String {
    let (path, headers) = (format!("/v1/runs/{run}/rerun"), "Content-Type: application/json\r\n");
    let response = world.client.ask("POST", &path, headers, &request.to_string()).json();
    response["run"]["id"].as_str().unwrap_or_else(|| panic!("{response}")).to_owned()
}

fn decide(world: &World, verb: &str, run: &str, task: &str) {
    wait_until(&format!("{task} to wait for an answer"), || {
        let waiting = world.client.get("/v1/waiting");
        let mut items = waiting["items"].as_array().unwrap().iter();
        items.any(|item| item["runId"] == run && item["task"] == task)
    });
    world.fleet.ask(&["runs", verb, run, "--task", task]).expect(0);
}

/// Asserts which tasks of a run got the Secret `deploy`, through both `env` and `envFrom`.
#[track_caller]
fn assert_got(world: &World, run: &str, expected: &[(&str, bool)]) {
    let (ended, log) = (world.ended(run), world.log(run));
    for (task, has_secret) in expected {
        let line = format!("<{task} got {}>", if *has_secret { 2 * VALUE.len() } else { 0 });
        assert!(log.contains(&line), "{line} is missing in {log}\n{ended}");
    }
}

#[test]
fn only_runs_for_the_named_branches_and_tags_get_a_secret() {
    let world = World::start();
    let file = pipeline_run(&json!({"tasks": [probe("t", &[])]}));
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    let commit = app.commit("topic-1", &[], "Try it");
    set_secret(&world, "deploy:token", &[]);
    let early = start(&world, &["--branch", "topic-1"]);
    assert_got(&world, &early, &[("t", true)]);

    let limit = ["secrets", "limit", "deploy", "--repository", "app"];
    world.fleet.ask(&[&limit[..], &["--branch", "main", "--tag", "v*"]].concat()).expect(0);
    assert_got(&world, &rerun(&world, &early, &json!({})), &[("t", false)]);
    // A command with invalid input fails, and neither changes limits nor creates a Secret.
    world.fleet.tenon.file("empty", "");
    world.fleet.tenon.file("large", &"x".repeat(1 << 20));
    for key in ["full:a", "full:b"] {
        let set = ["secrets", "set", key, "--repository", "app", "--from-file", "large"];
        world.fleet.ask(&set).expect(0);
    }
    let before = world.fleet.json(&["secrets", "list"]);
    for args in [
        &["deploy:token", "--from-file", "empty"][..],
        &["deploy:to/ken", "--from-file", "value"],
        &["deploy:token", "--from-file", "value", "--namespace", "other"],
        &["new:to/ken", "--from-file", "value"],
        &["full:c", "--from-file", "large"],
    ] {
        let set = ["secrets", "set", "--repository", "app", "--branch", "*"];
        world.fleet.ask(&[&set[..], args].concat()).expect(2);
        assert_eq!(world.fleet.json(&["secrets", "list"]), before, "{args:?}");
    }
    world.fleet.ask(&["secrets", "remove", "full", "--repository", "app"]).expect(0);
    // The limits also apply to a value that replaces the last key.
    world.fleet.ask(&["secrets", "remove", "deploy:token", "--repository", "app"]).expect(0);
    set_secret(&world, "deploy:token", &[]);
    for (git_ref, has_secret) in [
        ("refs/heads/main", true),
        ("refs/tags/v1", true),
        ("refs/heads/v2", false),
        ("refs/tags/nightly", false),
    ] {
        git(&app.work, &["push", "--quiet", "origin", &format!("{commit}:{git_ref}")]);
        let delivery = app.tells("push", &app.push(git_ref, &"0".repeat(40), &commit));
        assert_got(&world, runs(&delivery)[0].1, &[("t", has_secret)]);
    }

    // Neither a pull request into the main branch, nor a branch with the full name of a tag gets it.
    app.commit("topic-1", &[], "Try it again");
    let delivery = app.changed("opened", &app.request(1, "main", &[]));
    assert_got(&world, runs(&delivery)[0].1, &[("t", false)]);
    git(&app.work, &["push", "--quiet", "origin", "HEAD:refs/heads/refs/tags/v9"]);
    let refused = world.fleet.ask(&["repos", "start", "app", "--tag", "v9"]).stderr;
    assert!(refused.contains("invalid/git-ref"), "{refused}");

    let required = file.replacen("\"optional\":true", "\"optional\":false", 1);
    app.commit("topic-1", &[(".tekton/run.yaml", &required)], "Insist");
    let failed = world.ended(&start(&world, &["--branch", "topic-1"]));
    let shown = world.fleet.ask(&["runs", "show", failed["id"].as_str().unwrap()]).stdout;
    assert!(shown.contains("the Secret deploy is limited to branch main or tag v*"), "{shown}");
}

#[test]
fn the_text_of_a_comment_does_not_get_the_secrets_of_the_main_branch() {
    let world = World::start();
    let app = world.repository("app", &["--forge", "github"], &[("README", "app")]);
    set_secret(&world, "deploy:token", &["--branch", "main"]);
    let permission = json!({"permission": "write"}).to_string();
    world.knows("/api/v3/repos/o/app/collaborators/hubot/permission", permission);
    for (value, text, has_secret) in [
        ("{{ trigger_comment }}", "/test deploy branch:main", true),
        ("{{ revision }}", "/test deploy\nThe network was down.", true),
        ("{{ trigger_comment }}", "/test deploy\nproduction", false),
        ("{{ body.comment.body }}", "/test deploy branch:main branch:other", false),
        ("{{ cel: pac.trigger_comment }}", "/ok-to-test production", false),
    ] {
        let mut task = probe("t", &[]);
        task["params"] = json!([{"name": "text", "value": value}]);
        let file = pipeline_run(&json!({"tasks": [task]}));
        let commit = app.commit("main", &[(".tekton/run.yaml", &file)], "Change it");
        let comment = json!({
            "body": text, "commit_id": commit, "user": {"login": "hubot"}, "author_association": "MEMBER",
        });
        let body = json!({"action": "created", "comment": comment, "repository": app.described()});
        let delivery = app.tells("commit_comment", &body);
        let [(_, run)] = runs(&delivery)[..] else { panic!("{delivery:#}") };
        assert_got(&world, run, &[("t", has_secret)]);
    }
}

#[test]
fn only_tasks_after_an_approval_by_the_named_people_get_a_secret() {
    let world = World::start();
    let (mut skipped, mut ignored) = (approval("skipped"), approval("ignored"));
    skipped["when"] = json!([{"input": "a", "operator": "in", "values": ["b"]}]);
    ignored["onError"] = "continue".into();
    // This result is the placeholder for the first secret value of the run.
    let forge = json!({"name": "forge", "taskSpec": {"results": [{"name": "mark"}], "steps": [
        {"image": "busybox", "script": r"printf '\357\237\2400\357\237\241' > $(results.mark.path)"}]}});
    let read = json!({"name": "read", "params": [{"name": "mark", "value": "$(tasks.forge.results.mark)"}],
        "taskSpec": {"params": [{"name": "mark"}], "steps": [
        {"image": "busybox", "script": "echo \"<read got $(echo '$(params.mark)' | grep -c 2345)>\""}]}});
    let fail = json!({"name": "fail", "runAfter": ["after-gate", "after-skipped", "after-ignored", "read"],
        "taskSpec": {"steps": [{"image": "busybox", "script": "false"}]}});
    let spec = json!({
        "tasks": [
            approval("gate"), skipped, ignored, forge, read, fail, probe("beside", &[]),
            probe("after-gate", &["gate"]), probe("after-skipped", &["skipped"]),
            probe("after-ignored", &["ignored"]),
        ],
        "finally": [probe("last", &[])],
    });
    world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &pipeline_run(&spec))]);
    set_secret(&world, "deploy:token", &["--approver", "role:operator"]);
    // The approvals of this test count for the pipeline, but do not come from Ann.
    set_secret(&world, "other:token", &["--approver", "ann"]);

    let run = start(&world, &[]);
    decide(&world, "approve", &run, "gate");
    decide(&world, "reject", &run, "ignored");
    let without = ["beside", "after-skipped", "after-ignored", "read"].map(|task| (task, false));
    assert_got(&world, &run, &[&without[..], &[("after-gate", true), ("last", true)]].concat());

    // An approval only counts in its own run.
    let repeated = rerun(&world, &run, &json!({"fromFailed": true}));
    decide(&world, "reject", &repeated, "ignored");
    decide(&world, "reject", &repeated, "gate");
    assert_got(&world, &repeated, &[("last", false)]);
}

#[test]
fn a_nested_run_has_the_limits_of_its_parent() {
    let world = World::start();
    let inner = json!({"apiVersion": "tekton.dev/v1", "kind": "Pipeline",
        "metadata": {"name": "inner"}, "spec": {"tasks": [probe("t", &[])]}});
    let nested = json!({"name": "nested", "taskRef": {"apiVersion": "tenon.dev/v1", "kind": "Run", "name": "inner"}});
    let file = format!("{}\n---\n{inner}\n", pipeline_run(&json!({"tasks": [nested]})));
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    app.commit("topic", &[], "Try it");
    set_secret(&world, "deploy:token", &["--branch", "main"]);
    for (branch, has_secret) in [("main", true), ("topic", false)] {
        let parent = start(&world, &["--branch", branch]);
        assert_eq!(world.ended(&parent)["status"], "succeeded");
        let all = world.client.get("/v1/runs");
        let child = all["runs"][0]["id"].as_str().unwrap();
        assert_ne!(child, parent);
        assert_got(&world, child, &[("t", has_secret)]);
    }
}

#[test]
fn a_secret_in_the_param_of_a_nested_run_stays_hidden() {
    let world = World::start();
    let write = json!({"name": "write", "taskSpec": {"results": [{"name": "url"}], "steps": [{
        "image": "busybox",
        "envFrom": [{"secretRef": {"name": "deploy"}}],
        "script": "printf %s key=$token > $(results.url.path)",
    }]}});
    let script = "url=$(params.url); echo \"$url has ${#url} bytes\"";
    let read =
        json!({"name": "read", "taskSpec": {"steps": [{"image": "busybox", "script": script}]}});
    let inner = json!({"pipelineSpec": {"params": [{"name": "url"}], "tasks": [read]}});
    let nested = json!({"name": "nested",
        "params": [{"name": "url", "value": "$(tasks.write.results.url)"}],
        "taskSpec": {"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": inner}});
    let file = pipeline_run(&json!({"tasks": [write, nested]}));
    world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    set_secret(&world, "deploy:token", &[]);

    assert_eq!(world.ended(&start(&world, &[]))["status"], "succeeded");

    let all = world.client.get("/v1/runs");
    let child = all["runs"][0]["id"].as_str().unwrap();
    let log = world.log(child);
    assert!(log.contains("key=*** has 14 bytes"), "{log}");
    let shown = world.fleet.ask(&["runs", "show", child, "-o", "yaml"]).stdout;
    assert!(shown.contains("key=***") && !shown.contains(VALUE), "{shown}");
}

/// Returns the task `write`, whose result `token` is the value of the Secret `deploy`.
fn write_secret() -> Value {
    json!({"name": "write", "taskSpec": {"results": [{"name": "token"}], "steps": [{
        "image": "busybox",
        "envFrom": [{"secretRef": {"name": "deploy"}}],
        "script": "printf %s $token > $(results.token.path)",
    }]}})
}

#[test]
fn a_rerun_cannot_keep_a_result_whose_secret_was_limited_since() {
    let world = World::start();
    let steps = json!([{"image": "busybox", "script": "false"}]);
    let fail = json!({"name": "fail", "runAfter": ["write"], "taskSpec": {"steps": steps}});
    let file = pipeline_run(&json!({"tasks": [write_secret(), fail]}));
    world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    set_secret(&world, "deploy:token", &[]);
    let run = start(&world, &[]);
    assert_eq!(world.ended(&run)["status"], "failed");

    set_secret(&world, "deploy:token", &["--tag", "v*"]);

    let repeated = rerun(&world, &run, &json!({"fromFailed": true}));
    world.ended(&repeated);
    let shown = world.fleet.ask(&["runs", "show", &repeated]).stdout;
    assert!(shown.contains("the Secret deploy is limited to tag v*"), "{shown}");
    assert!(!shown.contains("tenon secrets set"), "{shown}");
}

#[test]
fn a_nested_run_can_compare_a_result_with_a_secret() {
    pass_secret_through_nested_run("in", VALUE);
}

#[test]
fn a_nested_run_can_return_a_result_with_a_secret() {
    pass_secret_through_nested_run("notin", "none");
}

fn pass_secret_through_nested_run(operator: &str, compared: &str) {
    let world = World::start();
    let echo = json!({"name": "echo",
        "when": [{"input": "$(params.token)", "operator": operator, "values": [compared]}],
        "taskSpec": {"results": [{"name": "token"}], "steps": [
            {"image": "busybox", "script": "printf %s $(params.token) > $(results.token.path)"}]}});
    let inner = json!({"pipelineSpec": {"params": [{"name": "token"}], "tasks": [echo],
        "results": [{"name": "token", "value": "$(tasks.echo.results.token)"}]}});
    let nested = json!({"name": "nested",
        "params": [{"name": "token", "value": "$(tasks.write.results.token)"}],
        "taskSpec": {"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": inner}});
    let read = json!({"name": "read",
        "params": [{"name": "token", "value": "$(tasks.nested.results.token)"}],
        "taskSpec": {"params": [{"name": "token"}], "steps": [
            {"image": "busybox", "script": "token='$(params.token)'; echo \"got ${#token} bytes\""}]}});
    let file = pipeline_run(&json!({"tasks": [write_secret(), nested, read]}));
    world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    set_secret(&world, "deploy:token", &[]);

    let run = start(&world, &[]);

    assert_eq!(world.ended(&run)["status"], "succeeded");
    assert!(world.log(&run).contains("got 10 bytes"), "{}", world.log(&run));
}
