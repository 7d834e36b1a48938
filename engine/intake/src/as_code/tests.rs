//! Tests with annotations as they occur in repositories, and the events that start the runs.

use std::collections::BTreeMap;

use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{PIPELINES_AS_CODE_PREFIX, Source};

use super::*;
use crate::check;

fn annotations(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let own = |(key, value): &(&str, &str)| {
        (format!("{PIPELINES_AS_CODE_PREFIX}{key}"), (*value).to_owned())
    };
    pairs.iter().map(own).collect()
}

fn push(branch: &str) -> TriggerEvent {
    TriggerEvent::new(TriggerKind::Push, branch)
}

fn request(paths: &[&str]) -> TriggerEvent {
    let modified = paths.iter().map(|path| (*path).to_owned()).collect();
    let files = ChangedFiles { modified, ..ChangedFiles::default() };
    TriggerEvent {
        source_branch: "topic".to_owned(),
        files: files.into(),
        ..TriggerEvent::new(TriggerKind::PullRequest, "main")
    }
}

fn moved(from: &str, to: &str) -> TriggerEvent {
    let files = ChangedFiles::of_diff(&format!("R100\0{from}\0{to}\0")).into();
    TriggerEvent { files, ..request(&[]) }
}

fn labeled(labels: &[&str], event_type: &str) -> TriggerEvent {
    let labels = labels.iter().map(|label| (*label).to_owned()).collect();
    TriggerEvent { labels, event_type: event_type.to_owned(), ..request(&[]) }
}

#[test]
fn events_start_runs_with_matching_annotations() {
    let pr = &[("on-event", "[pull_request]"), ("on-target-branch", "[main]")][..];
    let pushed = &[("on-event", "[push]"), ("on-target-branch", "[main]")];
    let both = &[("on-event", "[push, pull_request]"), ("on-target-branch", "[*]")];
    let image = &[("on-cel-expression", "event == \"push\" && target_branch == \"main\"")];
    let api = &[(
        "on-cel-expression",
        "event == \"pull_request\" && (\"api/***\".pathChanged() || \".tekton/api.yaml\".pathChanged())",
    )];
    let docs = &[
        ("on-event", "pull_request"),
        ("on-target-branch", "main"),
        ("on-path-change", "[docs/**, *.md]"),
        ("on-path-change-ignore", "[docs/gen/**]"),
    ];
    let release = &[("on-event", "[push]"), ("on-target-branch", "[refs/tags/v*]")];
    let e2e = &[("on-label", "[e2e]"), pr[0], pr[1]];
    let whole = &[("on-cel-expression", "target_branch.matches('^refs/heads/ma')")];
    let files = &[("on-cel-expression", "files.all.exists(it, it.endsWith('.go'))")];
    let by_label = &[("on-cel-expression", "event_type == 'pull_request_labeled'")];
    for (run, event, starts) in [
        (pr, request(&[]), true),
        (pr, push("main"), false),
        (pr, TriggerEvent { target_branch: "dev".to_owned(), ..request(&[]) }, false),
        (pushed, push("main"), true),
        (pushed, push("refs/heads/main"), true),
        (pushed, push("x"), false),
        (both, push("any/branch"), true),
        (both, request(&[]), true),
        (both, push("refs/tags/v1"), false),
        (image, push("main"), true),
        (image, push("refs/heads/main"), true),
        (image, request(&[]), false),
        (api, request(&["api/a/b.go"]), true),
        (api, request(&["docs/x"]), false),
        (api, request(&[".tekton/api.yaml"]), true),
        (api, labeled(&["e2e"], "pull_request_labeled"), false),
        (api, push("main"), false),
        (docs, request(&["docs/a.md"]), true),
        (docs, request(&["src/a.md"]), true),
        (docs, request(&["docs/gen/x"]), false),
        (docs, request(&["docs/a.md", "docs/gen/x"]), true),
        (docs, request(&["src/a.rs", "docs/gen/x"]), false),
        (docs, moved("docs/a", "old/a"), true),
        (docs, moved("docs/a", "docs/gen/a"), true),
        (api, moved("api/a", "old/a"), true),
        (files, moved("a.go", "a.txt"), true),
        (docs, request(&["src/a.rs"]), false),
        (release, push("refs/tags/v1.2"), true),
        (release, push("refs/tags/x1"), false),
        (release, push("v1"), false),
        (e2e, request(&[]), false),
        (e2e, labeled(&["e2e"], "pull_request_labeled"), true),
        (pr, labeled(&["e2e"], "pull_request_labeled"), false),
        (e2e, labeled(&["e2e", "other"], "pull_request"), true),
        (whole, push("main"), true),
        (files, request(&["a.go"]), true),
        (files, request(&["a.rs"]), false),
        (by_label, labeled(&["x"], "pull_request_labeled"), true),
        (&[][..], push("main"), false),
    ] {
        let answer = answer(&annotations(run), &event);
        assert_eq!(answer == Ok(TriggerDecision::Starts), starts, "{run:?} {event:?}: {answer:?}");
    }
}

