//! Tests of the events that start the pipeline from `tenon init`. They evaluate the generated
//! condition in the same way as a cluster.

use tenon_init::Origin;
use tenon_intake::as_code::{
    ChangedDefinitions, TriggerDecision, TriggerEvent, TriggerKind, is_run, run_name,
};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Severity, Source};

use crate::{Created, create, try_create};

const JOBS: &str = "jobs: {test: {steps: [{run: make test}]}}\n";

fn workflow(on: &str) -> Created {
    create(&[(".github/workflows/ci.yml", &format!("on: {on}\n{JOBS}"))])
}

/// Returns the names of the runs that an event starts. It consists of `push` or `pull`, the target
/// branch or tag, and the changed files.
#[track_caller]
pub fn started_runs(created: &Created, description: &str) -> Vec<String> {
    let plan = &created.plan;
    let sources = [("triggers.yaml", &plan.triggers), ("pipeline.yaml", &plan.pipeline)]
        .map(|(name, text)| Source { name: name.to_owned(), text: text.as_str().into() });
    let loaded = tenon_intake::check(&sources, &FeatureFlags::default());
    let is_valid = loaded.diagnostics.iter().all(|it| it.severity != Severity::Error);
    assert!(is_valid, "{:?}", loaded.diagnostics);
    let event = to_event(description);
    let documents = &loaded.bundle.documents;
    let changed = ChangedDefinitions::find(documents, &event, &|name| format!(".tekton/{name}"));
    let runs = documents.iter().filter(|run| is_run(run));
    let started = runs.filter(|run| changed.decide(run).unwrap() == TriggerDecision::Starts);
    started.map(|run| run_name(run).to_owned()).collect()
}

pub fn to_event(description: &str) -> TriggerEvent {
    let mut words = description.split(' ');
    let is_push = words.next() == Some("push");
    let kind = if is_push { TriggerKind::Push } else { TriggerKind::PullRequest };
    let mut event = TriggerEvent::new(kind, words.next().unwrap());
    event.source_branch = if is_push { event.target_branch.clone() } else { "topic".to_owned() };
    std::sync::Arc::make_mut(&mut event.files).modified = words.map(str::to_owned).collect();
    event
}

/// Asserts which events start the first pipeline. The prefix `no` means that one must not start it.
#[track_caller]
pub fn assert_events(created: &Created, events: &[&str]) {
    let first = &created.runs()[0]["metadata"]["name"];
    for description in events {
        let started = started_runs(created, description.trim_start_matches("no "));
        let starts = started.iter().any(|name| first == name);
        let is_expected = !description.starts_with("no ");
        assert_eq!(starts, is_expected, "{description}\n{}", created.plan.triggers);
    }
}

#[test]
fn without_ci_files_the_main_branch_and_pull_requests_start_the_pipeline() {
    let events = ["push main", "push master", "pull next", "no push topic", "no push refs/tags/v1"];
    assert_events(&create(&[("go.mod", "module app\n")]), &events);
    let cloned = (".git/refs/remotes/origin/HEAD", "ref: refs/remotes/origin/trunk\n");
    assert_events(&create(&[cloned]), &["push trunk", "no push main"]);
    assert_events(&create(&[(".git/HEAD", "ref: refs/heads/trunk\n")]), &["push trunk"]);
}

#[test]
fn branches_and_tags_are_filtered_as_on_github() {
    assert_events(&workflow("push"), &["push topic", "push refs/tags/v1", "no pull main"]);
    assert_events(
        &workflow("{push: {branches: [main]}, pull_request: {branches-ignore: ['wip/**']}}"),
        &["push main", "no push topic", "no push refs/tags/main", "pull a", "no pull wip/a/b"],
    );
    assert_events(
        &workflow("{push: {branches: ['**', '!rel/*', rel/1.0], tags: ['v[0-9]+.*']}}"),
        &[
            "push a/b",
            "no push rel/2",
            "push rel/2/fix",
            "push rel/1.0",
            "push refs/tags/v10.1",
            "no push refs/tags/v10x1",
        ],
    );
    assert_events(
        &workflow("{push: {tags-ignore: [nightly]}, pull_request: }"),
        &["no push main", "push refs/tags/v1", "no push refs/tags/nightly", "pull main"],
    );
}

