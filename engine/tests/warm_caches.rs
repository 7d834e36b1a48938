//! Tests of tasks that declare their inputs or list cached directories.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::origins;
use super::sim::*;
use tenon_engine::artifacts::SavedArtifact;
use tenon_engine::claims::Files;
use tenon_engine::directory_cache::{DirectoryCacheStatus, DirectoryCacheUse};
use tenon_engine::event::{Event, Kind, Status};
use tenon_engine::report::{Ending, Outcome, Report, StepEnd, Transfer, WorkspaceUse};
use tenon_engine::task_cache::{CacheMode, CacheStatus, CacheUse, InputsUse, Snapshot, TaskLimits};
use tenon_engine::{AttemptId, Command, RunId, Submission, VerifiedOrigin, Work};

const INPUTS: &str = "tenon.dev/inputs";
const CACHE_PATHS: &str = "tenon.dev/cache-paths";
const BUILD_CACHE_PATHS: &str = "tenon.dev/build-cache-paths";

/// Creates a task that uses the workspace `source` and has these annotations.
pub(super) fn annotated(name: &str, annotations: Value) -> Value {
    let mut made = task(name, &["r"], json!({"workspaces": [{"name": "source"}]}));
    made["taskSpec"]["workspaces"] = json!([{"name": "source"}]);
    made["taskSpec"]["metadata"] = json!({"annotations": annotations});
    made
}

pub(super) fn build() -> Value {
    annotated("build", json!({INPUTS: "src"}))
}

/// Creates a run of a main branch whose workspace `source` has this binding.
pub(super) fn run_on(mut binding: Value, tasks: Vec<Value>) -> Submission {
    binding["name"] = json!("source");
    let spec = json!({"workspaces": [{"name": "source"}], "tasks": tasks});
    let run = pipeline_run(json!({"workspaces": [binding], "pipelineSpec": spec}));
    origins::with(origins::main_branch(), run)
}

pub(super) fn run_of(tasks: Vec<Value>) -> Submission {
    run_on(json!({"volumeClaimTemplate": {}}), tasks)
}

pub(super) fn with_annotation(mut run: Submission, key: &str, value: &str) -> Submission {
    run.run.metadata_mut().annotations.insert(key.to_owned(), value.to_owned());
    run
}

fn changes(digest: &str) -> InputsUse {
    let snapshot = Snapshot { id: format!("changes-of-{digest}"), bytes: 5 };
    InputsUse {
        digest: digest.to_owned(),
        snapshots: [("changes".to_owned(), snapshot)].into(),
        ..InputsUse::default()
    }
}

impl Sim {
    /// Submits another run of the same pipeline.
    pub(super) fn push(&mut self, submission: Submission) {
        self.next(RunId(ulid::Ulid(self.run.0.0 + 1)), "pr", submission);
    }

    /// Starts the first attempt of the latest run that waits for an agent.
    pub fn start_next(&mut self) -> AttemptId {
        let waiting =
            self.engine.pending_work_of(self.run).into_iter().find_map(|work| match work {
                Work::Place { attempt, .. } => Some(attempt),
                _ => None,
            });
        let attempt = waiting.expect("an attempt that waits for an agent");
        self.pass_seconds(1);
        let (time, agent, labels) = (self.now, "a".to_owned(), BTreeMap::new());
        self.apply(Command::Place {
            time,
            attempt: attempt.clone(),
            agent,
            labels,
            claim_wait_ms: None,
        });
        self.report(&attempt, Report::Started { time });
        attempt
    }

    pub fn end_with_inputs(
        &mut self,
        attempt: &AttemptId,
        outcome: Outcome,
        used: Option<InputsUse>,
    ) {
        let claims = self.engine.claim_uses(attempt).into_iter();
        let saved = Transfer { snapshot: format!("after-{}", attempt.run), ..Transfer::default() };
        let workspaces = claims.map(|claim| WorkspaceUse {
            claim: claim.name,
            saved: Some(saved.clone()),
            ..WorkspaceUse::default()
        });
        let report = Report::Ended {
            time: self.now,
            outcome,
            workspaces: workspaces.collect(),
            directory_caches: Vec::new(),
            inputs: used.map(Box::new),
        };
        self.report(attempt, report);
    }

