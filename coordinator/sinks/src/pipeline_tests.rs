//! Tests that chat messages distinguish repositories, branches and pull requests.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_engine::event::MatrixCell;
use tenon_engine::event::Status::{self, Failed, Succeeded};
use tenon_engine::origin::{Starter, StarterKind};
use tenon_engine::{Event, Kind, RunId, Time, VerifiedOrigin};

use crate::{ApprovalQuestion, Delivery, Format, Progress, RunLookup, Sink, SinkResponse};

const FAILED_START: &str = "Error retrieving pipeline for pipelinerun web/build: resolver failed \
    to get Pipeline : error requesting remote resource: could not start: no such branch";

/// The repository, branch, pull request and final status of a run of the pipeline `web/build`.
type TestRun<'a> = (&'a str, &'a str, &'a str, Status);

/// Stored runs. The ID of each run is its position.
struct StoredRuns<'a>(&'a [TestRun<'a>]);

impl RunLookup for StoredRuns<'_> {
    fn labels(&mut self, _: RunId) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn origin(&mut self, run: RunId) -> Option<VerifiedOrigin> {
        let (repository, branch, pull_request, _) = self.0[usize::try_from(run.0.0).unwrap()];
        let has_params_of_submitter = branch.ends_with(" with params");
        let kind =
            if branch.contains(" nightly") { StarterKind::Schedule } else { StarterKind::Push };
        let starter = Starter::new(kind, "nightly");
        let branch = branch.split(' ').next().unwrap();
        let labels = [("repository", repository), ("pull-request", pull_request)]
            .map(|(key, value)| (format!("pipelinesascode.tekton.dev/{key}"), value.to_owned()));
        let origin = VerifiedOrigin::estimate_from_labels("web", &labels.into(), Some(branch));
        Some(VerifiedOrigin { starter, has_params_of_submitter, ..origin })
    }

    fn is_overtaken(&mut self, run: RunId, _: &BTreeMap<String, String>) -> bool {
        self.0[usize::try_from(run.0.0).unwrap()].1.ends_with(" overtaken")
    }

    fn open_approval(&mut self, _: RunId, task_run: &str) -> Option<ApprovalQuestion> {
        (task_run != "answered").then(ApprovalQuestion::default)
    }

    fn object(&mut self, _: RunId, _: &str) -> Option<Value> {
        None
    }
}

fn chat(branches: &[&str]) -> Sink {
    let branches = branches.iter().map(|branch| (*branch).to_owned()).collect();
    Sink { format: Format::Slack, url: "https://example.com".into(), branches, ..Sink::default() }
}

