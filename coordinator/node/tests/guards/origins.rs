//! Decisions about trust use the verified origin of a run, and never its labels.

use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};
use tenon_blobs::{ChunkId, SnapshotId};
use tenon_id_tokens::AttemptIdentity;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{DirectoryCacheUse, Ended, Ran, StepEnded, TaskInvocation, ended};
use tenon_webclient::AllowedHosts;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::repositories::{KEY, add, outcome, process_repositories, started, with_key};
use crate::support::agent::{TestAgent, hello};
use crate::support::forge::{Repository, TestForge, push, request, tell};
use crate::support::{TEST_TIMEOUT, TestNode, cluster_with, stop, text, wait_until};

pub const SPEC: &str =
    "spec: {pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: say, image: a}]}}]}}";

/// Returns the PipelineRun `build`, which starts for all pushes and pull requests.
pub fn build(labels: &str, annotations: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: build\n  labels: {{{labels}}}\n  \
         annotations: {{{KEY}/on-event: '[push, pull_request]', {KEY}/on-target-branch: '[*]', {annotations}}}\n{SPEC}\n"
    )
}

/// Returns the PipelineRun `build`, whose task has these annotations and reads the Secret `deploy`.
fn build_with_secret(annotations: &Value, task_run_specs: &Value) -> String {
    let secret = json!({"secretKeyRef": {"name": "deploy", "key": "token"}});
    let step = json!({"name": "say", "image": "a", "env": [{"name": "T", "valueFrom": secret}]});
    let task = json!({"metadata": {"annotations": annotations}, "steps": [step]});
    let pipeline = json!({"tasks": [{"name": "t", "taskSpec": task}]});
    let spec = json!({"taskRunSpecs": task_run_specs, "pipelineSpec": pipeline});
    build("", "").replace(SPEC, &format!("spec: {spec}"))
}

pub async fn next_start(agent: &mut TestAgent) -> TaskInvocation {
    loop {
        if let Message::Start(start) = agent.hear().await.unwrap() {
            return start;
        }
    }
}

/// A cluster with the repository `app`.
pub struct Team {
    nodes: Vec<TestNode>,
    repository: Repository,
    forge: TestForge,
    tasks: JoinSet<()>,
    commits: AtomicU32,
}

impl Team {
    pub async fn start() -> Team {
        let nodes = cluster_with(1, with_key).await;
        let (repository, forge) = (Repository::new(&[]), TestForge::start().await);
        add(&nodes[0], "app", &repository, &forge).await;
        let tasks = process_repositories(&nodes);
        Team { nodes, repository, forge, tasks, commits: AtomicU32::new(0) }
    }

    pub fn node(&self) -> &TestNode {
        &self.nodes[0]
    }

    pub async fn start_agent(&mut self) {
        let agent = TestAgent::dial(&self.node().url, hello("a1", "x")).await.unwrap();
        self.tasks.spawn(agent.work());
    }

    /// Commits `file` to a branch, and returns the commit.
    pub fn commit(&self, branch: &str, file: &str) -> String {
        self.repository.git(&["checkout", "--quiet", "-B", branch]);
        // Commits with the same content are identical if they are made within one second.
        let file = format!("{file}# {}\n", self.commits.fetch_add(1, Ordering::Relaxed));
        let commit = self.repository.commit(&[(".tekton/build.yaml", &file)]);
        self.repository.git(&["checkout", "--quiet", "main"]);
        commit
    }

