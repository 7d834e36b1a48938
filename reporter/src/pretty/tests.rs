//! Compares the output for a whole run with the expected text, with and without a terminal.

use std::collections::BTreeMap;

use tenon_engine::Time;
use tenon_engine::cancellation::{CancelCause, Cancellation, Canceller};
use tenon_engine::event::{Event, Kind, MatrixCell, Status};
use tenon_engine::report::WorkspaceUse;
use tenon_journal::output::Stream::{Stderr, Stdout};

use super::{Options, Pretty, Size, Style, Tasks, event_lines};
use crate::fixture::{chunk, event};

const SIZE: Size = Size { columns: 80, rows: 24 };

fn at(seq: u64, kind: Kind, change: impl FnOnce(&mut Event)) -> Event {
    let mut event = event(kind, seq);
    change(&mut event);
    event
}

fn events_of_failed_run() -> Vec<Event> {
    let linux = MatrixCell {
        parent: "build".into(),
        index: 0,
        of: 2,
        params: BTreeMap::from([("os".into(), "linux".into()), ("v".into(), "1".into())]),
    };
    let build = |event: &mut Event| {
        event.task = Some("build".into());
        event.task_run = Some("p-run-build-0".into());
    };
    let run = |event: &mut Event| {
        event.task = None;
        event.task_run = None;
        event.attempt = None;
    };
    vec![
        at(1, Kind::RunStart, run),
        at(2, Kind::TaskStart, |e| {
            build(e);
            e.matrix = Some(linux.clone());
        }),
        at(3, Kind::TaskStart, |_| ()),
        at(4, Kind::StepStart, |e| {
            build(e);
            e.step = Some("compile".into());
        }),
        at(5, Kind::StepLog, |e| {
            build(e);
            e.step = Some("compile".into());
            let lines = [(0, Stdout, false, "hello"), (1, Stderr, false, "\x1b[2Jwörld")];
            e.output = Some(chunk(&lines));
        }),
        at(7, Kind::StepEnd, |e| {
            build(e);
            e.step = Some("compile".into());
            e.status = Some(Status::Failed);
            e.exit_code = Some(7);
        }),
        at(8, Kind::TaskRetry, |e| {
            build(e);
            e.matrix = Some(linux.clone());
            e.reason = Some("StepFailed".into());
        }),
        at(9, Kind::TaskStart, |e| {
            build(e);
            e.matrix = Some(linux.clone());
            e.attempt = Some(2);
        }),
        at(10, Kind::TaskEnd, |e| {
            build(e);
            e.matrix = Some(linux.clone());
            e.attempt = Some(2);
            e.status = Some(Status::Failed);
            e.reason = Some("Failed".into());
            e.message = Some("\"step-compile\" exited with code 7".into());
            e.duration_ms = Some(3100);
        }),
        at(11, Kind::TaskEnd, |e| {
            e.status = Some(Status::Succeeded);
            e.duration_ms = Some(8000);
        }),
        at(12, Kind::TaskSkip, |e| {
            e.task = Some("deploy".into());
            e.task_run = None;
            e.attempt = None;
            e.status = Some(Status::Skipped);
            e.reason = Some("When Expressions evaluated to false".into());
        }),
        at(13, Kind::RunEnd, |e| {
            run(e);
            e.status = Some(Status::Failed);
            e.reason = Some("Failed".into());
            e.message = Some("Tasks Completed: 2 (Failed: 1, Cancelled 0), Skipped: 1".into());
            e.duration_ms = Some(12_000);
            e.results = Some(BTreeMap::from([("digest".into(), "sha256:1".into())]));
        }),
    ]
}

#[test]
fn message_replaces_started_for_unstarted_task() {
    let start = at(1, Kind::TaskStart, |e| e.message = Some("it never began".into()));
    let mut out = String::new();
    event_lines::write_event_line(&start, &Tasks::default(), Style::new(false), &mut out);
    assert!(out.ends_with("] it never began\n"), "{out}");
}

