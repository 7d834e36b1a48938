//! Tests that an interrupted attempt only starts again if its changes are undone.

use super::*;

const NOT_RESET: &str = "infra/workspace-not-reset";

fn infra(reason: &str) -> Outcome {
    Outcome::Infra { reason: format!("infra/{reason}"), message: "broken".to_owned() }
}

fn with_retry(mut task: Value) -> Value {
    task["retries"] = json!(1);
    task
}

impl Cluster {
    /// Returns a cluster on whose agent `x` the task `clone` of run 1 has saved its files.
    fn after_clone(binding: Value, tasks: &[Value]) -> Cluster {
        let mut cluster = Cluster::default();
        cluster.engine.make_claim(NOW, "default", "data", None);
        cluster.submit(1, run_of(binding, &[&[writer("clone", &[])], tasks].concat()));
        cluster.executes(1, "clone", "x");
        cluster
    }

    fn starts(&mut self, run: u128, task: &str) -> ClaimUse {
        let used = self.place(run, task, "x").expect(task);
        let report = Report::StepStarted { time: NOW, step: "s".to_owned() };
        self.apply(Command::Report { time: NOW, attempt: self.attempt(run, task), report });
        used
    }

    /// Ends a placement. Its agent saves the half-written files.
    fn interrupts(&mut self, run: u128, task: &str, outcome: Outcome) {
        let attempt = self.attempt(run, task);
        let saved = Some(Transfer { snapshot: "half".to_owned(), ..Transfer::default() });
        let describe = |used: ClaimUse| WorkspaceUse {
            claim: used.name,
            saved: saved.clone(),
            ..WorkspaceUse::default()
        };
        let uses = self.engine.claim_uses(&attempt).into_iter().map(describe).collect();
        let report = Report::ended_with(NOW, outcome, uses);
        self.apply(Command::Report { time: NOW, attempt, report });
    }

    fn is_placeable(&self, run: u128, task: &str) -> bool {
        self.engine.pending_work_of(id(run)).iter().any(
            |work| matches!(work, Work::Place { attempt, .. } if attempt.task_run.ends_with(task)),
        )
    }

    /// Checks that a task starts again on the same agent, and that this agent restores `files`.
    #[track_caller]
    fn assert_reset(&mut self, run: u128, task: &str, before: &ClaimUse, files: Files) {
        assert_eq!(self.attempt(run, task).attempt, 1, "no retry is used");
        let again = self.place(run, task, "x").unwrap();
        assert_eq!(again.files, files);
        assert!(again.moves > before.moves, "{again:?} reuses the directory");
    }

    /// Returns the kind of the event that ends an attempt whose changes stay, after checking its cause.
    #[track_caller]
    fn expect_kept_changes(&self, why: &str) -> Kind {
        let kinds = [Kind::TaskEnd, Kind::TaskRetry];
        let event = self.events.iter().rfind(|event| {
            kinds.contains(&event.kind) && event.reason.as_deref() == Some(NOT_RESET)
        });
        let event = event.expect("an attempt that cannot start again");
        let message = event.message.as_deref().unwrap();
        assert_eq!(event.status, Some(Status::InfraFailed));
        for text in [why, "interrupted: broken", "`retries`"] {
            assert!(message.contains(text), "{message}");
        }
        event.kind
    }
}

#[test]
fn the_only_writer_gets_the_files_from_before_its_start() {
    for binding in [template(), named()] {
        for outcome in [Outcome::Stopped, infra("drained"), infra("step-stopped")] {
            let mut cluster = Cluster::after_clone(binding.clone(), &[writer("a", &["clone"])]);
            let before = cluster.starts(1, "a");
            cluster.interrupts(1, "a", outcome);
            cluster.assert_reset(1, "a", &before, saved("clone"));
            assert!(!json!(cluster.events).to_string().contains("half"));
        }
    }
}

#[test]
fn a_lost_agent_may_have_started_steps_without_reporting_them() {
    let mut cluster = Cluster::default();
    cluster.submit(1, run_of(template(), &[writer("a", &[])]));
    let before = cluster.place(1, "a", "x").unwrap();
    cluster.interrupts(1, "a", infra("agent-lost"));
    cluster.assert_reset(1, "a", &before, Files::None);
}

#[test]
fn the_previous_home_stays_valid_if_the_first_task_on_another_agent_is_interrupted() {
    let mut cluster = Cluster::after_clone(template(), &[writer("a", &["clone"])]);
    let on_y = cluster.place(1, "a", "y").unwrap();
    cluster.interrupts(1, "a", infra("agent-lost"));
    assert_eq!(cluster.place(1, "a", "x").unwrap().moves, 1);
    cluster.interrupts(1, "a", infra("agent-lost"));
    assert!(cluster.place(1, "a", "y").unwrap().moves > on_y.moves);
}

#[test]
fn writers_that_are_interrupted_together_start_again_together() {
    for binding in [template(), named()] {
        let tasks = [writer("a", &["clone"]), writer("b", &["clone"])];
        let mut cluster = Cluster::after_clone(binding, &tasks);
        let before = cluster.starts(1, "a");
        cluster.starts(1, "b");
        cluster.interrupts(1, "a", Outcome::Stopped);
        // An agent that stops all its attempts can take long to report them.
        cluster.apply(Command::Tick { time: NOW.plus_millis(60_000) });
        assert!(!cluster.is_placeable(1, "-a"));
        cluster.interrupts(1, "b", Outcome::Stopped);
        cluster.assert_reset(1, "a", &before, saved("clone"));
        cluster.assert_reset(1, "b", &before, saved("clone"));
    }
}