#[test]
fn paths_are_filtered_as_on_github() {
    assert_events(
        &workflow("{push: {paths-ignore: ['*.md', 'docs/**']}}"),
        &[
            "no push main README.md docs/a/b.txt",
            "push main README.md main.c",
            "push main src/notes.md",
            "push refs/tags/v1 README.md",
        ],
    );
    assert_events(
        &workflow("{pull_request: {paths: ['**/*.jsx?', '!vendor/**']}}"),
        &[
            "pull main a.js",
            "pull main a/b.jsx",
            "no pull main vendor/a.js",
            "pull main .tekton/pipeline.yaml",
        ],
    );
}

#[test]
fn paths_that_could_never_match_start_runs_for_their_directory() {
    assert_events(
        &workflow("{pull_request: {paths: ['./api/**', 'web/', '/lib/*.c']}}"),
        &["pull main api/a", "pull main web/a/b", "pull main lib/a.c", "no pull main docs/a"],
    );
}

#[test]
fn each_workflow_keeps_its_own_events() {
    let backend = format!("on: {{push: {{branches: [main], paths: ['api/**']}}}}\n{JOBS}");
    let frontend = format!("on: {{push: {{branches: [next], paths-ignore: ['api/**']}}}}\n{JOBS}");
    let created = create(&[
        (".github/workflows/backend.yml", &backend),
        (".github/workflows/frontend.yml", &frontend),
        (".github/workflows/review.yml", &format!("on: pull_request\n{JOBS}")),
        (".github/workflows/ship.yml", "on: push\njobs: {deploy: {steps: [{run: ./ship}]}}\n"),
    ]);
    for (event, expected) in [
        ("push main api/a web/a", "backend"),
        ("push next api/a web/a", "frontend"),
        ("push main web/a", ""),
        ("pull main api/a .tekton/pipeline.yaml", "review"),
    ] {
        assert_eq!(started_runs(&created, event).join(" "), expected, "{event}");
    }
    assert_eq!(created.plan.gaps, []);
    created.assert_note(".github/workflows/ship.yml:1", "none of its tasks is enabled");
}

#[test]
fn a_selected_workflow_gets_no_events_that_it_did_not_have() {
    let file = ".github/workflows/by-hand.yml";
    let text = format!("on: workflow_dispatch\n{JOBS}");
    let created = try_create(&[(file, &text)], Origin::CiFiles(&[file.to_owned()])).unwrap();
    assert_events(&created, &["no push main", "no pull main"]);
}

#[test]
fn a_filter_without_a_translation_fails_the_tasks_before_their_commands() {
    for pattern in ["a\"b", "[z-a]", "?x", "{{ revision }}", "refs/heads/main"] {
        let created = workflow(&format!("{{push: {{branches-ignore: [main, '{pattern}']}}}}"));
        assert_events(&created, &["push main"]);
        created.assert_note(".github/workflows/ci.yml:1", "`branches-ignore` is ignored");
        assert_eq!(created.steps("test")[0]["name"], "not-imported");
    }
    let many: Vec<String> =
        (0..150).map(|number| format!("packages/number-{number}/src/**/*")).collect();
    let created = workflow(&format!("{{pull_request: {{paths: {many:?}}}}}"));
    assert_events(&created, &["pull main README.md", "no push main"]);
    created.assert_note(".github/workflows/ci.yml:1", "too long");
    for created in [created, workflow("{pull_request: {types: [opened]}}")] {
        assert_eq!(created.steps("test")[0]["name"], "not-imported");
        let accepted = tenon_init::accept(&created.plan.pipeline, &["all".to_owned()]).unwrap();
        assert!(accepted.text.contains("make test") && !accepted.text.contains("not-imported"));
    }
}