    /// Runs the step of an attempt for ten seconds. Its result is `result`.
    fn run_step(&mut self, attempt: &AttemptId, result: &str, used: Option<InputsUse>) {
        self.report(attempt, Report::StepStarted { time: self.now, step: "s".to_owned() });
        self.pass_seconds(10);
        let (step, image_id) = ("s".to_owned(), "sha256:1".to_owned());
        let task_results = writes(&[("r", result)]);
        self.step_ended(attempt, StepEnd { step, image_id, task_results, ..StepEnd::default() });
        self.end_with_inputs(attempt, Outcome::Ran, used);
    }

    fn offered_digests(&self, attempt: &AttemptId) -> Vec<String> {
        let candidates = self.engine.input_candidates(attempt).iter();
        candidates.map(|known| known.inputs.clone().expect("a digest").digest).collect()
    }

    /// Ends an attempt as an agent does whose inputs have this digest.
    pub(super) fn finish_with(&mut self, attempt: &AttemptId, digest: &str) {
        let position = self.offered_digests(attempt).iter().position(|other| other == digest);
        if let Some(position) = position {
            let used_key = Some(self.engine.input_candidates(attempt)[position].key.clone());
            let used = InputsUse { digest: digest.to_owned(), used_key, ..InputsUse::default() };
            self.pass_seconds(1);
            self.end_with_inputs(attempt, Outcome::Known, Some(used));
        } else {
            let miss = Some("src/a has changed".to_owned());
            self.run_step(attempt, digest, Some(InputsUse { miss, ..changes(digest) }));
        }
    }

    /// Executes the next task, whose inputs have this digest.
    pub(super) fn execute(&mut self, digest: &str) -> CacheUse {
        let attempt = self.start_next();
        self.finish_with(&attempt, digest);
        self.cache_use()
    }

    pub(super) fn task_end(&self) -> &Event {
        self.events.iter().rfind(|event| event.kind == Kind::TaskEnd).expect("an end")
    }

    pub(super) fn cache_use(&self) -> CacheUse {
        self.task_end().cache.clone().expect("the task uses the cache")
    }
}

#[test]
fn a_task_with_unchanged_inputs_takes_the_earlier_result() {
    let mut sim = Sim::with_export(run_of(vec![build()]));
    let first = sim.execute("one");
    assert_eq!(first.status, CacheStatus::Stored);
    assert_eq!(first.miss.as_deref(), Some("there is no earlier result"));

    sim.push(run_of(vec![build()]));
    assert_eq!(sim.execute("two").miss.as_deref(), Some("src/a has changed"));
    let explained = sim.engine.explain(sim.run).unwrap().tasks.remove(0).message;
    assert!(explained.ends_with("; cache miss: src/a has changed"), "{explained}");

    sim.push(run_of(vec![build()]));
    let attempt = sim.start_next();
    let request = sim.engine.inputs_request(&attempt).unwrap();
    assert_eq!(request.patterns, ["src"]);
    assert_eq!(request.volumes, [sim.engine.pod(&attempt).unwrap().volumes[0].name.clone()]);
    assert_eq!(sim.offered_digests(&attempt), ["two", "one"]);
    sim.finish_with(&attempt, "one");

    let hit = sim.cache_use();
    assert_eq!((hit.status, hit.source_run, hit.key), (CacheStatus::Hit, Some(RUN), first.key));
    assert_eq!((hit.saved_ms, hit.miss), (Some(9_000), None));
    assert_eq!(sim.task_end().results.as_ref().unwrap()["r"].as_str(), Some("one"));
    let (_, claim) = sim.engine.claims(sim.run).next().unwrap();
    assert_eq!(claim.files, Files::Saved(format!("after-{}", sim.run)));
}

#[test]
fn a_claim_that_was_not_saved_after_a_hit_stays_on_its_agent() {
    let mut sim = Sim::new(run_of(vec![build()]));
    let used_key = sim.execute("one").key;
    sim.push(run_of(vec![build()]));
    let attempt = sim.start_next();
    let inputs = Some(Box::new(InputsUse { used_key, ..changes("one") }));
    let (time, outcome) = (sim.now, Outcome::Known);
    let (workspaces, directory_caches) = (Vec::new(), Vec::new());
    sim.report(&attempt, Report::Ended { time, outcome, workspaces, directory_caches, inputs });
    assert_eq!(sim.cache_use().status, CacheStatus::Hit);
    assert_eq!(sim.engine.claims(sim.run).next().unwrap().1.files, Files::AtHome);
}