/// Returns the headlines of the messages that a chat gets for these runs.
fn headlines(sink: Sink, runs: &[TestRun<'_>]) -> Vec<String> {
    let run_end = |(index, run): (u64, &TestRun<'_>)| {
        let mut event = Event::new(Kind::RunEnd, Time(0));
        event.run_id = Some(RunId(ulid::Ulid(index.into())));
        event.namespace = Some("web".to_owned());
        event.pipeline_run = Some("build".to_owned());
        event.status = Some(run.3);
        event.message = run.1.contains(" unstarted").then(|| FAILED_START.to_owned());
        (index, event)
    };
    deliver(sink, runs, (0..).zip(runs).map(run_end).collect())
}

/// Returns the headlines of the messages for one event of each run.
fn deliver(sink: Sink, runs: &[TestRun<'_>], events: Vec<(u64, Event)>) -> Vec<String> {
    let mut delivery = Delivery::new("uid", sink, Progress::from(0), "http://c1:7070");
    delivery.fill(runs.len() as u64, events, &mut StoredRuns(runs));
    let mut headlines = Vec::new();
    while let Some(request) = delivery.request(Time(0)) {
        let body: Value = serde_json::from_str(&request.body).unwrap();
        headlines.push(body["text"].as_str().unwrap().split('*').nth(1).unwrap().to_owned());
        delivery.handle_response(Time(0), &SinkResponse::Status { status: 200, retry_after: None });
    }
    headlines
}

#[test]
fn only_a_success_of_the_same_repository_and_branch_fixes_a_pipeline() {
    let runs = [
        ("shop", "main", "", Failed),
        ("blog", "main", "", Succeeded),
        ("shop", "topic", "", Succeeded),
        ("shop", "main", "7", Succeeded),
        ("shop", "main with params", "", Succeeded),
        ("shop", "main overtaken", "", Succeeded),
        ("", "", "", Succeeded),
        ("shop", "main", "", Failed),
        ("shop", "main", "", Succeeded),
    ];
    let expected = ["web/build (shop, main) is broken", "web/build (shop, main) works again"];
    assert_eq!(headlines(chat(&[]), &runs), expected);
    assert_eq!(headlines(chat(&["*"]), &runs), expected);
}

#[test]
fn many_other_broken_pipelines_do_not_hide_the_recovery_of_a_main_branch() {
    let branches: Vec<String> = (0..1_001).map(|number| format!("topic-{number}")).collect();
    let mut runs = vec![("shop", "main", "", Failed)];
    runs.extend(branches.iter().map(|branch| ("shop", branch.as_str(), "", Failed)));
    runs.extend([("shop", "main", "", Succeeded), ("shop", "topic-1000", "", Succeeded)]);
    let expected =
        ["web/build (shop, main) works again", "web/build (shop, topic-1000) works again"];
    assert_eq!(headlines(chat(&["*"]), &runs)[1_002..], expected);
}

#[test]
fn a_chat_only_gets_messages_about_the_selected_branches() {
    let runs = [("shop", "release/1", "", Failed), ("shop", "main", "7", Failed)];
    assert!(headlines(chat(&[]), &runs).is_empty());
    assert!(headlines(chat(&["main"]), &runs).is_empty());
    assert_eq!(headlines(chat(&["release/*"]), &runs), ["web/build (shop, release/1) is broken"]);
    let requests = headlines(chat(&["refs/pull/*"]), &runs);
    assert_eq!(requests, ["web/build (shop, pull request 7) is broken"]);
}

#[test]
fn invalid_branch_patterns_are_rejected() {
    assert_eq!(chat(&["main", "release/*", "*"]).check(), Ok(()));
    let webhook = Sink { format: Format::Webhook, ..chat(&["main"]) };
    for sink in [chat(&[""]), chat(&["*-stable"]), chat(&["a b"]), webhook] {
        assert_eq!(sink.check().unwrap_err().field, "branches");
    }
}

#[test]
fn a_schedule_that_cannot_start_is_reported_once_for_any_branch() {
    let runs = [
        ("shop", "topic nightly unstarted", "", Failed),
        ("shop", "topic", "", Succeeded),
        ("shop", "topic nightly unstarted", "", Failed),
        ("shop", "topic nightly", "", Succeeded),
        ("shop", "topic nightly", "", Failed),
    ];
    let expected = ["schedule web/nightly is broken", "schedule web/nightly works again"];
    assert_eq!(headlines(chat(&[]), &runs), expected);
    assert!(headlines(chat(&["main"]), &runs).is_empty());
}

#[test]
fn a_broken_pipeline_does_not_hide_a_schedule_that_cannot_start() {
    let runs = [
        ("shop", "main unstarted", "", Failed),
        ("shop", "main nightly unstarted", "", Failed),
        ("shop", "main nightly", "", Succeeded),
    ];
    let expected = [
        "web/build (shop, main) is broken",
        "schedule web/nightly is broken",
        "schedule web/nightly works again",
        "web/build (shop, main) works again",
    ];
    assert_eq!(headlines(chat(&[]), &runs), expected);
}

#[test]
fn each_failure_of_a_release_is_reported_by_default() {
    let runs = [
        ("shop", "refs/tags/v1", "", Succeeded),
        ("shop", "refs/tags/v2", "", Failed),
        ("shop", "refs/tags/v2 with params", "", Failed),
        ("shop", "refs/tags/v2 with params", "", Succeeded),
        ("shop", "refs/tags/v2", "", Succeeded),
        ("shop", "refs/tags/v2", "", Succeeded),
    ];
    let expected = ["Release v2 has failed", "Release v2 has failed", "Release v2 has succeeded"];
    assert_eq!(headlines(chat(&[]), &runs), expected);
    assert!(headlines(chat(&["main"]), &runs).is_empty());
}

#[test]
fn a_waiting_approval_is_reported_once_for_all_combinations_of_its_matrix() {
    let tasks = [
        (("shop", "main", "", Failed), "first", 0),
        (("shop", "main", "", Failed), "second", 1),
        (("shop", "main", "", Failed), "answered", 0),
        (("shop", "topic", "", Failed), "branch", 0),
        (("shop", "topic", "7", Failed), "request", 0),
    ];
    let start = |(position, (_, task, index)): (u64, (TestRun<'_>, &str, u32))| {
        let mut event = Event::new(Kind::TaskStart, Time(0));
        event.run_id = Some(RunId(ulid::Ulid(position.into())));
        (event.task, event.task_run) = (Some(task.to_owned()), Some(task.to_owned()));
        event.custom_kind = Some("Approval".to_owned());
        let (parent, params) = (task.to_owned(), BTreeMap::new());
        event.matrix = Some(MatrixCell { parent, index, of: 2, params });
        (position, event)
    };
    let runs = tasks.map(|(run, ..)| run);
    let send = |sink| deliver(sink, &runs, (0..).zip(tasks).map(start).collect());
    assert_eq!(send(chat(&[])), ["first needs approval", "branch needs approval"]);
    assert_eq!(send(chat(&["refs/pull/*"])), ["request needs approval"]);
}
