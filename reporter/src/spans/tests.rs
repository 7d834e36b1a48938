//! Tests which spans the events of a run become.

use tenon_engine::directory_cache::DirectoryCacheUse;
use tenon_engine::event::{ArtifactUpload, EventOrigin, MatrixCell, Status};
use tenon_engine::preparation::{Preparation, Pull};
use tenon_engine::report::{Transfer, WorkspaceUse};
use tenon_engine::{AttemptId, Event, Kind, Time};

use super::{RunTrace, Span, Value, batches};
use crate::fixture::{event, run_id};

/// The time at which the stories of these tests begin.
const START: Time = Time(1_700_000_000_000);

/// Creates an event of the task `t`, `ms` milliseconds after [`START`].
fn at(ms: i64, kind: Kind) -> Event {
    Event {
        time: START.plus_millis(ms),
        trace_id: Some(run_id().trace_id()),
        placement: Some(1),
        agent: Some("a".to_owned()),
        ..event(kind, 1)
    }
}

fn ended(kind: Kind, from_ms: i64, until_ms: i64) -> Event {
    let duration_ms = Some(until_ms - from_ms);
    Event { status: Some(Status::Succeeded), duration_ms, ..at(until_ms, kind) }
}

fn queued(ms: i64, kind: Kind, reason: &str) -> Event {
    Event { reason: Some(reason.to_owned()), ..at(ms, kind) }
}

fn step(name: &str, from_ms: i64, until_ms: i64) -> Event {
    let span_id = Some(id(1, 1).container_span_id(&format!("step-{name}")));
    Event { step: Some(name.to_owned()), span_id, ..ended(Kind::StepEnd, from_ms, until_ms) }
}

fn id(attempt: u32, placement: u32) -> AttemptId {
    AttemptId { run: run_id(), task_run: "p-run-t".to_owned(), attempt, placement }
}

fn spans_of(events: &[Event]) -> Vec<Span> {
    let mut trace = RunTrace::new(Some("https://ci.example.com/".to_owned()));
    events.iter().flat_map(|event| trace.add(event)).collect()
}

fn find<'a>(spans: &'a [Span], name: &str) -> &'a Span {
    spans.iter().find(|span| span.name == name).unwrap_or_else(|| panic!("{name}: {spans:#?}"))
}

fn text<'a>(span: &'a Span, name: &str) -> Option<&'a str> {
    span.attributes.iter().find(|(key, _)| key == name).and_then(|(_, value)| match value {
        Value::Text(text) => Some(text.as_str()),
        Value::Number(_) | Value::Decimal(_) => None,
    })
}

/// Returns the name and the time of each child of the span `parent`, in chronological order.
fn children(spans: &[Span], parent: &str) -> Vec<String> {
    let parent = Some(&find(spans, parent).span_id);
    let mut children: Vec<_> = spans.iter().filter(|span| span.parent.as_ref() == parent).collect();
    children.sort_by_key(|span| (span.start, span.end));
    let describe =
        |span: &Span| format!("{} {}-{}", span.name, span.start.0 - START.0, span.end.0 - START.0);
    children.into_iter().map(describe).collect()
}

#[test]
fn the_spans_of_a_run_cover_its_waits() {
    let spans = spans_of(&[
        queued(100, Kind::RunQueued, "ConcurrencyLimit"),
        queued(300, Kind::RunQueued, "PipelineRunPending"),
        at(400, Kind::RunStart),
        ended(Kind::ResolverEnd, 0, 80),
        queued(400, Kind::TaskQueued, "cache/equal-task"),
        queued(600, Kind::TaskQueued, "quota/cpu"),
        queued(650, Kind::TaskQueued, "infra/no-room"),
        Event { task_duration_ms: Some(400), ..ended(Kind::TaskEnd, 700, 900) },
        ended(Kind::RunEnd, 400, 1_000),
    ]);
    assert_eq!(
        children(&spans, "RUN p"),
        [
            "fetch reference 0-80",
            "submit 80-100",
            "wait for concurrency group 100-300",
            "wait for start 300-400",
            "t 400-900",
            "schedule tasks 900-1000",
        ]
    );
    assert_eq!(
        children(&spans, "t"),
        [
            "wait for identical task 400-500",
            "wait for agent 500-600",
            "wait for quota 600-650",
            "wait for agent 650-700",
            "attempt 1 700-900",
        ]
    );
    assert_eq!(find(&spans, "RUN p").start, START);
}

