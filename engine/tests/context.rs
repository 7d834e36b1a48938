//! Tests of the keys that describe a run and its tasks in events.

use serde_json::{Value, json};
use tenon_engine::artifacts::SavedArtifact;
use tenon_engine::event::Kind;
use tenon_engine::origin::{MAIN_BRANCH_LABEL, Starter, StarterKind};
use tenon_engine::report::{Outcome, Report};
use tenon_engine::run_context::CommitContext;
use tenon_engine::trace_state::continue_trace_with_state;
use tenon_engine::usage::ResourceUsage;
use tenon_engine::{AttemptId, Command, Rerun, RunId, Submission, Time, VerifiedOrigin, Work};

use super::origins;
use super::sim::{RUN, Sim, fails, pipeline, pipeline_run, task, task_run};

const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

fn of_kind(sim: &Sim, kind: &str) -> Vec<Value> {
    let events = sim.events.iter().map(|event| serde_json::to_value(event).unwrap());
    events.filter(|event| event["kind"] == kind).collect()
}

/// Assigns the only waiting attempt to an agent with the label `zone`, and starts it.
fn start_in_zone(sim: &mut Sim, zone: &str) -> AttemptId {
    let [Work::Place { attempt, .. }] = &sim.engine.pending_work()[..] else {
        panic!("no attempt")
    };
    let labels = [("zone".to_owned(), zone.to_owned())].into();
    let agent = format!("agent-{zone}");
    sim.apply(Command::Place {
        time: sim.now,
        attempt: attempt.clone(),
        agent,
        labels,
        claim_wait_ms: None,
    });
    sim.report(attempt, Report::Started { time: sim.now });
    attempt.clone()
}

/// Creates a run with dependencies, a skipped task and a `finally` task, whose name is generated.
fn diamond() -> Submission {
    let from_a = json!([{"name": "p", "value": "$(tasks.a.results.r)"}]);
    let never = json!([{"input": "x", "operator": "in", "values": ["y"]}]);
    let mut submission = pipeline(json!({
        "tasks": [
            task("a", &["r"], json!({})),
            task("b", &[], json!({"params": from_a})),
            task("c", &[], json!({"runAfter": ["b", "a"], "when": never})),
        ],
        "finally": [task("last", &[], json!({}))],
    }));
    submission.run.metadata_mut().name = "build-x7k2q".to_owned();
    continue_trace_with_state(&mut submission.run, TRACEPARENT, Some("vendor=abc"));
    submission
}

fn finish(submission: Submission) -> Sim {
    let mut sim = Sim::with_export(submission);
    sim.every_result = Some("value");
    sim.finish();
    sim
}

#[test]
fn events_contain_the_graph_a_stable_name_and_the_trace_state() {
    let sim = finish(diamond());
    for kind in ["task-start", "task-end"] {
        let events = of_kind(&sim, kind);
        let graph: Value = events.iter().map(|it| json!([it["after"], it["finally"]])).collect();
        assert_eq!(graph, json!([[null, null], [["a"], null], [null, true]]));
    }
    let skip = &of_kind(&sim, "task-skip")[0];
    assert_eq!(skip["after"], json!(["a", "b"]));
    assert_eq!(skip["spanId"], RUN.task_span_id("c"));
    for event in &sim.events {
        assert_eq!(event.pipeline.as_deref(), Some("build"));
        assert_eq!(event.trace_state.is_some(), event.output.is_none(), "{event:?}");
    }
    assert_eq!(sim.engine.trace_state_of(RUN), Some("vendor=abc"));
}

#[test]
fn all_events_of_the_run_itself_name_its_origin_and_its_wait() {
    let spec = json!({"tasks": [task("t", &[], json!({}))]});
    let mut submission =
        pipeline_run(json!({"pipelineSpec": spec, "status": "PipelineRunPending"}));
    submission.can_be_released = true;
    submission.rerun = Some(Rerun::whole(RunId(ulid::Ulid(3))));
    submission.origin = Some(Box::new(VerifiedOrigin {
        starter: Starter::new(StarterKind::Rerun, "ann"),
        repository: "shop".into(),
        git_ref: "refs/tags/v1".into(),
        commit: "c0ffee".into(),
        pipeline: "release".into(),
        number: Some(12),
        ..VerifiedOrigin::default()
    }));
    let commit = CommitContext { time: Some(Time(0)), author: "Bo".into(), ..Default::default() };
    submission.context.get_or_insert_default().commit = Some(commit);
    let mut sim = Sim::with_export(submission);
    sim.pass_seconds(13);
    sim.apply(Command::Release { time: sim.now, run: RUN });
    sim.pass_seconds(5);
    sim.finish();

    let origin = json!({
        "trigger": "rerun", "startedBy": "ann", "rerunOf": RunId(ulid::Ulid(3)),
        "repository": "shop", "ref": "refs/tags/v1", "tag": "v1",
        "commit": "c0ffee", "commitTime": "1970-01-01T00:00:00.000Z", "author": "Bo",
    });
    for (kind, waited) in
        [("run-queued", None), ("run-start", Some(13_000)), ("run-end", Some(13_000))]
    {
        let event = &of_kind(&sim, kind)[0];
        assert_eq!(event["origin"], origin);
        assert_eq!((&event["pipelineName"], &event["runNumber"]), (&json!("release"), &json!(12)));
        assert_eq!(event["queuedMs"].as_i64(), waited);
    }
    assert_eq!(of_kind(&sim, "run-end")[0]["durationMs"], 5000);
}