#[test]
fn patterns_in_expressions_have_the_meaning_of_those_in_annotations() {
    for (expression, path, starts) in [
        ("'api'.pathChanged()", "api/test.sh", true),
        ("'api/**/*.sh'.pathChanged()", "api/test.sh", true),
        ("'./api/*'.pathChanged() && !event_title.contains('WIP')", "api/v1/a.sh", true),
        ("'api/'.pathChanged()", "web/test.sh", false),
        ("!'/*.md'.pathChanged()", "README.md", false),
        ("!'/*.md'.pathChanged()", "src/prompt.md", true),
        ("!('docs'.pathChanged() || '/*.md'.pathChanged())", "src/prompt.md", true),
        ("!('docs'.pathChanged()) && '/*.md'.pathChanged()", "src/prompt.md", true),
    ] {
        let decision =
            answer(&annotations(&[("on-cel-expression", expression)]), &request(&[path]));
        assert_eq!(decision.unwrap() == TriggerDecision::Starts, starts, "{expression} {path}");
    }
}

#[test]
fn patterns_that_match_no_file_are_found() {
    let mut check = PatternCheck::new(&["README.md", "api/test.sh"]);
    let mut find = |pairs: &[(&str, &str)]| {
        let found = check.find_unmatched(&annotations(pairs)).into_iter();
        Vec::from_iter(found.map(|warning| warning.message.split('"').nth(1).unwrap().to_owned()))
    };
    let lists = [
        ("on-path-change", "[api/, apy/**, **/*.md, !api/*.sh]"),
        ("on-path-change-ignore", "[docs, README.md]"),
    ];
    assert_eq!(find(&lists), ["apy/**", "docs"]);
    // The expression replaces the lists. Only complete literals outside of comments are patterns.
    let expression = "// 'old'.pathChanged()\n'api'.pathChanged() || \"web/**\" .pathChanged() \
        || ('a' + 'pi').pathChanged() || '''api'''.pathChanged() || event_title == 'it\\'s'";
    assert_eq!(find(&[lists[0], ("on-cel-expression", expression)]), ["web/**"]);
}