#[test]
fn the_spans_of_an_attempt_cover_the_work_around_its_steps() {
    let transfer = |duration_ms| Some(Transfer { duration_ms, ..Transfer::default() });
    let pull = Pull { image: "busybox".to_owned(), after_ms: 50, duration_ms: 100, failed: false };
    let upload = ArtifactUpload { after_ms: 800, duration_ms: 50, files: 1, bytes: 9 };
    let end = Event {
        prepared: Some(Box::new(Preparation { duration_ms: 200, pulls: vec![pull] })),
        workspaces: vec![WorkspaceUse {
            restored: transfer(50),
            saved: transfer(100),
            ..WorkspaceUse::default()
        }],
        directory_caches: vec![DirectoryCacheUse { duration_ms: 20, ..Default::default() }],
        artifact_upload: Some(Box::new(upload)),
        ..ended(Kind::TaskEnd, 0, 1_000)
    };
    let spans = spans_of(&[step("a", 200, 400), step("b", 500, 600), step("c", 602, 800), end]);
    // The 2 ms before the last step are negligible.
    assert_eq!(
        children(&spans, "attempt 1"),
        [
            "prepare 0-200",
            "a 200-400",
            "start next step 400-500",
            "b 500-600",
            "c 602-800",
            "finish 800-1000",
        ]
    );
    assert_eq!(
        children(&spans, "prepare"),
        [
            "restore workspace 0-50",
            "pull busybox 50-150",
            "restore cache 150-170",
            "set up steps 170-200"
        ]
    );
    assert_eq!(
        children(&spans, "finish"),
        ["upload artifacts 800-850", "clean up 850-900", "save workspace 900-1000"]
    );
    assert!(spans.iter().all(|span| span.error.is_none()));
}

#[test]
fn only_the_failed_pull_is_an_error() {
    let pull = |image: &str, duration_ms, failed| Pull {
        image: image.to_owned(),
        after_ms: 0,
        duration_ms,
        failed,
    };
    let pulls = vec![pull("missing", 10, true), pull("large", 900, false)];
    let never_ran = Event { status: Some(Status::NotRun), ..step("s", 900, 900) };
    let end = Event {
        status: Some(Status::Failed),
        reason: Some("TaskRunImagePullFailed".to_owned()),
        prepared: Some(Box::new(Preparation { duration_ms: 900, pulls })),
        ..ended(Kind::TaskEnd, 0, 900)
    };
    let spans = spans_of(&[never_ran, end]);
    let failed = spans.iter().filter(|span| span.error.is_some()).map(|span| span.name.as_str());
    assert_eq!(failed.collect::<Vec<_>>(), ["attempt 1", "prepare", "pull missing", "t"]);
    assert_eq!(text(find(&spans, "s"), "tenon.result"), Some("skip"));
}

#[test]
fn an_attempt_links_to_its_lost_predecessor() {
    let lost = Event { duration_ms: Some(100), ..queued(100, Kind::TaskLost, "infra/agent-lost") };
    let end =
        Event { placement: Some(2), task_duration_ms: Some(300), ..ended(Kind::TaskEnd, 200, 300) };
    let spans = spans_of(&[lost, end]);
    assert_eq!(
        children(&spans, "t"),
        ["attempt 1 0-100", "wait for agent 100-200", "attempt 1 200-300"]
    );
    let by_id = |id: AttemptId| spans.iter().find(|span| span.span_id == id.span_id()).unwrap();
    assert_eq!(text(by_id(id(1, 1)), "error.type"), Some("infra/agent-lost"));
    assert_eq!(by_id(id(1, 2)).follows, Some(id(1, 1).span_id()));
}

#[test]
fn the_time_of_a_custom_task_is_named_after_its_kind() {
    let end = Event {
        placement: None,
        custom_kind: Some("Approval".to_owned()),
        queued_ms: Some(100),
        ..ended(Kind::TaskEnd, 0, 900)
    };
    assert_eq!(
        children(&spans_of(&[end]), "attempt 1"),
        ["wait for executor 0-100", "wait for approval 100-900"]
    );
}

#[test]
fn the_tasks_of_a_child_pipeline_are_its_children() {
    let of_child = |event: Event| Event {
        task: Some("child".to_owned()),
        task_run: Some("p-run-child".to_owned()),
        span_id: Some(run_id().task_span_id("p-run-child")),
        placement: None,
        ..event
    };
    let inner = Event { task: Some("child/t".to_owned()), ..ended(Kind::TaskEnd, 0, 80) };
    let spans = spans_of(&[
        of_child(at(0, Kind::TaskStart)),
        inner,
        of_child(ended(Kind::TaskEnd, 0, 100)),
        ended(Kind::RunEnd, 0, 100),
    ]);
    assert_eq!(children(&spans, "RUN p"), ["child 0-100"]);
    assert_eq!(children(&spans, "child"), ["child/t 0-80", "schedule tasks 80-100"]);
}

