use tenon_engine::event::ArtifactUpload;
use tenon_engine::preparation::{Preparation, Pull};
use tenon_engine::report::{Transfer, WorkspaceUse};

use super::*;

fn run_event(kind: Kind, time: i64) -> Event {
    Event { history_name: Some("ci".to_owned()), ..Event::new(kind, Time(time)) }
}

fn task_event(kind: Kind, task: &str, time: i64) -> Event {
    let task = Some(task.to_owned());
    Event {
        task,
        placement: Some(1),
        step: Some("work".to_owned()),
        ..Event::new(kind, Time(time))
    }
}

/// Returns the events of a task whose only step takes all of its time.
fn task(name: &str, after: &[&str], start: i64, end: i64) -> Vec<Event> {
    let ended = Event {
        duration_ms: Some(end - start),
        task_duration_ms: Some(end - start),
        after: after.iter().map(|name| (*name).to_owned()).collect(),
        ..task_event(Kind::TaskEnd, name, end)
    };
    vec![task_event(Kind::StepStart, name, start), task_event(Kind::StepEnd, name, end), ended]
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
        lines.push(format!("{task}: {} {}", segment.description, segment.duration_ms));
    }
    assert_eq!(position, events.last().unwrap().time.0 - events[0].time.0);
    lines
}

fn run(tasks: &[Vec<Event>], end: i64) -> Vec<Event> {
    [vec![run_event(Kind::RunStart, 0)], tasks.concat(), vec![run_event(Kind::RunEnd, end)]]
        .concat()
}

#[test]
fn the_path_follows_the_dependency_that_ended_last() {
    let tasks = [
        task("lint", &[], 0, 20),
        task("build", &[], 0, 50),
        task("unrelated", &[], 0, 52),
        task("test", &["build", "lint"], 55, 100),
    ];
    assert_eq!(
        explain(&run(&tasks, 100)),
        ["build: step work 50", "run: scheduling 5", "test: step work 45"]
    );
}

#[test]
fn the_path_leads_through_skipped_tasks_and_ends_with_finally() {
    let skipped =
        Event { after: vec!["build".to_owned()], ..task_event(Kind::TaskSkip, "docs", 50) };
    let mut notify = task("notify", &[], 80, 90);
    notify[2].finally = true;
    let tasks = [
        task("build", &[], 0, 50),
        vec![skipped],
        task("deploy", &["docs"], 50, 80),
        notify,
        vec![task_event(Kind::TaskSkip, "never", 90)],
    ];
    assert_eq!(
        explain(&run(&tasks, 90)),
        ["build: step work 50", "deploy: step work 30", "notify: step work 10"]
    );
}

#[test]
fn waits_retries_and_transfers_have_their_own_segments() {
    let transfer = |duration_ms| Some(Transfer { duration_ms, ..Transfer::default() });
    let pull = Pull { image: "rust".to_owned(), after_ms: 1, duration_ms: 9, ..Pull::default() };
    let events = [
        run_event(Kind::RunQueued, 0),
        run_event(Kind::RunStart, 100),
        task_event(Kind::StepStart, "build", 130),
        task_event(Kind::StepEnd, "build", 150),
        Event {
            duration_ms: Some(30),
            prepared: Some(Box::new(Preparation { pulls: vec![pull], ..Preparation::default() })),
            ..task_event(Kind::TaskRetry, "build", 150)
        },
        task_event(Kind::StepStart, "build", 160),
        task_event(Kind::StepEnd, "build", 190),
        Event {
            duration_ms: Some(45),
            task_duration_ms: Some(100),
            workspaces: vec![WorkspaceUse {
                restored: transfer(3),
                saved: transfer(6),
                ..WorkspaceUse::default()
            }],
            artifact_upload: Some(Box::new(ArtifactUpload {
                duration_ms: 3,
                ..ArtifactUpload::default()
            })),
            ..task_event(Kind::TaskEnd, "build", 200)
        },
        run_event(Kind::RunEnd, 200),
    ];
    let expected = [
        "run: wait for the start of the run 100",
        "build: wait in the queue 20",
        "build: prepare the containers 1",
        "build: pull image rust 9",
        "build: step work 20",
        "build: wait in the queue 5",
        "build: prepare the containers 2",
        "build: restore workspaces 3",
        "build: step work 30",
        "build: upload artifacts 3",
        "build: save workspaces 6",
        "build: finish the task 1",
    ];
    assert_eq!(explain(&events), expected);
}

#[test]
fn the_wrong_clock_of_an_agent_does_not_change_the_total() {
    for offset in [-1000, 1000] {
        let mut build = task("build", &[], 0, 50);
        build[..2].iter_mut().for_each(|event| event.time = event.time.plus_millis(offset));
        let segments = explain(&run(&[build, task("test", &["build"], 50, 70)], 70));
        assert_eq!(segments.last().unwrap(), "test: step work 20");
    }
}

#[test]
fn events_of_older_releases_are_connected_by_their_times() {
    let tasks = [task("build", &[], 0, 50), task("lint", &[], 0, 60), task("test", &[], 50, 90)];
    let mut events = run(&tasks, 90);
    events[0].history_name = None;
    assert_eq!(explain(&events), ["build: step work 50", "test: step work 40"]);
}

#[test]
fn a_run_in_progress_has_no_critical_path() {
    let mut path = CriticalPath::default();
    path.add_event(&run_event(Kind::RunStart, 0));
    task("build", &[], 0, 50).iter().for_each(|event| path.add_event(event));
    assert_eq!(path.segments(), []);
}