#[test]
fn changes_in_the_snapshot_of_a_parallel_task_cost_a_retry_or_the_task() {
    for ends_first in [true, false] {
        for (task, expected) in [
            (writer("a", &["clone"]), Kind::TaskEnd),
            (with_retry(writer("a", &["clone"])), Kind::TaskRetry),
        ] {
            let mut cluster = Cluster::after_clone(template(), &[task, writer("b", &["clone"])]);
            cluster.starts(1, "a");
            cluster.starts(1, "b");
            if ends_first {
                cluster.ends(1, "b", true, 0);
            }
            cluster.interrupts(1, "a", infra("drained"));
            if !ends_first {
                cluster.ends(1, "b", true, 0);
            }
            assert_eq!(cluster.expect_kept_changes("a parallel task has saved"), expected);
            if expected == Kind::TaskRetry {
                assert_eq!(cluster.executes(1, "a", "x").files, saved("b"));
            }
            let has_failed = cluster.status(1) == Some(Status::InfraFailed);
            assert_eq!(has_failed, expected == Kind::TaskEnd);
        }
    }
}

#[test]
fn a_task_waits_briefly_for_a_parallel_writer_and_without_a_limit_for_a_reader() {
    for (other, writes) in [(writer("b", &["clone"]), true), (reader("b", &["clone"]), false)] {
        let mut cluster = Cluster::after_clone(template(), &[writer("a", &["clone"]), other]);
        let before = cluster.starts(1, "a");
        cluster.starts(1, "b");
        cluster.interrupts(1, "a", infra("step-stopped"));
        assert_eq!(cluster.events.last().unwrap().reason.as_deref(), Some("claim/in-use"));
        let time = cluster.engine.next_deadline().unwrap();
        cluster.apply(Command::Tick { time });
        assert!(!cluster.is_placeable(1, "-a"));
        assert!(cluster.engine.next_deadline() > Some(time));
        if writes {
            cluster.expect_kept_changes("a parallel task still writes");
        } else {
            cluster.ends(1, "b", false, 0);
            cluster.assert_reset(1, "a", &before, saved("clone"));
        }
    }
}

#[test]
fn the_writers_of_other_runs_count_for_shared_and_lent_claims() {
    for is_lent in [false, true] {
        for is_other_interrupted in [false, true] {
            let tasks = [writer("a", &["clone"]), starter("nest", &["clone"])];
            let binding = if is_lent { template() } else { named() };
            let mut cluster = Cluster::after_clone(binding, &tasks);
            cluster.submit(2, cluster.nested_run(1, "nest", &[writer("b", &[])]));
            let before = cluster.starts(1, "a");
            cluster.starts(2, "b");
            cluster.interrupts(1, "a", infra("agent-lost"));
            assert!(!cluster.is_placeable(1, "-a"));
            if is_other_interrupted {
                cluster.interrupts(2, "b", infra("agent-lost"));
                cluster.assert_reset(1, "a", &before, saved("clone"));
                cluster.assert_reset(2, "b", &before, saved("clone"));
            } else {
                cluster.ends(2, "b", true, 0);
                cluster.expect_kept_changes("a parallel task has saved");
            }
        }
    }
}

#[test]
fn without_a_snapshot_only_attempts_that_have_changed_nothing_start_again() {
    let tasks = [writer("clone", &[]), reader("read", &["clone"]), writer("a", &["read"])];
    let mut cluster = Cluster::default();
    cluster.submit(1, run_of(template(), &tasks));
    cluster.starts(1, "clone");
    cluster.ends(1, "clone", false, 0);
    cluster.starts(1, "read");
    cluster.interrupts(1, "read", infra("agent-lost"));
    cluster.executes(1, "read", "x");
    cluster.place(1, "a", "x");
    cluster.interrupts(1, "a", infra("image-pull"));
    assert_eq!(cluster.starts(1, "a").moves, 1);
    cluster.interrupts(1, "a", infra("disk-full"));
    cluster.expect_kept_changes("no complete snapshot");
}

#[test]
fn a_local_run_cannot_undo_changes_to_its_shared_workspaces_and_directories() {
    let csi = json!({"driver": "directory.tenon.dev", "volumeAttributes": {"path": "/src"}});
    let directory = json!({"name": "w", "csi": csi});
    for (binding, task, why) in [
        (template(), writer("a", &[]), Some("a local run")),
        (directory.clone(), writer("a", &[]), Some("/src")),
        (directory, reader("a", &[]), None),
    ] {
        let mut cluster = Cluster::default();
        cluster.submit(1, with_context(run_of(binding, &[task]), |it| it.is_local = true));
        cluster.place(1, "a", "x");
        cluster.interrupts(1, "a", infra("agent-lost"));
        assert_eq!(cluster.is_placeable(1, "-a"), why.is_none());
        if let Some(why) = why {
            cluster.expect_kept_changes(why);
        }
    }
}

#[test]
fn a_run_keeps_its_place_in_the_queue_from_its_first_placement() {
    let mut cluster = Cluster::default();
    cluster.submit(1, run_of(template(), &[writer("a", &[])]));
    assert_eq!(cluster.engine.head_start(id(1)), None);
    cluster.place(1, "a", "x");
    assert_eq!(cluster.engine.head_start(id(1)).unwrap().backdate(NOW.plus_millis(9_000)), NOW);
}