#[test]
fn tasks_on_one_claim_neither_wait_for_nor_disturb_each_other() {
    let mut sim = Sim::new(run_of(vec![build(), annotated("same", json!({INPUTS: "src"}))]));
    let (first, second) = (sim.start_next(), sim.start_next());
    sim.finish_with(&first, "one");
    sim.finish_with(&second, "two");
    assert_eq!(sim.engine.cached_results().count(), 2);
}

#[test]
fn local_directories_with_equal_inputs_share_a_result() {
    let on = |path: &str| {
        let csi = json!({"driver": "directory.tenon.dev", "volumeAttributes": {"path": path}});
        origins::with(origins::manual(), run_on(json!({"csi": csi}), vec![build()]))
    };
    let mut sim = Sim::new(on("/a"));
    sim.execute("one");
    sim.push(on("/b"));
    assert_eq!(sim.execute("one").status, CacheStatus::Hit);
}

#[test]
fn a_miss_names_the_part_of_the_task_that_differs() {
    let changed = |pointer: &str, value: Value| {
        let mut made = build();
        made["params"] = json!([{"name": "mode", "value": "debug"}]);
        made["taskSpec"]["params"] = json!([{"name": "mode", "type": "string"}]);
        made["taskSpec"]["steps"][0]["script"] = json!("make $(params.mode)");
        *made.pointer_mut(pointer).unwrap() = value;
        run_of(vec![made])
    };
    let annotations = "/taskSpec/metadata/annotations";
    for (pointer, value, expected) in [
        ("/params/0/value", json!("release"), "the param mode differs"),
        ("/taskSpec/steps/0/image", json!("alpine"), "the images differ"),
        ("/taskSpec/steps/0/script", json!("true"), "the task's definition differs"),
        (annotations, json!({INPUTS: "src, lib"}), "the task's definition differs"),
        (annotations, json!({INPUTS: "src", CACHE_PATHS: "t"}), "the task's definition differs"),
        (annotations, json!({INPUTS: "src", "tenon.dev/artifacts": "a"}), "the task's definition"),
        (annotations, json!({INPUTS: "src", "tenon.dev/test-reports": "a"}), "the task's"),
    ] {
        let mut sim = Sim::new(changed("/name", json!("build")));
        sim.execute("one");
        sim.push(changed(pointer, value));
        let miss = sim.execute("one").miss.expect("no hit");
        assert!(miss.starts_with(expected) && miss.ends_with(&format!("run {RUN}")), "{miss}");
    }
}

#[test]
fn candidates_come_from_the_own_scope_and_then_from_the_main_branch() {
    let of = |origin: VerifiedOrigin| origins::with(origin, run_of(vec![build()]));
    let mut sim = Sim::new(of(origins::main_branch()));
    sim.execute("main");
    for number in 0..20 {
        sim.push(of(origins::pull_request(7)));
        sim.execute(&number.to_string());
    }
    assert_eq!(sim.engine.cached_results().count(), 17, "each scope keeps 16 results");
    let mut offered = |origin| {
        sim.push(of(origin));
        let attempt = sim.start_next();
        sim.offered_digests(&attempt)
    };
    let own = offered(origins::pull_request(7));
    assert_eq!((own.len(), own[0].as_str(), own[15].as_str()), (16, "19", "main"));
    assert_eq!(offered(origins::main_branch()), ["main"]);
    assert_eq!(offered(origins::fork(8)), ["main"]);
    assert!(offered(origins::manual()).is_empty());
}

#[test]
fn a_fork_gets_no_result_that_can_come_from_a_cached_directory() {
    let build = annotated("build", json!({INPUTS: "src", CACHE_PATHS: "/cache"}));
    let of = |origin: VerifiedOrigin| origins::with(origin, run_of(vec![build.clone()]));
    let mut sim = Sim::new(of(origins::main_branch()));
    sim.execute("main");
    let mut offered = |origin| {
        sim.push(of(origin));
        let attempt = sim.start_next();
        sim.offered_digests(&attempt)
    };
    assert_eq!(offered(origins::pull_request(7)), ["main"]);
    assert!(offered(origins::fork(8)).is_empty());
    let with_params = VerifiedOrigin { has_params_of_submitter: true, ..origins::main_branch() };
    assert!(offered(with_params).is_empty());
}

