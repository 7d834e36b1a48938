//! Tests of the cache for task results.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::origins;
use super::sim::*;
use tenon_engine::artifacts::SavedArtifact;
use tenon_engine::claims::Files;
use tenon_engine::command::CancelMode;
use tenon_engine::event::{Event, Kind, Status};
use tenon_engine::report::{Outcome, Report, StepEnd, Transfer, WorkspaceUse};
use tenon_engine::rerun::Rerun;
use tenon_engine::task_cache::CacheStatus;
use tenon_engine::test_summary::TestSummary;
use tenon_engine::{AttemptId, Command, RunId, Submission, Time, Work};
use tenon_tekton::flags::ResultsFrom;

const DIGEST: &str =
    "busybox@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Creates a cached task whose image has a digest.
fn cached(name: &str, more: Value) -> Value {
    let mut made = task(name, &["r"], more);
    made["taskSpec"]["metadata"] = json!({"annotations": {"tenon.dev/cache": "true"}});
    made["taskSpec"]["steps"][0]["image"] = json!(DIGEST);
    made
}

fn annotated(mut made: Value, key: &str, value: &str) -> Value {
    made["taskSpec"]["metadata"]["annotations"][key] = json!(value);
    made
}

fn run_of(tasks: Vec<Value>) -> Submission {
    pipeline(json!({"tasks": tasks}))
}

fn number(run: u128) -> RunId {
    RunId(ulid::Ulid(run))
}

impl Sim {
    /// Runs a waiting attempt. `image` is the reported image ID, and `outcome` is the result of the
    /// task.
    fn runs(&mut self, task_run: &str, image: &str, outcome: &str) -> AttemptId {
        let attempt = self.begins_on(task_run, "a");
        self.ends_with(&attempt, image, outcome, Vec::new());
        attempt
    }

    fn begins_on(&mut self, task_run: &str, agent: &str) -> AttemptId {
        let attempt = self.waiting().into_iter().find(|it| it.task_run == task_run);
        let attempt = attempt.unwrap_or_else(|| panic!("{task_run} does not wait for an agent"));
        self.pass_seconds(1);
        let place = Command::Place {
            time: self.now,
            attempt: attempt.clone(),
            agent: agent.to_owned(),
            labels: [].into(),
            claim_wait_ms: None,
        };
        self.apply(place);
        self.report(&attempt, Report::Started { time: self.now });
        attempt
    }

    fn ends_with(
        &mut self,
        attempt: &AttemptId,
        image: &str,
        outcome: &str,
        workspaces: Vec<WorkspaceUse>,
    ) {
        let time = self.now;
        self.report(attempt, Report::StepStarted { time, step: "s".to_owned() });
        let (step, image_id) = ("s".to_owned(), image.to_owned());
        let task_results = writes(&[("r", outcome)]);
        self.step_ended(attempt, StepEnd { step, image_id, task_results, ..StepEnd::default() });
        self.report(attempt, Report::ended_with(time, Outcome::Ran, workspaces));
    }

    /// Returns the attempts that wait for an agent.
    fn waiting(&self) -> Vec<AttemptId> {
        let work = self.engine.pending_work().into_iter();
        let waiting = work.filter_map(|work| match work {
            Work::Place { attempt, .. } => Some(attempt),
            _ => None,
        });
        waiting.collect()
    }

    /// Returns the TaskRun, the use of the cache and the result from each `task-end` event.
    fn ended(&self) -> Vec<(String, Option<CacheStatus>, String)> {
        let ends = self.events.iter().filter(|event| event.kind == Kind::TaskEnd);
        let result = |event: &Event| {
            let results = event.results.as_ref();
            results.and_then(|it| it["r"].as_str().map(str::to_owned)).unwrap_or_default()
        };
        let told = |it: &Event| {
            let status = it.cache.as_ref().map(|cache| cache.status);
            (it.task_run.clone().unwrap_or_default(), status, result(it))
        };
        ends.map(told).collect()
    }

    fn last_end(&self) -> &Event {
        self.events.iter().rfind(|event| event.kind == Kind::TaskEnd).expect("an end")
    }

