//! Tests of pushes that no webhook has reported.

use std::os::unix::fs::PermissionsExt;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::wait_until;

use crate::resolvers::git::run as git;

const RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: build
  annotations: {pipelinesascode.tekton.dev/on-event: '[push]', pipelinesascode.tekton.dev/on-target-branch: '[*]'}
spec: {pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'true'}]}}]}}
";

#[test]
fn a_push_while_the_only_coordinator_is_down_starts_its_run_afterwards() {
    let mut fleet = Fleet::start(1);
    let dir = fleet.tenon.dir().to_owned();
    let (served, work) = (dir.join("served/app.git"), dir.join("work"));
    for path in [&served, &work.join(".tekton")] {
        std::fs::create_dir_all(path).unwrap();
    }
    git(&served, &["init", "--quiet", "--bare", "--initial-branch=main", "."]);
    git(&work, &["init", "--quiet", "--initial-branch=main", "."]);
    git(&work, &["remote", "add", "origin", served.to_str().unwrap()]);
    std::fs::write(work.join(".tekton/run.yaml"), RUN).unwrap();
    git(&work, &["add", "--all"]);
    let push = |branch: &str| -> String {
        git(&work, &["commit", "--quiet", "--allow-empty", "--message=Change it"]);
        git(&work, &["push", "--quiet", "origin", &format!("HEAD:{branch}")]);
        git(&work, &["rev-parse", "HEAD"])
    };
    push("refs/heads/older");

    let secret = fleet.tenon.file("secret", "open-sesame");
    let url = format!("file://{}", served.display());
    let add = ["repos", "add", &url, "--poll", "1s", "--secret-file", secret.to_str().unwrap()];
    fleet.ask(&add).expect(0);
    let runs_of = |fleet: &Fleet, key: &str, value: &str| -> usize {
        let all = fleet.json(&["runs", "list"]);
        let label = format!("pipelinesascode.tekton.dev/{key}");
        let is_it = |run: &&Value| run["labels"][&label] == *value;
        all.as_array().unwrap().iter().filter(is_it).count()
    };
    // The first comparison only records the branches. The test cannot see when it has happened.
    wait_until("a comparison to find a push", || {
        push("refs/heads/main");
        runs_of(&fleet, "branch", "main") > 0
    });

    let hook = served.join("hooks/post-receive");
    std::fs::write(&hook, fleet.ask(&["repos", "hook", "app"]).expect(0).stdout).unwrap();
    std::fs::set_permissions(&hook, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::copy(&secret, served.join("hooks/tenon-secret")).unwrap();
    let reported = push("refs/heads/main");
    wait_until("the run of a push that the hook reports", || {
        runs_of(&fleet, "sha", &reported) == 1
    });

    fleet.coordinators[0].kill();
    let missed = push("refs/heads/main");
    fleet.restart(0);
    wait_until("the run of the push that nobody heard of", || runs_of(&fleet, "sha", &missed) == 1);
    let deliveries = fleet.ask(&["repos", "deliveries", "app"]).expect(0).stdout;
    let says = "no webhook has reported this push";
    assert_eq!(deliveries.matches(says).count(), 1, "{deliveries}");
    let log = std::fs::read_to_string(dir.join("c1.log")).unwrap();
    assert!(log.contains("no webhook has reported this") && log.contains("push to main"), "{log}");

    let next = push("refs/heads/main");
    wait_until("the run of the next push", || runs_of(&fleet, "sha", &next) == 1);
    assert_eq!(runs_of(&fleet, "sha", &missed), 1, "each push starts one run");
    assert_eq!(runs_of(&fleet, "branch", "older"), 0, "older branches start nothing");
}