#[test]
fn a_hit_needs_an_offered_candidate_with_the_same_inputs() {
    let mut sim = Sim::new(run_of(vec![build()]));
    let key = sim.execute("one").key;
    sim.push(run_of(vec![build()]));
    for (used_key, digest) in [(Some("other".to_owned()), "one"), (key, "two")] {
        let attempt = sim.start_next();
        let used = InputsUse { used_key, ..changes(digest) };
        sim.end_with_inputs(&attempt, Outcome::Known, Some(used));
        assert_eq!(sim.events.last().unwrap().reason.as_deref(), Some("infra/cache"));
    }

    // The agent may already have applied the changes of a result that is removed now.
    let attempt = sim.start_next();
    assert_eq!(sim.engine.remove_cached_results(|_| true), 1);
    sim.finish_with(&attempt, "one");
    assert_eq!(sim.cache_use().source_run, Some(RUN));
}

#[test]
fn a_result_with_lost_files_is_not_offered() {
    let mut sim = Sim::new(run_of(vec![build()]));
    sim.execute("one");
    sim.engine.mark_snapshots_lost(&["changes-of-one".to_owned()].into());
    sim.push(run_of(vec![build()]));
    assert!(sim.execute("one").miss.unwrap().contains("is lost"));
}

#[test]
fn a_task_without_reuse_still_only_sees_its_inputs() {
    let mut sim = Sim::new(run_of(vec![build()]));
    sim.execute("one");
    for (key, value, saves) in [
        ("tenon.dev/cache", "false", false),
        ("tenon.dev/cache-mode", "off", false),
        ("tenon.dev/cache-mode", "refresh", true),
    ] {
        sim.push(with_annotation(run_of(vec![build()]), key, value));
        let attempt = sim.start_next();
        let request = sim.engine.inputs_request(&attempt).unwrap();
        assert_eq!((request.volumes.len(), request.candidates.len(), request.saves), (1, 0, saves));
    }
}

#[test]
fn only_a_complete_report_of_a_successful_task_is_cached() {
    let problem = Some("the disk is full".to_owned());
    for (used, expected) in [
        (None, "agent a has ignored tenon.dev/inputs"),
        (Some(InputsUse { problem, ..changes("one") }), "the disk is full"),
        (Some(changes("")), "invalid digest"),
        (Some(changes(&"0".repeat(200))), "invalid digest"),
    ] {
        let mut sim = Sim::new(run_of(vec![build()]));
        let attempt = sim.start_next();
        sim.run_step(&attempt, "", used);
        assert!(sim.cache_use().message.unwrap().contains(expected), "{expected}");
        assert_eq!(sim.engine.cached_results().count(), 0);
    }

    let mut sim = Sim::new(run_of(vec![build()]));
    let attempt = sim.start_next();
    let (step, ending) = ("s".to_owned(), Ending::Error);
    sim.step_ended(&attempt, StepEnd { step, ending, exit_code: 1, ..StepEnd::default() });
    sim.end_with_inputs(&attempt, Outcome::Ran, Some(changes("one")));
    assert!(sim.cache_use().message.unwrap().contains("only sees the files"));
    assert_eq!(sim.engine.cached_results().count(), 0);
}

#[test]
fn invalid_inputs_and_secrets_prevent_caching() {
    let mut reads_secret = build();
    reads_secret["taskSpec"]["steps"][0]["envFrom"] = json!([{"secretRef": {"name": "token"}}]);
    let invalid = |text: &str| annotated("build", json!({INPUTS: text, "tenon.dev/cache": "true"}));
    for (made, expected) in [
        (invalid("../src"), "contains `..`"),
        (invalid("$(params.missing)"), "unknown variable"),
        (reads_secret, "reads the Secret token"),
    ] {
        let mut sim = Sim::new(run_of(vec![made]));
        assert!(sim.execute("one").message.unwrap().contains(expected), "{expected}");
        assert_eq!(sim.engine.cached_results().count(), 0);
    }
}