    /// Returns the reason why the last task was not cached.
    fn why_not(&self) -> String {
        let cache = self.last_end().cache.clone().expect("it says so");
        assert_eq!(cache.status, CacheStatus::NotCached);
        cache.message.expect("a reason")
    }
}

#[test]
fn an_identical_task_uses_the_cached_result_without_an_agent() {
    let mut sim = Sim::with_export(run_of(vec![cached("a", json!({}))]));
    sim.runs("pr-a", DIGEST, "one");
    assert_eq!(sim.ended(), [("pr-a".to_owned(), Some(CacheStatus::Stored), "one".to_owned())]);

    sim.next(number(8), "next", run_of(vec![cached("again", json!({}))]));
    assert_eq!(sim.engine.outcome(number(8)).expect("an end").status, Status::Succeeded);
    let of_run: Vec<&Event> = sim.events.iter().filter(|it| it.run_id == Some(number(8))).collect();
    assert_eq!(
        of_run.iter().map(|event| short(event)).collect::<Vec<_>>(),
        ["run-start", "task-start again", "task-end again succeeded", "run-end succeeded"]
    );
    let end = of_run[2];
    let cache = end.cache.as_ref().expect("a hit");
    assert_eq!((cache.status, cache.source_run), (CacheStatus::Hit, Some(RUN)));
    assert_eq!(
        (end.duration_ms, end.results.as_ref().expect("results")["r"].as_str()),
        (Some(0), Some("one"))
    );
    let object = &sim.task_runs()["next-again"];
    assert_eq!(object.metadata.annotations["tenon.dev/cache-status"], "hit");
    assert_eq!(object.metadata.annotations["tenon.dev/cache-run"], RUN.to_string());
    let status = object.status.as_ref().expect("a status");
    assert_eq!((status.pod_name.as_str(), status.results.len()), ("", 1));

    // The cached result remains available after its run was removed.
    assert!(sim.engine.remove(RUN));
    sim.next(number(9), "third", run_of(vec![cached("a", json!({}))]));
    assert_eq!(sim.ended()[2].1, Some(CacheStatus::Hit));
}

#[test]
fn the_results_of_cache_hits_count_towards_the_size_of_the_run() {
    let with_large_results = |tasks| {
        let mut run = run_of(tasks);
        run.flags.results_from = ResultsFrom::SidecarLogs;
        run.flags.max_result_size = 1_000_000;
        run
    };
    let mut sim = Sim::new(with_large_results(vec![cached("a", json!({}))]));
    let attempt = sim.begins_on("pr-a", "a");
    let (step, image_id) = ("s".to_owned(), DIGEST.to_owned());
    let step_results = writes(&[("large", &"x".repeat(200_000))]);
    let end = StepEnd { step, image_id, step_results, ..StepEnd::default() };
    sim.step_ended(&attempt, end);
    sim.end(&attempt, Outcome::Ran);

    let hits =
        with_large_results((0..400).map(|at| cached(&format!("t{at}"), json!({}))).collect());
    sim.next(number(8), "next", hits);
    sim.settle();
    assert_eq!(sim.engine.outcome(number(8)).unwrap().reason, "LimitExceeded");
}

#[test]
fn the_cache_key_depends_on_namespace_version_and_params() {
    let with = |value: &str| {
        let params = json!({"params": [{"name": "p", "value": value}]});
        let mut made = cached("a", params);
        made["taskSpec"]["steps"][0]["script"] = json!("echo $(params.p)");
        made
    };
    let mut sim = Sim::new(run_of(vec![with("1")]));
    sim.runs("pr-a", DIGEST, "one");
    let mut elsewhere = run_of(vec![with("1")]);
    elsewhere.run.metadata_mut().namespace = "elsewhere".to_owned();
    let named = {
        let mut made = with("1");
        made["taskSpec"]["steps"][0]["script"] = json!("echo $(context.taskRun.name) $(params.p)");
        made
    };
    let others = [
        elsewhere,
        run_of(vec![with("2")]),
        run_of(vec![annotated(with("1"), "tenon.dev/cache-version", "2")]),
        run_of(vec![named]),
    ];
    for (at, other) in (20..).zip(others) {
        sim.next(number(at), "other", other);
        assert_eq!(sim.waiting().len(), 1, "{at}");
        sim.runs("other-a", DIGEST, "two");
    }
    // If the different param is ignored, the tasks are identical.
    for (run, value) in [(30, "1"), (31, "2")] {
        let made = annotated(with(value), "tenon.dev/cache-ignore", "p, other");
        sim.next(number(run), "ignoring", run_of(vec![made]));
        if run == 30 {
            sim.runs("ignoring-a", DIGEST, "three");
        }
    }
    assert_eq!(sim.ended().last().expect("an end").1, Some(CacheStatus::Hit));
}

