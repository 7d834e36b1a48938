//! Tests with twelve kinds of Pipelines-as-Code files from real repositories. They check which runs
//! each GitHub event starts.

use serde_json::json;
use tenon_tests::wait_until;

use super::world::{World, names, runs};
use crate::resolvers::bundles::{digest, entry, layer, manifest};
use crate::resolvers::git::run as git;

/// The commit ID that Git uses for a commit that does not exist.
const NOTHING: &str = "0000000000000000000000000000000000000000";

const CLONE: &str = r#"apiVersion: tekton.dev/v1
kind: Task
metadata: {name: git-clone}
spec:
  workspaces: [{name: output}, {name: basic-auth, optional: true}]
  params: [{name: url}, {name: revision}]
  steps:
  - name: clone
    image: busybox
    script: |
      #!/bin/sh
      set -eu
      export HOME="$(mktemp -d)"
      if [ "$(workspaces.basic-auth.bound)" = true ]; then
        cp "$(workspaces.basic-auth.path)/.git-credentials" "$(workspaces.basic-auth.path)/.gitconfig" "$HOME"
      fi
      git clone --quiet "$(params.url)" "$(workspaces.output.path)/source"
      git -C "$(workspaces.output.path)/source" checkout --quiet "$(params.revision)"
"#;

/// Returns a PipelineRun with these annotations. `@` stands for the prefix of the annotations, and
/// `SMALL` for a Pipeline with one task.
fn file(name: &str, annotations: &str, spec: &str) -> String {
    let small = "pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: echo done}]}}]}";
    let annotations = annotations.replace('@', "pipelinesascode.tekton.dev/");
    let spec = spec.replace("SMALL", small);
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  {name}\n  annotations: {{{annotations}}}\nspec:\n  {spec}\n"
    )
}

const TO_MAIN: &str = r#""@on-event": "[push]", "@on-target-branch": "[main]""#;
const REQUEST: &str = r#""@on-event": "[pull_request]", "@on-target-branch": "[main]""#;
const NONE: [&str; 0] = [];

#[test]
fn what_an_event_starts() {
    let world = World::start();
    requests_and_pushes_apart(&world);
    one_run_for_both(&world);
    an_expression_and_a_bundle(&world);
    changed_files(&world);
    a_release(&world);
    a_comment(&world);
    a_label(&world);
    files_that_are_wrong(&world);
    a_branch_that_is_set_back(&world);
}

fn requests_and_pushes_apart(world: &World) {
    let files = [
        (".tekton/pr.yaml", &*file("name: pr", REQUEST, "SMALL")),
        (".tekton/push.yaml", &*file("name: push", TO_MAIN, "SMALL")),
    ];
    let it = world.repository("apart", &[], &files);
    assert_eq!(it.pushed("main", &[]), ["push"]);
    assert_eq!(it.pushed("x", &[]), NONE);
    it.commit("topic-1", &[("a", "1")], "Change it");
    assert_eq!(it.requested(1, "opened"), ["pr"]);
    assert_eq!(it.requested(1, "edited"), NONE);
    it.commit("topic-1", &[("a", "2")], "Change it again");
    assert_eq!(it.requested(1, "synchronize"), ["pr"]);
    assert_eq!(it.requested(1, "closed"), NONE);
    assert_eq!(it.requested(1, "reopened"), ["pr"]);
    it.commit("topic-2", &[("a", "3")], "Change it");
    assert_eq!(it.requested(2, "ready_for_review"), ["pr"]);
    assert_eq!(it.requested_as("synchronize", &it.request(2, "dev", &[])), NONE);

    // After `[skip ci]`, a comment can still start the run.
    let quiet = it.commit("main", &[], "Say more [skip ci]");
    assert_eq!(names(&it.tells("push", &it.push("main", NOTHING, &quiet))), NONE);
    it.commit("topic-3", &[], "Say more [skip ci]");
    assert_eq!(it.requested(3, "opened"), NONE);
    assert_eq!(names(&it.said(3, "MEMBER", "well\n/test", "created")), ["pr"]);
}

