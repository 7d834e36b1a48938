//! Runs and tasks for which there is no memory wait for it.

use serde_json::{Value, json};
use tenon_engine::command::CancelMode;
use tenon_engine::event::{Kind, Status};
use tenon_engine::{RunId, Submission, VerifiedOrigin, Work};

use super::origins;
use super::sim::*;

/// Returns a run whose Secrets count as 50 MiB, so that the seventh one must wait.
fn heavy(origin: VerifiedOrigin) -> Submission {
    let run = pipeline(json!({"tasks": [task("t", &[], json!({}))]}));
    origins::with(origin, Submission { materials_size: Some(50 << 20), ..run })
}

fn submit(sim: &mut Sim, number: u128, run: Submission) -> RunId {
    let id = RunId(ulid::Ulid(RUN.0.0 + number));
    sim.next(id, &format!("run{number}"), run);
    id
}

/// Returns an engine whose manual runs have used their share.
fn crowded() -> Sim {
    let mut sim = Sim::with_export(heavy(origins::manual()));
    for number in 1..6 {
        submit(&mut sim, number, heavy(origins::manual()));
    }
    assert_eq!(sim.engine.waiting_for_memory(), 0);
    sim
}

fn started_runs(sim: &Sim) -> Vec<&str> {
    let starts = sim.events.iter().filter(|event| event.kind == Kind::RunStart);
    starts.filter_map(|event| event.pipeline_run.as_deref()).collect()
}

#[test]
fn runs_wait_in_their_order_while_other_namespaces_and_the_main_branch_start() {
    let mut sim = crowded();
    let waiting = [6, 7, 8].map(|number| submit(&mut sim, number, heavy(origins::manual())));
    assert_eq!(sim.engine.waiting_for_memory(), 3);
    assert_eq!(sim.condition().1, "CoordinatorMemoryLimit");
    assert_eq!(sim.pipeline_run().spec.pipeline_spec.unwrap().tasks.len(), 1);
    submit(&mut sim, 9, heavy(VerifiedOrigin { namespace: "other".into(), ..origins::manual() }));
    submit(&mut sim, 10, heavy(origins::main_branch()));

    sim.run = waiting[2];
    assert_eq!(sim.finish().status, Status::Succeeded);
    assert_eq!(started_runs(&sim)[6..], ["run9", "run10", "run6", "run7", "run8"]);
    assert!(
        sim.engine.runs().all(|run| sim.engine.outcome(run).unwrap().status == Status::Succeeded)
    );
}

#[test]
fn a_run_that_waits_for_memory_can_be_cancelled_and_keeps_its_place_in_its_group() {
    let mut sim = crowded();
    let deploy = || {
        let mut run = heavy(origins::manual());
        let annotations = &mut run.run.metadata_mut().annotations;
        annotations.insert("tenon.dev/concurrency-key".into(), "deploy".into());
        run
    };
    let first = submit(&mut sim, 6, deploy());
    let second = submit(&mut sim, 7, deploy());
    assert_eq!(sim.condition().1, "ConcurrencyLimit");

    sim.run = first;
    sim.cancel(CancelMode::CancelledRunFinally);
    assert_eq!(sim.engine.outcome(first).unwrap().status, Status::Cancelled);
    sim.run = second;
    assert_eq!(sim.condition().1, "CoordinatorMemoryLimit");
    assert_eq!(sim.finish().status, Status::Succeeded);
}

#[test]
fn large_runs_wait_first_and_leave_room_for_small_runs_and_the_main_branch() {
    let with_param = |origin, bytes: usize| {
        let params = json!([{"name": "p", "value": "x".repeat(bytes)}]);
        origins::with(
            origin,
            pipeline(json!({"tasks": [task("t", &[], json!({"params": params}))]})),
        )
    };
    let mut sim = Sim::with_export(heavy(origins::manual()));
    for number in 1..3 {
        submit(&mut sim, number, heavy(origins::manual()));
    }
    let large = submit(&mut sim, 3, with_param(origins::manual(), 200_000));
    assert_eq!(sim.condition().1, "CoordinatorMemoryLimit");
    submit(&mut sim, 4, with_param(origins::manual(), 1));
    submit(&mut sim, 5, with_param(origins::main_branch(), 200_000));
    assert_eq!(started_runs(&sim)[3..], ["run4", "run5"]);
    sim.run = large;
    assert_eq!(sim.finish().status, Status::Succeeded);
}