#[test]
fn an_ignored_workspace_is_not_filtered_unless_it_shares_its_claim() {
    let filtered_volumes = |mut source: Value| {
        source["name"] = json!("source");
        let mut made =
            annotated("build", json!({INPUTS: "src", "tenon.dev/cache-ignore": "tools"}));
        let names = json!([{"name": "tools"}, {"name": "source"}]);
        made["workspaces"] = names.clone();
        made["taskSpec"]["workspaces"] = names.clone();
        let mut run = pipeline_run(json!({
            "workspaces": [
                {"name": "tools", "persistentVolumeClaim": {"claimName": "tools"}},
                source,
            ],
            "pipelineSpec": {"workspaces": names, "tasks": [made]},
        }));
        run.context.get_or_insert_default().defined_claims = ["tools".to_owned()].into();
        let mut sim = Sim::new(run);
        let attempt = sim.start_next();
        let filtered = sim.engine.inputs_request(&attempt).unwrap().volumes;
        let volumes = sim.engine.pod(&attempt).unwrap().volumes.iter();
        let volumes = volumes.filter(|volume| filtered.contains(&volume.name));
        volumes.map(|it| if it.csi.is_some() { "directory" } else { "claim" }).collect::<Vec<_>>()
    };
    let csi = json!({"driver": "directory.tenon.dev", "volumeAttributes": {"path": "/a"}});
    assert_eq!(filtered_volumes(json!({"csi": csi})), ["directory"]);
    let same_claim = json!({"persistentVolumeClaim": {"claimName": "tools"}});
    assert_eq!(filtered_volumes(same_claim), ["claim"]);
}

#[test]
fn the_lists_of_a_task_replace_those_of_its_run_and_never_reach_a_clone() {
    let mut clone = annotated("clone", json!({}));
    clone["taskSpec"]["steps"] = json!([{"name": "s", "ref": {"name": "git-clone"}}]);
    let own = annotated("own", json!({INPUTS: "src", CACHE_PATHS: "target"}));
    let none = annotated("none", json!({INPUTS: "", CACHE_PATHS: ""}));
    let mut run = run_of(vec![clone, own, none, annotated("inherits", json!({}))]);
    let command = [tenon_tekton::pod::NATIVE_PROGRAM, "native-step", "git-clone"];
    let action = json!({
        "metadata": {"name": "git-clone"},
        "spec": {"image": tenon_tekton::pod::NATIVE_IMAGE, "command": command},
    });
    run.step_actions.insert("git-clone".to_owned(), serde_json::from_value(action).unwrap());
    let mut sim = Sim::new(with_annotation(with_annotation(run, INPUTS, "."), CACHE_PATHS, "/all"));

    let mut lists = BTreeMap::new();
    for _ in 0..4 {
        let attempt = sim.start_next();
        let patterns = sim.engine.inputs_request(&attempt).map(|request| request.patterns);
        let paths = sim.engine.directory_cache_plan(&attempt).map(|plan| plan.paths);
        lists.insert(attempt.task_run, json!([patterns, paths]));
    }
    let expected = json!({
        "pr-clone": [null, null],
        "pr-own": [["src"], ["target"]],
        "pr-none": [null, null],
        "pr-inherits": [["."], ["/all"]],
    });
    assert_eq!(json!(lists), expected);
}

#[test]
fn the_plan_of_cached_directories_has_variables_scopes_and_the_combination() {
    let paths = "$(workspaces.source.path)/$(params.os)/, ~/$(params.tool)\n$(params.more[*])";
    let mut made = annotated("test", json!({CACHE_PATHS: paths}));
    made["matrix"] = json!({"params": [{"name": "os", "value": ["linux"]}]});
    made["taskSpec"]["params"] = json!([
        {"name": "os", "type": "string"},
        {"name": "more", "type": "array", "default": ["/a", "/b"]},
    ]);
    let mut run = origins::with(origins::fork(7), run_of(vec![made]));
    let tenon_engine::RunObject::PipelineRun(object) = &mut run.run else { unreachable!() };
    let tool = json!([{"name": "tool", "type": "string", "default": ".npm"}]);
    object.spec.pipeline_spec.as_mut().unwrap().params = serde_json::from_value(tool).unwrap();
    let mut sim = Sim::new(with_annotation(run, "tenon.dev/cache-mode", "refresh"));
    let attempt = sim.start_next();

    let plan = sim.engine.directory_cache_plan(&attempt).unwrap();
    assert_eq!(plan.paths, ["/workspace/source/linux", "~/.npm", "/a", "/b"]);
    assert_eq!((plan.pipeline, plan.task.as_str()), ("pr", "test (os=linux)"));
    assert_eq!((plan.images, plan.mode), (["busybox"].into(), CacheMode::Refresh));
    assert!(plan.origin.from_fork && plan.main_scope.is_some() && plan.scope != plan.main_scope);
}