fn one_run_for_both(world: &World) {
    let both = r#""@on-event": "[push, pull_request]", "@on-target-branch": "[*]""#;
    let it = world.repository(
        "both",
        &[],
        &[(".tekton/both.yaml", &*file("name: both", both, "SMALL"))],
    );
    assert_eq!(it.pushed("any/branch", &[]), ["both"]);
    let commit = it.commit("main", &[], "Release it");
    assert_eq!(names(&it.tells("push", &it.push("refs/tags/v1", NOTHING, &commit))), NONE);

    // For the branch of an open pull request, GitHub sends two deliveries.
    let commit = it.commit("topic-1", &[], "Change it");
    let open = json!([it.request(1, "main", &[])]).to_string();
    world.knows(&format!("/api/v3/repos/o/both/commits/{commit}/pulls"), open);
    let pushed = it.tells("push", &it.push("topic-1", NOTHING, &commit));
    assert_eq!(names(&pushed), NONE);
    assert!(pushed["runs"][0]["message"].as_str().unwrap().contains("request 1"), "{pushed:#}");
    assert_eq!(it.requested(1, "opened"), ["both"]);

    // The pull request of a reader waits for an approval, so the push must start the run.
    let commit = it.commit("topic-2", &[], "Stage it");
    let mut open = it.request(2, "main", &[]);
    open["user"]["login"] = "eve".into();
    open["author_association"] = "NONE".into();
    let permission = json!({"permission": "read"}).to_string();
    world.knows("/api/v3/repos/o/both/collaborators/eve/permission", permission);
    world.knows(&format!("/api/v3/repos/o/both/commits/{commit}/pulls"), json!([open]).to_string());
    assert_eq!(names(&it.tells("push", &it.push("topic-2", NOTHING, &commit))), ["both"]);
}

fn an_expression_and_a_bundle(world: &World) {
    let task = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: init}\nspec:\n  params: [{name: image}]\n  steps: [{name: s, image: busybox, script: 'echo makes $(params.image)'}]\n";
    let layer = layer(&world.fleet.tenon, task);
    world.knows("/v2/tasks/manifests/1.0", manifest(&[entry("init", &layer)]));
    world.knows(&format!("/v2/tasks/blobs/{}", digest(&layer)), layer);
    // Generated files contain the fields that an API server would add.
    let text = format!(
        r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  annotations:
    build.appstudio.openshift.io/repo: {url}/o/image?rev={{{{revision}}}}
    pipelinesascode.tekton.dev/on-cel-expression: event == "push" && target_branch
      == "main"
  creationTimestamp: null
  labels:
    pipelines.appstudio.openshift.io/type: build
  name: img-on-push
  namespace: app-tenant
spec:
  params:
  - name: git-url
    value: '{{{{source_url}}}}'
  - name: image
    value: r/app:{{{{revision}}}}
  pipelineSpec:
    params: [{{name: git-url, type: string}}, {{name: image, type: string}}]
    tasks:
    - name: init
      params: [{{name: image, value: $(params.image)}}]
      taskRef:
        params:
        - {{name: name, value: init}}
        - {{name: bundle, value: "{registry}/tasks:1.0"}}
        - {{name: kind, value: task}}
        resolver: bundles
  taskRunTemplate: {{serviceAccountName: build-pipeline-app}}
status: {{}}
"#,
        url = world.forge.url,
        registry = world.forge.address()
    );
    let it = world.repository("image", &["-n", "app-tenant"], &[(".tekton/push.yaml", &text)]);
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "build-pipeline-app"}});
    let path = "/api/v1/namespaces/app-tenant/serviceaccounts";
    world.client.ask("POST", path, "Content-Type: application/json\r\n", &account.to_string());
    let commit = it.commit("main", &[], "Change it");
    let pushed = it.tells("push", &it.push("main", NOTHING, &commit));
    let [("img-on-push", run)] = runs(&pushed)[..] else { panic!("{pushed:#}") };
    assert_eq!(world.ended(run)["status"], "succeeded", "{:#}", world.ended(run));
    assert!(world.log(run).contains(&format!("makes r/app:{commit}")));
    let shown = world.fleet.ask(&["runs", "show", run, "-o", "yaml"]).expect(0).stdout;
    assert!(shown.contains(&format!("{}/o/image", world.forge.url)), "{shown}");
    it.commit("topic-1", &[], "Change it");
    assert_eq!(it.requested(1, "opened"), NONE);
}