#[test]
fn params_include_defaults_and_large_ones_are_omitted() {
    let declared = json!([
        {"name": "env", "type": "string", "default": "test"},
        {"name": "large", "type": "string"},
        {"name": "list", "type": "array", "default": ["replaced"]},
    ]);
    let mut submission = pipeline_run(json!({
        "pipelineSpec": {"params": declared, "tasks": [task("t", &[], json!({}))]},
        "params": [{"name": "large", "value": "x".repeat(2000)}, {"name": "list", "value": ["a", "secret"]}],
    }));
    let labels = (0..1000).map(|number| (format!("label-{number}"), "value".to_owned()));
    submission.run.metadata_mut().labels.extend(labels);
    submission.collect_labels_and_params(|text| *text = text.replace("secret", "***"));
    let start = &of_kind(&finish(submission), "run-start")[0];
    assert_eq!(start["params"], json!({"env": "test", "list": ["a", "***"]}));
    assert!((8000..8200).contains(&start["labels"].to_string().len()));
    assert_eq!(start["truncated"], true);
}

#[test]
fn secrets_are_masked_in_labels_and_in_the_keys_of_objects() {
    let mut submission = pipeline_run(json!({
        "pipelineSpec": {"tasks": [task("t", &[], json!({}))]},
        "params": [{"name": "object", "value": {"secret": "a", "b": "secret"}}],
    }));
    submission.run.metadata_mut().labels.insert("note".to_owned(), "my-secret".to_owned());
    submission.collect_labels_and_params(|text| *text = text.replace("secret", "***"));
    let context = submission.context.unwrap();
    assert_eq!(context.labels["note"], "my-***");
    assert_eq!(json!(context.params), json!({"object": {"***": "a", "b": "***"}}));
}

#[test]
fn secrets_are_masked_in_the_names_of_labels_and_params() {
    let mut submission = pipeline_run(json!({
        "pipelineSpec": {"tasks": [task("t", &[], json!({}))]},
        "params": [{"name": "my-secret", "value": "a"}],
    }));
    submission.run.metadata_mut().labels = [("team/secret".to_owned(), "b".to_owned())].into();
    submission.collect_labels_and_params(|text| *text = text.replace("secret", "***"));
    let context = submission.context.unwrap();
    assert_eq!(
        json!([context.labels, context.params]),
        json!([{"team/***": "b"}, {"my-***": "a"}])
    );
}

/// Submits a run with one warning for each message. Returns the warnings in its `run-start` event.
fn kept_warnings(messages: &[String]) -> Vec<String> {
    let run = pipeline(json!({"tasks": [task("t", &[], json!({}))]}));
    let mut submission = run;
    for message in messages {
        submission.add_warning("ignored/field", message.clone());
    }
    submission.finish_warnings(|text| *text = text.replace("secret", "***"));
    let sim = finish(submission);
    assert_eq!(of_kind(&sim, "run-end")[0].get("warnings"), None);
    let start = sim.events.iter().find(|event| event.kind == Kind::RunStart).unwrap();
    start.warnings.iter().map(|warning| warning.message.clone()).collect()
}

#[test]
fn the_start_of_a_run_keeps_each_warning_once_and_masks_it() {
    let messages = ["a secret".to_owned(), "a secret".to_owned(), "secret".repeat(1000)];
    let too_long = "a warning with the code ignored/field is too long to be stored";
    assert_eq!(kept_warnings(&messages), ["a ***", too_long]);
}

#[test]
fn the_start_of_a_run_says_that_it_omits_warnings() {
    let messages: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    assert_eq!(kept_warnings(&messages)[31..], ["31", "this run has more than 32 warnings"]);
    let with_duplicate = [&messages[..32], &messages[..1]].concat();
    assert_eq!(kept_warnings(&with_duplicate), messages[..32]);
}

#[test]
fn a_rerun_does_not_repeat_the_warnings_of_the_earlier_run() {
    let mut submission = pipeline(json!({"tasks": [task("t", &[], json!({}))]}));
    submission.add_warning("reference/missing", "the Secret is missing".to_owned());
    let rerun = submission.again(super::rerun::AGAIN, Rerun::whole(RUN));
    assert_eq!(rerun.context.unwrap().warnings, []);
}