/// Ends the only task of a run with a report about too many cached directories.
fn end_with_directories(run: Submission) -> Sim {
    let mut sim = Sim::with_export(run);
    let attempt = sim.start_next();
    sim.step_ended(&attempt, StepEnd { step: "s".to_owned(), ..StepEnd::default() });
    let used = DirectoryCacheUse {
        path: "target".to_owned(),
        status: DirectoryCacheStatus::Hit,
        source: Some("x".repeat(5_000)),
        ..DirectoryCacheUse::default()
    };
    let report = Report::Ended {
        time: sim.now,
        outcome: Outcome::Ran,
        workspaces: Vec::new(),
        directory_caches: vec![used; 100],
        inputs: Some(Box::new(changes("one"))),
    };
    sim.report(&attempt, report);
    sim.report(&attempt, Report::DirectoryCachesSaved { time: sim.now, caches: Vec::new() });
    sim
}

#[test]
fn the_end_of_a_task_shows_its_cached_directories_or_an_invalid_list() {
    let run = |paths: &str| run_of(vec![annotated("build", json!({CACHE_PATHS: paths}))]);
    let sim = end_with_directories(run("target"));
    let shown = &sim.task_end().directory_caches;
    assert_eq!((shown.len(), shown[0].source.as_ref().unwrap().len()), (16, 1024));

    let sim = end_with_directories(run("/"));
    let [shown] = &sim.task_end().directory_caches[..] else { panic!("one entry is expected") };
    assert!(
        shown.message.as_ref().unwrap().starts_with("invalid annotation tenon.dev/cache-paths")
    );
}

/// Returns the key of a task's build caches. The value that is named `changed` differs from its
/// default.
fn build_key_after_change(changed: &str) -> String {
    let value = |name: &str| if name == changed { "b" } else { "a" };
    let commit = value("commit").repeat(40);
    let annotations = json!({BUILD_CACHE_PATHS: "target", "tenon.dev/cache-ignore": "ignored"});
    let mut build = annotated("build", annotations);
    build["params"] = json!([
        {"name": "own", "value": "$(params['passed']) $(params.trigger-event)"},
        {"name": "version", "value": "$(tasks.first.results.r)"},
    ]);
    let variables = "$(params.propagated) $(params.ignored) $(params.trigger-sender)";
    build["taskSpec"]["steps"] = json!([{
        "name": "s",
        "image": value("image"),
        "env": [{"name": "FLAGS", "value": value("variable")}],
        "script": format!("{} {commit} {variables} $(context.pipelineRun.name)", value("script")),
    }]);
    let origin = VerifiedOrigin { commit, ..origins::main_branch() };
    let mut run = origins::with(origin, run_of(vec![annotated("first", json!({})), build]));
    let tenon_engine::RunObject::PipelineRun(object) = &mut run.run else { unreachable!() };
    object.metadata.name = value("run").to_owned();
    let params = ["passed", "propagated", "ignored", "unused", "trigger-event", "trigger-sender"]
        .map(|name| json!({"name": name, "value": value(name)}));
    object.spec.params = serde_json::from_value(json!(params)).unwrap();
    let mut sim = Sim::new(run);
    let first = sim.start_next();
    sim.run_step(&first, value("result"), None);
    let attempt = sim.start_next();
    sim.engine.directory_cache_plan(&attempt).unwrap().build.unwrap().key.clone()
}

