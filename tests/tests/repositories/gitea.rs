//! Goes from a private repository on the real Gitea to its commit statuses, as a company would. All
//! rights come from teams: `ann` and `bob` may push, and `eve` may only read.
//!
//! `tenon init` writes the project's pipeline. The agent runs steps on the host, because containers
//! cannot reach Gitea's loopback address.

mod auto_merge;
mod merge_on_green;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

use super::git;
use super::gitea_server::Gitea;
use crate::resolvers::server::{Server, reply};

/// The name of the status of the project's pipeline.
const CI: &str = "Pipelines as Code CI / ci";
/// The name of the status that says whether a pull request is approved.
const APPROVAL: &str = "Pipelines as Code CI";
const DOCS: &str = "Pipelines as Code CI / docs";
const RELEASE: &str = "Pipelines as Code CI / release";
const DEPLOY: &str = "Pipelines as Code CI / deploy";

/// The workflow with which the project was tested before, and which `tenon init` imports.
const WORKFLOW: &str = "\
on:
  push: {branches: [main]}
  pull_request:
jobs:
  test:
    runs-on: ubuntu-latest
    container: busybox
    steps:
    - uses: actions/checkout@v4
    - run: sh test.sh
";
const PROGRAM: &str = "echo \"Hello, $1\"\n";
const TEST: &str = "test \"$(sh greet.sh Ann)\" = 'Hello, Ann' && echo 'the greeting is correct'\n";

/// A release that only succeeds if it gets the Secret `deploy` after its approval, and not before.
const DEPLOY_RUN: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: deploy
  annotations:
    pipelinesascode.tekton.dev/on-event: push
    pipelinesascode.tekton.dev/on-target-branch: "[refs/tags/*, shortcut]"
spec:
  pipelineSpec:
    tasks:
    - name: build
      taskSpec:
        steps:
        - image: busybox
          env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: deploy, key: token, optional: true}}}]
          script: test -z "$TOKEN"
    - name: go-live
      runAfter: [build]
      taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
    - name: deploy
      runAfter: [go-live]
      taskSpec:
        steps:
        - image: busybox
          env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: deploy, key: token}}}]
          script: test -n "$TOKEN"
"#;

/// Returns a PipelineRun that does nothing. `@` stands for the prefix of its annotations.
fn empty_run(name: &str, annotations: &str) -> String {
    let annotations = annotations.replace('@', "pipelinesascode.tekton.dev/");
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\n\
         metadata: {{name: {name}, annotations: {{{annotations}}}}}\n\
         spec: {{pipelineSpec: {{tasks: [{{name: t, taskSpec: {{steps: [{{image: busybox, script: 'true'}}]}}}}]}}}}\n"
    )
}

struct Company {
    gitea: Gitea,
    fleet: Fleet,
    /// The clone in which all users commit.
    work: PathBuf,
}

impl Company {
    fn start(coordinators: usize) -> Company {
        let gitea = Gitea::start(&["olga", "ann", "bob", "eve"]);
        gitea.call("olga", "POST /orgs", &json!({"username": "acme"}));
        let repository = json!({"name": "app", "private": true, "default_branch": "main"});
        gitea.call("olga", "POST /orgs/acme/repos", &repository);
        for (access, members) in [("write", &["ann", "bob"][..]), ("read", &["eve"])] {
            let units = json!({"repo.code": access, "repo.pulls": "write", "repo.issues": "read"});
            let team = json!({"name": access, "units_map": units});
            let id = &gitea.call("olga", "POST /orgs/acme/teams", &team)["id"];
            gitea.call("olga", &format!("PUT /teams/{id}/repos/acme/app"), &Value::Null);
            for member in members {
                gitea.call("olga", &format!("PUT /teams/{id}/members/{member}"), &Value::Null);
            }
        }
        let fleet = Fleet::start(coordinators);
        let work = fleet.tenon.dir().join("app");
        git(fleet.tenon.dir(), &["init", "--quiet", "--initial-branch=main", "app"]);
        Company { gitea, fleet, work }
    }

