//! Decisions about trust use the verified origin of a run, and never its labels.

use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::repositories::{KEY, add, outcome, process_repositories, started, with_key};
use crate::support::agent::{TestAgent, hello};
use crate::support::forge::{Repository, TestForge, push, request, tell};
use crate::support::{TestNode, cluster_with, stop, text, wait_until};

const SPEC: &str =
    "spec: {pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: say, image: a}]}}]}}";

/// Returns the PipelineRun `build`, which starts for all pushes and pull requests.
fn build(labels: &str, annotations: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: build\n  labels: {{{labels}}}\n  \
         annotations: {{{KEY}/on-event: '[push, pull_request]', {KEY}/on-target-branch: '[*]', {annotations}}}\n{SPEC}\n"
    )
}

/// A cluster with the repository `app`.
struct Team {
    nodes: Vec<TestNode>,
    repository: Repository,
    forge: TestForge,
    tasks: JoinSet<()>,
    commits: AtomicU32,
}

impl Team {
    async fn start() -> Team {
        let nodes = cluster_with(1, with_key).await;
        let (repository, forge) = (Repository::new(&[]), TestForge::start().await);
        add(&nodes[0], "app", &repository, &forge).await;
        let tasks = process_repositories(&nodes);
        Team { nodes, repository, forge, tasks, commits: AtomicU32::new(0) }
    }

    fn node(&self) -> &TestNode {
        &self.nodes[0]
    }

    async fn start_agent(&mut self) {
        let agent = TestAgent::dial(&self.node().url, hello("a1", "x")).await.unwrap();
        self.tasks.spawn(agent.work());
    }