#[test]
fn a_filter_cannot_skip_a_run_after_one_of_its_directories_is_renamed() {
    let before = ["README.md", "api/README.md", "api/main.go", "shared/prices.go"];
    let after = ["README.md", "backend/README.md", "backend/main.go", "shared/prices.go"];
    let in_list = ["api/**", "[shared, api]", "[{shared,api}/**]", "[api/*.{go,c}, !api/docs]"];
    let in_expression = [
        "'shared/**'.pathChanged() || 'api/**'.pathChanged()",
        "'api/main.go' in files.all",
        "files.all.exists(x, x == 'api/main.go')",
        "files.modified.exists(x, x in ['README.md', 'api/main.go'])",
        "files.all.exists(x, x.startsWith('shared/') || x.startsWith('api/'))",
        "files.all.exists(x, x.endsWith('api/main.go') && !x.contains('missing'))",
        "files.all.filter(x, x.contains('api/')).size() > 0",
        "files.all.exists(path, path.matches('^(shared/.*|api/[^/]*[.]go)$'))",
        r"files.all.exists(path, path.matches('^shared/|^api/.*\\.(go|c)$'))",
        r"files.all.exists(path, path.matches(r'^apix?/.*\.go$'))",
    ];
    let lists = in_list.map(|list| ("on-path-change", list));
    for filter in lists.into_iter().chain(in_expression.map(|text| ("on-cel-expression", text))) {
        let run = annotations(&[filter]);
        assert_eq!(PatternCheck::new(&before).find_doubt(&run), None, "{filter:?}");
        let doubt = PatternCheck::new(&after).find_doubt(&run).unwrap_or_default();
        assert!(doubt.contains("api") && doubt.ends_with("matches no file"), "{filter:?}: {doubt}");
    }

    let code = annotations(&[("on-path-change", "api"), ("on-path-change-ignore", "*.md")]);
    assert_eq!(PatternCheck::new(&before).find_doubt(&code), None);
    assert!(PatternCheck::new(&["api/README.md", "backend/main.go"]).find_doubt(&code).is_some());
}

#[test]
fn patterns_that_start_no_run_need_no_file() {
    for filter in [
        ("on-path-change-ignore", "docs"),
        ("on-path-change", "[!docs]"),
        ("on-cel-expression", "!'docs/**'.pathChanged()"),
        ("on-cel-expression", "!files.all.exists(x, x.startsWith('docs/'))"),
        ("on-cel-expression", "files.all.exists(x, !x.startsWith('docs/') && x != 'LICENSE')"),
        ("on-cel-expression", "files.all.exists(x, x.startsWith('a' + 'pi')) && event in ['push']"),
        ("on-cel-expression", "size(files.all) > 0 && event_title.startsWith('docs')"),
    ] {
        let doubt = PatternCheck::new(&["api/main.go"]).find_doubt(&annotations(&[filter]));
        assert_eq!(doubt, None, "{filter:?}");
    }
}

#[test]
fn the_filters_of_a_large_monorepo_stay_within_the_limit() {
    let path = |number: usize| format!("services/s{}/src/module/file{number}.go", number % 500);
    let paths: Vec<String> = (0..100_000).map(path).collect();
    let mut check = PatternCheck::new(&Vec::from_iter(paths.iter().map(String::as_str)));
    for service in 0..500 {
        let run = annotations(&[("on-path-change", &format!("[services/s{service}, **/*.go]"))]);
        assert_eq!(check.find_doubt(&run), None);
    }
}

#[test]
fn only_the_conditions_on_files_are_dropped_from_an_expression() {
    for (expression, starts) in [
        ("'api/**'.pathChanged() && event == 'pull_request'", true),
        ("'api/**'.pathChanged() && event == 'push'", false),
        ("'api/**'.pathChanged() && body.ref == 'main'", false),
        ("!'docs/**'.pathChanged()", true),
        ("files.all.exists(path, path.matches('[.]go$')) && target_branch == 'main'", true),
        ("files.all.exists(path, path.matches('[.]go$')) && target_branch == 'next'", false),
        ("event == 'push' && size(files.added) > 0", false),
    ] {
        let run = annotations(&[("on-cel-expression", expression)]);
        let decision = answer_for_any_files(&run, &request(&["docs/a"]));
        assert_eq!(decision == Ok(TriggerDecision::Starts), starts, "{expression}: {decision:?}");
    }
}