    fn write(&self, path: &str, text: &str) {
        self.fleet.tenon.file(&format!("app/{path}"), text);
    }

    /// Commits all changes, pushes the commit to a branch of a repository, and returns its ID.
    fn push(&self, user: &str, repository: &str, branch: &str) -> String {
        git(&self.work, &["add", "--all"]);
        git(&self.work, &["commit", "--quiet", "--allow-empty", "--message", branch]);
        let url = self.gitea.push_url(user, repository);
        git(&self.work, &["push", "--quiet", &url, &format!("HEAD:refs/heads/{branch}")]);
        git(&self.work, &["rev-parse", "HEAD"])
    }

    fn open_pull_request(&self, user: &str, head: &str) -> Value {
        self.open_pull_request_to(user, head, "main")
    }

    /// Opens a pull request, and returns its number. Gitea registers a pushed branch with a delay.
    fn open_pull_request_to(&self, user: &str, head: &str, target: &str) -> Value {
        let request = json!({"head": head, "base": target, "title": head});
        let mut number = Value::Null;
        wait_until(&format!("a pull request for {head}"), || {
            let (status, mut opened) =
                self.gitea.try_call(user, "POST /repos/acme/app/pulls", &request);
            assert!([201, 404].contains(&status), "{status} {opened}");
            number = opened["number"].take();
            status == 201
        });
        number
    }

    fn comment(&self, user: &str, number: &Value, text: &str) {
        let request = format!("POST /repos/acme/app/issues/{number}/comments");
        self.gitea.call(user, &request, &json!({"body": text}));
    }

    fn combined_status(&self, commit: &str) -> Value {
        let request = format!("GET /repos/acme/app/commits/{commit}/status");
        self.gitea.call("olga", &request, &Value::Null)
    }

    /// Returns the current status with this name, or null.
    fn status(&self, commit: &str, name: &str) -> Value {
        let combined = self.combined_status(commit);
        let mut all = combined["statuses"].as_array().into_iter().flatten();
        all.find(|status| status["context"] == name).cloned().unwrap_or_default()
    }

    /// Waits until a status has a state, and returns its description.
    fn wait_for(&self, commit: &str, name: &str, state: &str) -> String {
        let mut status = Value::Null;
        wait_until(&format!("{name} to be {state}"), || {
            status = self.status(commit, name);
            status["status"] == state
        });
        status["description"].as_str().unwrap().to_owned()
    }

    fn deliveries(&self) -> String {
        self.fleet.ask(&["repos", "deliveries", "app"]).stdout
    }

    /// Runs `tenon repos add` with a new token of the organisation's owner.
    fn add_repository(&self, scopes: &[&str], options: &[&str]) -> CommandOutput {
        self.fleet.tenon.file("token", &self.gitea.create_token("olga", scopes));
        let url = format!("{}/acme/app.git", self.gitea.url);
        self.fleet.ask(&[&["repos", "add", &url, "--token-file", "token"], options].concat())
    }

    fn webhooks(&self) -> Vec<Value> {
        let all = self.gitea.call("olga", "GET /repos/acme/app/hooks", &Value::Null);
        all.as_array().unwrap().clone()
    }
}

impl Drop for Company {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the deliveries:\n{}", self.deliveries());
        }
    }
}

#[test]
fn a_company_goes_from_a_private_repository_to_green_commits() {
    let company = Company::start(1);
    a_member_creates_the_pipeline_with_init(&company);
    a_wrong_url_or_token_adds_nothing(&company);
    one_command_makes_the_main_branch_green(&company);
    a_second_command_keeps_one_webhook(&company);
    a_push_and_a_tag_become_green(&company);
    a_member_repeats_a_red_run_and_merges(&company);
    a_fork_needs_the_approval_of_a_member(&company);
    only_an_approved_tag_gets_the_protected_secret(&company);
    missing_scopes_of_a_token_are_reported(&company);
    a_missing_token_for_forks_is_reported(&company);
}

