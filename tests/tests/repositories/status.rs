//! Follows a pull request from a clone, with `tenon status` and `tenon logs --failed`.

use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::{Value, json};
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

use super::world::World;
use crate::resolvers::git::run as git;

/// Returns a PipelineRun for pull requests. Its task `test` has a step `unit` with this script, and
/// fails twice if the script does.
fn pipeline(script: &str) -> String {
    let step =
        |name: &str, script: &str| json!({"name": name, "image": "busybox", "script": script});
    let steps =
        [step("prepare", "echo prepared"), step("unit", script), step("pack", "echo packed")];
    let condition = "event == 'pull_request'";
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": {"name": "ci", "annotations": {"pipelinesascode.tekton.dev/on-cel-expression": condition}},
        "spec": {"pipelineSpec": {"tasks": [
            {"name": "lint", "taskSpec": {"steps": [step("unit", "echo linted")]}},
            {"name": "test", "retries": 1, "runAfter": ["lint"], "taskSpec": {"steps": steps}},
        ]}},
    });
    format!("{run:#}")
}

const FAILING: &str = "echo error: attempt $(context.task.retry-count) is wrong; exit 3";
const FAILED_LINE: &str = "[test : unit] error: attempt 1 is wrong\n";

fn start(world: &World, directory: &Path, args: &[&str]) -> Child {
    let mut command = world.fleet.tenon.command(args);
    command.env("TENON_SERVER", world.fleet.servers()).current_dir(directory);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing in:\n{text}");
}

#[test]
fn a_developer_follows_a_pull_request_from_red_to_green() {
    let world = World::start();
    let options = ["--forge", "github", "--poll", "0"];
    let shop = world.repository("shop", &options, &[(".tekton/ci.yaml", &pipeline(FAILING))]);
    let tenon = |args: &[&str]| -> CommandOutput { finish(start(&world, &shop.work, args)) };
    let json = |exit: i32| -> Value {
        serde_json::from_str(&tenon(&["status", "-o", "json"]).expect(exit).stdout).unwrap()
    };
    let red = shop.commit("topic-1", &[("a", "1")], "Change it");
    shop.requested(1, "opened");
    let failed = tenon(&["status", "--wait"]).expect(5).stdout;
    for part in [
        "shop, pull request 1 from topic-1 to main",
        "failed: ci has failed",
        "| error: attempt 1 is wrong",
        "tenon logs shop/ci#1 --failed",
        "tenon runs reproduce shop/ci#1",
    ] {
        assert_has(&failed, part);
    }
    for args in [&["logs", "--failed"][..], &["logs", "shop/ci#1", "--failed", "--tail", "5"]] {
        assert_eq!(tenon(args).expect(0).stdout, FAILED_LINE);
    }

    // The fix is first uncommitted, then not pushed, and then its webhook is late.
    std::fs::write(shop.work.join(".tekton/ci.yaml"), pipeline("true")).unwrap();
    assert_eq!(json(5)["checkout"]["hasUncommittedChanges"], true);
    git(&shop.work, &["commit", "--quiet", "--all", "--message", "Fix it"]);
    assert_eq!(json(7)["checkout"]["head"], "not-pushed");
    git(&shop.work, &["push", "--quiet", "origin", "topic-1"]);
    assert_eq!(json(124)["checkout"]["head"], "not-seen");
    tenon(&["status", "--wait", "--timeout", "10ms"]).expect(124);
    let waiting = start(&world, &shop.work, &["status", "--wait"]);
    shop.requested(1, "synchronize");
    assert_has(&finish(waiting).expect(0).stdout, "passed: 1 passed");
    wait_until("the green status", || json(0)["isSent"] == true);
    assert_eq!(tenon(&["logs", "--failed"]).expect(0).stdout, "");
    tenon(&["status", &red[..7]]).expect(5);

    // The result belongs neither to an earlier commit nor to a later one.
    git(&shop.work, &["reset", "--quiet", "--hard", &red]);
    assert_eq!(json(7)["checkout"]["head"], "outdated");
    git(&shop.work, &["reset", "--quiet", "--hard", "origin/topic-1"]);
    git(&shop.work, &["commit", "--quiet", "--allow-empty", "--message", "More"]);
    let unpushed = json(7);
    assert_eq!((&unpushed["state"], &unpushed["checks"]), (&json!("unchecked"), &json!([])));
    assert_has(&tenon(&["status", "1"]).expect(0).stdout, "not for your HEAD");

    // The pull request of a fork is found through the second remote.
    shop.commit("topic-2", &[("b", "1")], "Change it");
    let mut request = shop.request(2, "main", &[]);
    request["head"]["repo"]["html_url"] = format!("{}/eve/shop", world.forge.url).into();
    request["author_association"] = "NONE".into();
    shop.requested_as("opened", &request);
    git(&shop.work, &["remote", "set-url", "origin", "git@127.0.0.1:eve/shop.git"]);
    assert_has(&tenon(&["status"]).expect(2).stderr, "tenon repos add git@127.0.0.1:eve/shop.git");
    git(&shop.work, &["remote", "add", "upstream", &format!("{}/o/shop", world.forge.url)]);
    let fork = json(7);
    assert_eq!((&fork["state"], &fork["pullRequest"]["number"]), (&json!("waiting"), &json!(2)));

    let outside = |args: &[&str]| finish(start(&world, world.fleet.tenon.dir(), args));
    assert_has(&outside(&["status"]).expect(2).stderr, "--repository NAME");
    git(&shop.work, &["branch", "--force", "topic-1", "origin/topic-1"]);
    shop.requested(1, "closed");
    let closed = outside(&["status", "1", "--repository", "shop"]).expect(0);
    assert_has(&closed.stdout, "closed pull request 1");
}

#[test]
fn only_the_last_attempt_of_a_failed_step_of_a_local_run_is_printed() {
    let tenon = Tenon::host();
    let mut run: Value = serde_json::from_str(&pipeline(FAILING)).unwrap();
    run["metadata"] = json!({"name": "ci"});
    tenon.run(&run.to_string(), &[]).expect(5);
    let failed = tenon.tenon(&["logs", "--failed"]).expect(0);
    assert_eq!(failed.stdout, FAILED_LINE);
    assert_has(&failed.stderr, "step unit of task test failed with exit code 3");
    let events = tenon.tenon(&["logs", "--failed", "-o", "json"]).expect(0);
    assert_eq!(events.log(), ["error: attempt 1 is wrong"]);
    assert_has(&tenon.tenon(&["status"]).expect(2).stderr, "needs a cluster");
}