#[test]
fn a_rerun_does_not_begin_with_the_fetches_of_the_original_run() {
    let origin = EventOrigin { rerun_of: Some(run_id()), ..EventOrigin::default() };
    let start = Event { origin: Some(Box::new(origin)), ..at(5_000, Kind::RunStart) };
    let spans =
        spans_of(&[start, ended(Kind::ResolverEnd, 0, 80), ended(Kind::RunEnd, 5_000, 5_100)]);
    assert_eq!(children(&spans, "RUN p"), ["schedule tasks 5000-5100"]);
}

#[test]
fn a_task_has_the_context_of_its_run() {
    let origin = EventOrigin {
        repository_url: Some("https://git.example.com/acme/tools/app.git".to_owned()),
        branch: Some("fix".to_owned()),
        commit: Some("67ad1572".to_owned()),
        pull_request: Some(7),
        ..EventOrigin::default()
    };
    let start = Event {
        history_name: Some("deploy".to_owned()),
        origin: Some(Box::new(origin)),
        labels: Some([("team".to_owned(), "payments".to_owned())].into()),
        ..at(0, Kind::RunStart)
    };
    let spans = spans_of(&[start, ended(Kind::TaskEnd, 0, 100)]);
    let url = format!("https://ci.example.com/runs/{}/p-run-t/-", run_id());
    for (name, value) in [
        ("cicd.pipeline.name", "deploy"),
        ("cicd.pipeline.task.run.url.full", url.as_str()),
        ("vcs.repository.url.full", "https://git.example.com/acme/tools/app"),
        ("vcs.repository.name", "app"),
        ("vcs.owner.name", "acme/tools"),
        ("vcs.ref.head.name", "fix"),
        ("vcs.ref.head.type", "branch"),
        ("vcs.ref.type", "branch"),
        ("vcs.ref.head.revision", "67ad1572"),
        ("vcs.change.id", "7"),
        ("tenon.label.team", "payments"),
    ] {
        assert_eq!(text(find(&spans, "t"), name), Some(value), "{name}");
    }
}

#[test]
fn a_run_of_an_older_release_is_named_without_its_random_suffix() {
    let name = Some("deploy-nrf9d".to_owned());
    let end = Event { pipeline: name.clone(), pipeline_run: name, ..ended(Kind::RunEnd, 0, 0) };
    assert_eq!(spans_of(&[end])[0].name, "RUN deploy");
}

#[test]
fn the_names_of_matrix_tasks_differ() {
    let name = |display_name: Option<&str>, value: &str| {
        let params = serde_json::from_value(serde_json::json!({"arch": "arm", "os": value}));
        let cell = MatrixCell { parent: "t".to_owned(), index: 1, of: 4, params: params.unwrap() };
        let display_name = display_name.map(str::to_owned);
        let end = Event { matrix: Some(cell), display_name, ..ended(Kind::TaskEnd, 0, 0) };
        spans_of(&[end]).pop().unwrap().name
    };
    assert_eq!(name(None, "linux"), "t (arm, linux)");
    assert_eq!(name(Some("Test"), "linux"), "Test (arm, linux)");
    assert_eq!(name(Some("Test linux/arm"), "linux"), "Test linux/arm");
    assert_eq!(name(None, &"x".repeat(41)), "t (2 of 4)");
}

#[test]
fn unsampled_trace_has_no_spans() {
    let run = ended(Kind::RunEnd, 0, 0);
    assert_eq!(spans_of(std::slice::from_ref(&run)).len(), 1);
    assert_eq!(spans_of(&[Event { trace_flags: Some("00".to_owned()), ..run }]), []);
}

#[test]
fn many_spans_are_split_into_several_requests() {
    let span = spans_of(&[ended(Kind::RunEnd, 0, 0)]).remove(0);
    let split = batches(vec![span; 10_000]);
    assert_eq!(split.iter().map(Vec::len).sum::<usize>(), 10_000);
    let bytes = |batch: &Vec<Span>| batch.iter().map(Span::estimate_bytes).sum::<usize>();
    assert!(split.len() > 1 && split.iter().all(|batch| bytes(batch) <= 1 << 20));
}