#[test]
fn each_placement_has_its_own_queue_time_and_agent_labels() {
    let mut sim = Sim::with_export(task_run(json!({
        "retries": 1,
        "podTemplate": {"nodeSelector": {"disk": "ssd"}},
        "taskSpec": {"steps": [{"name": "s", "image": "busybox"}]},
    })));
    sim.pass_seconds(3);
    let first = start_in_zone(&mut sim, "a");
    sim.pass_seconds(60);
    sim.end(&first, Outcome::Infra { reason: "infra/test".into(), message: String::new() });
    sim.pass_seconds(4);
    let second = start_in_zone(&mut sim, "b");
    sim.end(&second, Outcome::Refused { reason: "PullImageFailed".into(), message: String::new() });
    sim.pass_seconds(5);
    let mut sim = sim.does("tr", &[fails()]);
    sim.finish();

    let shown = |kind| -> Value {
        let events = of_kind(&sim, kind);
        assert!(events.iter().all(|event| event["requestedLabels"] == json!({"disk": "ssd"})));
        events.iter().map(|it| json!([it["queuedMs"], it["agentLabels"]["zone"]])).collect()
    };
    assert_eq!(shown("task-start"), json!([[3000, "a"], [5000, null]]));
    assert_eq!(shown("task-lost"), json!([[3000, "a"]]));
    assert_eq!(shown("task-retry"), json!([[4000, "b"]]));
    assert_eq!(shown("task-end"), json!([[5000, null]]));
}

#[test]
fn the_end_of_a_task_sums_its_sidecars_and_artifacts() {
    let container = |name: &str| json!({"name": name, "image": "busybox"});
    let spec = json!({"steps": [container("s")], "sidecars": [container("db"), container("web")]});
    let submission = task_run(json!({"taskSpec": spec}));
    let mut sim = Sim::with_export(submission);
    let attempt = start_in_zone(&mut sim, "a");
    sim.pass_seconds(10);
    let usage = ResourceUsage {
        cpu_micros: Some(1_500_000),
        memory_peak_bytes: Some(100),
        ..ResourceUsage::default()
    };
    for name in ["db", "web", "web"] {
        let report = Report::SidecarEnded {
            time: sim.now,
            sidecar: name.to_owned(),
            exit_code: 0,
            stopped: true,
            oom_killed: false,
            image_id: String::new(),
            image_fingerprint: String::new(),
            container_id: String::new(),
            usage: Some(usage),
        };
        sim.report(&attempt, report);
    }
    let unsaved = SavedArtifact { files: 2, bytes: 30, ..SavedArtifact::default() };
    let saved = SavedArtifact { snapshot: Some("s".to_owned()), ..unsaved.clone() };
    let artifacts = vec![saved.clone(), unsaved, saved];
    sim.report(
        &attempt,
        Report::ArtifactsSaved { time: sim.now, artifacts, duration_ms: Some(700) },
    );
    sim.end(&attempt, Outcome::Ran);

    assert_eq!(of_kind(&sim, "sidecar-end")[1]["usage"]["cpuSeconds"], 1.5);
    let end = &of_kind(&sim, "task-end")[0];
    assert_eq!(end["sidecarUsage"], json!({"cpuSeconds": 3.0, "memoryPeakBytes": 200}));
    assert_eq!(end.get("usage"), None);
    let upload = json!({"afterMs": 9300, "durationMs": 700, "files": 4, "bytes": 60});
    assert_eq!(end["artifactUpload"], upload);
}

#[test]
fn no_object_inherits_a_forged_main_branch_label() {
    let forged = json!({"name": "build", "labels": {MAIN_BRANCH_LABEL: "true"}});
    let mut work = task("work", &[], json!({}));
    work["taskSpec"]["metadata"] = json!({"labels": forged["labels"]});
    let definition = json!({"metadata": forged, "spec": {"tasks": [work]}});
    let by_name = json!({"name": "child", "pipelineRef": {"name": "build"}});
    for mut submission in [
        pipeline_run(json!({"pipelineRef": {"name": "build"}})),
        pipeline(json!({"tasks": [by_name]})),
    ] {
        let definition = serde_json::from_value(definition.clone()).unwrap();
        submission.pipelines.insert("build".to_owned(), definition);
        let sim = finish(origins::with(origins::manual(), submission));
        let objects = sim.engine.objects(RUN);
        let labels = objects.iter().filter_map(|it| it.metadata()?.labels.get(MAIN_BRANCH_LABEL));
        assert_eq!(labels.collect::<Vec<_>>(), ["false", "false"]);
    }
}