#[test]
fn a_changed_definition_passes_the_path_filters_of_its_runs() {
    let file = |kind: &str, name: &str, own: &[(&str, &str)], spec: &str| {
        let filters = [
            ("on-event", "[push, pull_request]"),
            ("on-target-branch", "main"),
            ("on-path-change", "src/**"),
        ];
        let metadata = serde_json::json!({"name": name, "annotations": annotations(&[&filters, own].concat())});
        let text =
            format!("apiVersion: tekton.dev/v1\nkind: {kind}\nmetadata: {metadata}\nspec: {spec}");
        Source { name: format!(".tekton/{name}.yaml"), text: text.into() }
    };
    let resolved = "{pipelineRef: {resolver: git, params: [{name: url, value: '{{ repo_url }}'}, {name: pathInRepo, value: git/p.yaml}]}}";
    let sources = [
        file(
            "PipelineRun",
            "api",
            &[("task", "./tasks/lint.yaml")],
            "{pipelineRef: {name: build}}",
        ),
        file(
            "PipelineRun",
            "release",
            &[("on-target-branch", "refs/tags/*")],
            "{pipelineRef: {name: build}}",
        ),
        file(
            "PipelineRun",
            "web",
            &[("pipeline", "ci/web.yaml")],
            "{pipelineRef: {name: outside}}",
        ),
        file("PipelineRun", "git", &[], resolved),
        file(
            "Pipeline",
            "build",
            &[],
            "{tasks: [{name: a, taskRef: {name: test}}, {name: b, taskRef: {name: lint}}]}",
        ),
        file("Task", "test", &[], "{steps: [{image: a}]}"),
    ];
    let documents = check(&sources, &FeatureFlags::default()).bundle.documents;
    for (path, for_push, for_pull_request) in [
        ("README.md", "", ""),
        (".tekton/api.yaml", "api", "api"),
        (".tekton/release.yaml", "", ""),
        (".tekton/test.yaml", "api", "api web"),
        (".tekton/deleted.yaml", "", "web"),
        ("tasks/lint.yaml", "api", "api"),
        ("ci/web.yaml", "web", "web"),
        ("ci/tasks/test.yaml", "", "web"),
        ("git/p.yaml", "git", "git"),
    ] {
        let started = [TriggerKind::Push, TriggerKind::PullRequest].map(|kind| {
            let event = TriggerEvent { kind, ..request(&[path]) };
            let changed = ChangedDefinitions::find(&documents, &event, &str::to_owned);
            let runs = documents
                .iter()
                .filter(|run| is_run(run) && changed.decide(run) == Ok(TriggerDecision::Starts));
            runs.map(run_name).collect::<Vec<_>>().join(" ")
        });
        assert_eq!(started, [for_push, for_pull_request], "{path}");
    }
}

#[test]
fn runs_for_tags_are_recognized() {
    for (key, value, expected) in [
        ("on-target-branch", "[refs/tags/v*]", true),
        ("on-target-branch", "[refs/tags/v*, release-*]", false),
        ("on-target-branch", "[next]", false),
        ("on-cel-expression", "target_branch.matches('^refs/tags/v[0-9]')", true),
        ("on-cel-expression", "body.ref.startsWith('refs/tags')", true),
        ("on-cel-expression", "!target_branch.startsWith('refs/tags/')", false),
    ] {
        let run = annotations(&[("on-event", "push"), (key, value)]);
        assert_eq!(is_only_for_tags(&run), expected, "{value}");
    }
}

#[test]
fn errors_name_the_annotation() {
    let event = push("main");
    let ask = |pairs: &[(&str, &str)]| answer(&annotations(pairs), &event);
    assert_eq!(ask(&[("on-event", "push")]), Ok(TriggerDecision::Lacks("on-target-branch")));
    assert_eq!(ask(&[("on-target-branch", "main")]), Ok(TriggerDecision::Lacks("on-event")));
    for (pairs, key, says) in [
        (&[("on-event", "push, pull_request")][..], "on-event", "is not a valid list"),
        (&[("on-event", "[]")], "on-event", "is empty"),
        (&[("on-event", "push"), ("on-target-branch", "[v{1]")], "on-target-branch", "not closed"),
        (&[("on-cel-expression", "event = 'push'")], "on-cel-expression", "invalid CEL expression"),
        (&[("on-cel-expression", "body.a == 1")], "on-cel-expression", "body"),
        (&[("on-cel-expression", "event")], "on-cel-expression", "must be a boolean"),
        (&[("on-cel-expression", "'['.pathChanged()")], "on-cel-expression", "not closed"),
    ] {
        let fault = ask(pairs).unwrap_err();
        assert_eq!(fault.key, key);
        assert!(fault.message.contains(says), "{fault:?}");
    }
    for (deep, starts) in [
        (format!("{}true{}", "(".repeat(90), ")".repeat(90)), true),
        (format!("{}true{}", "(".repeat(2_000), ")".repeat(2_000)), false),
        (format!("{} == 1000", vec!["1"; 1_000].join(" + ")), true),
        (format!("event{}", "[0]".repeat(1_300)), false),
        ("[".repeat(10_000), false),
    ] {
        let answer = ask(&[("on-cel-expression", &deep)]);
        assert_eq!(answer == Ok(TriggerDecision::Starts), starts, "{deep}: {answer:?}");
    }
}