fn changed_files(world: &World) {
    let api = r#""@on-cel-expression": 'event == "pull_request" && ("api/***".pathChanged() || ".tekton/api.yaml".pathChanged())'"#;
    let docs = r#""@on-event": pull_request, "@on-target-branch": main, "@on-path-change": "[docs/**, *.md]", "@on-path-change-ignore": "[docs/gen/**]""#;
    let api = file("name: api", api, "SMALL");
    let files = [
        (".tekton/api.yaml", &*api),
        (".tekton/docs.yaml", &*file("name: docs", docs, "SMALL")),
        ("api/main.go", "x"),
        ("docs/i.md", "x"),
    ];
    let it = world.repository("paths", &[], &files);
    let more = format!("{api}# again\n");
    let cases = [
        (&[("api/a/b.go", "x")][..], &["api"][..]),
        (&[("other", "x")], &[]),
        (&[(".tekton/api.yaml", &more)], &["api"]),
        (&[("docs/a.md", "x")], &["docs"]),
        (&[("src/a.md", "x")], &["docs"]),
        (&[("docs/gen/x", "x")], &[]),
        (&[("docs/a.md", "x"), ("docs/gen/x", "x")], &["docs"]),
    ];
    for (number, (files, starts)) in (1..).zip(cases) {
        it.commit(&format!("topic-{number}"), files, "Change it");
        assert_eq!(it.requested(number, "opened"), starts, "{files:?}");
    }
    assert_eq!(it.requested_as("labeled", &it.request(1, "main", &["e2e"])), NONE);
    assert_eq!(it.pushed("main", &[("api/c.go", "x"), ("docs/c.md", "x")]), NONE);
}

fn a_release(world: &World) {
    let tags = r#""@on-event": "[push]", "@on-target-branch": "[refs/tags/v*]""#;
    let spec = "params: [{name: tag, value: '{{git_tag}}'}]\n  pipelineSpec: {params: [{name: tag}], tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo releases $(params.tag)'}]}}]}";
    let it = world.repository(
        "release",
        &[],
        &[(".tekton/release.yaml", &*file("name: release", tags, spec))],
    );
    let commit = it.commit("main", &[], "Release it");
    let push = |name: &str, message: &[&str]| {
        git(&it.work, &[&["tag", name][..], message].concat());
        git(&it.work, &["push", "--quiet", "origin", name]);
        let after = git(&it.work, &["rev-parse", name]);
        it.tells("push", &it.push(&format!("refs/tags/{name}"), NOTHING, &after))
    };
    let tagged = push("v1.2", &["--annotate", "--message=Released"]);
    let [("release", run)] = runs(&tagged)[..] else { panic!("{tagged:#}") };
    assert_eq!(world.ended(run)["status"], "succeeded");
    assert!(world.log(run).contains("releases v1.2"));
    wait_until("the tag's commit to be good", || {
        it.statuses(&commit).iter().any(|(_, state, _)| state == "success")
    });
    assert_eq!(names(&push("x1", &[])), NONE);
    assert_eq!(names(&it.tells("push", &it.push("refs/tags/v1.2", &commit, NOTHING))), NONE);
    assert_eq!(it.pushed("v1", &[]), NONE);
}

