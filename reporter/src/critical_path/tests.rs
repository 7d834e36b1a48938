//! Tests of the critical path.

use tenon_engine::preparation::{Preparation, Pull};
use tenon_engine::report::{Transfer, WorkspaceUse};

use super::*;
use crate::fixture::run_id;

/// Creates an event of a run that started at the time 0.
fn run_event(kind: Kind, time: i64) -> Event {
    Event {
        run_id: Some(run_id()),
        trace_id: Some(run_id().trace_id()),
        history_name: Some("ci".to_owned()),
        duration_ms: Some(time),
        ..Event::new(kind, Time(time))
    }
}

/// Creates an event that ends a task, an attempt or a step.
fn ended(kind: Kind, task: &str, start: i64, end: i64) -> Event {
    Event {
        task: Some(task.to_owned()),
        task_run: Some(task.to_owned()),
        attempt: Some(1),
        placement: Some(1),
        step: Some("work".to_owned()),
        span_id: Some(format!("{task}-{end}")),
        history_name: None,
        duration_ms: Some(end - start),
        ..run_event(kind, end)
    }
}

/// Returns the events of a task whose only step takes all of its time.
fn task(name: &str, after: &[&str], start: i64, end: i64) -> Vec<Event> {
    let after = after.iter().map(|name| (*name).to_owned()).collect();
    let task_end = Event { after, ..ended(Kind::TaskEnd, name, start, end) };
    vec![ended(Kind::StepEnd, name, start, end), task_end]
}

fn skipped(name: &str, after: &str, time: i64) -> Vec<Event> {
    vec![Event { after: vec![after.to_owned()], ..ended(Kind::TaskSkip, name, time, time) }]
}

fn run(tasks: &[Vec<Event>], end: i64) -> Vec<Event> {
    [vec![run_event(Kind::RunStart, 0)], tasks.concat(), vec![run_event(Kind::RunEnd, end)]]
        .concat()
}

/// Returns the segments as text, and checks that they cover the run without gaps.
fn explain(events: &[Event]) -> Vec<String> {
    let mut path = CriticalPath::default();
    events.iter().for_each(|event| path.add_event(event));
    let mut position = 0;
    let mut lines = Vec::new();
    for segment in path.segments() {
        assert_eq!(segment.after_ms, position);
        position += segment.duration_ms;
        let task = segment.task.as_deref().unwrap_or("run");
        let attempt = segment.attempt.map(|number| format!(" #{number}")).unwrap_or_default();
        lines.push(format!("{task}{attempt}: {} {}", segment.activity, segment.duration_ms));
    }
    assert_eq!(position, events.last().unwrap().time.0 - events[0].time.0);
    lines
}

#[test]
fn the_path_follows_the_dependency_that_ended_last() {
    let tasks = [
        task("lint", &[], 0, 20),
        task("build", &[], 0, 50),
        task("unrelated", &[], 0, 52),
        task("test", &["build", "lint"], 55, 100),
    ];
    let mut events = run(&tasks, 100);
    let expected = ["build: step work 50", "run: schedule tasks 5", "test: step work 45"];
    assert_eq!(explain(&events), expected);

    events.iter_mut().for_each(|event| event.trace_flags = Some("00".to_owned()));
    assert_eq!(explain(&events), expected, "an unsampled run has the same path");
}

#[test]
fn the_path_leads_through_skipped_tasks_and_ends_with_finally() {
    let mut notify = task("notify", &[], 80, 90);
    notify[1].finally = true;
    let tasks = [
        task("build", &[], 0, 50),
        skipped("docs", "build", 50),
        task("deploy", &["docs"], 50, 80),
        notify,
        skipped("never", "build", 90),
    ];
    let expected = ["build: step work 50", "deploy: step work 30", "notify: step work 10"];
    assert_eq!(explain(&run(&tasks, 90)), expected);
}

#[test]
fn waits_retries_and_transfers_have_their_own_segments() {
    let transfer = |duration_ms| Some(Transfer { duration_ms, ..Transfer::default() });
    let pulls = vec![Pull { image: "rust".to_owned(), duration_ms: 10, ..Pull::default() }];
    let workspace =
        WorkspaceUse { restored: transfer(5), saved: transfer(10), ..WorkspaceUse::default() };
    let events = [
        Event { reason: Some("ConcurrencyLimit".to_owned()), ..run_event(Kind::RunQueued, 0) },
        run_event(Kind::RunStart, 100),
        ended(Kind::StepEnd, "build", 130, 150),
        Event {
            prepared: Some(Box::new(Preparation { duration_ms: 10, pulls })),
            ..ended(Kind::TaskRetry, "build", 120, 150)
        },
        Event { attempt: Some(2), ..ended(Kind::StepEnd, "build", 160, 190) },
        Event { attempt: Some(2), ..ended(Kind::SidecarEnd, "build", 156, 195) },
        Event {
            attempt: Some(2),
            task_duration_ms: Some(100),
            workspaces: vec![workspace],
            ..ended(Kind::TaskEnd, "build", 155, 200)
        },
        Event { duration_ms: Some(100), ..run_event(Kind::RunEnd, 200) },
    ];
    let expected = [
        "run: wait for concurrency group 100",
        "build: wait for agent 20",
        "build #1: pull rust 10",
        "build #1: step work 20",
        "build: wait for agent 5",
        "build #2: restore workspace 5",
        "build #2: step work 30",
        "build #2: save workspace 10",
    ];
    assert_eq!(explain(&events), expected);
}

#[test]
fn the_wrong_clock_of_an_agent_does_not_affect_other_tasks() {
    for offset in [-1000, 1000] {
        let mut build = task("build", &[], 0, 50);
        build[0].time = build[0].time.plus_millis(offset);
        let segments = explain(&run(&[build, task("test", &["build"], 50, 70)], 70));
        assert_eq!(segments.last().unwrap(), "test: step work 20");
    }
}

#[test]
fn events_of_older_releases_are_connected_by_their_times() {
    let tasks = [task("build", &[], 0, 50), task("lint", &[], 0, 60), task("test", &[], 50, 90)];
    let mut events = run(&tasks, 90);
    events.iter_mut().for_each(|event| event.history_name = None);
    assert_eq!(explain(&events), ["build: step work 50", "test: step work 40"]);
}

#[test]
fn segments_do_not_repeat_a_long_label() {
    let events = run(&[task(&"x".repeat(10_000), &[], 0, 50)], 50);
    assert_eq!(explain(&events), [format!("{}…: step work 50", "x".repeat(MAX_LABEL_CHARS))]);
}

#[test]
fn a_run_in_progress_has_no_critical_path() {
    let mut path = CriticalPath::default();
    path.add_event(&run_event(Kind::RunStart, 0));
    task("build", &[], 0, 50).iter().for_each(|event| path.add_event(event));
    assert_eq!(path.segments(), []);
}