#[test]
fn dropped_triggers_are_listed() {
    let text = "\
on:
  pull_request: {types: [synchronize, labeled]}
  schedule: [{cron: '0 3 31 2 *'}]
  workflow_dispatch:
jobs:
  test:
    steps:
    - {uses: actions/checkout@v4, with: {fetch-depth: 0}}
    - run: make test
";
    let created = create(&[(".github/workflows/ci.yml", text)]);
    for (line, part) in [(2, "labeled"), (3, "never matches"), (4, "`workflow_dispatch`")] {
        created.assert_note(&format!(".github/workflows/ci.yml:{line}:"), part);
    }
    assert!(created.plan.triggers.contains("depth: 0, submodules: false"));
}

#[test]
fn omitted_jobs_and_pull_request_target_keep_their_events() {
    let own = format!("on: {{push: {{branches: [main]}}, pull_request_target: }}\n{JOBS}");
    let shared = "on: {push: {branches: [next]}}\njobs: {test: {uses: a/b/c.yml@v1}}";
    let created = create(&[(".github/workflows/a.yml", &own), (".github/workflows/b.yml", shared)]);
    assert_events(&created, &["push main", "no push next", "pull main", "no push topic"]);
    assert_eq!(started_runs(&created, "push next"), ["b"]);
}

#[test]
fn pull_requests_are_merged_unless_all_checkouts_select_the_head() {
    let head = "{ref: '${{ github.event.pull_request.head.sha }}'}";
    let job = |inputs: &str| {
        format!("{{steps: [{{uses: actions/checkout@v4, with: {inputs}}}, {{run: make}}]}}")
    };
    for (first, second, merges) in [("{}", "{}", true), (head, head, false), (head, "{}", true)] {
        let text = format!("on: pull_request\njobs:\n  a: {}\n  b: {}", job(first), job(second));
        let created = create(&[(".github/workflows/ci.yml", &text)]);
        assert_eq!(created.plan.triggers.contains("merge: true"), merges, "{text}");
        if first != second {
            created.assert_note(".github/workflows/ci.yml:3", "instead of its head");
        }
    }
}

#[test]
fn a_service_only_ignores_the_services_that_it_does_not_use() {
    let created = create(&[
        ("services/api/main.c", "#include \"../auth/auth.h\""),
        ("services/auth/main.c", "#include \"../store/store.h\""),
        ("services/store/main.c", ""),
        ("services/web/main.c", ""),
        ("shared/log/main.c", ""),
    ]);
    assert_eq!(created.plan.triggers.matches("kind: PipelineRun").count(), 5);
    assert_events(
        &created,
        &[
            "push main services/api/main.c",
            "pull main services/store/store.h",
            "pull main shared/log/main.c",
            "pull main services/web/main.c schema.sql",
            "pull main services/web-new/main.c",
            "no pull main services/web/main.c",
            "no push topic services/api/main.c",
        ],
    );
    let mounts = &created.task("c-services-api")["taskSpec"]["stepTemplate"]["volumeMounts"];
    let path = "$(workspaces.source.path)/services/web";
    assert_eq!(*mounts, serde_json::json!([{"name": "hidden", "subPath": "0", "mountPath": path}]));
    for text in ["join(dir, '..', 'web')", "from web import a", "parents[1] / \"web\""] {
        let created = create(&[("api/main.py", text), ("web/main.py", "")]);
        assert_events(&created, &["pull main web/main.py"]);
    }
}

#[test]
fn a_large_change_of_other_files_starts_no_deployment() {
    let files = |count| (0..count).map(|n| format!(" docs/{n}.md")).collect::<String>();
    let events = [format!("no push main{}", files(3_000)), format!("push main{}", files(3_001))];
    assert_events(&workflow("{push: {paths: ['api/**']}}"), &[&events[0], &events[1]]);
}

#[test]
fn prettier_has_nothing_to_change() {
    let created = workflow("[push, workflow_dispatch]");
    for text in [&created.plan.pipeline, &created.plan.triggers] {
        // Only comments and two plain fields are outside of the keys that Prettier ignores.
        let outer = text.lines().filter(|line| !line.is_empty() && !line.starts_with(' '));
        let outer: Vec<&str> = outer.skip_while(|line| line.starts_with('#')).skip(2).collect();
        assert_eq!(outer, ["# prettier-ignore", "metadata:", "# prettier-ignore", "spec:"]);
    }
}