fn a_member_creates_the_pipeline_with_init(company: &Company) {
    company.write("greet.sh", PROGRAM);
    company.write("test.sh", TEST);
    company.write(".github/workflows/ci.yml", WORKFLOW);
    company.push("ann", "acme/app", "main");

    let laptop = Tenon::docker();
    let tenon = |command: &str| {
        finish(laptop.command(&[command]).current_dir(&company.work).spawn().unwrap()).expect(0)
    };
    tenon("init");
    let output = tenon("run").stdout;
    assert!(output.contains("the greeting is correct"), "{output}");
    // Gitea's own Actions would give each commit a status that stays pending.
    std::fs::remove_dir_all(company.work.join(".github")).unwrap();
}

fn a_wrong_url_or_token_adds_nothing(company: &Company) {
    let token = company.gitea.create_token("ann", &["write:repository"]);
    for (name, token, reason) in
        [("apq", &*token, "check the URL"), ("app", "mistyped", "does not accept the token")]
    {
        company.fleet.tenon.file("token", token);
        let url = format!("{}/acme/{name}.git", company.gitea.url);
        let add = ["repos", "add", &url, "--token-file", "token", "--webhook"];
        let error = company.fleet.ask(&add).expect(3).stderr;
        assert!(error.contains("was not added") && error.contains(reason), "{error}");
    }
    // The token of a reader can write too, if it has the scope: it can push to `refs/for/main`.
    for user in ["ann", "eve"] {
        let token = company.gitea.create_token(user, &["write:repository", "read:user"]);
        company.fleet.tenon.file("fork-token", &token);
        let url = format!("{}/acme/app.git", company.gitea.url);
        let error =
            company.fleet.ask(&["repos", "add", &url, "--fork-token-file", "fork-token"]).stderr;
        assert!(error.contains("invalid/fork-token"), "{user}: {error}");
    }
    assert_eq!(company.fleet.json(&["repos", "list"]), json!([]));
}

fn one_command_makes_the_main_branch_green(company: &Company) {
    let docs = "@on-event: pull_request, @on-target-branch: main, @on-path-change: 'docs/**'";
    company.write(".tekton/docs.yaml", &empty_run("docs", docs));
    company.write("docs/i.md", "text");
    let release = "@on-event: push, @on-target-branch: 'refs/tags/*'";
    company.write(".tekton/release.yaml", &empty_run("release", release));
    let commit = company.push("ann", "acme/app", "main");

    let reading_token = company.gitea.create_token("eve", &["read:repository"]);
    company.fleet.tenon.file("fork-token", &reading_token);
    let options = ["--webhook", "--start", "--fork-token-file", "fork-token"];
    let scopes = ["write:repository", "write:issue", "read:organization"];
    let added = company.add_repository(&scopes, &options);
    let report = added.expect(0).stderr;
    assert!(report.contains("gitea accepts the token"), "{report}");
    assert!(report.contains("the token for forks cannot push"), "{report}");
    assert!(!report.contains("failed") && !report.contains("Create a webhook"), "{report}");
    company.wait_for(&commit, CI, "success");
}