    /// Commits `file` to a branch, reports the commit with `event`, and returns the started run.
    async fn deliver(
        &self,
        branch: &str,
        file: &str,
        event: impl FnOnce(&str) -> (&'static str, Value),
    ) -> String {
        self.repository.git(&["checkout", "--quiet", "-B", branch]);
        // Commits with the same content are identical if they are made within one second.
        let file = format!("{file}# {}\n", self.commits.fetch_add(1, Ordering::Relaxed));
        let commit = self.repository.commit(&[(".tekton/build.yaml", &file)]);
        self.repository.git(&["checkout", "--quiet", "main"]);
        tell(&self.node().url, "app", &commit, &event(&commit)).await;
        let delivery = outcome(self.node(), "app", &commit).await;
        started(&delivery).remove("build").unwrap_or_else(|| panic!("{delivery:#}"))
    }

    async fn push(&self, branch: &str, file: &str) -> String {
        self.deliver(branch, file, |commit| push(&format!("refs/heads/{branch}"), "", commit)).await
    }

    async fn propose(&self, file: &str) -> String {
        self.deliver("topic", file, |commit| request(commit, 7, "open", false)).await
    }

    async fn submit(&self, manifest: &str) -> Value {
        self.node().post("/v1/runs", json!({"manifest": manifest})).await.json()
    }

    async fn get(&self, run: &str) -> Value {
        self.node().get(&format!("/v1/runs/{run}")).await.json()
    }

    async fn stop(mut self) {
        self.tasks.shutdown().await;
        stop(&mut self.nodes).await;
    }
}

fn place_of(run: &Value) -> Value {
    json!([run["origin"]["kind"], run["repository"], run["branch"], run["mainBranch"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn labels_change_neither_the_repository_nor_the_branch_of_a_run() {
    let team = Team::start().await;
    let main = team.push("main", &build("", "")).await;
    assert_eq!(place_of(&team.get(&main).await), json!(["push", "app", "main", true]));
    let branch = team.push("other", &build("tenon.dev/main-branch: 'true'", "")).await;
    assert_eq!(place_of(&team.get(&branch).await), json!(["push", "app", "other", false]));

    let labels =
        format!("{KEY}/repository: app, {KEY}/branch: main, {KEY}/sha: abc, {KEY}/sender: ann");
    let manifest = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: build, labels: {{{labels}}}}}\n{SPEC}"
    );
    let forged = team.submit(&manifest).await;
    assert_eq!(place_of(&forged["run"]), json!(["anonymous", "", "", true]));
    assert_eq!([&forged["run"]["commit"], &forged["run"]["author"]], ["", ""]);
    assert_eq!(forged["warnings"][0]["code"], "origin/labels-ignored");
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_requests_and_manual_runs_cannot_cancel_a_run_of_the_main_branch() {
    let team = Team::start().await;
    let replace = "tenon.dev/concurrency-policy: cancel-running";
    let file = build("", &format!("tenon.dev/concurrency-key: deploy, {replace}"));
    let main = team.push("main", &file).await;
    let proposed = team.propose(&file).await;
    let manifest = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: mine\n  \
         annotations: {{tenon.dev/concurrency-key: 'app:deploy', {replace}}}\n{SPEC}"
    );
    let manual = team.submit(&manifest).await;

    assert_eq!(manual["run"]["status"], "pending");
    assert_eq!(team.get(&proposed).await["status"], "pending");
    assert_eq!(team.get(&main).await["status"], "running");
    team.push("main", &file).await;
    team.node().wait_for_run_status(&main, "cancelled").await;
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_request_only_deletes_its_own_runs() {
    let mut team = Team::start().await;
    team.start_agent().await;
    let mut kept = Vec::new();
    for branch in ["main", "main", "other", "other"] {
        kept.push(team.push(branch, &build("", "")).await);
        team.node().wait_for_run_status(kept.last().unwrap(), "succeeded").await;
    }
    let file = build("", &format!("{KEY}/max-keep-runs: '1'"));
    let first = team.propose(&file).await;
    team.node().wait_for_run_status(&first, "succeeded").await;
    team.propose(&file).await;

    let path = format!("/v1/runs/{first}");
    wait_until("the deletion", async || (team.node().get(&path).await.status == 404).then_some(()))
        .await;
    for run in kept {
        assert_eq!(team.get(&run).await["status"], "succeeded");
    }
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_request_for_a_commit_of_the_main_branch_leaves_its_statuses_alone() {
    let team = Team::start().await;
    let main = team.push("main", &build("", "")).await;
    let commit = text(&team.get(&main).await["commit"]);
    // Events of strangers replace the stored deliveries.
    for number in 100..305 {
        let closed = request(&commit, number, "close", true);
        tell(&team.node().url, "app", &format!("closed-{number}"), &closed).await;
    }
    outcome(team.node(), "app", "closed-304").await;
    for (id, number, is_fork) in [("fork", 8, true), ("own", 7, false)] {
        tell(&team.node().url, "app", id, &request(&commit, number, "open", is_fork)).await;
        outcome(team.node(), "app", id).await;
    }

    let expected =
        ["Pipelines as Code CI / build", "Pipelines as Code CI / build (pull request 7)"];
    let names = wait_until("two statuses", async || {
        let names = team.forge.statuses(&commit).into_iter().map(|(name, _)| name);
        Some(names.collect::<std::collections::BTreeSet<_>>()).filter(|names| names.len() > 1)
    })
    .await;
    assert_eq!(Vec::from_iter(names), expected);
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_fast_forward_only_the_main_branch_changes_its_statuses() {
    const NAME: &str = "Pipelines as Code CI / build";
    let team = Team::start().await;
    let proposed = team.propose(&build("", "").replace("[*]", "[*, refs/tags/*]")).await;
    let commit = text(&team.get(&proposed).await["commit"]);
    let wait_for_status = async |name: &str, state: &str| {
        let status = (name.to_owned(), state.to_owned());
        let is_sent = async || team.forge.statuses(&commit).contains(&status).then_some(());
        wait_until(&format!("the status {status:?}"), is_sent).await;
    };
    wait_for_status(NAME, "running").await;
    team.repository.git(&["merge", "--quiet", "--ff-only", "topic"]);
    team.repository.git(&["tag", "v1"]);
    let mut others = vec![(proposed, "pull request 7")];
    for (id, name, source) in [
        ("main", "refs/heads/main", None),
        ("tag", "refs/tags/v1", Some("tag v1")),
        ("branch", "refs/heads/topic", Some("branch topic")),
    ] {
        tell(&team.node().url, "app", id, &push(name, "", &commit)).await;
        let run = started(&outcome(team.node(), "app", id).await).remove("build").unwrap();
        others.extend(source.map(|source| (run, source)));
    }

    for (run, source) in others {
        team.node().post(&format!("/v1/runs/{run}/cancel"), json!({})).await;
        wait_for_status(&format!("{NAME} ({source})"), "canceled").await;
    }
    let statuses = team.forge.statuses(&commit);
    assert!(
        statuses.iter().all(|(name, state)| name != NAME || state == "running"),
        "{statuses:?}"
    );
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rerun_keeps_its_origin_unless_it_has_other_files() {
    let mut team = Team::start().await;
    team.start_agent().await;
    let file = build("", "").replace("spec: {", "spec: {workspaces: [{name: w, emptyDir: {}}], ");
    let main = team.push("main", &file).await;
    let commit = text(&team.node().wait_for_run_status(&main, "succeeded").await["commit"]);
    let path = format!("/v1/runs/{main}/rerun");

    let other_files = json!({"workspaces": [{"name": "w", "source": "emptyDir"}]});
    let changed = team.node().post(&path, other_files).await.json();
    assert_eq!(place_of(&changed["run"]), json!(["rerun", "", "", true]), "{changed}");
    let unchanged = team.node().post(&path, json!({})).await.json();
    assert_eq!(place_of(&unchanged["run"]), json!(["rerun", "app", "main", true]));

    let is_linked = |run: &Value| {
        let heard = team.forge.heard.lock().unwrap();
        heard
            .iter()
            .any(|(_, _, body)| text(&body["target_url"]).ends_with(&text(&run["run"]["id"])))
    };
    wait_until("the commit status", async || is_linked(&unchanged).then_some(())).await;
    assert!(!is_linked(&changed), "{:?}", team.forge.statuses(&commit));
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedules_and_repositories_cannot_start_runs_in_another_namespace() {
    let team = Team::start().await;
    let file = build("", "").replace("name: build", "name: build\n  namespace: other");
    let manifest = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: nightly, namespace: other}}\n{SPEC}"
    );
    let files = json!([{"name": "run.yaml", "text": manifest}]);
    let schedule =
        json!({"name": "nightly", "namespace": "web", "cron": "* * * * *", "files": files});
    let refused = team.node().post("/v1/schedules", schedule).await;
    assert_eq!(refused.fault(), (400, "invalid/namespace".to_owned()));

    let commit = team.repository.commit(&[(".tekton/build.yaml", &file)]);
    tell(&team.node().url, "app", "d1", &push("refs/heads/main", "", &commit)).await;
    let delivery = outcome(team.node(), "app", "d1").await;
    assert!(text(&delivery["runs"][0]["message"]).contains("must be in default"), "{delivery:#}");
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shell_could_get_the_id_tokens_of_a_repository_while_its_run_is_active() {
    let mut team = Team::start().await;
    let pushed = team.push("main", &build("", "")).await;
    let handle = team.node().handle();
    let has_credentials = || {
        let run = pushed.parse().unwrap();
        tokio::task::block_in_place(|| handle.has_repository_credentials(run).unwrap())
    };
    assert!(has_credentials());
    team.start_agent().await;
    team.node().wait_for_run_status(&pushed, "succeeded").await;
    assert!(!has_credentials());
    team.stop().await;
}