fn pretty(color: bool, live: bool) -> Pretty {
    Pretty::new(Options { live, ..Options::new(Style::new(color)) })
}

fn show(pretty: &mut Pretty, events: &[Event]) -> String {
    let mut out = String::new();
    for event in events {
        let chunk = event.output.as_ref().map_or(&[][..], |output| &output.chunk);
        pretty.event(event, chunk, Some(0), SIZE).unwrap();
        pretty.frame(event.time, SIZE, &mut out);
    }
    out
}

#[test]
fn complete_output_without_terminal() {
    let want = "\
p-run (p)  run 01HF7YAT00000000000000000A
[build(os=linux,v=1)] started
[t] started
[build(os=linux,v=1) : compile] hello
[build(os=linux,v=1) : compile] wörld
[build(os=linux,v=1) : compile] ✗ exit code 7
[build(os=linux,v=1)] ↻ attempt 1 failed (a step failed), retrying
[build(os=linux,v=1)] started, attempt 2
[build(os=linux,v=1)] ✗ failed in 3.1s: step compile exited with code 7
[t] ✓ succeeded in 8.0s
[deploy] ○ skipped: `when` is false

  TASK                STATUS        DURATION ATTEMPTS  REASON
  build(os=linux,v=1) ✗ failed          8.0s        2
  t                   ✓ succeeded       8.0s        1
  deploy              ○ skipped            -        -  `when` is false

  digest = sha256:1

✗ p-run failed in 12.0s: 1 task failed, 1 succeeded, 1 skipped

build(os=linux,v=1) : compile ended with exit code 7, last 2 lines:
  hello
  wörld
";
    assert_eq!(show(&mut pretty(false, false), &events_of_failed_run()), want);
}

#[test]
fn running_tasks_appear_in_the_summary() {
    let mut pretty = pretty(false, false);
    pretty.options.quiet = true;
    let mut out = show(&mut pretty, &events_of_failed_run()[..4]);
    pretty.close(SIZE, &mut out);
    let want = "
  TASK                STATUS        DURATION ATTEMPTS  REASON
  build(os=linux,v=1) ▸ running                     1  step compile
  t                   ▸ running                     1

";
    assert_eq!(out, want);
}

#[test]
fn summary_fits_narrow_terminal() {
    let mut events = events_of_failed_run();
    events.retain(|event| event.attempt.is_none_or(|attempt| attempt < 2));
    let mut pretty = pretty(false, false);
    let size = Size { columns: 40, ..SIZE };
    let mut out = String::new();
    for event in &events {
        let chunk = event.output.as_ref().map_or(&[][..], |output| &output.chunk);
        pretty.event(event, chunk, Some(0), size).unwrap();
        pretty.frame(event.time, size, &mut out);
    }
    let table = out.split("\n  TASK").nth(1).unwrap().lines().take(4);
    assert!(table.clone().all(|line| line.chars().count() <= 40), "{out}");
    assert!(!out.contains("ATTEMPTS"), "{out}");
}

#[test]
fn failure_without_failed_step_shows_its_reason() {
    let mut events = events_of_failed_run();
    events.truncate(3);
    events.push(at(4, Kind::TaskEnd, |e| {
        e.status = Some(Status::Failed);
        e.reason = Some("TaskRunImagePullFailed".into());
        e.message = Some("failed to pull image \"nosuch\"".into());
    }));
    events.extend(events_of_failed_run().pop());
    let out = show(&mut pretty(false, false), &events);
    assert!(out.contains("\nt failed:\n  failed to pull image \"nosuch\"\n"), "{out}");
    assert!(out.contains("[t] ✗ failed: cannot pull an image\n"), "{out}");
}