#[test]
fn the_key_of_build_caches_changes_with_the_task_but_not_with_the_run() {
    let key = build_key_after_change("");
    for changed in ["image", "script", "variable", "passed", "propagated", "result"] {
        assert_ne!(build_key_after_change(changed), key, "{changed}");
    }
    for changed in ["commit", "run", "ignored", "unused", "trigger-event", "trigger-sender"] {
        assert_eq!(build_key_after_change(changed), key, "{changed}");
    }
}

#[test]
fn a_path_in_both_lists_is_a_build_cache() {
    let annotations = json!({CACHE_PATHS: "/a, /b", BUILD_CACHE_PATHS: "/a/out, /b"});
    let run = run_of(vec![annotated("build", annotations)]);
    let mut sim = Sim::new(run);
    let attempt = sim.start_next();
    let plan = sim.engine.directory_cache_plan(&attempt).unwrap();
    assert_eq!(
        json!([plan.paths, plan.build.map(|build| &build.paths)]),
        json!([["/a", "/a/out", "/b"], ["/a/out", "/b"]])
    );
}

#[test]
fn a_result_that_needed_no_test_report_does_not_satisfy_a_task_that_needs_one() {
    let run = |setting: &str| {
        let annotations = json!({
            "tenon.dev/cache": "true",
            "tenon.dev/test-reports": "r.xml",
            "tenon.dev/incomplete-test-reports": setting,
        });
        run_of(vec![annotated("build", annotations)])
    };
    let mut sim = Sim::new(run("warn"));
    let attempt = sim.start_next();
    sim.run_step(&attempt, "", None);
    for (setting, has_result) in [("error", false), ("warn", true)] {
        sim.push(run(setting));
        let attempt = sim.start_next();
        let images = sim.engine.cached_images(&attempt).unwrap();
        assert_eq!(!images.is_empty(), has_result, "{setting}");
    }
}

#[test]
fn an_ignored_failure_of_a_step_prevents_caching() {
    let mut build = annotated("build", json!({"tenon.dev/cache": "true"}));
    build["taskSpec"]["steps"][0]["onError"] = json!("continue");
    let mut sim = Sim::new(run_of(vec![build]));
    let attempt = sim.start_next();
    let end = StepEnd {
        step: "s".to_owned(),
        image_id: "sha256:1".to_owned(),
        exit_code: 137,
        ending: Ending::Continued,
        ..StepEnd::default()
    };
    sim.step_ended(&attempt, end);
    sim.end_with_inputs(&attempt, Outcome::Ran, None);
    assert_eq!(sim.cache_use().status, CacheStatus::NotCached);
}

/// Ends an attempt whose step has this exit code, and whose artifact or workspace has a problem.
fn end_with_problems(sim: &mut Sim, exit_code: i32, [artifact, workspace]: [Option<&str>; 2]) {
    let (attempt, time) = (sim.start_next(), sim.now);
    let ending = if exit_code == 0 { Ending::Completed } else { Ending::Error };
    let (step, image_id) = ("s".to_owned(), "sha256:1".to_owned());
    sim.step_ended(&attempt, StepEnd { step, image_id, exit_code, ending, ..StepEnd::default() });
    let artifacts = vec![SavedArtifact {
        name: "app".to_owned(),
        snapshot: artifact.is_none().then(|| "app".to_owned()),
        problem: artifact.map(str::to_owned),
        ..SavedArtifact::default()
    }];
    sim.report(&attempt, Report::ArtifactsSaved { time, artifacts, duration_ms: None });
    let saved = Transfer { snapshot: "after".to_owned(), ..Transfer::default() };
    let used = WorkspaceUse {
        claim: sim.engine.claim_uses(&attempt).remove(0).name,
        saved: workspace.is_none().then_some(saved),
        message: workspace.map(str::to_owned),
        ..WorkspaceUse::default()
    };
    sim.report(&attempt, Report::ended_with(time, Outcome::Ran, vec![used]));
}