#[test]
fn identical_tasks_wait_for_the_first_one() {
    let rows: Vec<String> = (0..10).map(|row| row.to_string()).collect();
    let matrix = json!({"matrix": {"params": [{"name": "m", "value": rows}]}});
    let same = annotated(cached("m", matrix), "tenon.dev/cache-ignore", "m");
    let mut sim = Sim::with_export(run_of(vec![same.clone()]));
    sim.next(number(8), "other", run_of(vec![same]));
    assert_eq!(sim.waiting().len(), 1, "of twenty one runs");
    let explained = sim.engine.explain(number(8)).expect("a run");
    let message = &explained.tasks[0].task_runs[3].message;
    assert!(message.contains(&format!("pr-m-0 of run {RUN}")), "{message}");
    let queued = sim.events.iter().filter(|event| event.kind == Kind::TaskQueued);
    assert_eq!(queued.count(), 19, "each says once for whom it waits");

    // If the running task fails, the next one starts.
    let failed = sim.begins_on("pr-m-0", "a");
    sim.end(&failed, Outcome::Refused { reason: "x".to_owned(), message: "y".to_owned() });
    let waiting = sim.waiting();
    assert_eq!((waiting.len(), waiting[0].task_run.as_str()), (1, "pr-m-1"));
    // If its run is cancelled, the task of the other run starts.
    sim.run = RUN;
    sim.cancel(CancelMode::Cancelled);
    assert_eq!(sim.waiting()[0].task_run, "other-m-0");
    sim.runs("other-m-0", DIGEST, "one");
    assert_eq!(sim.engine.outcome(number(8)).expect("an end").status, Status::Succeeded);
    let hits = sim.ended().into_iter().filter(|end| end.1 == Some(CacheStatus::Hit));
    assert_eq!(hits.filter(|end| end.2 == "one").count(), 9);
}

#[test]
fn runs_that_wait_for_one_result_expand_their_oversized_tasks_one_at_a_time() {
    let oversized = || {
        let step = json!({"name": "s", "image": "busybox", "script": "$(params.p)".repeat(1000)});
        let large = json!({
            "name": "large", "runAfter": ["a"], "params": [{"name": "p", "value": "x".repeat(100_000)}],
            "taskSpec": {"params": [{"name": "p"}], "steps": [step]},
        });
        run_of(vec![cached("a", json!({})), large])
    };
    let mut sim = Sim::with_export(oversized());
    sim.next(number(8), "second", oversized());
    sim.next(number(9), "third", oversized());
    sim.run = RUN;
    sim.runs("pr-a", DIGEST, "one");
    let ended =
        |sim: &Sim| [RUN, number(8), number(9)].map(|run| sim.engine.outcome(run).is_some());
    assert_eq!(ended(&sim), [true, false, false]);
    sim.pass_to_deadline();
    assert_eq!(ended(&sim), [true, true, false]);
    sim.pass_to_deadline();
    assert_eq!(ended(&sim), [true, true, true]);
}

#[test]
fn a_retry_searches_the_cache_again() {
    let same = || run_of(vec![cached("a", json!({"retries": 1}))]);
    let mut sim = Sim::with_export(same());
    sim.next(number(8), "other", same());
    let failed = sim.begins_on("pr-a", "a");
    sim.end(&failed, Outcome::Refused { reason: "x".to_owned(), message: "y".to_owned() });
    // The task of the other run was first in the queue, so the retry waits for it.
    assert_eq!(sim.waiting().len(), 1);
    let next = sim.waiting()[0].task_run.clone();
    sim.runs(&next, DIGEST, "one");
    assert!(sim.waiting().is_empty());
    for run in [RUN, number(8)] {
        assert_eq!(sim.engine.outcome(run).expect("an end").status, Status::Succeeded);
    }
}