#[test]
fn step_that_an_infrastructure_failure_has_stopped_is_not_the_cause() {
    let step = |event: &mut Event| event.step = Some("publish".into());
    let stopped_step = [
        at(1, Kind::TaskStart, |_| ()),
        at(2, Kind::StepStart, step),
        at(3, Kind::StepEnd, |e| {
            step(e);
            e.status = Some(Status::Failed);
            e.exit_code = Some(137);
        }),
    ];
    let end = |status| {
        at(5, Kind::TaskEnd, |e| {
            e.status = Some(status);
            e.reason = Some("infra/host-launch".into());
            e.message = Some("cannot create namespaces".into());
        })
    };
    let lost = at(4, Kind::TaskLost, |_| ());
    for last_events in [vec![end(Status::InfraFailed)], vec![lost, end(Status::Failed)]] {
        let mut events = [&stopped_step[..], &last_events].concat();
        events.extend(events_of_failed_run().pop());
        let out = show(&mut pretty(false, false), &events);
        assert!(out.ends_with("t failed:\n  cannot create namespaces\n"), "{out}");
    }
}

#[test]
fn summary_shows_the_output_of_a_sidecar_that_failed_in_the_last_attempt() {
    let container = |name: &str, kinds: [Kind; 2], line: &str, status| {
        let log = at(2, kinds[0], |e| e.output = Some(chunk(&[(0, Stdout, false, line)])));
        let end = at(3, kinds[1], |e| (e.status, e.exit_code) = (Some(status), Some(1)));
        [log, end].map(|event| Event { step: Some(name.into()), ..event })
    };
    let sidecar = [Kind::SidecarLog, Kind::SidecarEnd];
    let mut events = vec![at(1, Kind::TaskStart, |_| ())];
    events.extend(container("db", sidecar, "first attempt", Status::Failed));
    events.extend([Kind::TaskRetry, Kind::TaskStart].map(|kind| at(4, kind, |_| ())));
    events.extend(container("db", sidecar, "no password", Status::Failed));
    events.extend(container("cache", sidecar, "stopped", Status::Succeeded));
    events.extend(container("db", [Kind::StepLog, Kind::StepEnd], "refused", Status::Failed));
    events.push(at(5, Kind::TaskEnd, |e| e.status = Some(Status::Failed)));
    events.extend(events_of_failed_run().pop());
    let out = show(&mut pretty(false, false), &events);
    let expected = "t : db ended with exit code 1, last line:\n  refused\n\n\
        t : sidecar db ended with exit code 1, last line:\n  no password\n";
    assert!(out.ends_with(expected), "{out}");
}

#[test]
fn standalone_taskrun_failure_is_shown_once() {
    let failed = |seq, kind| {
        at(seq, kind, |e| {
            e.status = Some(Status::Failed);
            e.reason = Some("TaskRunImagePullFailed".into());
            e.message = Some("failed to pull image \"nosuch\"".into());
        })
    };
    let events =
        [at(1, Kind::TaskStart, |_| ()), failed(2, Kind::TaskEnd), failed(3, Kind::RunEnd)];
    let out = show(&mut pretty(false, false), &events);
    assert_eq!(out.matches("nosuch").count(), 1, "{out}");
    assert!(out.ends_with("failed:\n  failed to pull image \"nosuch\"\n"), "{out}");
}

#[test]
fn the_status_line_says_who_has_cancelled_the_run() {
    let canceller = Canceller::user(CancelCause::Request, "ann");
    let cancellation = Cancellation::new(canceller, "not\n\x1b[2Jtoday");
    for (status, message, expected) in [
        (Status::Cancelled, "PipelineRun \"p\" was cancelled", ": not today (by ann)\n"),
        (Status::Failed, "it broke", "it broke; also cancelled: not today (by ann)\n"),
    ] {
        let end = at(1, Kind::RunEnd, |e| {
            (e.status, e.message) = (Some(status), Some(message.into()));
            e.cancellation = Some(Box::new(cancellation.clone()));
        });
        let out = show(&mut pretty(false, false), &[end]);
        assert!(out.ends_with(expected), "{out}");
    }
}