#[test]
fn runs_belong_together_if_one_event_can_start_all() {
    let main = [("on-event", "[push]"), ("on-target-branch", "[main]")];
    let any = [("on-event", "[push, pull_request]"), ("on-target-branch", "[*]")];
    let pr = [("on-event", "[pull_request]"), ("on-target-branch", "[main]")];
    let tag = [("on-event", "[push]"), ("on-target-branch", "[refs/tags/v*]")];
    let api = [
        (
            "on-cel-expression",
            "event == 'push' && target_branch == 'main' && 'api/*'.pathChanged()",
        ),
        ("task", "git-clone"),
    ];
    let bare = [("on-event", "push")];
    for (runs, kind) in [
        (vec![&main[..], &any], Some(TriggerKind::Push)),
        (vec![&pr, &any], Some(TriggerKind::PullRequest)),
        (vec![&main, &api, &bare], Some(TriggerKind::Push)),
        (vec![&main, &pr], None),
        (vec![&main, &tag], None),
        (vec![&pr, &api], None),
    ] {
        let all: Vec<_> = runs.iter().map(|pairs| annotations(pairs)).collect();
        let all: Vec<_> = all.iter().collect();
        assert_eq!(common(&all), kind, "{runs:?}");
    }
}

#[test]
fn annotations_refer_to_files_and_resolvers() {
    let all = named(&annotations(&[
        ("task", "[git-clone, ci/test.yaml]"),
        ("task-1", "https://host/lint.yaml"),
        ("task-x", "nothing"),
        ("pipeline", "build:0.2"),
    ]));
    let all: Vec<_> = all.unwrap().into_iter().map(|it| (it.kind, it.text)).collect();
    let expected = [
        ("Pipeline", "build:0.2"),
        ("Task", "git-clone"),
        ("Task", "ci/test.yaml"),
        ("Task", "https://host/lint.yaml"),
    ];
    assert_eq!(all, expected.map(|(kind, text)| (kind, text.to_owned())));
    assert!(named(&annotations(&[("pipeline", "[a, b]")])).is_err());

    let place = |text: &str, beside| {
        let task =
            AnnotationReference { kind: "Task", key: "task".to_owned(), text: text.to_owned() };
        match super::place(&task, beside) {
            ObjectLocation::File(path) => path,
            ObjectLocation::Remote(resolver, params) => {
                let params = params.iter().map(|(name, value)| format!(" {name}={value}"));
                format!("{resolver}{}", params.collect::<String>())
            }
        }
    };
    for (text, beside, found) in [
        ("git-clone", None, "hub kind=task name=git-clone version=>= 0"),
        ("git-clone:0.9", None, "hub kind=task name=git-clone version=0.9"),
        ("own://lint:1", None, "hub catalog=own kind=task name=lint version=1"),
        ("ci/test.yaml", None, "ci/test.yaml"),
        ("https://host/lint.yaml", None, "http url=https://host/lint.yaml"),
        (
            "https://github.com/o/r/blob/main/a/b.yaml",
            None,
            "git pathInRepo=a/b.yaml revision=main url=https://github.com/o/r",
        ),
        ("../lint.yaml", Some("https://host/p/build.yaml"), "http url=https://host/lint.yaml"),
        ("lint.yaml", Some("ci/build.yaml"), "ci/lint.yaml"),
        ("lint", Some("build:0.2"), "hub kind=task name=lint version=>= 0"),
    ] {
        assert_eq!(place(text, beside), found);
    }
}