#[test]
fn a_task_with_unsaved_files_fails() {
    let full = Some("the store is full");
    for (exit_code, problems, reason) in [
        (0, [full, None], "ArtifactNotSaved"),
        (0, [None, full], "WorkspaceNotSaved"),
        (0, [Some("no file matches dist"), None], "Succeeded"),
        (1, [full, full], "StepFailed"),
    ] {
        let run = run_of(vec![annotated("build", json!({"tenon.dev/cache": "true"}))]);
        let mut sim = Sim::with_export(run);
        end_with_problems(&mut sim, exit_code, problems);
        let end = sim.task_end();
        assert_eq!(end.reason.as_deref(), Some(reason), "{problems:?}");
        let message = end.message.clone().unwrap_or_default();
        assert_eq!(
            message.contains("the store is full"),
            reason.ends_with("NotSaved"),
            "{message}"
        );
        assert_eq!(sim.engine.cached_results().count(), usize::from(reason == "Succeeded"));
    }
}

#[test]
fn an_outage_of_the_store_is_no_failure() {
    let outage = Some("cannot store a pack: connection refused [blobs/remote]");
    let too_large = Some("the snapshot exceeds a limit [blobs/too-large]");
    for (exit_code, problems, status) in [
        (0, [outage, None], Status::InfraFailed),
        (0, [None, outage], Status::InfraFailed),
        (0, [None, too_large], Status::Failed),
        (1, [outage, outage], Status::Failed),
    ] {
        let run = run_of(vec![annotated("build", json!({}))]);
        let mut sim = Sim::with_export(run);
        end_with_problems(&mut sim, exit_code, problems);
        assert_eq!(sim.task_end().status, Some(status), "{problems:?}");
    }
}

#[test]
fn a_checkout_without_its_git_server_is_no_failure() {
    let native = tenon_tekton::pod::NATIVE_IMAGE;
    for (image, exit_code, status) in [
        (native, 75, Status::InfraFailed),
        (native, 1, Status::Failed),
        ("alpine", 75, Status::Failed),
    ] {
        let mut clone = annotated("clone", json!({}));
        clone["taskSpec"]["steps"] = json!([{"name": "s", "ref": {"name": "git-clone"}}]);
        let mut run = run_of(vec![clone]);
        let command = [tenon_tekton::pod::NATIVE_PROGRAM, "native-step", "git-clone"];
        let action = json!({"metadata": {"name": "git-clone"}, "spec": {"image": image, "command": command}});
        run.step_actions.insert("git-clone".to_owned(), serde_json::from_value(action).unwrap());
        let mut sim = Sim::with_export(run);
        end_with_problems(&mut sim, exit_code, [None, None]);
        assert_eq!(sim.task_end().status, Some(status), "{image}, {exit_code}");
    }
}

#[test]
fn unsaved_files_use_up_a_retry() {
    let mut build = annotated("build", json!({}));
    build["retries"] = json!(1);
    let mut sim = Sim::with_export(run_of(vec![build]));
    end_with_problems(&mut sim, 0, [Some("the store is full [blobs/io]"), None]);
    end_with_problems(&mut sim, 0, [None, None]);
    let end = sim.task_end();
    assert_eq!((end.reason.as_deref(), end.attempt), (Some("Succeeded"), Some(2)));
}

#[test]
fn a_workspace_that_cached_tasks_continue_counts_once() {
    let tasks = (0..5).map(|number| {
        let mut made = annotated(&format!("t{number}"), json!({"tenon.dev/cache": "true"}));
        made["runAfter"] = json!(Vec::from_iter((number > 0).then(|| format!("t{}", number - 1))));
        made
    });
    let mut sim = Sim::new(run_of(tasks.collect()));
    sim.engine.set_task_limits(TaskLimits { namespace_bytes: 2_000, ..TaskLimits::CLUSTER });
    for number in 0..5 {
        let attempt = sim.start_next();
        let (step, image_id) = ("s".to_owned(), "sha256:1".to_owned());
        sim.step_ended(&attempt, StepEnd { step, image_id, ..StepEnd::default() });
        let snapshot = format!("s{number}");
        let saved = Some(Transfer { snapshot, bytes: 1_000, new_bytes: 50, duration_ms: 0 });
        let claim = sim.engine.claim_uses(&attempt).remove(0).name;
        let used = WorkspaceUse { claim, saved, ..WorkspaceUse::default() };
        sim.report(&attempt, Report::ended_with(sim.now, Outcome::Ran, vec![used]));
    }
    assert_eq!(sim.engine.cached_results().count(), 5);
}