#[test]
fn command_start_error_is_shown_once() {
    let why = "Error executing command: no such file";
    let of_step = |e: &mut Event| e.step = Some("s".into());
    let events = [
        at(1, Kind::StepStart, of_step),
        at(2, Kind::StepLog, |e| {
            of_step(e);
            e.output = Some(chunk(&[(0, Stderr, false, why)]));
        }),
        at(3, Kind::StepEnd, |e| {
            of_step(e);
            (e.status, e.exit_code) = (Some(Status::Failed), Some(1));
            e.message = Some(why.into());
        }),
    ];
    let out = show(&mut pretty(false, false), &events);
    assert!(out.ends_with("✗ exit code 1\n"), "{out}");
    assert_eq!(out.matches(why).count(), 1, "{out}");
}

#[test]
fn queued_matrix_task_is_labelled_with_its_params() {
    let mut events = events_of_failed_run();
    events.insert(
        1,
        at(1, Kind::TaskQueued, |e| {
            (e.task, e.task_run) = (Some("build".into()), Some("p-run-build-0".into()));
        }),
    );
    let out = show(&mut pretty(false, false), &events);
    assert!(out.contains("\n  build(os=linux,v=1) ✗ failed"), "{out}");
}

#[test]
fn progress_block_shows_running_tasks_until_the_end() {
    let mut pretty = pretty(false, true);
    let events = events_of_failed_run();
    show(&mut pretty, &events[..4]);
    pretty.progress("p-run-t", "pulling busybox:1.36", 12_000_000, 30_000_000);
    let mut out = String::new();
    pretty.frame(Time(1_700_000_006_500), SIZE, &mut out);
    let plain = out.replace("\x1b[K", "").replace("\x1b[?2026h", "").replace("\x1b[?2026l", "");
    assert_eq!(
        plain,
        "\r\x1b[3A⠴ p-run 5.5s · 2 running · 0 done\n  \
         build(os=linux,v=1)  compile  2.5s\n  \
         t                    pulling busybox:1.36 40% of 30.0 MB  3.5s\n"
    );
    let rest = show(&mut pretty, &events[4..]);
    let last = "last 2 lines:\n  hello\n  wörld\n\x1b[?2026l";
    assert!(rest.ends_with(last), "the last thing written is the summary: {rest}");
}

#[test]
fn a_slow_pull_gets_a_few_lines_without_a_terminal() {
    let mut pretty = pretty(false, false);
    show(&mut pretty, &events_of_failed_run()[..3]);
    let mut out = String::new();
    for second in 0..20_u32 {
        pretty.progress("p-run-t", "pulling app:1", u64::from(second) * 1_000_000, 20_000_000);
        pretty.frame(Time(i64::from(second) * 1000), SIZE, &mut out);
    }
    pretty.progress("p-run-t", "", 0, 0);
    pretty.frame(Time(60_000), SIZE, &mut out);
    assert_eq!(out, "[t] pulling app:1 10% of 20.0 MB\n[t] pulling app:1 85% of 20.0 MB\n");
}

#[test]
fn the_summary_repeats_a_warning_if_no_step_has_started() {
    let warning = "warning: the Pod cannot start: Insufficient cpu";
    let ended = |event: &mut Event| {
        (event.status, event.message) = (Some(Status::Cancelled), Some("out of time".into()));
    };
    let events = [
        at(1, Kind::TaskStart, |_| ()),
        at(2, Kind::TaskMessage, |event| {
            (event.reason, event.message) = (Some("agent/warning".into()), Some(warning.into()));
        }),
        at(3, Kind::TaskEnd, ended),
        at(4, Kind::RunEnd, |event| event.status = Some(Status::Timeout)),
    ];
    let out = show(&mut pretty(false, false), &events);
    assert!(out.contains(&format!("[t] {warning}\n")), "{out}");
    assert!(out.ends_with(&format!("t was cancelled:\n  out of time\n  {warning}\n")), "{out}");
}