fn a_comment(world: &World) {
    let spec = "params: [{name: what, value: '{{ trigger_comment }}'}]\n  pipelineSpec: {params: [{name: what}], tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo does $(params.what)'}]}}]}";
    let deploy = file("name: deploy", r#""@on-comment": "^/deploy (staging|prod)$""#, spec);
    let it = world.repository("deploy", &[], &[(".tekton/deploy.yaml", &deploy)]);
    let commit = it.commit("topic-1", &[], "Change it");
    assert_eq!(it.requested(1, "opened"), NONE);
    let grant = |permission: &str| {
        let path = "/api/v3/repos/o/deploy/collaborators/hubot/permission";
        world.knows(path, json!({"permission": permission}).to_string());
    };
    grant("write");
    let said = it.said(1, "MEMBER", "/deploy prod\r\n", "created");
    let [("deploy", run)] = runs(&said)[..] else { panic!("{said:#}") };
    world.ended(run);
    assert!(world.log(run).contains("does /deploy prod"));
    assert_eq!(names(&it.said(1, "MEMBER", "please /deploy prod", "created")), NONE);
    assert_eq!(names(&it.said(1, "MEMBER", "/deploy prod", "edited")), NONE);
    grant("read");
    let refused = it.said(1, "NONE", "/deploy prod", "created");
    assert_eq!(names(&refused), NONE);
    assert!(refused["message"].as_str().unwrap().contains("hubot has no write permission"));
    let statuses = it.statuses(&commit);
    assert!(!statuses.iter().any(|(_, _, text)| text.starts_with("Pending approval")));
}

fn a_label(world: &World) {
    let e2e = format!(r#""@on-label": "[e2e]", {REQUEST}"#);
    let files = [
        (".tekton/e2e.yaml", &*file("name: e2e", &e2e, "SMALL")),
        (".tekton/pr.yaml", &*file("name: pr", REQUEST, "SMALL")),
    ];
    let it = world.repository("label", &[], &files);
    it.commit("topic-1", &[], "Change it");
    assert_eq!(it.requested(1, "opened"), ["pr"]);
    let labeled = || it.request(1, "main", &["e2e", "other"]);
    assert_eq!(it.requested_as("labeled", &it.request(1, "main", &["e2e"])), ["e2e"]);
    assert_eq!(it.requested_as("labeled", &labeled()), NONE, "the commit has its run");
    it.commit("topic-1", &[], "Change it again");
    let mut started = it.requested_as("synchronize", &labeled());
    started.sort();
    assert_eq!(started, ["e2e", "pr"]);
    assert_eq!(it.requested_as("unlabeled", &it.request(1, "main", &[])), NONE);
}

fn files_that_are_wrong(world: &World) {
    let bad = r#""@on-event": "[push]", "@on-target-branch": [main]"#;
    let files = [
        (".tekton/good.yaml", &*file("name: good", TO_MAIN, "SMALL")),
        (".tekton/bad.yaml", &*file("name: bad", bad, "SMALL")),
        (
            ".tekton/kustomization.yaml",
            "apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\n",
        ),
    ];
    let it = world.repository("wrong", &[], &files);
    let pushed = |files: &[(&str, &str)]| {
        let commit = it.commit("main", files, "Change it");
        (names(&it.tells("push", &it.push("main", NOTHING, &commit))), commit)
    };
    let (started, commit) = pushed(&[]);
    assert_eq!(started, ["good"]);
    it.until_failed(&commit, ".tekton/bad.yaml:5: ");
    let (started, commit) = pushed(&[(".tekton/bad.yaml", ""), (".tekton/no.yaml", "a: [\n")]);
    assert_eq!(started, ["good"]);
    it.until_failed(&commit, ".tekton/no.yaml:");
    let words = r#""@on-event": "push, pull_request", "@on-target-branch": "[main]""#;
    let words = file("name: words", words, "SMALL");
    let (started, commit) = pushed(&[(".tekton/no.yaml", ""), (".tekton/words.yaml", &words)]);
    assert_eq!(started, ["good"]);
    it.until_failed(&commit, "write a list in brackets");
}

fn a_branch_that_is_set_back(world: &World) {
    let it = world.repository(
        "back",
        &[],
        &[(".tekton/push.yaml", &*file("name: push", TO_MAIN, "SMALL"))],
    );
    let (first, second) = (it.commit("main", &[], "One"), it.commit("main", &[], "Two"));
    let push =
        |before: &str, after: &str| names(&it.tells("push", &it.push("main", before, after)));
    assert_eq!(push(NOTHING, &first), ["push"]);
    assert_eq!(push(NOTHING, &first), NONE, "two webhooks tell of one push");
    assert_eq!(push(&first, &second), ["push"]);
    assert_eq!(push(&second, &first), ["push"]);
    let (id, headers, body) = it.sent("push", &it.push("main", &first, &second));
    world.send("back", &headers, &body);
    let told = world.outcome("back", &id);
    assert_eq!(names(&told), ["push"]);
    world.send("back", &headers, &body);
    assert_eq!(runs(&world.outcome("back", &id)), runs(&told), "it was sent twice");

    assert_eq!(push(&second, NOTHING), NONE);
    assert_eq!(push(NOTHING, &second), ["push"], "it was deleted, and is there again");
    assert_eq!(push(NOTHING, &second), NONE, "two webhooks tell of that");
}

#[test]
fn what_a_run_takes_from_elsewhere() {
    let world = World::start();
    let package = "/api/v1/packages/tekton-task/tekton-catalog-tasks/git-clone";
    let versions = json!({"available_versions": [{"version": "0.9.0"}, {"version": "0.10.0"}]});
    world.knows(package, versions.to_string());
    let clone = json!({"data": {"manifestRaw": CLONE}}).to_string();
    world.knows(&format!("{package}/0.10.0"), clone);
    a_pipeline_in_another_file(&world);
    tasks_from_a_hub_the_repository_and_an_address(&world);
    a_clone_with_the_secret_for_git(&world);
    what_is_away_comes_later(&world);
}

fn task(name: &str, script: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: {name}}}\nspec: {{steps: [{{name: s, image: busybox, script: '{script}'}}]}}\n"
    )
}