fn a_second_command_keeps_one_webhook(company: &Company) {
    let config = json!({"url": format!("{}/chat", company.gitea.url), "content_type": "json"});
    let foreign = json!({"type": "gitea", "active": false, "config": config});
    let foreign = company.gitea.call("olga", "POST /repos/acme/app/hooks", &foreign);
    let url = format!("{}/acme/app.git", company.gitea.url);
    let own_id_after = |options: &[&str]| {
        company.fleet.ask(&[&["repos", "add", &url, "--webhook"], options].concat()).expect(0);
        let (others, own): (Vec<Value>, Vec<Value>) =
            company.webhooks().into_iter().partition(|webhook| webhook["id"] == foreign["id"]);
        assert_eq!((&others[..], own.len()), (std::slice::from_ref(&foreign), 1));
        own[0]["id"].clone()
    };
    // Gitea cannot change the secret of a webhook, so only a new secret replaces the webhook.
    company.fleet.tenon.file("secret", "another-secret");
    let replaced = own_id_after(&["--secret-file", "secret"]);
    // From here on, only the webhook can start runs.
    assert_eq!(own_id_after(&["--poll", "0"]), replaced);
}

fn a_push_and_a_tag_become_green(company: &Company) {
    let commit = company.push("ann", "acme/app", "main");
    company.wait_for(&commit, CI, "success");
    // The summary status follows the status of the run.
    wait_until("the commit to be green", || company.combined_status(&commit)["state"] == "success");
    let log = company.fleet.ask(&["logs", "latest"]).expect(0).stdout;
    assert!(log.contains("the greeting is correct"), "{log}");
    let url = company.gitea.push_url("ann", "acme/app");
    git(&company.work, &["push", "--quiet", &url, "HEAD:refs/tags/v1"]);
    company.wait_for(&commit, RELEASE, "success");
    let tested = company.fleet.ask(&["repos", "test", "app"]).expect(0).stdout;
    assert!(tested.contains("has delivered events"), "{tested}");
    // Only the loopback address of this Gitea causes a warning.
    assert!(tested.contains("clone     unknown"), "{tested}");
    assert_eq!(tested.matches(" unknown  ").count(), 1, "{tested}");
}

fn a_member_repeats_a_red_run_and_merges(company: &Company) {
    let rule = json!({"rule_name": "main", "enable_status_check": true, "status_check_contexts": [CI, DOCS]});
    company.gitea.call("olga", "POST /repos/acme/app/branch_protections", &rule);
    // The test needs a service that fails once.
    let is_up = AtomicBool::new(false);
    let service = Server::start(move |_| {
        reply(if is_up.swap(true, Ordering::SeqCst) { 200 } else { 503 }, "")
    });
    let script = format!("curl --fail --silent --noproxy '*' {}\n", service.url);
    company.write("test.sh", &script);
    let commit = company.push("ann", "acme/app", "flaky");
    let number = company.open_pull_request("ann", "flaky");
    company.wait_for(&commit, CI, "failure");
    assert!(company.wait_for(&commit, DOCS, "skipped").starts_with("Skipped"));

    company.comment("bob", &number, "/test cj");
    let request = format!("GET /repos/acme/app/issues/{number}/comments");
    let mut reply = Value::Null;
    wait_until("the reply to the typo", || {
        reply = company.gitea.call("bob", &request, &Value::Null)[1]["body"].clone();
        reply.is_string()
    });
    let expected = "no PipelineRun cj; choose one of ci, docs, release";
    assert!(reply.as_str().unwrap().ends_with(expected), "{reply}");
    company.comment("bob", &number, "/retest");
    company.wait_for(&commit, CI, "success");
    let merge = format!("POST /repos/acme/app/pulls/{number}/merge");
    wait_until("the merge", || {
        company.gitea.try_call("bob", &merge, &json!({"Do": "merge"})).0 == 200
    });
}

