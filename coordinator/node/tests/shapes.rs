//! Tests of typical files for Pipelines-as-Code, and of the runs that each event starts.

use serde_json::{Value, json};

use crate::repositories::{
    KEY, ON_PUSH, ON_REQUEST, add, outcome, process_repositories, run, started, with_key,
};
use crate::support::forge::{Repository, TestForge, push, request, tell};
use crate::support::{TestNode, cluster_with, stop, wait_until};

/// A test repository with certain files on the branch `main`.
struct TestRepository<'a> {
    node: &'a TestNode,
    repository: Repository,
    name: &'static str,
    told: u64,
}

impl<'a> TestRepository<'a> {
    async fn new(
        node: &'a TestNode,
        forge: &TestForge,
        name: &'static str,
        files: &[(&str, &str)],
    ) -> TestRepository<'a> {
        let repository = Repository::new(files);
        add(node, name, &repository, forge).await;
        TestRepository { node, repository, name, told: 0 }
    }

    /// Sends an event, and returns the names of the runs that it starts.
    async fn starts(&mut self, event: (&'static str, Value)) -> String {
        self.told += 1;
        let id = format!("{}-{}", self.name, self.told);
        let answer = tell(&self.node.url, self.name, &id, &event).await;
        assert_eq!(answer.status, 202, "{answer:?}");
        let delivery = outcome(self.node, self.name, &id).await;
        let names: Vec<String> = started(&delivery).into_keys().collect();
        names.join(" ")
    }

    /// Pushes a new commit, and returns the names of the runs that this starts.
    async fn push(&mut self, reference: &str) -> String {
        let before = self.repository.git(&["rev-parse", "HEAD"]);
        let commit = self.repository.commit(&[]);
        self.starts(push(reference, &before, &commit)).await
    }

    /// Opens a pull request that changes a file, and returns the names of the runs that this
    /// starts.
    async fn request(&mut self, file: &str) -> String {
        let number = self.told + 1;
        self.repository.git(&["checkout", "--quiet", "-B", "topic", "main"]);
        let commit = self.repository.commit(&[(file, "changed")]);
        self.starts(request(&commit, number, "open", false)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_start_the_expected_runs() {
    let forge = TestForge::start().await;
    let mut nodes = cluster_with(1, with_key).await;
    let _duties = process_repositories(&nodes);
    let node = &nodes[0];

    let files = [("a.yaml", run("pr", &ON_REQUEST)), ("b.yaml", run("push", &ON_PUSH))];
    let files = files.map(|(name, text)| (format!(".tekton/{name}"), text));
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (&**name, &**text)).collect();
    let mut two = TestRepository::new(node, &forge, "two", &files).await;
    assert_eq!(two.push("refs/heads/main").await, "push");
    assert_eq!(two.push("refs/heads/x").await, "");
    assert_eq!(two.request("a").await, "pr");
    let commit = two.repository.git(&["rev-parse", "HEAD"]);
    let mut skipped = push("refs/heads/main", "", &commit);
    skipped.1["commits"][0]["message"] = json!("Mend it [skip ci]");
    assert_eq!(two.starts(skipped).await, "");
    let closed = request(&commit, 9, "close", false);
    assert_eq!(two.starts(closed).await, "");

    let both = run("both", &[("on-event", "[push, pull_request]"), ("on-target-branch", "[*]")]);
    let mut both = TestRepository::new(node, &forge, "both", &[(".tekton/a.yaml", &both)]).await;
    assert_eq!(both.push("refs/heads/any/branch").await, "both");
    assert_eq!(both.push("refs/tags/v1").await, "");
    assert_eq!(both.request("a").await, "both");

    let release = [("on-event", "[push]"), ("on-target-branch", "[refs/tags/v*]")];
    let release = run("release", &release).replace("'x'", "'echo {{ git_tag }}'");
    let mut release =
        TestRepository::new(node, &forge, "release", &[(".tekton/a.yaml", &release)]).await;
    for (reference, starts) in
        [("refs/tags/v1.2", "release"), ("refs/tags/x1", ""), ("refs/heads/v1", "")]
    {
        assert_eq!(release.push(reference).await, starts, "{reference}");
    }

    let api = "event == \"pull_request\" && \"api/***\".pathChanged()";
    let docs = [
        ON_REQUEST[0],
        ON_REQUEST[1],
        ("on-path-change", "[docs/**, *.md]"),
        ("on-path-change-ignore", "[docs/gen/**]"),
    ];
    let (api, docs) = (run("api", &[("on-cel-expression", api)]), run("docs", &docs));
    let files = [
        (".tekton/a.yaml", &*api),
        (".tekton/b.yaml", &*docs),
        ("api/a.go", "a"),
        ("docs/a.md", "a"),
    ];
    let mut paths = TestRepository::new(node, &forge, "paths", &files).await;
    for (file, starts) in [
        ("api/a/b.go", "api"),
        ("docs/a.txt", "docs"),
        ("src/a.md", "docs"),
        ("docs/gen/x.md", ""),
        ("src/a.rs", ""),
    ] {
        assert_eq!(paths.request(file).await, starts, "{file}");
    }

    let e2e = run("e2e", &[ON_REQUEST[0], ON_REQUEST[1], ("on-label", "[e2e]")]);
    let plain = run("plain", &ON_REQUEST);
    let files = [(".tekton/a.yaml", &*e2e), (".tekton/b.yaml", &*plain)];
    let mut labels = TestRepository::new(node, &forge, "labels", &files).await;
    assert_eq!(labels.request("a").await, "plain");
    let commit = labels.repository.git(&["rev-parse", "HEAD"]);
    let mut labeled = request(&commit, 1, "update", false);
    labeled.1["object_attributes"]["oldrev"].take();
    labeled.1["labels"] = json!([{"title": "e2e"}]);
    labeled.1["changes"] = json!({"labels": {"previous": [], "current": [{"title": "e2e"}]}});
    assert_eq!(labels.starts(labeled).await, "e2e");

    // The run refers to a Pipeline and Tasks in other files, one of which is named by an
    // annotation.
    let split = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: split\n  annotations:\n    \
         {KEY}/on-event: push\n    {KEY}/on-target-branch: main\n    {KEY}/task: ci/test.yaml\n\
         spec: {{pipelineRef: {{name: build}}}}\n"
    );
    let build = "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: build}\nspec:\n  tasks:\n  \
                 - {name: a, taskRef: {name: lint}}\n  - {name: b, taskRef: {name: test}}\n";
    let task = |name: &str| {
        format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: {name}}}\nspec: {{steps: [{{image: a}}]}}\n"
        )
    };
    let (lint, test) = (task("lint"), task("test"));
    let files =
        [(".tekton/run.yaml", &*split), (".tekton/p.yaml", build), ("ci/test.yaml", &*test)];
    let mut split = TestRepository::new(node, &forge, "split", &files).await;
    assert_eq!(split.push("refs/heads/main").await, "", "there is no lint");
    let commit = split.repository.git(&["rev-parse", "HEAD"]);
    wait_until("the commit to show that", async || {
        forge.statuses(&commit).iter().any(|(_, state)| state == "failed").then_some(())
    })
    .await;
    split.repository.commit(&[(".tekton/tasks/lint.yaml", &lint)]);
    assert_eq!(split.push("refs/heads/main").await, "split");
    stop(&mut nodes).await;
}