/// If the server with a remote Task is temporarily unavailable, the delivery and its runs wait for
/// it.
fn what_is_away_comes_later(world: &World) {
    let url = format!("{}/later.yaml", world.forge.url);
    let named = format!(r#"{TO_MAIN}, "@task": "{url}""#);
    let by_name = "pipelineSpec: {tasks: [{name: t, taskRef: {name: later}}]}";
    let resolved = format!(
        "pipelineSpec: {{tasks: [{{name: t, taskRef: {{resolver: http, params: [{{name: url, value: '{url}'}}]}}}}]}}"
    );
    let files = [
        (".tekton/named.yaml", &*file("name: named", &named, by_name)),
        (".tekton/resolved.yaml", &*file("name: resolved", TO_MAIN, &resolved)),
    ];
    world.is_away("/later.yaml");
    let it = world.repository("later", &[], &files);
    let commit = it.commit("main", &[], "Change it");
    let (id, headers, body) = it.sent("push", &it.push("main", NOTHING, &commit));
    world.send("later", &headers, &body);
    let is_said = |name: &str, why: &str| {
        let all = it.statuses(&commit);
        all.iter()
            .any(|(of, state, text)| of.ends_with(name) && state == "pending" && text.contains(why))
    };
    wait_until("the commit to wait", || is_said("/ named", "Waiting") && is_said("/ resolved", ""));
    let all = world.fleet.json(&["runs", "list"]);
    let run = all.as_array().unwrap().iter().find(|it| it["status"] == "pending").unwrap();
    let run = run["id"].as_str().unwrap();
    let why = || world.fleet.json(&["runs", "explain", run])["why"].to_string();
    wait_until("the run to say what it waits for", || why().contains("answers 500"));

    world.knows("/later.yaml", task("later", "echo at last"));
    let told = world.outcome("later", &id);
    let mut started = runs(&told);
    started.sort_unstable();
    let [("named", one), ("resolved", other)] = started[..] else { panic!("{told:#}") };
    assert_eq!(other, run);
    for run in [one, other] {
        assert_eq!(world.ended(run)["status"], "succeeded", "{:#}", world.ended(run));
    }
}

fn a_pipeline_in_another_file(world: &World) {
    let pipeline = "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: build}\nspec: {tasks: [{name: lint, taskRef: {name: lint}}]}\n";
    let files = [
        (".tekton/run.yaml", &*file("name: split", TO_MAIN, "pipelineRef: {name: build}")),
        (".tekton/pipeline.yaml", pipeline),
        (".tekton/tasks/lint.yaml", &*task("lint", "echo lints")),
    ];
    let it = world.repository("split", &[], &files);
    let commit = it.commit("main", &[], "Change it");
    let pushed = it.tells("push", &it.push("main", NOTHING, &commit));
    let [("split", run)] = runs(&pushed)[..] else { panic!("{pushed:#}") };
    assert_eq!(world.ended(run)["status"], "succeeded");
    let commit = it.commit("main", &[(".tekton/tasks/lint.yaml", "")], "Lint no more");
    assert_eq!(names(&it.tells("push", &it.push("main", NOTHING, &commit))), NONE);
    it.until_failed(&commit, ".tekton/pipeline.yaml:4: Task \"lint\" is not in the files");
}

fn tasks_from_a_hub_the_repository_and_an_address(world: &World) {
    world.knows("/lint.yaml", task("lint", "echo lints as told"));
    // A Task in another private repository is fetched by its web address, with the credentials of
    // that repository.
    world.repository("shared", &[], &[("tasks/sign.yaml", &task("sign", "echo signs"))]);
    let url = &world.forge.url;
    let named = format!(
        r#"{TO_MAIN}, "@task": "[git-clone, ci/test.yaml]", "@task-1": "{url}/lint.yaml", "@task-2": "{url}/o/shared/blob/main/tasks/sign.yaml""#
    );
    let spec = "workspaces: [{name: source, volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}]
  pipelineSpec:
    workspaces: [{name: source}]
    tasks:
    - name: fetch
      taskRef: {name: git-clone}
      workspaces: [{name: output, workspace: source}]
      params: [{name: url, value: SERVED}, {name: revision, value: '{{revision}}'}]
    - {name: test, taskRef: {name: test}, runAfter: [fetch], workspaces: [{name: source}]}
    - {name: lint, taskRef: {name: lint}}
    - {name: sign, taskRef: {name: sign}}";
    let served = format!("{}/o/remote", url.replace("://", "://git:tok%2Fen%2B1@"));
    let spec = spec.replace("SERVED", &served);
    let test = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: test}\nspec: {workspaces: [{name: source}], steps: [{name: s, image: busybox, script: 'cat $(workspaces.source.path)/source/greeting'}]}\n";
    let files = [
        (".tekton/run.yaml", &*file("name: remote", &named, &spec)),
        (".tekton/lint.yaml", &*task("lint", "echo lints by itself")),
        ("ci/test.yaml", test),
        ("greeting", "good evening\n"),
    ];
    let it = world.repository("remote", &[], &files);
    let commit = it.commit("main", &[], "Change it");
    let pushed = it.tells("push", &it.push("main", NOTHING, &commit));
    let [("remote", run)] = runs(&pushed)[..] else { panic!("{pushed:#}") };
    assert_eq!(world.ended(run)["status"], "succeeded", "{}", world.log(run));
    let log = world.log(run);
    for word in ["good evening", "lints as told", "signs"] {
        assert!(log.contains(word), "{word}: {log}");
    }

    let gone = file("name: remote", &named.replace("/lint.yaml", "/gone.yaml"), &spec);
    let files = [(".tekton/run.yaml", &*gone), (".tekton/lint.yaml", "")];
    let commit = it.commit("main", &files, "Lint as nobody does");
    assert_eq!(names(&it.tells("push", &it.push("main", NOTHING, &commit))), NONE);
    it.until_failed(&commit, "/gone.yaml");
}