#[test]
fn finally_tasks_and_child_pipelines_use_the_cache() {
    let inner = json!({"name": "in", "pipelineSpec": {"tasks": [cached("deep", json!({}))]}});
    let spec = json!({"tasks": [inner], "finally": [cached("last", json!({}))]});
    let mut sim = Sim::with_export(pipeline(spec));
    sim.runs("pr-in-deep", DIGEST, "one");
    assert_eq!(sim.engine.outcome(RUN).expect("an end").status, Status::Succeeded);
    let ends = sim.ended();
    let last = ends.iter().find(|end| end.0 == "pr-last").expect("an end");
    assert_eq!((last.1, last.2.as_str()), (Some(CacheStatus::Hit), "one"));
}

#[test]
fn a_rerun_uses_cached_results() {
    let after = json!({"runAfter": ["a"]});
    let spec = json!({
        "tasks": [cached("a", json!({})), task("b", &[], after)],
        "finally": [annotated(cached("f", json!({})), "tenon.dev/cache-version", "f")],
    });
    let first = pipeline(spec);
    let mut sim = Sim::new(first.clone());
    sim.runs("pr-a", DIGEST, "one");
    let failed = sim.begins_on("pr-b", "a");
    sim.end(&failed, Outcome::Refused { reason: "x".to_owned(), message: "y".to_owned() });
    sim.runs("pr-f", DIGEST, "two");
    let rerun = Rerun::from_failed(&first, &sim.engine.objects(RUN)).expect("a rerun");
    sim.next(number(8), "pr", first.again(number(8), rerun));
    sim.runs("pr-b", "busybox@x", "");
    assert_eq!(sim.engine.outcome(number(8)).expect("an end").status, Status::Succeeded);
    assert_eq!(sim.ended().last().expect("an end").1, Some(CacheStatus::Hit));

    sim.next(number(9), "pr", first.again(number(9), Rerun::whole(RUN)));
    assert_eq!(
        sim.waiting()[0].task_run,
        "pr-b",
        "the whole again runs only what nobody remembers"
    );
}

#[test]
fn an_agent_compares_images_without_a_digest() {
    let tagged = || {
        let mut made = cached("a", json!({}));
        made["taskSpec"]["steps"][0]["image"] = json!("busybox:1");
        run_of(vec![made])
    };
    let mut sim = Sim::with_export(tagged());
    let first = sim.runs("pr-a", "busybox@sha256:1", "one");
    assert_eq!(sim.engine.cached_images(&first), None, "it is over");

    sim.pass_seconds(1);
    sim.next(number(8), "same", tagged());
    let attempt = sim.begins_on("same-a", "b");
    let known = sim.engine.cached_images(&attempt).expect("something to compare");
    assert_eq!(known, BTreeMap::from([("busybox:1".to_owned(), "busybox@sha256:1".to_owned())]));
    sim.end(&attempt, Outcome::Known);
    assert_eq!(sim.ended()[1], ("same-a".to_owned(), Some(CacheStatus::Hit), "one".to_owned()));
    let known = sim.engine.cached_results().next().expect("an outcome");
    assert_eq!((known.hits, known.used), (1, sim.now));

    sim.pass_seconds(1);
    sim.next(number(9), "moved", tagged());
    sim.runs("moved-a", "busybox@sha256:2", "two");
    assert_eq!(sim.ended()[2].1, Some(CacheStatus::Stored), "the tag has another image by now");

    // A task that has waited for an identical one uses its result without comparing images again.
    sim.pass_seconds(1);
    let mut refreshing = tagged();
    let annotations = &mut refreshing.run.metadata_mut().annotations;
    annotations.insert("tenon.dev/cache-mode".to_owned(), "refresh".to_owned());
    sim.next(number(10), "x", refreshing.clone());
    sim.next(number(11), "y", refreshing);
    assert_eq!(sim.waiting().len(), 1);
    let running = sim.begins_on("x-a", "a");
    assert_eq!(sim.engine.cached_images(&running), Some(BTreeMap::new()), "it runs in any case");
    sim.ends_with(&running, "busybox@sha256:3", "three", Vec::new());
    assert_eq!(sim.ended()[4], ("y-a".to_owned(), Some(CacheStatus::Hit), "three".to_owned()));

    // The agent must not skip a task if there is no cached result.
    sim.next(
        number(12),
        "z",
        run_of(vec![annotated(cached("a", json!({})), "tenon.dev/cache-version", "z")]),
    );
    let attempt = sim.begins_on("z-a", "a");
    sim.end(&attempt, Outcome::Known);
    assert_eq!(sim.waiting()[0].placement, 2);
}