fn a_fork_needs_the_approval_of_a_member(company: &Company) {
    company.gitea.call("eve", "POST /repos/acme/app/forks", &json!({}));
    company.write("test.sh", TEST);
    company.write("idea.txt", "first");
    let commit = company.push("eve", "eve/app", "idea");
    let number = company.open_pull_request("eve", "eve:idea");
    company.wait_for(&commit, APPROVAL, "pending");
    company.comment("eve", &number, "/ok-to-test");
    wait_until("the refusal", || {
        company.deliveries().contains(&format!("request {number}: eve has no write permission"))
    });
    assert_eq!(company.status(&commit, CI), Value::Null);
    company.comment("bob", &number, "/ok-to-test");
    assert!(company.wait_for(&commit, APPROVAL, "success").starts_with("approved by bob"));
    company.wait_for(&commit, CI, "success");

    // A member who opens a pull request does not thereby approve the code of the fork.
    company.write("idea.txt", "second");
    let commit = company.push("eve", "eve/app", "other-idea");
    let access = json!({"permission": "read"});
    company.gitea.call("eve", "PUT /repos/eve/app/collaborators/ann", &access);
    company.open_pull_request("ann", "eve:other-idea");
    assert!(company.wait_for(&commit, APPROVAL, "pending").starts_with("Pending approval"));
    assert_eq!(company.status(&commit, CI), Value::Null);
}

fn only_an_approved_tag_gets_the_protected_secret(company: &Company) {
    company.fleet.tenon.file("value", "production-token");
    let secret = ["secrets", "set", "deploy:token", "--repository", "app", "--from-file", "value"];
    let limits = ["--tag", "v*", "--approver", "role:operator"];
    company.fleet.ask(&[&secret[..], &limits].concat()).expect(0);
    let find_run = |git_ref: &str, commit: &str| {
        let mut item = Value::Null;
        wait_until(&format!("the approval for {git_ref}"), || {
            let waiting = company.fleet.json(&["waiting"]);
            let mut items = waiting.as_array().unwrap().iter();
            item = items.find(|item| item["gitRef"] == git_ref).cloned().unwrap_or_default();
            !item.is_null()
        });
        let facts = [&item["repository"], &item["commit"], &item["startedBy"]];
        assert_eq!(facts, ["app", commit, "ann"]);
        item["runId"].as_str().unwrap().to_owned()
    };
    let approve = |git_ref: &str, commit: &str| {
        company.fleet.ask(&["runs", "approve", &find_run(git_ref, commit)]).expect(0);
    };

    company.write(".tekton/deploy.yaml", DEPLOY_RUN);
    let commit = company.push("ann", "acme/app", "shortcut");
    approve("shortcut", &commit);
    company.wait_for(&commit, DEPLOY, "failure");

    let url = company.gitea.push_url("ann", "acme/app");
    git(&company.work, &["push", "--quiet", &url, "HEAD:refs/tags/v2"]);
    approve("refs/tags/v2", &commit);
    company.wait_for(&commit, &format!("{DEPLOY} (tag v2)"), "success");

    git(&company.work, &["push", "--quiet", &url, "HEAD:refs/tags/v3"]);
    let run = find_run("refs/tags/v3", &commit);
    git(&company.work, &["push", "--quiet", &url, ":refs/tags/v3"]);
    let refusal = company.fleet.ask(&["runs", "approve", &run]).stderr;
    assert!(refusal.contains("the tag was deleted"), "{refusal}");
    company.fleet.ask(&["runs", "approve", &run, "--accept-moved-tag"]).expect(0);
    let refusal = company.fleet.ask(&["runs", "rerun", &run, "--from-failed"]).stderr;
    assert!(refusal.contains("asks for a new approval"), "{refusal}");
}

fn missing_scopes_of_a_token_are_reported(company: &Company) {
    let report = company.add_repository(&["read:repository"], &["--webhook"]).expect(0).stderr;
    for problem in ["cannot set commit statuses", "read:organization", "cannot set up the webhook"]
    {
        assert!(report.contains(problem), "{report}");
    }
}

fn a_missing_token_for_forks_is_reported(company: &Company) {
    company.fleet.ask(&["repos", "remove", "app"]).expect(0);
    let report = company.add_repository(&["write:repository"], &[]).expect(0).stderr;
    assert!(report.contains("private repository has forks"), "{report}");
    assert!(report.contains("--fork-token-file"), "{report}");
}