#[test]
fn the_stored_log_has_the_warnings_of_the_live_output() {
    let with = |reason: &'static str, text: &'static str| {
        move |event: &mut Event| {
            (event.reason, event.message) = (Some(reason.into()), Some(text.into()));
        }
    };
    let events = [
        at(1, Kind::TaskQueued, with("claim/lost", "claim a starts empty")),
        at(2, Kind::TaskMessage, with("claim/missing", "warning: no claim b")),
        at(3, Kind::RunEnd, |event| {
            let (claim, message) = ("c".into(), Some("not merged".into()));
            event.workspaces = vec![WorkspaceUse { claim, message, ..WorkspaceUse::default() }];
        }),
    ];
    let expected = "[t] warning: claim a starts empty\n[t] warning: no claim b\nwarning: claim c: not merged\n";
    let options = Options::new(Style::new(false));
    let live = show(&mut Pretty::new(Options { omits_warnings: true, ..options }), &events);
    assert!(live.starts_with(expected), "{live}");
    assert_eq!(show(&mut Pretty::new(Options { logs_only: true, ..options }), &events), expected);
}

#[test]
fn rejection_reason_can_be_omitted() {
    let refused = at(2, Kind::RunEnd, |e| {
        (e.task, e.task_run, e.attempt) = (None, None, None);
        e.status = Some(Status::Failed);
        e.reason = Some("ParameterMissing".into());
        e.message = Some("[need]".into());
    });
    let unresolved = at(1, Kind::ResolverEnd, |e| {
        (e.task, e.task_run, e.attempt) = (None, None, None);
        e.status = Some(Status::Failed);
        e.message = Some("nobody there".into());
    });
    let events = [unresolved, refused];
    for (omitted, want) in [
        (true, "\n✗ p-run failed\n"),
        (
            false,
            "✗ cannot resolve reference: nobody there\n\n✗ p-run failed: ParameterMissing: [need]\n",
        ),
    ] {
        let mut pretty = pretty(false, false);
        pretty.options.refusals_told = omitted;
        assert_eq!(show(&mut pretty, &events), want);
    }
}

#[test]
fn timestamps_are_shown_and_old_lines_omitted() {
    let mut pretty = pretty(false, false);
    pretty.options.timestamps = true;
    pretty.options.logs_only = true;
    let mut log = events_of_failed_run().remove(4);
    log.output =
        Some(chunk(&[(0, Stdout, false, "old"), (1_700_000_000_123, Stdout, false, "new")]));
    let packed = log.output.clone().unwrap().chunk;
    pretty.event(&log, &packed, Some(log.seq), SIZE).unwrap();
    assert_eq!(pretty.pending.as_str(), "2023-11-14T22:13:20.123Z [build : compile] new\n");
}

#[test]
fn cancelled_tasks_are_counted_separately() {
    let mut pretty = pretty(false, true);
    let mut events = events_of_failed_run();
    events.truncate(10);
    events.push(at(11, Kind::TaskEnd, |e| e.status = Some(Status::Cancelled)));
    let out = show(&mut pretty, &events);
    assert!(out.contains("0 running · 0 done · 1 failed · 1 cancelled"), "{out}");
    let out = show(&mut pretty, &events_of_failed_run()[11..]);
    assert!(out.contains("  t                   ⊘ cancelled"), "{out}");
}

#[test]
fn progress_rows_fit_the_terminal() {
    for columns in [20, 40, 80, 200] {
        let size = Size { columns, rows: 10 };
        let mut pretty = pretty(false, true);
        let mut out = String::new();
        for event in &events_of_failed_run()[..4] {
            pretty.event(event, &[], Some(0), size).unwrap();
        }
        pretty.pending.clear();
        pretty.frame(Time(1_700_000_006_500), size, &mut out);
        for line in out.replace("\x1b[?2026h", "").lines() {
            let line = line.split("\x1b[K").next().unwrap_or_default();
            assert!(super::width(line) < columns, "{line:?} in {columns}");
        }
    }
}

#[test]
fn a_matrix_value_with_a_line_break_takes_one_line() {
    let params = BTreeMap::from([("v".into(), "a\nb".into())]);
    let cell = MatrixCell { parent: "m".into(), index: 0, of: 1, params };
    assert_eq!(super::label("m", Some(&cell), 80), "m(v=a↵b)");
}