fn a_clone_with_the_secret_for_git(world: &World) {
    let named = format!(
        r#"{REQUEST}, "@task": "git-clone", "@cancel-in-progress": "true", "@max-keep-runs": "2""#
    );
    let spec = "workspaces:
  - {name: source, volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}
  - {name: basic-auth, secret: {secretName: '{{ git_auth_secret }}'}}
  pipelineSpec:
    workspaces: [{name: source}, {name: basic-auth}]
    tasks:
    - name: fetch
      taskRef: {name: git-clone}
      workspaces: [{name: output, workspace: source}, {name: basic-auth, workspace: basic-auth}]
      params: [{name: url, value: '{{ repo_url }}'}, {name: revision, value: '{{ revision }}'}]
    - name: test
      runAfter: [fetch]
      workspaces: [{name: source}]
      taskSpec: {workspaces: [{name: source}], steps: [{name: s, image: busybox, script: 'sh $(workspaces.source.path)/source/test'}]}
    finally:
    - {name: tidy, taskSpec: {steps: [{name: s, image: busybox, script: echo tidies up}]}}";
    let run = file("generateName: unit-", &named, spec);
    let it = world.repository("unit", &[], &[(".tekton/unit.yaml", &run)]);
    let begin = |number: u32, action: &str, script: &str| -> String {
        it.commit(&format!("topic-{number}"), &[("test", script)], "Change it");
        let request = it.request(number, "main", &[]);
        let told = it.changed(action, &request);
        let [("unit", run)] = runs(&told)[..] else { panic!("{told:#}") };
        run.to_owned()
    };
    let tests = |run: &str| {
        wait_until("the test to run", || world.log(run).contains("tests"));
    };
    let first = begin(7, "opened", "echo tests; sleep 600");
    let other = begin(8, "opened", "echo tests; sleep 600");
    tests(&first);
    tests(&other);
    let second = begin(7, "synchronize", "echo tests well");
    assert_eq!(world.ended(&first)["status"], "cancelled");
    assert!(world.log(&first).contains("tidies up"));
    assert_eq!(world.ended(&second)["status"], "succeeded", "{}", world.log(&second));
    assert!(world.client.get(&format!("/v1/runs/{other}"))["endedAt"].is_null());

    it.said(8, "MEMBER", "/cancel", "created");
    assert_eq!(world.ended(&other)["status"], "cancelled");
    begin(7, "synchronize", "echo tests better");
    wait_until("the oldest of three runs of one pull request to be gone", || {
        let runs = world.fleet.json(&["runs", "list"]);
        let ids: Vec<&str> =
            runs.as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap()).collect();
        assert!(ids.contains(&&*second) && ids.contains(&&*other), "{runs:#}");
        !ids.contains(&&*first)
    });
}