#[test]
fn unknown_and_invalid_annotations_cause_warnings() {
    let text = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: r\n  annotations:\n    {PIPELINES_AS_CODE_PREFIX}on-path-changed: '[a]'\n    {PIPELINES_AS_CODE_PREFIX}on-event: a, b\n    {PIPELINES_AS_CODE_PREFIX}sha: abc\nspec: {{pipelineSpec: {{tasks: [{{name: t, taskSpec: {{steps: [{{image: a}}]}}}}]}}}}\n"
    );
    let source = Source { name: "a.yaml".to_owned(), text: text.into() };
    let input = check(&[source], &FeatureFlags::default());
    assert!(!input.has_errors());
    let found: Vec<_> = input
        .diagnostics
        .iter()
        .map(|it| (it.span.line, it.span.column, it.help.as_deref()))
        .collect();
    // The error for an unknown annotation points to its name. The error for an invalid list points
    // to the value.
    let helps = ["did you mean on-path-change?", "write a list in brackets: \"[a, b]\""];
    assert_eq!(found, [(6, 5, Some(helps[0])), (7, 42, Some(helps[1]))]);
}

#[test]
fn conditions_can_use_params_of_the_repository() {
    let params = [("stage", "prod"), ("event", "mine"), ("body", "mine"), ("files", "mine")];
    let params = params.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let event = TriggerEvent { params, ..push("main") };
    let ask = |text: &str| answer(&annotations(&[("on-cel-expression", text)]), &event);
    assert_eq!(ask("stage == 'prod' && stage.startsWith('p')"), Ok(TriggerDecision::Starts));
    assert_eq!(ask("event == 'push' && files.all.size() == 0"), Ok(TriggerDecision::Starts));
    assert!(ask("body == 'mine'").unwrap_err().message.contains("body"));
    assert!(ask("other == 'x'").unwrap_err().help.contains("-p NAME=VALUE"));
}

#[test]
fn only_conditions_can_use_an_assumed_webhook_delivery() {
    let body = serde_json::json!({"repository": {"full_name": "org/app"}, "number": 0});
    let assumed = Some(WebhookPayload::from_github("pull_request", body));
    let event = TriggerEvent { assumed_payload: assumed, ..request(&[]) };
    let ask = |text: &str| answer(&annotations(&[("on-cel-expression", text)]), &event);
    let condition = "body.repository.full_name == 'org/app' && headers['x-github-event'] == event";
    assert_eq!(ask(condition), Ok(TriggerDecision::Starts));
    assert!(ask("body.unknown == 1").unwrap_err().help.contains("--payload FILE"));
    assert_eq!(compute("body.number", &event, &PlaceholderValues::new()), Ok(None));
}

#[test]
fn placeholders_can_use_the_webhook_delivery() {
    let values = PlaceholderValues::from([("revision".to_owned(), "0123456789".to_owned())]);
    let sent = "POST /hook HTTP/1.1\r\nX-GitHub-Event: push\r\n\r\n{\"ref\": \"refs/heads/main\", \"commits\": [{\"id\": 7}]}";
    let payload = WebhookPayload::parse(sent).unwrap();
    let with = TriggerEvent { payload: Some(payload), ..request(&["a", "b"]) };
    let without = request(&["a", "b"]);
    for (name, sent, unsent) in [
        ("body.ref", Some("refs/heads/main"), None),
        ("body.commits[0]", Some("{\"id\":7}"), None),
        ("body.commits[0].id", Some("7"), None),
        ("body['ref'] + '!'", Some("refs/heads/main!"), None),
        ("body.nothing", None, None),
        ("headers['X-Github-Event']", Some("push"), None),
        ("files.modified", Some("[\"a\",\"b\"]"), Some("[\"a\",\"b\"]")),
        ("cel: pac.revision.substring(0, 7)", Some("0123456"), Some("0123456")),
        ("cel: body.ref.startsWith('refs/') ? 'a' : 'b'", Some("a"), None),
        ("cel: has(body.number) ? 'request' : 'push'", Some("push"), None),
        ("cel: body.nothing", Some(""), None),
        ("cel: no expression", Some(""), Some("")),
        ("revision", None, None),
        ("bodyguard", None, None),
    ] {
        assert_eq!(compute(name, &with, &values).unwrap().as_deref(), sent, "{name}");
        assert_eq!(
            compute(name, &without, &values).unwrap().as_deref(),
            unsent,
            "{name}, nothing sent"
        );
    }
    let ask = annotations(&[(
        "on-cel-expression",
        "body.commits.size() == 1 && headers['x-github-event'] == 'push'",
    )]);
    assert_eq!(answer(&ask, &with), Ok(TriggerDecision::Starts));
    assert!(answer(&ask, &without).is_err());
    for (text, why) in
        [("", "not valid"), ("[1]", "object"), ("A: b\n\nno", "not valid"), ("{", "not valid")]
    {
        assert!(WebhookPayload::parse(text).unwrap_err().contains(why), "{text}");
    }
}

