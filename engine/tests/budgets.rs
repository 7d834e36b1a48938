//! Runs that grow after parsing fail alone, with the name of the limit. The submissions are not
//! validated, like those in a stored log.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};
use tenon_engine::command::CancelMode;
use tenon_engine::custom::Decision;
use tenon_engine::event::Status;
use tenon_engine::report::{ArtifactFiles, Outcome, Report, StepEnd};
use tenon_engine::rerun::{KeptTask, Rerun};
use tenon_engine::{Command, Engine, RunId, RunObject, Submission, Time, VerifiedOrigin, Work};
use tenon_tekton::budget::{Exceeded, MAX_SIZE};

use super::sim::*;

const SIZE: &str = "size limit of 64 MiB";

fn text(kilobytes: usize) -> String {
    "x".repeat(kilobytes << 10)
}

fn param(name: &str, value: impl Into<Value>) -> Value {
    json!({"name": name, "value": value.into()})
}

fn script(script: &str) -> Value {
    json!({"steps": [{"name": "s", "image": "busybox", "script": script}]})
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn add_object<T: serde::de::DeserializeOwned>(
    objects: &mut std::collections::BTreeMap<String, T>,
    name: &str,
    spec: Value,
) {
    let object = json!({"metadata": {"name": name}, "spec": spec});
    objects.insert(name.to_owned(), serde_json::from_value(object).unwrap());
}

/// Returns params whose defaults each repeat the previous param.
fn growing_defaults(count: usize, copies: usize) -> Vec<Value> {
    let default = |number: usize| match number {
        0 => text(1),
        _ => format!("$(params.p{})", number - 1).repeat(copies),
    };
    (0..count)
        .map(|number| json!({"name": format!("p{number}"), "default": default(number)}))
        .collect()
}

/// Leaves a run only an eighth of its size limit, by claiming that its Secrets use the rest.
fn with_8_mib_left(run: Submission) -> Submission {
    let run = super::origins::with(super::origins::manual(), run);
    Submission { materials_size: Some(MAX_SIZE - (8 << 20)), ..run }
}

/// Asserts that the run fails with a message about `limit`, and that the next run succeeds.
#[track_caller]
fn fails_alone(mut sim: Sim, limit: &str) {
    let outcome = sim.finish();
    assert_eq!((outcome.status, &*outcome.reason), (Status::Failed, "LimitExceeded"));
    assert!(outcome.message.contains(limit), "{}", outcome.message);
    let next = pipeline(json!({"tasks": [task("a", &[], json!({}))]}));
    sim.next(RunId(ulid::Ulid(8)), "next", next);
    assert_eq!(sim.finish().status, Status::Succeeded);
}

#[track_caller]
fn is_refused_and_fails_alone(submission: Submission) {
    assert_eq!(submission.check_expansion(), Err(Exceeded::Size));
    fails_alone(Sim::new(submission), SIZE);
}

#[test]
fn a_param_that_is_used_many_times() {
    let spec = script(&"$(params.a) ".repeat(20_000));
    let params = [param("a", text(200))];
    is_refused_and_fails_alone(task_run(json!({"params": params, "taskSpec": spec, "retries": 9})));
    let tasks = [json!({"name": "t", "taskSpec": spec})];
    is_refused_and_fails_alone(pipeline_run(
        json!({"params": params, "pipelineSpec": {"tasks": tasks}}),
    ));
}

#[test]
fn an_array_of_empty_strings_that_is_used_many_times() {
    let step = json!({"image": "busybox", "args": vec!["$(params.a[*])"; 20_000]});
    let params = [param("a", vec![""; 20_000])];
    is_refused_and_fails_alone(task_run(json!({"params": params, "taskSpec": {"steps": [step]}})));
}

#[test]
fn defaults_that_refer_to_other_params() {
    let params = growing_defaults(9, 100);
    let steps = &script("true")["steps"];
    is_refused_and_fails_alone(task_run(json!({"taskSpec": {"params": params, "steps": steps}})));
    is_refused_and_fails_alone(pipeline(
        json!({"params": params, "tasks": [task("a", &[], json!({}))]}),
    ));
    let mut with_action = task_run(json!({"taskSpec": {"steps": [{"ref": {"name": "a"}}]}}));
    add_object(&mut with_action.step_actions, "a", json!({"image": "busybox", "params": params}));
    is_refused_and_fails_alone(with_action);
}

#[test]
fn steps_that_declare_thousands_of_artifacts() {
    let names: Vec<String> = (0..200).map(|number| format!("s{number}")).collect();
    let steps: Vec<Value> =
        names.iter().map(|name| json!({"name": name, "image": "busybox"})).collect();
    let tasks = [json!({"name": "t", "taskSpec": {"steps": steps}})];
    let mut sim = Sim::new(pipeline(json!({"tasks": tasks}))).does("t", &[AgentBehavior::Hangs]);
    sim.settle();
    let attempt = sim.attempt("t");
    let declared = json!({"inputs": vec![json!({}); 1_000]}).to_string();
    for step in names {
        let files = ArtifactFiles { step: declared.clone(), task: String::new() };
        let artifacts = Some(Box::new(files));
        sim.step_ended(&attempt, StepEnd { step, artifacts, ..StepEnd::default() });
    }
    sim.end(&attempt, Outcome::Ran);
    fails_alone(sim, SIZE);
}

#[test]
fn a_run_keeps_only_the_valid_artifacts_of_a_step() {
    let run = pipeline(json!({"tasks": [task("t", &[], json!({}))]}));
    let mut sim = Sim::new(run).does("t", &[AgentBehavior::Hangs]);
    sim.settle();
    let attempt = sim.attempt("t");
    // The parser builds all objects before it finds the error in the last item.
    let invalid = format!(r#"{{"inputs": [{} 1]}}"#, "[],".repeat(100_000));
    let padded = json!({"outputs": [{"name": "image"}], "unknown": vec![0; 100_000]});
    let artifacts = Some(Box::new(ArtifactFiles { step: padded.to_string(), task: invalid }));
    sim.step_ended(&attempt, StepEnd { step: "s".to_owned(), artifacts, ..StepEnd::default() });

    assert!(sim.engine.export(RUN).unwrap().len() < 20_000);
    let status = sim.task_runs().pop_first().unwrap().1.status.unwrap();
    assert_eq!(status.steps[0].outputs, json!([{"name": "image"}]));
}

#[test]
fn steps_that_repeat_a_large_result() {
    let names: Vec<String> = (0..30).map(|number| format!("s{number}")).collect();
    let steps: Vec<Value> =
        names.iter().map(|name| json!({"name": name, "image": "busybox"})).collect();
    let tasks = [json!({"name": "t", "taskSpec": {"steps": steps}})];
    let mut sim = Sim::new(pipeline(json!({"tasks": tasks}))).does("t", &[AgentBehavior::Hangs]);
    sim.settle();
    let attempt = sim.attempt("t");
    for step in names {
        let task_results = [("r".to_owned(), format!("[{}", ",".repeat(100_000)))].into();
        sim.step_ended(&attempt, StepEnd { step, task_results, ..StepEnd::default() });
    }
    sim.end(&attempt, Outcome::Ran);
    fails_alone(sim, SIZE);
}

#[test]
fn thousands_of_workspaces() {
    let workspaces: Vec<Value> =
        (0..2_500).map(|number| json!({"name": format!("w{number}"), "emptyDir": {}})).collect();
    let submission = task_run(json!({"workspaces": workspaces, "taskSpec": script("true")}));
    assert_eq!(submission.check_expansion(), Err(Exceeded::Operations));
    fails_alone(Sim::new(submission), "million operations");
}

#[test]
fn each_row_of_a_matrix_is_charged_for_the_workspaces_of_the_run() {
    let workspaces: Vec<Value> =
        (0..5_000).map(|number| json!({"name": format!("w{number}"), "emptyDir": {}})).collect();
    let matrix = json!({"matrix": {"params": [param("n", numbers(250))]}});
    let tasks = ["a", "b", "c", "d"].map(|name| task(name, &[], matrix.clone()));
    let spec = json!({"workspaces": workspaces, "pipelineSpec": {"tasks": tasks}});
    fails_alone(Sim::new(pipeline_run(spec)), "million operations");
}

/// If each beginning were followed to the `)`, this test would not end within its timeout.
#[test]
fn many_beginnings_of_variables_with_one_end_are_read_once() {
    for start in ["$(workspaces", "$(workspaces[", "$(params", "$(params[", "$(params.a "] {
        let text = start.repeat(200_000) + ")";
        let params = [param("a", &*text)];
        let tasks = [json!({"name": "t", "params": params, "taskSpec": script(&text)})];
        let mut sim = Sim::new(pipeline(json!({"tasks": tasks})));
        let expected = if start.contains('.') { Status::Failed } else { Status::Succeeded };
        assert_eq!(sim.finish().status, expected, "{start}");
    }
}

#[test]
fn a_template_for_many_steps() {
    let env = [param("A", text(500))];
    let spec =
        json!({"stepTemplate": {"image": "busybox", "env": env}, "steps": vec![json!({}); 2_000]});
    is_refused_and_fails_alone(task_run(json!({"taskSpec": spec})));
    let spec = json!({"steps": vec![json!({"image": "busybox"}); 2_000]});
    is_refused_and_fails_alone(task_run(json!({"podTemplate": {"env": env}, "taskSpec": spec})));
}

#[test]
fn a_step_that_repeats_a_variable_or_mount_of_its_template() {
    let template = json!({
        "image": "busybox",
        "env": [param("A", text(200))],
        "volumeMounts": [{"name": "v", "mountPath": "/a", "subPath": text(200)}],
    });
    for step in [
        json!({"env": vec![json!({"name": "A"}); 1_000]}),
        json!({"volumeMounts": vec![json!({"mountPath": "/a"}); 1_000]}),
    ] {
        let spec = json!({"stepTemplate": template, "steps": [step]});
        is_refused_and_fails_alone(task_run(json!({"taskSpec": spec})));
    }
}

#[test]
fn a_large_task_with_many_references() {
    let reference =
        |name: &String| json!({"name": format!("t{name}"), "taskRef": {"name": "large"}});
    let tasks: Vec<Value> = numbers(2_000).iter().map(reference).collect();
    let mut submission = pipeline(json!({"tasks": tasks}));
    add_object(&mut submission.tasks, "large", script(&text(1_000)));
    is_refused_and_fails_alone(submission);
}

#[test]
fn matrices_count_together() {
    let matrixed = |name: &String| {
        let matrix = json!({"params": [param("n", numbers(25))]});
        task(&format!("t{name}x"), &[], json!({"matrix": matrix, "params": [param("p", text(20))]}))
    };
    let tasks: Vec<Value> = numbers(20).iter().map(matrixed).collect();
    let start = |tasks: &[Value]| Sim::new(with_8_mib_left(pipeline(json!({"tasks": tasks}))));
    assert!(start(&tasks[..1]).engine.outcome(RUN).is_none());
    fails_alone(start(&tasks), SIZE);
}

#[test]
fn a_result_that_is_used_many_times() {
    let uses = "$(tasks.a.results.r)".repeat(3_750);
    let first = task("a", &["r"], json!({}));
    for spec in [
        json!({"tasks": [first, task("b", &[], json!({"params": [param("p", uses.clone())]}))]}),
        json!({"tasks": [first, {"name": "b", "runAfter": ["a"], "taskSpec": script(&uses)}]}),
        json!({"tasks": [first], "finally": [task("b", &[], json!({"when": [{"input": uses, "operator": "in", "values": ["y"]}]}))]}),
        json!({"tasks": [first], "results": [param("all", uses)]}),
    ] {
        let writes_result = AgentBehavior::Succeeds(writes(&[("r", &text(3))]));
        fails_alone(Sim::new(with_8_mib_left(pipeline(spec))).does("a", &[writes_result]), SIZE);
    }
}

#[test]
fn retries_of_a_task_that_can_never_start() {
    let without_image = json!({"steps": [{"name": "s", "script": text(100)}]});
    let tasks = [json!({"name": "t", "retries": 2_000_000_000, "taskSpec": without_image})];
    fails_alone(Sim::new(with_8_mib_left(pipeline(json!({"tasks": tasks})))), SIZE);
}

/// Creates Pipelines that each run the next one `width` times.
fn nested_pipelines(depth: usize, width: usize) -> Submission {
    let mut submission = pipeline_run(json!({"pipelineRef": {"name": "p0"}}));
    for level in 0..depth {
        let next = json!({"name": format!("p{}", level + 1)});
        let child = |name: &String| json!({"name": format!("t{name}"), "pipelineRef": next});
        let tasks: Vec<Value> = numbers(width).iter().map(child).collect();
        let spec = json!({"description": text(20), "tasks": tasks});
        add_object(&mut submission.pipelines, &format!("p{level}"), spec);
    }
    let last = json!({"tasks": [task("a", &[], json!({}))]});
    add_object(&mut submission.pipelines, &format!("p{depth}"), last);
    submission
}

#[test]
fn pipelines_that_multiply_each_other() {
    let mut submission = nested_pipelines(12, 10);
    let remote = json!({"steps": [{"ref": {"resolver": "git"}}]});
    add_object(&mut submission.tasks, "unused", remote);
    assert_eq!(submission.unresolved(), []);
    fails_alone(Sim::new(with_8_mib_left(submission)), SIZE);
}

#[test]
fn pipelines_that_are_nested_too_deeply() {
    assert_eq!(Sim::new(nested_pipelines(16, 1)).finish().status, Status::Succeeded);
    let mut sim = Sim::new(nested_pipelines(17, 1));
    assert_eq!(sim.finish().status, Status::Failed);
    let mut messages = sim.events.iter().filter_map(|event| event.message.as_ref());
    assert!(messages.any(|message| message.contains("limit of 16 levels")));
}

#[test]
fn many_dependencies_below_a_long_path() {
    let mut submission = pipeline_run(json!({"pipelineRef": {"name": "p0"}}));
    for level in 0..16 {
        let next = json!({"name": format!("p{}", level + 1)});
        let spec = json!({"tasks": [{"name": "x".repeat(63), "pipelineRef": next}]});
        add_object(&mut submission.pipelines, &format!("p{level}"), spec);
    }
    let names: Vec<String> = (0..380).map(|number| format!("t{number}")).collect();
    let never = json!([{"input": "x", "operator": "in", "values": ["y"]}]);
    let skipped = |(index, name): (usize, &String)| {
        task(name, &[], json!({"runAfter": &names[..index], "when": never}))
    };
    let tasks: Vec<Value> = names.iter().enumerate().map(skipped).collect();
    add_object(&mut submission.pipelines, "p16", json!({"tasks": tasks}));
    let mut sim = Sim::new(submission);
    assert_eq!(sim.finish().status, Status::Failed);
    assert!(sim.events.iter().all(|event| event.after.is_empty()));
}

#[test]
fn a_large_ordinary_pipeline_is_within_the_limits() {
    let mut tasks: Vec<Value> =
        numbers(500).iter().map(|name| task(&format!("t{name}"), &[], json!({}))).collect();
    let matrix = json!({"params": [param("n", numbers(256))]});
    tasks.push(json!({"name": "matrix", "matrix": matrix, "taskSpec": script(&text(30))}));
    let submission = pipeline(json!({"tasks": tasks}));
    assert_eq!(submission.check_expansion(), Ok(()));
    assert_eq!(Sim::new(submission).finish().status, Status::Succeeded);
}

/// Each factor multiplies the size of the run. Whatever their product is, the run stays within its
/// budget, and fails only if the product is too large.
#[test]
fn random_factors_never_make_a_run_larger_than_its_budget() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1_u64);
    println!("SEED={seed}");
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let config =
        Config { cases: 16, max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let factor = || prop::sample::select(vec![1_usize, 2, 3_000]);
    let factors = (factor(), factor(), factor(), factor(), 1..3_usize);
    let property =
        |(bytes, run_uses, task_uses, steps, combinations): (usize, usize, usize, usize, usize)| {
            let large =
                [bytes, run_uses, task_uses, steps].iter().filter(|factor| **factor > 2).count();
            let spec = json!({
                "params": [{"name": "p", "type": "string"}, {"name": "n", "type": "string"}],
                "stepTemplate": {"image": "busybox", "args": ["$(params.p)".repeat(task_uses)]},
                "steps": vec![json!({}); steps],
            });
            let tasks = [json!({
                "name": "t",
                "params": [param("p", "$(params.a)".repeat(run_uses))],
                "matrix": {"params": [param("n", numbers(combinations))]},
                "taskSpec": spec,
            })];
            let params = [param("a", "x".repeat(30 * bytes))];
            let submission =
                pipeline_run(json!({"params": params, "pipelineSpec": {"tasks": tasks}}));
            let sim = Sim::new(submission);
            let stored = sim.task_runs().into_values().filter_map(|run| run.status?.task_spec);
            let args =
                stored.filter_map(|spec| spec.step_template).flat_map(|template| template.args);
            prop_assert!(args.map(|arg| arg.len()).sum::<usize>() <= MAX_SIZE);
            let reason = sim.engine.outcome(RUN).map(|outcome| outcome.reason);
            prop_assert_eq!(reason.as_deref(), (large > 1).then_some("LimitExceeded"));
            Ok(())
        };
    TestRunner::new_with_rng(config, random).run(&factors, property).unwrap();
}

#[test]
fn a_concurrency_key_cannot_grow() {
    let spec = json!({"params": [param("a", text(200))], "taskSpec": script("true")});
    let mut submission = task_run(spec);
    let annotations = &mut submission.run.metadata_mut().annotations;
    annotations.insert("tenon.dev/concurrency-key".into(), "$(params.a)".repeat(20_000));
    assert_eq!(Sim::new(submission).finish().reason, "InvalidTenonAnnotation");
}

#[test]
fn secrets_and_config_maps_count_towards_the_shared_limit_even_while_a_run_waits() {
    // Started runs and waiting runs have separate limits.
    for (status, first_refused) in [("", 64), ("TaskRunPending", 48)] {
        let mut engine = Engine::new();
        let refused = (1..100).find_map(|number| {
            let run = task_run(json!({"status": status, "taskSpec": script("true")}));
            let run_id = RunId(ulid::Ulid(number));
            let submission = Box::new(Submission {
                run_id,
                can_be_released: true,
                host_limits: Default::default(),
                materials_size: Some(8 << 20),
                ..super::origins::with(super::origins::fork(7), run)
            });
            engine.apply(Command::Submit { time: Time(1), submission });
            engine.outcome(run_id).map(|outcome| (number, outcome.message))
        });
        let (number, message) = refused.unwrap();
        assert!(message.contains("common size limit"), "{status}: {message}");
        assert_eq!(number, first_refused, "{status}");
    }
}

fn submit(engine: &mut Engine, number: u128, origin: VerifiedOrigin, mut run: Submission) -> RunId {
    run.run_id = RunId(ulid::Ulid(number));
    let submission = Box::new(super::origins::with(origin, run));
    engine.apply(Command::Submit { time: Time(1), submission });
    RunId(ulid::Ulid(number))
}

#[test]
fn small_runs_share_a_limit_in_their_namespace_and_in_the_cluster() {
    // Half of the runs wait. Four namespaces fill the cluster, which then still starts a few runs.
    let (with_room, without_room) = (1060..1100, 30..45);
    let mut engine = Engine::new();
    let mut numbers = 1..;
    let mut count_accepted = |origin: VerifiedOrigin| {
        let is_accepted = |number: &u128| {
            let run = task_run(json!({"taskSpec": script("true")}));
            let run = Submission { materials_size: Some(480 << 10), ..run };
            let id = submit(&mut engine, *number, origin.clone(), run);
            engine.outcome(id).is_none()
        };
        numbers.by_ref().take(2000).take_while(is_accepted).count()
    };
    let counts = ["a", "b", "c", "d", "e"].map(|name| {
        count_accepted(VerifiedOrigin { namespace: name.into(), ..super::origins::manual() })
    });
    assert!(counts[..4].iter().all(|count| with_room.contains(count)), "{counts:?}");
    assert!(without_room.contains(&counts[4]), "{counts:?}");
    assert!(with_room.contains(&count_accepted(super::origins::main_branch())));
}

/// Returns a run in the concurrency group `key`. Its script repeats 100 kB `copies` times.
fn queued(copies: usize) -> Submission {
    let steps = script(&"$(params.a)".repeat(copies));
    let spec = json!({"tasks": [{"name": "t", "taskSpec": steps}]});
    let mut run = pipeline_run(json!({"params": [param("a", text(100))], "pipelineSpec": spec}));
    run.run.metadata_mut().annotations.insert("tenon.dev/concurrency-key".into(), "key".into());
    run
}

#[test]
fn one_command_starts_only_one_oversized_run_and_the_queue_continues_after_a_restart() {
    let mut engine = Engine::new();
    let runs = [(1, 1), (2, 1000), (3, 1000), (4, 1)].map(|(number, copies)| {
        submit(&mut engine, number, super::origins::manual(), queued(copies))
    });
    let ended = |engine: &Engine| runs.map(|run| engine.outcome(run).is_some());
    assert_eq!(ended(&engine), [false; 4]);
    let (mode, message) = (CancelMode::Cancelled, String::new());
    engine.apply(Command::Cancel {
        time: Time(2),
        run: runs[0],
        mode,
        canceller: Default::default(),
        message,
    });
    assert_eq!(ended(&engine), [true, true, false, false]);

    let mut restored = Engine::starting_at(engine.next_seq());
    for run in runs {
        restored.import(&engine.export(run).unwrap()).unwrap();
    }
    for mut engine in [engine, restored] {
        assert_eq!(engine.next_deadline(), Some(Time(2)));
        engine.apply(Command::Tick { time: Time(3) });
        assert_eq!(ended(&engine), [true, true, true, false]);
        assert!(engine.pending_work_of(runs[3]).is_empty());
        engine.apply(Command::Tick { time: Time(4) });
        assert!(matches!(engine.pending_work_of(runs[3])[..], [Work::Place { .. }]));
    }
}

#[test]
fn one_tick_starts_the_oversized_finally_tasks_of_only_one_run() {
    let mut engine = Engine::new();
    let finally = [
        json!({"name": "f", "params": [param("b", "$(params.a)")], "taskSpec": script(&"$(params.b)".repeat(1000))}),
    ];
    let spec = json!({"tasks": [task("t", &[], json!({}))], "finally": finally});
    let runs = [1, 2].map(|number| {
        let timeouts = json!({"pipeline": "1h", "tasks": "1s"});
        let run =
            json!({"params": [param("a", text(100))], "timeouts": timeouts, "pipelineSpec": spec});
        submit(&mut engine, number, super::origins::manual(), pipeline_run(run))
    });
    for expected in [[false, false], [true, false], [true, true]] {
        assert_eq!(runs.map(|run| engine.outcome(run).is_some()), expected);
        engine.apply(Command::Tick { time: Time(5_000) });
    }
}

#[test]
fn retries_of_a_task_with_a_long_description() {
    let spec = json!({"steps": [{"name": "s", "ref": {"name": "missing"}}]});
    let tasks = [json!({"name": "t", "description": text(250), "retries": 50, "taskSpec": spec})];
    let mut sim = Sim::new(with_8_mib_left(pipeline(json!({"tasks": tasks}))));
    assert_eq!(sim.finish().reason, "LimitExceeded");
}

#[test]
fn many_settings_for_one_task() {
    let env: Vec<Value> = numbers(1_000).iter().map(|name| json!({"name": name})).collect();
    let entry = json!({"pipelineTaskName": "t", "podTemplate": {"env": [{"name": "x"}]}});
    let submission = pipeline_run(json!({
    "taskRunTemplate": {"podTemplate": {"env": env}},
    "taskRunSpecs": vec![entry; 500],
    "pipelineSpec": {"tasks": [{"name": "t", "taskSpec": script("true")}]},
    }));
    fails_alone(Sim::new(submission), "million operations");
}

/// Creates a run with a matrix of 256 tasks, which have these annotations and params.
fn cached_matrix(annotations: &[(&str, &str)], params: Vec<Value>) -> Submission {
    let mut spec = script("true");
    spec["params"] = [vec![json!({"name": "n", "type": "string"})], params].concat().into();
    let matrix = json!({"params": [param("n", numbers(256))]});
    let mut run = pipeline(json!({"tasks": [{"name": "t", "matrix": matrix, "taskSpec": spec}]}));
    let annotations = annotations.iter().map(|(key, text)| (key.to_string(), text.to_string()));
    run.run.metadata_mut().annotations.extend(annotations);
    run
}

#[test]
fn the_cache_lookups_of_a_command_share_the_limit_for_operations() {
    let optional = |name: &String| json!({"name": format!("w{name}"), "optional": true});
    let mut spec = script("echo $(params.n)");
    spec["workspaces"] = numbers(800).iter().map(optional).collect();
    spec["params"] = json!([{"name": "n", "type": "string"}]);
    let matrix = json!({"params": [param("n", numbers(8))]});
    let mut run = pipeline(json!({"tasks": [{"name": "t", "matrix": matrix, "taskSpec": spec}]}));
    run.run.metadata_mut().annotations.insert("tenon.dev/cache".into(), "true".into());
    fails_alone(Sim::new(run), "million operations");
}

#[test]
fn the_artifacts_in_cache_keys_are_charged() {
    let artifacts = "$(params.a)".repeat(300);
    let default = json!({"name": "a", "type": "string", "default": text(10)});
    let annotations = [("tenon.dev/inputs", "src"), ("tenon.dev/artifacts", artifacts.as_str())];
    let run = cached_matrix(&annotations, vec![default]);
    fails_alone(Sim::new(run), "million operations");
}

#[test]
fn params_cannot_make_the_artifacts_of_a_task_huge() {
    let spec = json!({"params": [param("a", text(20))], "taskSpec": script("true")});
    let mut run = task_run(spec);
    let annotations = &mut run.run.metadata_mut().annotations;
    annotations.insert("tenon.dev/artifacts".into(), "$(params.a)".repeat(2_500));
    let sim = Sim::new(run);
    let work = sim.engine.pending_work_of(RUN);
    let [Work::Place { attempt, .. }] = &work[..] else { panic!("no attempt waits") };
    assert!(sim.engine.declared_artifacts(attempt).unwrap_err().contains("limit of 4 MiB"));
}

#[test]
fn lists_of_paths_are_charged_even_if_they_are_invalid() {
    let list = "a,".repeat(8_000);
    let annotations = [("tenon.dev/inputs", &*list), ("tenon.dev/cache-paths", &*list)];
    let mut run = cached_matrix(&annotations, Vec::new());
    let RunObject::PipelineRun(object) = &mut run.run else { panic!("not a PipelineRun") };
    let tasks = &mut object.spec.pipeline_spec.as_mut().unwrap().tasks;
    tasks.push(tasks[0].clone());
    tasks[1].name = "second".to_owned();
    fails_alone(Sim::new(run), "million operations");
}

#[test]
fn a_large_param_does_not_invalidate_the_inputs_of_its_task() {
    let params = [param("notes", text(1_500)), param("dir", "src")];
    let mut run = task_run(json!({"params": params, "taskSpec": script("true")}));
    run.run.metadata_mut().annotations.insert("tenon.dev/inputs".into(), "$(params.dir)".into());
    let sim = Sim::new(run);
    let work = sim.engine.pending_work_of(RUN);
    let [Work::Place { attempt, .. }] = &work[..] else { panic!("no attempt waits") };
    assert_eq!(sim.engine.inputs_request(attempt).unwrap().patterns, ["src"]);
}

#[test]
fn the_output_of_a_step_does_not_repeat_a_long_display_name() {
    let step = json!({"name": "s", "image": "busybox", "displayName": text(100)});
    let run = pipeline(json!({"tasks": [{"name": "t", "taskSpec": {"steps": [step]}}]}));
    let mut sim = Sim::new(run).does("t", &[AgentBehavior::Hangs]);
    sim.settle();
    let (time, container, attempt) = (sim.now, "s".to_owned(), sim.attempt("t"));
    let output = Report::Output { time, container, sidecar: false, lines: 1, chunk: vec![0] };
    sim.report(&attempt, output);
    let name = sim.events.last().and_then(|event| event.display_name.as_ref());
    assert_eq!(name.map(String::len), Some(256));
}

#[test]
fn decisions_about_a_matrix_count_towards_the_size_of_the_run() {
    let run = pipeline(json!({"tasks": [{
        "name": "a",
        "taskRef": {"apiVersion": "tenon.dev/v1", "kind": "Approval"},
        "matrix": {"params": [param("message", numbers(200))]},
    }]}));
    let mut sim = Sim::new(run);
    for by in numbers(50) {
        let (time, run, task) = (sim.now, sim.run, "a".to_owned());
        let decision = Decision { by, roles: vec![], time, approved: true, message: text(4) };
        sim.apply(Command::Decide { time, run, task, decision });
    }
    let reason = sim.engine.outcome(sim.run).map(|outcome| outcome.reason);
    assert_eq!(reason.as_deref(), Some("LimitExceeded"));
}

#[test]
fn the_name_of_a_sidecar_has_a_limit() {
    let mut spec = script("true");
    spec["sidecars"] = json!([{"name": text(1), "image": "busybox"}]);
    let run = task_run(json!({"taskSpec": spec}));
    let sim = Sim::new(run);
    let outcome = sim.engine.outcome(sim.run);
    assert!(outcome.is_some_and(|it| it.message.contains("limit of 253 bytes")));
}

#[test]
fn the_escapes_and_entries_of_results_count_towards_the_size_of_the_run() {
    let repeated = |character: &str| character.repeat(10 << 20);
    let entries = vec!["a"; 200_000].join(",");
    for (name, result, fits) in [
        ("plain text", repeated("x"), true),
        ("markup", repeated("<"), false),
        ("control characters", repeated("\u{1}"), false),
        ("list", format!("[{entries}]"), true),
        ("object", format!("{{{entries}}}"), false),
    ] {
        let run = pipeline(json!({"tasks": [{"name": "t", "taskSpec": script("true")}]}));
        let mut sim = Sim::new(run).does("t", &[AgentBehavior::Hangs]);
        sim.settle();
        let (attempt, step_results) = (sim.attempt("t"), writes(&[("r", &result)]));
        sim.step_ended(
            &attempt,
            StepEnd { step: "s".to_owned(), step_results, ..StepEnd::default() },
        );
        sim.end(&attempt, Outcome::Ran);
        assert_eq!(sim.finish().reason != "LimitExceeded", fits, "{name}");
    }
}

#[test]
fn definitions_and_earlier_results_count_even_before_a_task_uses_them() {
    let large = vec!["a"; 262_500];
    let mut with_step_action = pipeline(json!({"tasks": [task("t", &[], json!({}))]}));
    let mut rerun = with_step_action.clone();
    let step_action = json!({"metadata": {"name": "later"}, "spec": {"image": "a", "args": large}});
    let step_action = serde_json::from_value(step_action).unwrap();
    with_step_action.step_actions.insert("later".to_owned(), step_action);
    let kept = KeptTask { reason: text(3_750), ..KeptTask::default() };
    rerun.rerun = Some(Rerun { keep: [("t".to_owned(), kept)].into(), ..Rerun::whole(RUN) });
    for run in [with_step_action, rerun] {
        fails_alone(Sim::new(with_8_mib_left(run)), SIZE);
    }
}

#[test]
fn the_work_of_other_commands_does_not_skip_the_finally_tasks_of_a_replaced_run() {
    let replacing = || {
        let tasks =
            json!({"tasks": [task("t", &[], json!({}))], "finally": [task("f", &[], json!({}))]});
        let mut run = pipeline(tasks);
        let annotations = &mut run.run.metadata_mut().annotations;
        annotations.insert("tenon.dev/concurrency-key".into(), "key".into());
        annotations.insert("tenon.dev/concurrency-policy".into(), "cancel-running".into());
        run
    };
    let mut engine = Engine::new();
    let first = submit(&mut engine, 1, super::origins::manual(), replacing());
    let second = Submission { run_id: RunId(ulid::Ulid(2)), ..replacing() };
    let submission = Box::new(super::origins::with(super::origins::manual(), second));
    engine.apply_without_advancing(Command::Submit { time: Time(2), submission });
    engine.apply(Command::Tick { time: Time(2) });
    let work = engine.pending_work_of(first);
    assert!(
        matches!(&work[..], [Work::Place { attempt, .. }] if attempt.task_run == "pr-f"),
        "{work:?}"
    );
}

#[test]
fn a_long_error_counts_for_each_task_that_it_ends() {
    let mut sim = Sim::new(cached_matrix(&[], Vec::new()));
    for work in sim.engine.pending_work_of(RUN) {
        let Work::Place { attempt, .. } = work else { continue };
        sim.apply(Command::Reject { time: sim.now, attempt, message: text(200) });
    }
    fails_alone(sim, SIZE);
}

#[test]
fn the_messages_of_steps_count_towards_the_size_of_the_run() {
    let run = pipeline(json!({"tasks": [{"name": "t", "taskSpec": script("true")}]}));
    let mut sim = Sim::new(run).does("t", &[AgentBehavior::Hangs]);
    sim.settle();
    let attempt = sim.attempt("t");
    let end = StepEnd { step: "s".to_owned(), message: text(64 << 10), ..StepEnd::default() };
    sim.step_ended(&attempt, end);
    sim.end(&attempt, Outcome::Ran);
    assert_eq!(sim.finish().reason, "LimitExceeded");
}

#[test]
fn runs_whose_cache_keys_exceed_their_budgets_share_the_work_limit_of_a_command() {
    let in_group = |copies: usize| {
        let mut spec = script(&"$(params.a)".repeat(copies));
        spec["params"] = json!([{"name": "a", "type": "string", "default": text(200)}]);
        let mut run = pipeline(json!({"tasks": [{"name": "t", "taskSpec": spec}]}));
        let annotations = &mut run.run.metadata_mut().annotations;
        annotations.insert("tenon.dev/concurrency-key".into(), "key".into());
        annotations.insert("tenon.dev/cache".into(), "true".into());
        run
    };
    let mut engine = Engine::new();
    let first = submit(&mut engine, 1, super::origins::manual(), in_group(1));
    let queued: Vec<RunId> = (2..5)
        .map(|number| submit(&mut engine, number, super::origins::manual(), in_group(400)))
        .collect();
    let (time, mode, message) = (Time(2), CancelMode::Cancelled, String::new());
    engine.apply(Command::Cancel {
        time,
        run: first,
        mode,
        canceller: Default::default(),
        message,
    });
    for expected in 1..=queued.len() {
        assert_eq!(queued.iter().filter_map(|run| engine.outcome(*run)).count(), expected);
        engine.apply(Command::Tick { time });
    }
}

#[test]
fn a_cache_lookup_that_a_busy_command_has_delayed_happens_at_the_next_tick() {
    let mut run = task_run(json!({"taskSpec": script("true")}));
    run.run.metadata_mut().annotations.insert("tenon.dev/cache".into(), "true".into());
    let mut engine = Engine::new();
    engine.apply_without_advancing(Command::Submit { time: Time(1), submission: Box::new(run) });
    assert!(engine.pending_work_of(RUN).is_empty());
    let mut restarted = Engine::starting_at(engine.next_seq());
    restarted.import(&engine.export(RUN).unwrap()).unwrap();
    restarted.apply(Command::Tick { time: Time(1) });
    assert!(matches!(restarted.pending_work_of(RUN)[..], [Work::Place { .. }]));
}