#[test]
fn forks_do_not_delay_other_pull_requests() {
    let of = |from_fork| VerifiedOrigin { pull_request: Some(1), from_fork, ..origins::manual() };
    let mut sim = Sim::with_export(heavy(of(true)));
    for number in 1..8 {
        submit(&mut sim, number, heavy(of(true)));
    }
    assert_eq!(sim.engine.waiting_for_memory(), 2);
    submit(&mut sim, 8, heavy(of(false)));
    assert_eq!(started_runs(&sim).last(), Some(&"run8"));
}

#[test]
fn runs_that_wait_for_their_group_leave_the_memory_to_others() {
    let deploy = || {
        let tasks: Value =
            (0..200).map(|number| task(&format!("t{number}"), &[], json!({}))).collect();
        let mut run = origins::with(origins::manual(), pipeline(json!({"tasks": tasks})));
        let annotations = &mut run.run.metadata_mut().annotations;
        annotations.insert("tenon.dev/concurrency-key".into(), "deploy".into());
        Submission { materials_size: Some(40 << 20), ..run }
    };
    let mut sim = Sim::with_export(deploy());
    for number in 1..7 {
        submit(&mut sim, number, deploy());
    }
    assert_eq!(sim.condition().1, "ConcurrencyLimit");
    assert_eq!(sim.pipeline_run().spec.pipeline_spec.unwrap().tasks.len(), 200);
    for number in 7..11 {
        submit(&mut sim, number, heavy(origins::manual()));
        assert_eq!(sim.condition().1, "Running");
    }
}

#[test]
fn a_run_reserves_memory_for_the_tasks_that_start_later() {
    let values: Vec<String> = (0..250).map(|number| number.to_string()).collect();
    let matrix = json!({"matrix": {"params": [{"name": "n", "value": values}]}});
    let wide = (0..20).map(|number| task(&format!("test{number}"), &["clone"], matrix.clone()));
    let tasks: Value = wide.chain([task("clone", &[], json!({}))]).collect();
    let run = || origins::with(origins::manual(), pipeline(json!({"tasks": tasks})));
    let mut sim = Sim::new(run());
    for number in 1..9 {
        submit(&mut sim, number, run());
    }
    // Importing these runs is slow, so only the final state is exported and imported.
    sim.moves = true;
    submit(&mut sim, 9, run());
    assert!(sim.engine.waiting_for_memory() >= 3, "each run needs 40 MB after its first task");
}

#[test]
fn a_nested_run_does_not_wait_for_the_memory_of_its_parent() {
    let mut sim = crowded();
    let run = pipeline(json!({"tasks": [task("t", &[], json!({}))]}));
    submit(&mut sim, 6, origins::with(origins::manual().for_nested_run(RUN), run));
    assert_eq!(started_runs(&sim).len(), 7);
}

#[test]
fn a_matrix_whose_pods_exceed_the_size_of_a_run_is_expanded_gradually() {
    let values: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    let mut wide = task("t", &[], json!({"matrix": {"params": [{"name": "n", "value": values}]}}));
    let step = |number| json!({"name": format!("s{number}"), "image": "busybox", "script": "true"});
    wide["taskSpec"]["steps"] = (0..10).map(step).collect::<Value>();
    wide["taskSpec"]["stepTemplate"] = json!({"env": [{"name": "A", "value": "x".repeat(70_000)}]});
    let mut sim = Sim::new(origins::with(origins::manual(), pipeline(json!({"tasks": [wide]}))));

    let is_waiting = |work: &Work| matches!(work, Work::Place { .. });
    assert!((2..20).contains(&sim.engine.pending_work().into_iter().filter(is_waiting).count()));
    assert_eq!(sim.finish().status, Status::Succeeded);
    assert_eq!(sim.task_runs().len(), 100);
}