#[test]
fn expensive_conditions_name_their_limit() {
    let doubled = format!("size(['a']{}) == 0", ".map(x, x + x)".repeat(32));
    let wildcards = format!("[{}]", "*a".repeat(2_000) + "*b*");
    let paths = vec!["a".repeat(4_000); 100];
    let event = request(&paths.iter().map(String::as_str).collect::<Vec<_>>());
    let comment = TriggerEvent { comment: Some("é".repeat(30_000)), ..request(&[]) };
    for (name, value, event, limit) in [
        ("on-cel-expression", doubled.as_str(), &event, "limit of 16 MiB for a value"),
        ("on-path-change", &wildcards, &event, "limit of 100,000,000 operations"),
        ("on-comment", r"(?u)\b(é?){2000}x", &comment, "limit of 100,000,000 operations"),
        ("on-comment", r"(\pL{100}){100}", &comment, "limit of 1048576 bytes"),
    ] {
        let error = answer(&annotations(&[(name, value)]), event).unwrap_err();
        assert!(error.message.contains(limit), "{name}: {}", error.message);
    }
    let other = annotations(&[("on-cel-expression", "event == 'pull_request'")]);
    assert_eq!(answer(&other, &event), Ok(TriggerDecision::Starts));
}

#[test]
fn ordinary_conditions_work_for_many_changed_files() {
    let paths: Vec<String> =
        (0..20_000).map(|n| format!("services/api/src/module{n}/file.rs")).collect();
    let event = request(&paths.iter().map(String::as_str).collect::<Vec<_>>());
    let condition =
        r"!files.all.exists(f, f.matches('^docs/.*\\.md$')) && !'**/*.{md,txt}'.pathChanged()";
    let expression = annotations(&[("on-cel-expression", condition)]);
    assert_eq!(answer(&expression, &event), Ok(TriggerDecision::Starts));
    let patterns = (0..100).map(|n| format!("services/api/src/{n}.rs, **/{n}/go.mod"));
    let list = format!("[{}]", Vec::from_iter(patterns).join(", "));
    let decision = answer(&annotations(&[("on-path-change", &list)]), &event);
    assert!(matches!(decision, Ok(TriggerDecision::Waits(_))), "{decision:?}");
}

#[test]
fn placeholders_cannot_make_a_file_huge() {
    let values = PlaceholderValues::from([("trigger_comment".to_owned(), "x".repeat(60_000))]);
    for (text, limit) in [
        ("{{ trigger_comment }}".repeat(20_000), "size limit of 4 MiB"),
        (
            format!("{{{{ cel: ['a']{}[0] }}}}", ".map(x, x + x)".repeat(32)),
            "limit of 16 MiB for a value",
        ),
    ] {
        let filler = PlaceholderFiller::new(values.clone(), push("main"), Vec::new());
        let text = format!("description: |\n  {text}\n").into();
        let filled = filler.fill(&tenon_tekton::load::Source { name: "run.yaml".to_owned(), text });
        assert!(filled.text.len() < 5 << 20);
        let [fault] = &filler.faults.take()[..] else { panic!("expected one error") };
        assert_eq!(fault.code, "too-large/expansion");
        assert!(fault.message.contains(limit), "{}", fault.message);
    }
}