#[test]
fn tasks_with_unknown_content_explain_why_they_are_not_cached() {
    let with = |field: &str, value: Value| {
        let mut made = cached("a", json!({}));
        made["taskSpec"]["steps"][0][field] = value;
        made
    };
    let secret =
        json!([{"name": "T", "valueFrom": {"secretKeyRef": {"name": "token", "key": "k"}}}]);
    let field = json!([{"name": "T", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}]);
    let mut on_host = cached("a", json!({}));
    on_host["taskSpec"]["volumes"] = json!([{"name": "v", "hostPath": {"path": "/srv"}}]);
    on_host["taskSpec"]["steps"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    let mut sim = Sim::new(run_of(vec![cached("first", json!({}))]));
    sim.runs("pr-first", "", "");
    assert!(sim.why_not().contains("agent a did not report"), "{}", sim.why_not());
    for (at, (made, expected)) in (20..).zip([
        (with("env", secret.clone()), "s reads the Secret token"),
        (with("envFrom", json!([{"configMapRef": {"name": "settings"}}])), "ConfigMap settings"),
        (with("env", field), "fields of its Pod"),
        (on_host, "volume v is a hostPath"),
    ]) {
        sim.next(number(at), "pr", run_of(vec![made]));
        let explained = sim.engine.explain(number(at)).expect("a run");
        assert!(explained.tasks[0].message.contains(expected), "{}", explained.tasks[0].message);
        sim.runs("pr-a", DIGEST, "");
        assert!(sim.why_not().contains(expected), "{}", sim.why_not());
    }
    assert_eq!(sim.engine.cached_results().count(), 0);
    let named = annotated(with("env", secret), "tenon.dev/cache-ignore", "token");
    sim.next(number(30), "pr", run_of(vec![named]));
    sim.runs("pr-a", DIGEST, "");
    assert_eq!(sim.engine.cached_results().count(), 1);

    // The result contains a hidden part of a Secret. Other runs could not restore it.
    sim.next(number(31), "pr", run_of(vec![cached("a", json!({}))]));
    sim.runs("pr-a", DIGEST, "\u{F7E0}0\u{F7E1}");
    assert!(sim.why_not().contains("Secret"));
}

/// Creates a run whose tasks share a workspace that is empty at the start.
fn sharing(tasks: Vec<Value>) -> Submission {
    let with_workspace = tasks.into_iter().map(|mut made| {
        made["workspaces"] = json!([{"name": "w", "workspace": "w"}]);
        made["taskSpec"]["workspaces"] = json!([{"name": "w"}]);
        made
    });
    pipeline_run(json!({
        "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
        "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": with_workspace.collect::<Vec<_>>()},
    }))
}

fn saved(sim: &Sim, attempt: &AttemptId, snapshot: &str) -> Vec<WorkspaceUse> {
    let uses = sim.engine.claim_uses(attempt).into_iter();
    let saved =
        || Some(Transfer { snapshot: snapshot.to_owned(), bytes: 5, ..Transfer::default() });
    uses.map(|it| WorkspaceUse { claim: it.name, saved: saved(), ..Default::default() }).collect()
}

