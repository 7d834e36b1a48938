//! If the kernel stops the process that parses a user's files, only that request or run fails.

use std::fs;

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{children_of, wait_until};

use crate::kubernetes_client::Client;
use crate::repositories::world::{World, names};

fn process_file(process: Pid, name: &str) -> String {
    let text = fs::read_to_string(format!("/proc/{}/{name}", process.as_raw_pid()));
    text.unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
}

fn parsers_of(coordinator: u32) -> Vec<Pid> {
    let children = children_of(coordinator).into_iter();
    let children = children.filter_map(|child| Pid::from_raw(child.try_into().unwrap()));
    children.filter(|child| process_file(*child, "comm") == "tenon-parser").collect()
}

fn has_ended(process: Pid) -> bool {
    let status = process_file(process, "status");
    status.is_empty() || status.contains("State: Z")
}

fn task_run(arguments: usize) -> String {
    let step = json!({"image": "busybox", "command": ["true"], "args": vec!["x"; arguments]});
    let (metadata, spec) =
        (json!({"generateName": "run-"}), json!({"taskSpec": {"steps": [step]}}));
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Submits a run, and returns the parser that now waits for the next one.
fn start_parser(fleet: &Fleet) -> Pid {
    fleet.run(&task_run(1), &[]).expect(0);
    let parsers = parsers_of(fleet.coordinators[0].child.id());
    assert_eq!(parsers.len(), 1);
    parsers[0]
}

/// Pushes the runs `first` and `second`, and sends a signal to the parser while it expands the first.
fn push_with_signal(signal: Signal) -> Value {
    let world = World::start();
    let task = json!({"steps": [{"image": "busybox", "script": "true"}]});
    let task = json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "build"}, "spec": task});
    world.knows("/task.yaml", task.to_string());
    let run = |name: &str| {
        let annotations = json!({
            "pipelinesascode.tekton.dev/on-event": "push",
            "pipelinesascode.tekton.dev/on-target-branch": "main",
            "pipelinesascode.tekton.dev/task": format!("{}/task.yaml", world.forge.url),
        });
        json!({
            "apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
            "metadata": {"name": name, "annotations": annotations},
            "spec": {"pipelineSpec": {"tasks": [{"name": "build", "taskRef": {"name": "build"}}]}},
        })
        .to_string()
    };
    let repository = world.repository("app", &[], &[("README.md", "app")]);
    let files = [(".tekton/first.yaml", &*run("first")), (".tekton/second.yaml", &*run("second"))];
    let commit = repository.commit("main", &files, "Add the runs");
    let coordinator = world.fleet.coordinators[0].child.id();
    world.before_request("/task.yaml", move || {
        for parser in parsers_of(coordinator) {
            kill_process(parser, signal).unwrap();
            wait_until("the end of the parser", || has_ended(parser));
        }
    });
    repository.tells("push", &repository.push("main", &"0".repeat(40), &commit))
}

#[test]
fn a_parser_has_limits_and_ends_with_its_coordinator() {
    let mut fleet = Fleet::start(1);
    let parser = start_parser(&fleet);
    let limits = process_file(parser, "limits");
    assert!(limits.contains("cpu time 2") && limits.contains("data size 671088640 "), "{limits}");
    assert_eq!(process_file(parser, "oom_score_adj"), "1000");

    fleet.coordinators[0].child.kill().unwrap();
    wait_until("the end of the parser", || has_ended(parser));
}

#[test]
fn a_request_that_exhausts_the_memory_of_its_parser_is_refused() {
    let fleet = Fleet::start(1);
    let client = Client::new(&fleet.coordinators[0].url);
    let account = "/api/v1/namespaces/default/serviceaccounts/default";
    let runs = "/apis/tekton.dev/v1/namespaces/default/taskruns";
    // These maps need 110 MB, which is more than an idle parser has reserved.
    let maps = json!({"items": vec![json!({"a": {"b": 1}}); 85_000]}).to_string();
    let submission = json!({"manifest": task_run(600_000)}).to_string();
    let flags = json!({"manifest": task_run(1), "featureFlags": {"default-pod-template": maps}});
    for (method, path, format, body, input) in [
        ("POST", "/v1/runs", "json", &submission, "the files"),
        ("POST", "/v1/runs", "json", &flags.to_string(), "the feature flags"),
        ("POST", runs, "json", &maps, "the object"),
        ("PATCH", account, "merge-patch+json", &maps, "the object"),
        ("DELETE", account, "json", &maps, "the request body"),
    ] {
        // The budgets refuse all known input before it reaches the real limit.
        let limit = Rlimit { current: Some(1 << 20), maximum: Some(1 << 20) };
        prlimit(Some(start_parser(&fleet)), Resource::Data, limit).unwrap();
        let header = format!("Content-Type: application/{format}\r\nRequest-Timeout: 300s\r\n");
        let refused = client.ask(method, path, &header, body);
        assert_eq!(refused.status, 413, "{refused:?}");
        assert!(refused.body.contains(&format!("parsing {input} exceeds")), "{refused:?}");
        // On a slow machine, the flags reach their short time limit first.
        let limits = ["MiB of memory", "of 2 CPU seconds"];
        assert!(limits.iter().any(|limit| refused.body.contains(limit)), "{refused:?}");
    }
    fleet.run(&task_run(1), &[]).expect(0);
}

#[test]
fn a_parser_is_reused_until_it_dies() {
    let fleet = Fleet::start(1);
    let parser = start_parser(&fleet);
    assert_eq!(start_parser(&fleet), parser);
    kill_process(parser, Signal::KILL).unwrap();
    wait_until("the end of the parser", || has_ended(parser));
    assert_ne!(start_parser(&fleet), parser);
}

#[test]
fn a_run_that_the_kernel_stops_does_not_affect_the_other_runs_of_its_commit() {
    for (signal, reason) in [(Signal::XCPU, "20 CPU seconds"), (Signal::KILL, "lack of memory")] {
        let delivery = push_with_signal(signal);
        assert_eq!(names(&delivery), ["second"], "{delivery}");
        assert!(delivery["runs"][0].to_string().contains(reason), "{delivery}");
    }
}

#[test]
fn a_run_starts_later_if_its_parser_is_terminated() {
    let delivery = push_with_signal(Signal::TERM);
    assert_eq!(names(&delivery), ["first", "second"], "{delivery}");
}

#[test]
fn an_owners_file_above_the_limits_lists_nobody() {
    let world = World::start();
    let nested = format!("{}1{},", "{a: ".repeat(50), "}".repeat(50));
    let owners = format!("approvers: [hubot]\nother: [{}]", nested.repeat(9_000));
    let repository = world.repository("app", &[], &[("OWNERS", &owners)]);
    repository.commit("topic-1", &[("file", "new")], "Change it");
    repository.request(1, "main", &[]);
    let delivery = repository.said(1, "NONE", "/retest", "created");
    assert!(delivery.to_string().contains("write permission"), "{delivery}");
    let log = world.fleet.said_by(&world.fleet.coordinators[0].name);
    assert!(log.contains("OWNERS is ignored: parsing the files exceeds the limit"), "{log}");
}
