//! Tests of the events that start the pipeline from `tenon init`. They evaluate the generated
//! condition in the same way as a cluster.

use tenon_intake::as_code::{ChangedDefinitions, TriggerDecision, TriggerEvent, TriggerKind};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Severity, Source};

use crate::{Created, create};

const JOBS: &str = "jobs: {test: {steps: [{run: make test}]}}\n";

fn workflow(on: &str) -> Created {
    create(&[(".github/workflows/ci.yml", &format!("on: {on}\n{JOBS}"))])
}

/// Asserts which events start the pipeline. An event consists of `push` or `pull`, the target branch
/// or tag, and the changed files. The prefix `no` means that it must not start the pipeline.
#[track_caller]
fn assert_events(created: &Created, events: &[&str]) {
    let plan = &created.plan;
    let sources = [("triggers.yaml", &plan.triggers), ("pipeline.yaml", &plan.pipeline)]
        .map(|(name, text)| Source { name: name.to_owned(), text: text.as_str().into() });
    let loaded = tenon_intake::check(&sources, &FeatureFlags::default());
    let is_valid = loaded.diagnostics.iter().all(|it| it.severity != Severity::Error);
    assert!(is_valid, "{:?}", loaded.diagnostics);
    for description in events {
        let is_expected = !description.starts_with("no ");
        let mut words = description.trim_start_matches("no ").split(' ');
        let is_push = words.next() == Some("push");
        let kind = if is_push { TriggerKind::Push } else { TriggerKind::PullRequest };
        let mut event = TriggerEvent::new(kind, words.next().unwrap());
        std::sync::Arc::make_mut(&mut event.files).modified = words.map(str::to_owned).collect();
        let documents = &loaded.bundle.documents;
        let changed =
            ChangedDefinitions::find(documents, &event, &|name| format!(".tekton/{name}"));
        let decision = changed.decide(&documents[0]).unwrap();
        let starts = decision == TriggerDecision::Starts;
        assert_eq!(starts, is_expected, "{description}\n{}", plan.triggers);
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
fn the_filter_of_one_workflow_does_not_suppress_another() {
    let backend = format!("on: {{push: {{branches: [main], paths: ['api/**']}}}}\n{JOBS}");
    let frontend = format!("on: {{push: {{branches: [next], paths-ignore: ['api/**']}}}}\n{JOBS}");
    let created = create(&[
        (".github/workflows/backend.yml", &backend),
        (".github/workflows/frontend.yml", &frontend),
        (".github/workflows/ship.yml", "on: push\njobs: {deploy: {steps: [{run: ./ship}]}}\n"),
    ]);
    assert_events(&created, &["push main api/a", "push next web/a", "no push main web/a"]);
    created.assert_note(".github/workflows/backend.yml:1", "also run for other events");
}

#[test]
fn a_filter_without_a_translation_starts_more_runs() {
    for pattern in ["a\"b", "[z-a]", "?x", "{{ revision }}", "refs/heads/main"] {
        let created = workflow(&format!("{{push: {{branches-ignore: [main, '{pattern}']}}}}"));
        assert_events(&created, &["push main"]);
        created.assert_note(".github/workflows/ci.yml:1", "`branches-ignore` is ignored");
    }
    let many: Vec<String> =
        (0..150).map(|number| format!("packages/number-{number}/src/**/*")).collect();
    let created = workflow(&format!("{{pull_request: {{paths: {many:?}}}}}"));
    assert_events(&created, &["pull main README.md", "no push main"]);
    created.assert_note(".github/workflows/ci.yml:1", "too long");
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
fn every_push_and_merge_request_starts_a_pipeline_from_gitlab() {
    let root = "include: jobs.yml\nworkflow: {rules: [{if: $CI_COMMIT_BRANCH}]}\n";
    let created = create(&[(".gitlab-ci.yml", root), ("jobs.yml", "test: {script: [make]}\n")]);
    assert_events(&created, &["push topic", "push refs/tags/v1", "pull main"]);
    created.assert_note(".gitlab-ci.yml:2", "every push and merge request");
}

#[test]
fn omitted_jobs_and_pull_request_target_keep_their_events() {
    let own = format!("on: {{push: {{branches: [main]}}, pull_request_target: }}\n{JOBS}");
    let shared = "on: {push: {branches: [next]}}\njobs: {test: {uses: a/b/c.yml@v1}}";
    let created = create(&[(".github/workflows/a.yml", &own), (".github/workflows/b.yml", shared)]);
    assert_events(&created, &["push main", "push next", "pull main", "no push topic"]);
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