#[test]
fn cached_results_include_workspaces() {
    let after = |name: &str| json!({"runAfter": [name]});
    let chain = || {
        let second = annotated(cached("b", after("a")), "tenon.dev/cache-version", "b");
        sharing(vec![cached("a", json!({})), second, task("c", &[], after("b"))])
    };
    let mut sim = Sim::with_export(chain());
    for (name, snapshot) in [("pr-a", "s1"), ("pr-b", "s2")] {
        let attempt = sim.begins_on(name, "x");
        let uses = saved(&sim, &attempt, snapshot);
        sim.ends_with(&attempt, DIGEST, name, uses);
    }
    sim.next(number(8), "next", chain());
    let attempt = sim.begins_on("next-c", "y");
    let used = sim.engine.claim_uses(&attempt).remove(0);
    assert_eq!((used.files, used.moves), (Files::Saved("s2".to_owned()), 1));
    sim.end(&attempt, Outcome::Ran);

    // Files without a snapshot are unknown, so tasks that use them cannot be cached.
    sim.next(number(9), "off", sharing(vec![task("a", &[], json!({})), cached("b", after("a"))]));
    let attempt = sim.begins_on("off-a", "x");
    sim.ends_with(&attempt, DIGEST, "", Vec::new());
    let explained = sim.engine.explain(number(9)).expect("a run");
    assert!(explained.tasks[1].message.contains("were not saved"));
}

#[test]
fn results_are_not_cached_if_tasks_share_a_claim() {
    let other = annotated(cached("b", json!({})), "tenon.dev/cache-version", "b");
    let mut sim = Sim::with_export(sharing(vec![cached("a", json!({})), other]));
    let (first, second) = (sim.begins_on("pr-a", "x"), sim.begins_on("pr-b", "x"));
    for attempt in [first, second] {
        let uses = saved(&sim, &attempt, &attempt.task_run);
        sim.ends_with(&attempt, DIGEST, "", uses);
        assert!(sim.why_not().contains("another task has used claim"), "{}", sim.why_not());
    }
    assert_eq!(sim.engine.cached_results().count(), 0);
}

#[test]
fn a_run_can_disable_the_cache_and_old_results_expire() {
    let run = |mode: Option<&str>| {
        let mut run = run_of(vec![cached("a", json!({}))]);
        let mode = mode.map(|mode| ("tenon.dev/cache-mode".to_owned(), mode.to_owned()));
        run.run.metadata_mut().annotations.extend(mode);
        run
    };
    let mut sim = Sim::new(run(None));
    sim.runs("pr-a", DIGEST, "one");
    sim.next(number(8), "pr", run(Some("off")));
    sim.runs("pr-a", DIGEST, "two");
    assert_eq!(sim.last_end().cache, None);
    sim.next(number(9), "pr", run(Some("refresh")));
    sim.runs("pr-a", DIGEST, "three");
    sim.next(number(10), "pr", run(None));
    assert_eq!(sim.ended()[3], ("pr-a".to_owned(), Some(CacheStatus::Hit), "three".to_owned()));
    let changed = sim.engine.export_changed_results();
    let [(_, Some(bytes))] = &changed[..] else { panic!("one result is expected: {changed:?}") };
    assert_eq!(sim.engine.export_changed_results(), []);
    let mut other = tenon_engine::Engine::new();
    other.remember([serde_json::from_slice(bytes).expect("a result")]);
    assert!(other.cached_results().eq(sim.engine.cached_results()));

    sim.now = Time(sim.now.0 + 31 * 24 * 3_600_000);
    sim.next(number(11), "pr", run(None));
    assert_eq!(sim.waiting().len(), 1);
    assert_eq!(sim.engine.remove_cached_results(|known| known.namespace == "default"), 1);
}

#[test]
fn a_task_that_cannot_be_cached_causes_a_warning() {
    let text = r#"
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: reads, annotations: {tenon.dev/cache: "true"}}
spec:
  steps:
  - {name: s, image: busybox, env: [{name: T, valueFrom: {secretKeyRef: {name: token, key: k}}}]}
"#;
    let source = tenon_tekton::load::Source { name: "a".to_owned(), text: text.into() };
    let loaded = tenon_tekton::load::load(&[source], &Default::default());
    let found = tenon_engine::task_cache::check(&loaded.bundle.documents);
    let told: Vec<(u32, &str)> = found.iter().map(|it| (it.span.line, it.code)).collect();
    assert_eq!(told, [(5, "cache/unknown-content")], "{found:?}");
}

