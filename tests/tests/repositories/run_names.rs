//! A repository's run has one name, such as `shop/ci #4`, in commands, commit statuses and chats.

use serde_json::Value;
use tenon_tests::wait_until;

use super::git;
use super::world::{World, runs};

const CI: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations: {pipelinesascode.tekton.dev/on-event: push, pipelinesascode.tekton.dev/on-target-branch: main}
spec: {pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{image: busybox, script: 'true'}]}}]}}
";

const RELEASE: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: release}
spec:
  pipelineSpec:
    tasks:
    - name: go-live
      taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
      params: [{name: message, value: 'Ship it?'}]
    - name: publish
      runAfter: [go-live]
      taskSpec: {steps: [{name: upload, image: busybox, script: 'echo error: no space; false'}]}
";

fn chat_messages(world: &World) -> Vec<String> {
    let messages = world.forge.asked().into_iter().filter(|request| request.path == "/chat");
    let bodies = messages.map(|request| serde_json::from_slice::<Value>(&request.body).unwrap());
    bodies.map(|body| body["text"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn commands_accept_the_name_that_lists_and_commit_statuses_show() {
    let world = World::start();
    let shop = world.repository("shop", &["--forge", "github"], &[(".tekton/ci.yaml", CI)]);
    let commit = shop.commit("main", &[], "Prepare shop/ci#2");
    let pushed = shop.tells("push", &shop.push("main", &"0".repeat(40), &commit));
    let first = world.ended(runs(&pushed)[0].1);
    let (id, object) = (first["id"].as_str().unwrap(), first["name"].as_str().unwrap());
    assert_eq!(first["displayName"], "shop/ci #1");
    wait_until("the commit status", || {
        shop.statuses(&commit).iter().any(|(.., text)| text == "shop/ci #1 was successful")
    });
    assert!(world.fleet.ask(&["runs", "list"]).expect(0).stdout.contains("shop/ci #1"));
    for name in ["shop/ci #1", "shop/ci#1", "default/shop/ci#1", object, id] {
        assert_eq!(world.fleet.json(&["runs", "show", name])["id"], id, "{name}");
    }
    let shown = world.fleet.ask(&["runs", "show", "shop/ci#1"]).expect(0).stdout;
    assert!(shown.starts_with("shop/ci #1  "), "{shown}");
    for part in ["repository shop", &commit[..12], &format!("/runs/{id}")] {
        assert!(shown.contains(part), "{part}: {shown}");
    }

    // A shell passes only `shop/ci` if the name has no quotes. A title is not a name.
    for (name, problem) in [
        ("shop/ci", "such as shop/ci#1 for the newest run"),
        ("ci#1", "invalid/run-name"),
        ("shop/ci#2", "the newest run of this pipeline is shop/ci #1"),
    ] {
        let refused = world.fleet.ask(&["runs", "remove", name]).expect(2).stderr;
        assert!(refused.contains(problem), "{name}: {refused}");
    }

    // In another namespace, the numbers begin again.
    world.fleet.ask(&["repos", "remove", "shop"]).expect(0);
    let url = format!("{}/o/shop.git", world.forge.url);
    let token = world.fleet.tenon.dir().join("token").display().to_string();
    world
        .fleet
        .ask(&["repos", "add", &url, "--namespace", "web", "--token-file", &token])
        .expect(0);
    let second = world.fleet.json(&["repos", "start", "shop", "ci"]);
    let refused = world.fleet.ask(&["runs", "cancel", "shop/ci#1"]).expect(2).stderr;
    assert!(refused.contains("invalid/ambiguous-run") && refused.contains(id), "{refused}");
    assert_eq!(world.fleet.json(&["runs", "show", "web/shop/ci#1"])["id"], second["id"]);
}

#[test]
fn a_chat_reports_the_approval_and_the_failure_of_a_release_once() {
    let mut world = World::start();
    let url = world.fleet.tenon.file("chat.url", &format!("{}/chat", world.forge.url));
    let url = format!("@{}", url.display());
    world.fleet.ask(&["sinks", "add", "chat", "--to", "slack", "--url", &url]).expect(0);
    let shop = world.repository("shop", &[], &[(".tekton/release.yaml", RELEASE)]);
    let commit = shop.commit("main", &[], "Round prices <!here>");
    git(&shop.work, &["tag", "v1"]);
    git(&shop.work, &["push", "--quiet", "origin", "v1"]);
    let start = ["repos", "start", "shop", "release", "--tag", "v1"];
    let started = world.fleet.ask(&start).expect(0);
    assert!(started.stderr.contains("--follow shop/release#1"), "{}", started.stderr);

    wait_until("the message about the approval", || !chat_messages(&world).is_empty());
    wait_until("the task to accept answers", || {
        world.fleet.json(&["runs", "show", "shop/release#1"])["needsApproval"] == true
    });
    let command = "tenon runs approve shop/release#1 --task go-live";
    let inbox = world.fleet.ask(&["waiting"]).expect(0).stdout;
    assert!(inbox.contains("of shop/release #1") && inbox.contains(command), "{inbox}");
    world.fleet.ask(&command.split(' ').skip(1).collect::<Vec<_>>()).expect(0);

    wait_until("the message about the failure", || chat_messages(&world).len() >= 2);
    let messages = chat_messages(&world);
    let [approval, failure] = &messages[..] else { panic!("{messages:#?}") };
    let line = format!("\nCommit {} on tag v1 by t: Round prices &lt;!here&gt;\n", &commit[..7]);
    for part in ["*go-live needs approval*", "|shop/release #1>", ": Ship it?", &line, command] {
        assert!(approval.contains(part), "{part}: {approval}");
    }
    for part in ["*Release v1 has failed*", "|shop/release #1>", "error: no space", &line] {
        assert!(failure.contains(part), "{part}: {failure}");
    }

    // A restarted coordinator does not repeat the message about a task that still waits.
    world.fleet.ask(&start).expect(0);
    wait_until("the message about the second run", || chat_messages(&world).len() >= 3);
    wait_until("the stored progress", || {
        world.fleet.json(&["sinks", "show", "chat"])["behind"] == 0
    });
    world.fleet.restart(0);
    world.fleet.ask(&start).expect(0);
    wait_until("the message about the third run", || chat_messages(&world).len() >= 4);
    let last = chat_messages(&world).remove(3);
    assert!(last.contains("|shop/release #3>"), "{last}");
}