/// A repository in which every file has the same text.
struct EqualFiles(String);

impl FileProvider for EqualFiles {
    type Error = ();

    fn file(&self, path: &str) -> FetchedSource {
        Ok(Source { name: path.to_owned(), text: self.0.as_str().into() })
    }

    fn remote(&self, _: Vec<ResolverRequest>) -> Result<Vec<FetchedSource>, ()> {
        Err(())
    }
}

#[test]
fn annotations_cannot_make_tenon_parse_files_without_end() {
    let library = EqualFiles(format!(
        "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\n\
         spec: {{steps: [{{image: busybox, args: [&a {}, {}]}}]}}",
        "x".repeat(10_000),
        "*a,".repeat(300)
    ));
    // Returns the number of parsed files, and the first error.
    let resolve = |paths: Vec<String>| {
        let run = serde_json::json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "PipelineRun",
            "metadata": {
                "name": "r",
                "annotations": annotations(&[("task", &format!("[{}]", paths.join(",")))]),
            },
            "spec": {"pipelineRef": {"name": "p"}},
        });
        let flags = FeatureFlags::default();
        let source = Source { name: "r.yaml".to_owned(), text: run.to_string().into() };
        let bundle = tenon_tekton::load::load(&[source], &flags).bundle;
        let parsed = std::cell::Cell::new(0);
        let fill = |source: &Source| {
            parsed.set(parsed.get() + 1);
            source.clone()
        };
        let resolver = AnnotationResolver { flags: &flags, library: &library, fill: &fill };
        let missing = resolver.find(&bundle).unwrap().missing;
        (parsed.get(), missing.first().map(|it| it.message.clone()).unwrap_or_default())
    };
    assert_eq!(resolve(vec!["ci/t.yaml".to_owned(); 1_000]), (1, String::new()));
    let (parsed, error) = resolve(vec!["ci/t.yaml".to_owned(); 1_001]);
    assert!(parsed == 0 && error.contains("limit of 1000 references"), "{error}");
    let (parsed, error) = resolve((0..100).map(|number| format!("ci/{number}.yaml")).collect());
    assert!(parsed < 20 && error.contains("limit of 32 MiB"), "{parsed}: {error}");
}

#[test]
fn text_of_an_event_is_marked_as_literal_but_a_param_of_the_repository_is_not() {
    let event = TriggerEvent { source_branch: "$(KEY)".to_owned(), ..request(&[]) };
    let mut values = event.values();
    values.insert("home".to_owned(), "$(HOME)".to_owned());
    let text = "spec: {params: [{value: '{{ source_branch }}'}, {value: '{{ home }}'}]}";
    let source = Source { name: "a.yaml".to_owned(), text: text.into() };
    let filled = PlaceholderFiller::new(values, event, Vec::new()).fill(&source).text;
    assert!(filled.contains("$\u{2060}(KEY)") && filled.contains("$(HOME)"), "{filled}");
}

#[test]
fn a_reference_has_a_limited_length() {
    let error = named::named(&annotations(&[("pipeline", &"a/".repeat(3_000))])).unwrap_err();
    assert!(error.message.contains("limit of 4096 bytes"), "{error:?}");
}

#[test]
fn a_variable_that_exceeds_the_cost_limit_counts_towards_the_total() {
    let event = request(&[&*"x".repeat(tenon_cel::MAX_COST.as_usize() / 2)]);
    answer(&annotations(&[("on-cel-expression", "size(files.all) > 0")]), &event).unwrap_err();
    assert!(event.budget.spent() > tenon_cel::MAX_COST.as_usize());
}

#[test]
fn a_list_has_a_limited_number_of_items() {
    let labels = format!("[a{}]", ",".repeat(100_000));
    let error = answer(&annotations(&[("on-label", &labels)]), &push("main")).unwrap_err();
    assert!(error.message.contains("limit of 100000 items"), "{error:?}");
}