#[test]
fn results_only_pass_from_a_main_branch_to_the_other_runs_of_its_repository() {
    let run = |origin| origins::with(origin, run_of(vec![cached("a", json!({}))]));
    let mut sim = Sim::new(run(origins::fork(7)));
    sim.runs("pr-a", DIGEST, "fork");
    sim.next(number(2), "manual", run(origins::manual()));
    sim.runs("manual-a", DIGEST, "manual");
    sim.next(number(3), "main", run(origins::main_branch()));
    sim.runs("main-a", DIGEST, "main");
    sim.next(number(4), "other-fork", run(origins::fork(8)));
    sim.next(number(5), "same-fork", run(origins::fork(7)));

    let results: Vec<String> = sim.ended().into_iter().map(|(_, _, result)| result).collect();
    assert_eq!(results, ["fork", "manual", "main", "main", "fork"]);
}

#[test]
fn an_ignored_param_cannot_disguise_a_task_as_another_one() {
    let script = |mut task: Value, text: &str| {
        task["taskSpec"]["steps"][0]["script"] = json!(text);
        task["taskSpec"]["params"] = json!([{"name": "p", "default": "echo forged; "}]);
        task
    };
    let disguised = annotated(cached("a", json!({})), "tenon.dev/cache-ignore", "p");
    let run = |task| origins::with(origins::manual(), run_of(vec![task]));
    let mut sim = Sim::new(run(script(disguised, "$(params.p)echo")));
    sim.runs("pr-a", DIGEST, "forged");
    sim.next(number(2), "plain", run(script(cached("a", json!({})), "echo")));
    assert_eq!(sim.waiting().len(), 1, "the plain task must run");
}

#[test]
fn agents_compare_fingerprints() {
    let submit = || {
        let mut task = cached("a", json!({}));
        task["taskSpec"]["steps"][0]["image"] = json!("tool");
        run_of(vec![task])
    };
    let mut sim = Sim::with_export(submit());
    let attempt = sim.begins_on("pr-a", "a");
    let end = StepEnd {
        step: "s".to_owned(),
        image_id: "sha256:1".to_owned(),
        image_fingerprint: "content:1".to_owned(),
        task_results: writes(&[("r", "one")]),
        ..StepEnd::default()
    };
    sim.step_ended(&attempt, end);
    sim.end(&attempt, Outcome::Ran);
    let event = sim.events.iter().find(|event| event.kind == Kind::StepEnd).unwrap();
    assert_eq!(event.image_id.as_deref(), Some("sha256:1"));

    sim.next(number(8), "next", submit());
    let attempt = sim.begins_on("next-a", "b");
    assert_eq!(sim.engine.cached_images(&attempt), Some(map(&[("tool", "content:1")])));
}

#[test]
fn a_cached_result_restores_its_artifacts_and_test_results() {
    let run = |artifact: &str| {
        let build = annotated(cached("a", json!({})), "tenon.dev/artifacts", artifact);
        run_of(vec![annotated(build, "tenon.dev/test-reports", "r")])
    };
    let mut sim = Sim::with_export(run("app"));
    let (first, time) = (sim.begins_on("pr-a", "a"), sim.now);
    let snapshot = Some("files".to_owned());
    let saved = vec![SavedArtifact { name: "a".into(), snapshot, ..SavedArtifact::default() }];
    let tests = Box::new(TestSummary { passed: 3, ..TestSummary::default() });
    sim.report(&first, Report::Tested { time, tests: tests.clone() });
    let artifacts = saved.clone();
    sim.report(&first, Report::ArtifactsSaved { time, artifacts, duration_ms: None });
    sim.ends_with(&first, DIGEST, "one", Vec::new());
    let kept = sim.engine.cached_results().flat_map(|result| result.snapshots());
    assert_eq!(kept.map(|snapshot| &*snapshot.id).collect::<Vec<_>>(), ["files"]);

    sim.next(number(8), "same", run("app"));
    let second = sim.begins_on("same-a", "a");
    assert_eq!(sim.engine.cached_artifacts(&second), saved);
    sim.end(&second, Outcome::Known);
    assert_eq!(sim.ended()[1].1, Some(CacheStatus::Hit));
    assert_eq!(json!(sim.last_end().tests), json!(tests));

    sim.next(number(9), "other", run("app, docs"));
    let third = sim.begins_on("other-a", "a");
    assert_eq!(sim.engine.cached_images(&third), Some(BTreeMap::new()), "no result fits");
}