    /// Commits `file` to a branch, reports the commit with `event`, and returns the started run.
    async fn deliver(
        &self,
        branch: &str,
        file: &str,
        event: impl FnOnce(&str) -> (&'static str, Value),
    ) -> String {
        let commit = self.commit(branch, file);
        tell(&self.node().url, "app", &commit, &event(&commit)).await;
        let delivery = outcome(self.node(), "app", &commit).await;
        started(&delivery).remove("build").unwrap_or_else(|| panic!("{delivery:#}"))
    }

    pub async fn push(&self, branch: &str, file: &str) -> String {
        self.deliver(branch, file, |commit| push(&format!("refs/heads/{branch}"), "", commit)).await
    }

    pub async fn propose(&self, file: &str) -> String {
        self.deliver("topic", file, |commit| request(commit, 7, "open", false)).await
    }

    pub async fn change_repository(&self, mut settings: Value) {
        (settings["name"], settings["url"]) = (json!("app"), json!(self.repository.url()));
        let changed = self.node().post("/v1/repositories", settings).await;
        assert_eq!(changed.status, 200, "{changed:?}");
    }

    /// Gives the repository the Secret `deploy`, which only the main branch gets.
    async fn add_limited_secret(&self) {
        let value =
            json!({"repository": "app", "name": "deploy", "key": "token", "value": "s3cret"});
        let limits = json!({"repository": "app", "limits": {"branches": ["main"]}});
        for (path, body) in [("/v1/secrets", value), ("/v1/secrets/deploy/limits", limits)] {
            let response = self.node().post(path, body).await;
            assert_eq!(response.status, 200, "{response:?}");
        }
    }

    pub fn commit_owners(&self, text: &str) {
        self.repository.commit(&[("OWNERS", text)]);
    }

    pub fn has_failed_status(&self) -> bool {
        self.forge.heard.lock().unwrap().iter().any(|(_, _, body)| body["state"] == "failed")
    }

    /// Returns whether a commit status links to the run in the response to a rerun.
    pub fn has_status_for(&self, rerun: &Value) -> bool {
        let id = text(&rerun["run"]["id"]);
        let heard = self.forge.heard.lock().unwrap();
        heard
            .iter()
            .filter_map(|(_, _, body)| body["target_url"].as_str())
            .any(|url| url.ends_with(&id))
    }

    pub async fn submit(&self, manifest: &str) -> Value {
        self.node().post("/v1/runs", json!({"manifest": manifest})).await.json()
    }

    pub async fn get(&self, run: &str) -> Value {
        self.node().get(&format!("/v1/runs/{run}")).await.json()
    }

    pub async fn stop(mut self) {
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

    let expected = [
        "Pipelines as Code CI / all checks",
        "Pipelines as Code CI / build",
        "Pipelines as Code CI / build (pull request 7)",
    ];
    let names = wait_until("three statuses", async || {
        let names = team.forge.statuses(&commit).into_iter().map(|(name, _)| name);
        Some(names.collect::<std::collections::BTreeSet<_>>()).filter(|names| names.len() > 2)
    })
    .await;
    assert_eq!(Vec::from_iter(names), expected);
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_of_the_main_branch_is_also_protected_if_it_has_no_run() {
    let team = Team::start().await;
    let file = build("", "").replace("[push, pull_request]", "[pull_request]");
    let unmatched = team.commit("main", &file);
    tell(&team.node().url, "app", "push", &push("refs/heads/main", "", &unmatched)).await;
    assert!(started(&outcome(team.node(), "app", "push").await).is_empty());
    let unreported_head = team.commit("main", &file);
    for (number, commit) in [(7, &unmatched), (8, &unreported_head)] {
        let id = format!("fork-{number}");
        tell(&team.node().url, "app", &id, &request(commit, number, "open", true)).await;
        wait_until("the end of the delivery", async || {
            (outcome(team.node(), "app", &id).await["state"] == "done").then_some(())
        })
        .await;
        assert_eq!(team.forge.statuses(commit), []);
    }
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gitlab_gets_an_error_once_for_each_branch_of_a_commit() {
    let team = Team::start().await;
    let commit = team.commit("main", "invalid: [\n");
    // The main branch adds the summary, and the other two statuses then get names of their own.
    for (branch, expected) in [("first", 1), ("second", 2), ("main", 6)] {
        team.repository.git(&["update-ref", &format!("refs/heads/{branch}"), &commit]);
        let event = push(&format!("refs/heads/{branch}"), "", &commit);
        tell(&team.node().url, "app", branch, &event).await;
        wait_until("the end of the delivery", async || {
            (outcome(team.node(), "app", branch).await["state"] == "done").then_some(())
        })
        .await;
        let is_sent = async || (team.forge.statuses(&commit).len() == expected).then_some(());
        wait_until(&format!("{expected} statuses"), is_sent).await;
    }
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

    wait_until("the commit status", async || team.has_status_for(&unchanged).then_some(())).await;
    assert!(!team.has_status_for(&changed), "{:?}", team.forge.statuses(&commit));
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
    let git = team.node().git();
    let has_credentials = || {
        let run = pushed.parse().unwrap();
        tokio::task::block_in_place(|| git.has_repository_credentials(run).unwrap())
    };
    assert!(has_credentials());
    team.start_agent().await;
    team.node().wait_for_run_status(&pushed, "succeeded").await;
    assert!(!has_credentials());
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rerun_in_the_former_namespace_of_a_repository_sets_no_commit_status() {
    let mut team = Team::start().await;
    team.start_agent().await;
    let former = team.push("main", &build("", "")).await;
    team.change_repository(json!({"namespace": "other"})).await;
    let current = team.push("main", &build("", "")).await;
    let mut reruns = Vec::new();
    for (run, namespace) in [(former, "default"), (current, "other")] {
        let ended = team.node().wait_for_run_status(&run, "succeeded").await;
        assert_eq!(ended["namespace"], namespace);
        reruns.push(team.node().post(&format!("/v1/runs/{run}/rerun"), json!({})).await.json());
    }

    wait_until("the commit status", async || team.has_status_for(&reruns[1]).then_some(())).await;
    assert!(!team.has_status_for(&reruns[0]));
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_params_of_a_comment_get_neither_the_id_tokens_nor_the_caches_of_the_main_branch() {
    let team = Team::start().await;
    team.change_repository(json!({"params": [{"name": "level", "value": "1"}]})).await;
    let mut agent = TestAgent::dial(&team.node().url, hello("a1", "x")).await.unwrap();
    let mut inspect_next_task = async || {
        let start = next_start(&mut agent).await;
        let attempt = start.attempt.unwrap();
        agent.succeed(&attempt).await;
        let mut identity = AttemptIdentity { run_id: attempt.run_id, ..Default::default() };
        team.node().handle().add_run_origin(&mut identity).await.unwrap();
        (identity.subject(), start.directory_caches[0].key.clone())
    };
    let pushed = team.push("main", &build("", "tenon.dev/cache-paths: /cache")).await;
    let of_main = inspect_next_task().await;
    let commit = team.get(&pushed).await["commit"].clone();
    let comment = async |id: &str, note: &str| {
        let body = json!({
            "user": {"username": "ann", "id": 5}, "commit": {"id": commit},
            "project": {"web_url": "https://git.test/team/app", "default_branch": "main"},
            "object_attributes": {"note": note},
        });
        tell(&team.node().url, "app", id, &("Note Hook", body)).await;
    };

    comment("plain", "/test build").await;
    assert_eq!(inspect_next_task().await, of_main);
    comment("with-params", "/test build level=2").await;
    let (subject, cache) = inspect_next_task().await;
    assert_eq!(subject, "ns:default:manual");
    assert_ne!(cache, of_main.1);

    comment("again", "/test build").await;
    let has_status = async |delivery: &str| {
        let run = started(&outcome(team.node(), "app", delivery).await).remove("build");
        team.has_status_for(&json!({"run": {"id": run.unwrap()}}))
    };
    wait_until("the commit status", async || has_status("again").await.then_some(())).await;
    assert!(!has_status("with-params").await);
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cached_directory_of_a_task_with_a_limited_secret_is_not_available_as_a_snapshot() {
    let team = Team::start().await;
    team.add_limited_secret().await;
    let mut agent = TestAgent::dial(&team.node().url, hello("a1", "x")).await.unwrap();
    let file = build_with_secret(&json!({"tenon.dev/cache-paths": "/cache"}), &json!([]));
    let snapshot = SnapshotId(ChunkId::of(b"private packages"));
    team.push("main", &file).await;
    let start = next_start(&mut agent).await;
    let attempt = start.attempt.unwrap();
    agent.succeed(&attempt).await;
    agent.save_directory(&attempt, &start.directory_caches[0].key, snapshot).await;

    let run = team.push("main", &file).await;
    let mut start = next_start(&mut agent).await;
    let (attempt, request) = (start.attempt.unwrap(), start.directory_caches.remove(0));
    assert_eq!(request.snapshot, snapshot.to_string());
    let used =
        DirectoryCacheUse { path: request.path, snapshot: request.snapshot, ..Default::default() };
    let step = StepEnded { step: "say".into(), started_at_ms: Some(1_000), ..Default::default() };
    let outcome = Some(ended::Outcome::Ran(Ran {}));
    let end = Ended { outcome, directory_caches: vec![used], ..Default::default() };
    agent.begin(&attempt).await;
    agent.report(&attempt, What::StepEnded(step)).await;
    agent.report(&attempt, What::Ended(end)).await;
    team.node().wait_for_run_status(&run, "succeeded").await;

    let events = team.node().get(&format!("/v1/events?run={run}")).await;
    let events = events.text();
    assert!(events.contains(r#""hit""#) && !events.contains(&snapshot.to_string()), "{events}");
    let handle = team.node().handle();
    let deadline = Instant::now() + TEST_TIMEOUT;
    assert!(!handle.is_snapshot_of(snapshot, |owner| owner == "default", deadline).await.unwrap());
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_result_of_a_task_with_a_limited_secret_is_not_cached_for_other_branches() {
    let team = Team::start().await;
    team.add_limited_secret().await;
    let mut agent = TestAgent::dial(&team.node().url, hello("a1", "x")).await.unwrap();
    let cached = json!({"tenon.dev/cache": "true", "tenon.dev/cache-ignore": "deploy"});
    let refresh = json!({"annotations": {"tenon.dev/cache-mode": "refresh"}});
    let settings = json!([{"pipelineTaskName": "t", "metadata": refresh}]);
    team.push("main", &build_with_secret(&cached, &settings)).await;

    let start = next_start(&mut agent).await;
    assert_eq!((start.secrets_json.len(), start.remembering), (1, None));
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rerun_cannot_fill_the_caches_that_the_main_branch_has_disabled() {
    let mut team = Team::start().await;
    team.start_agent().await;
    let off = "annotations: {tenon.dev/cache-mode: 'off'}";
    let in_task = build("", "").replace("{steps:", &format!("{{metadata: {{{off}}}, steps:"));
    let in_run = build("", "tenon.dev/cache-mode: 'off'");
    for (file, is_refused) in [(build("", ""), false), (in_run, true), (in_task, true)] {
        let run = team.push("main", &file).await;
        team.node().wait_for_run_status(&run, "succeeded").await;
        let path = format!("/v1/runs/{run}/rerun");
        let rerun = team.node().post(&path, json!({"cache": "refresh"})).await.json();
        assert_eq!(rerun["code"] == "invalid/cache", is_refused, "{rerun}");
        assert_eq!(rerun["run"].is_null(), is_refused, "{rerun}");
    }
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nested_run_uses_no_cache_if_its_parent_disables_them() {
    let team = Team::start().await;
    team.node().handle().run_builtin_tasks(AllowedHosts::Only(Vec::new()));
    let mut agent = TestAgent::dial(&team.node().url, hello("a1", "x")).await.unwrap();
    let metadata = json!({"annotations": {"tenon.dev/cache": "true"}});
    let task = json!({"metadata": metadata, "steps": [{"name": "say", "image": "a"}]});
    let spec = |task: Value| json!({"pipelineSpec": {"tasks": [{"name": "t", "taskSpec": task}]}});
    let outer = spec(json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec(task)}));
    for (annotation, is_cached) in [("tenon.dev/cache-mode: 'off'", false), ("", true)] {
        team.push("main", &build("", annotation).replace(SPEC, &format!("spec: {outer}"))).await;
        assert_eq!(next_start(&mut agent).await.remembering.is_some(), is_cached);
    }
    team.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_claim_cannot_replace_the_template_that_a_nested_run_receives() {
    let mut team = Team::start().await;
    team.node().handle().run_builtin_tasks(AllowedHosts::Only(Vec::new()));
    team.start_agent().await;
    let workspaces = json!([{"name": "w"}]);
    let pipeline = |task: Value| {
        let task = json!({"name": "t", "workspaces": workspaces, "taskSpec": task});
        json!({"pipelineSpec": {"workspaces": workspaces, "tasks": [task]}})
    };
    let nest = |spec| pipeline(json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec}));
    let task = json!({"workspaces": workspaces, "steps": [{"name": "say", "image": "a"}]});
    let mut spec = nest(nest(pipeline(task)));
    spec["workspaces"] = json!([{"name": "w", "volumeClaimTemplate": {"spec": {}}}]);
    let main = team.push("main", &build("", "").replace(SPEC, &format!("spec: {spec}"))).await;

    let node = team.node();
    let rerun = async |run: &str, status: &str| {
        node.wait_for_run_status(run, "succeeded").await;
        let rerun = node.post(&format!("/v1/runs/{run}/rerun"), json!({})).await.json();
        node.wait_for_run_status(&text(&rerun["run"]["id"]), status).await;
    };
    // A rerun has its own claim names.
    rerun(&main, "succeeded").await;
    let innermost = node.get("/v1/runs").await.json()["runs"][0].clone();
    let (namespace, name) = (text(&innermost["namespace"]), text(&innermost["name"]));
    let path = format!("/apis/tekton.dev/v1/namespaces/{namespace}/pipelineruns/{name}");
    let object = node.get(&path).await.json();
    assert_eq!(object["metadata"]["labels"]["tenon.dev/run-depth"], "2", "{object}");
    let claim = text(&object["spec"]["workspaces"][0]["persistentVolumeClaim"]["claimName"]);

    let path = format!("/v1/claims/{namespace}/{claim}");
    let unused = node.post(&path, json!({})).await;
    assert_eq!(unused.status, 200);
    // Without its parent, the nested run has no files.
    rerun(&text(&innermost["id"]), "failed").await;
    assert_eq!(node.post(&path, json!({})).await.json(), unused.json());
    team.stop().await;
}
