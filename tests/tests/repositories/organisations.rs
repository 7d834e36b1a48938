//! Connects whole organisations: one on the real Gitea, and those of mocks of GitHub and GitLab.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, wait_until};

use super::git;
use super::gitea_server::Gitea;
use super::world::{World, names};
use crate::resolvers::server::{ReceivedRequest, Server, reply};

const RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
spec: {pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{image: busybox, script: 'true'}]}}]}}
";

/// A run with a checkout and a shared Task, which selects the Git Secret with a param.
const SHARING_RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
    tenon.dev/checkout: code
spec:
  workspaces: [{name: code, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    workspaces: [{name: code}]
    tasks:
    - name: test
      params: [{name: end, value: auth}, {name: expected, value: ''}]
      workspaces: [{name: code}]
      taskRef:
        resolver: git
        params:
        - {name: url, value: 'GITEA/acme/lib.git'}
        - {name: revision, value: main}
        - {name: pathInRepo, value: task.yaml}
";
const SHARED_TASK: &str = r#"apiVersion: tekton.dev/v1
kind: Task
metadata: {name: test}
spec:
  params: [{name: end}, {name: expected}]
  workspaces: [{name: code}]
  steps:
  - image: busybox
    env:
    - name: TOKEN
      valueFrom: {secretKeyRef: {name: pac-git-$(params.end), key: git-provider-token}}
    script: test "$TOKEN" = "$(params.expected)" && test -f $(workspaces.code.path)/lib/task.yaml
"#;

/// Runs a command whose arguments contain no spaces.
fn tenon(fleet: &Fleet, command: &str) -> CommandOutput {
    fleet.ask(&command.split(' ').collect::<Vec<_>>())
}

fn show(fleet: &Fleet) -> Value {
    fleet.json(&["orgs", "show", "acme"])
}

struct Company {
    gitea: Gitea,
    fleet: Fleet,
}

impl Company {
    /// Creates a private repository with one file, and returns the commit.
    fn create(&self, name: &str, file: &str) -> String {
        let repository = json!({"name": name, "private": true, "default_branch": "main"});
        self.gitea.call("olga", "POST /orgs/acme/repos", &repository);
        self.fleet.tenon.file(&format!("work/{name}/{file}"), RUN);
        let work = self.fleet.tenon.dir().join("work").join(name);
        git(&work, &["init", "--quiet", "--initial-branch=main"]);
        self.push(name)
    }

    fn push(&self, name: &str) -> String {
        let work = self.fleet.tenon.dir().join("work").join(name);
        git(&work, &["add", "--all"]);
        git(&work, &["commit", "--quiet", "--allow-empty", "--message", name]);
        let url = self.gitea.push_url("olga", &format!("acme/{name}"));
        git(&work, &["push", "--quiet", &url, "main"]);
        git(&work, &["rev-parse", "HEAD"])
    }

    fn wait_for_success(&self, name: &str, commit: &str) {
        let status = self.wait_for_status(name, commit);
        assert_eq!(status["state"], "success", "{status}");
    }

    /// Waits for the final status of a commit.
    fn wait_for_status(&self, name: &str, commit: &str) -> Value {
        let request = format!("GET /repos/acme/{name}/commits/{commit}/status");
        let read = || self.gitea.call("olga", &request, &Value::Null);
        wait_until(&format!("the result of a commit of {name}"), || {
            matches!(read()["state"].as_str(), Some("success" | "failure" | "error"))
        });
        read()
    }

    /// Adds a repository as a submodule of the repository `new`.
    fn add_submodule(&self, name: &str) {
        let work = self.fleet.tenon.dir().join("work/new");
        git(&work, &["clone", "--quiet", &format!("../{name}")]);
        for (key, value) in [("path", name), ("url", &format!("../{name}.git"))] {
            git(
                &work,
                &["config", "--file=.gitmodules", &format!("submodule.{name}.{key}"), value],
            );
        }
    }

    fn tenon(&self, command: &str) -> CommandOutput {
        tenon(&self.fleet, &command.replace("GITEA", &self.gitea.url))
    }

    fn has_secret(&self) -> bool {
        self.tenon("secrets list --repository store").expect(0).stdout.contains("deploy")
    }
}

#[test]
fn a_company_connects_its_organisation_on_gitea_once() {
    let company = Company { gitea: Gitea::start(&["olga"]), fleet: Fleet::start(1) };
    company.gitea.call("olga", "POST /orgs", &json!({"username": "acme"}));
    one_command_adds_the_repositories_with_pipelines(&company);
    an_existing_repository_joins_with_its_secret(&company);
    the_first_push_of_a_new_repository_starts_a_run(&company);
    a_push_after_a_rename_updates_the_address(&company);
    a_mirror_or_fork_is_not_added(&company);
    annotations_only_read_shared_repositories(&company);
    only_the_checkout_can_use_the_token_of_the_connection(&company);
    an_operator_gives_runs_their_own_token(&company);
    one_command_replaces_the_token_and_the_address(&company);
    a_missed_webhook_is_noticed(&company);
    a_new_repository_does_not_inherit_the_secrets_of_a_deleted_one(&company);
    a_removed_repository_stays_removed(&company);
}

fn one_command_adds_the_repositories_with_pipelines(company: &Company) {
    for name in ["web-app", "shop", "api"] {
        company.create(name, ".tekton/ci.yaml");
    }
    company.create("notes", "README.md");
    let token = company.gitea.create_token("olga", &["write:repository", "write:organization"]);
    company.fleet.tenon.file("token", &token);
    company.fleet.tenon.file("wrong", "wrong");
    company.tenon("repos add GITEA/acme/shop --name store --token-file token").expect(0);
    company.tenon("secrets set deploy:key --repository store --from-file wrong").expect(0);
    company.tenon("repos add file:///none/api.git --poll 0").expect(0);

    let refused = company.tenon("orgs add GITEA/acme --token-file wrong").stderr;
    assert!(refused.contains("status 401"), "{refused}");
    let refused = company.tenon("orgs add GITEA/olga --token-file token").stderr;
    assert!(refused.contains("personal accounts are not supported"), "{refused}");
    assert_eq!(company.fleet.json(&["orgs", "list"]), json!([]));

    company.tenon("orgs add GITEA/acme --token-file token --select web-*=web --select *").expect(0);
    let connection = show(&company.fleet);
    assert_eq!(connection["repositories"], json!(["acme-api", "web-app"]), "{connection}");
    assert_eq!(connection["skipped"][0]["path"], "shop");
    let namespace = |name| company.fleet.json(&["repos", "show", name])["namespace"].clone();
    assert_eq!(["web-app", "acme-api", "api"].map(namespace), ["web", "acme", "default"]);
}

fn an_existing_repository_joins_with_its_secret(company: &Company) {
    company.tenon("orgs update acme --join").expect(0);
    let store = company.fleet.json(&["repos", "show", "store"]);
    assert_eq!([&store["connection"], &store["namespace"]], ["acme", "default"]);
    assert!(company.has_secret());
    let refused = company.tenon("repos add GITEA/acme/shop --name store --api GITEA/other").stderr;
    assert!(refused.contains("from the connection acme"), "{refused}");
}

fn the_first_push_of_a_new_repository_starts_a_run(company: &Company) {
    company.wait_for_success("new", &company.create("new", ".tekton/ci.yaml"));
}

fn a_push_after_a_rename_updates_the_address(company: &Company) {
    let work = company.fleet.tenon.dir().join("work");
    for (old, new) in [("web-app", "web-site"), ("web-site", "web-app")] {
        company.gitea.call("olga", &format!("PATCH /repos/acme/{old}"), &json!({"name": new}));
        std::fs::rename(work.join(old), work.join(new)).unwrap();
        company.wait_for_success(new, &company.push(new));
        let shown = company.fleet.json(&["repos", "show", "web-app"]);
        assert_eq!(shown["url"], format!("{}/acme/{new}.git", company.gitea.url));
    }
}

fn only_the_checkout_can_use_the_token_of_the_connection(company: &Company) {
    company.create("lib", "README.md");
    company.fleet.tenon.file("work/lib/task.yaml", SHARED_TASK);
    company.push("lib");
    company.tenon("orgs update acme --share lib").expect(0);
    let run = SHARING_RUN.replace("GITEA", &company.gitea.url);
    company.fleet.tenon.file("work/new/.tekton/ci.yaml", &run);
    company.add_submodule("lib");
    company.wait_for_success("new", &company.push("new"));

    company.add_submodule("notes");
    let (commit, mut link) = (company.push("new"), String::new());
    wait_until("the status of the run", || {
        let combined = company.wait_for_status("new", &commit);
        let statuses = combined["statuses"].as_array().unwrap().iter();
        let mut links = statuses.filter_map(|status| status["target_url"].as_str());
        link = links.find(|link| link.contains("/runs/")).unwrap_or_default().to_owned();
        !link.is_empty()
    });
    let log = company.tenon(&format!("logs {}", link.rsplit('/').next().unwrap())).stdout;
    assert!(log.contains("the submodule notes") && log.contains("--share"), "{link}: {log}");
}

fn an_operator_gives_runs_their_own_token(company: &Company) {
    let token = company.gitea.create_token("olga", &["read:repository"]);
    company.fleet.tenon.file("run-token", &token);
    let run = SHARING_RUN
        .replace("GITEA", &company.gitea.url)
        .replace(
            "checkout: code",
            r#"checkout: "{workspace: code, secret: '{{ git_auth_secret }}'}""#,
        )
        .replace("value: ''}", &format!("value: '{token}'}}"))
        .replace(
            "  pipelineSpec:",
            "  params: [{name: git, value: '{{ git_auth_secret }}'}]\n  pipelineSpec:",
        );
    company.fleet.tenon.file("work/new/.tekton/ci.yaml", &run);
    assert_ne!(company.wait_for_status("new", &company.push("new"))["state"], "success");
    let refused = company.tenon("repos start new").stderr;
    assert!(refused.contains("--run-token-file"), "{refused}");

    company.tenon("orgs update acme --run-token-file run-token").expect(0);
    assert_eq!(show(&company.fleet)["hasRunToken"], true);
    company.wait_for_success("new", &company.push("new"));
}

fn a_mirror_or_fork_is_not_added(company: &Company) {
    let Company { gitea, fleet } = company;
    gitea.call("olga", "POST /user/repos", &json!({"name": "tool", "default_branch": "main"}));
    let work = fleet.tenon.dir().join("work/new");
    git(&work, &["push", "--quiet", &gitea.push_url("olga", "olga/tool"), "main"]);
    let source = format!("{}/olga/tool.git", gitea.url);
    let mirror =
        json!({"clone_addr": source, "repo_name": "copy", "repo_owner": "acme", "mirror": true});
    gitea.call("olga", "POST /repos/migrate", &mirror);
    gitea.call("olga", "POST /repos/olga/tool/forks", &json!({"organization": "acme"}));
    git(&work, &["push", "--quiet", &gitea.push_url("olga", "acme/tool"), "main:other"]);
    // Gitea sends this webhook after that of the fork.
    company.wait_for_success("new", &company.push("new"));
    company.tenon("orgs update acme").expect(0);
    let skipped = show(fleet)["skipped"].to_string();
    assert!(skipped.contains("is a mirror") && skipped.contains("is a fork"), "{skipped}");
    gitea.call("olga", "DELETE /repos/acme/tool", &Value::Null);
}

fn annotations_only_read_shared_repositories(company: &Company) {
    let task = "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: t}, \
        spec: {steps: [{image: busybox, script: 'true'}]}}";
    company.fleet.tenon.file("work/notes/task.yaml", task);
    company.push("notes");
    let url = format!("{}/acme/notes/src/branch/main/task.yaml", company.gitea.url);
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": {"name": "peek", "annotations": {"pipelinesascode.tekton.dev/task": url}},
        "spec": {"pipelineSpec": {"tasks": [{"name": "t", "taskRef": {"name": "t"}}]}}});
    company.fleet.tenon.file("work/web-app/.tekton/peek.yaml", &run.to_string());
    company.push("web-app");
    let refused = company.tenon("repos start web-app peek").stderr;
    assert!(refused.contains("invalid/repository-files"), "{refused}");
    company.tenon("orgs update acme --share notes").expect(0);
    company.tenon("repos start web-app peek").expect(0);
    company.tenon("orgs update acme --unshare notes").expect(0);
}

fn one_command_replaces_the_token_and_the_address(company: &Company) {
    let token = company.gitea.create_token("olga", &["write:organization", "write:repository"]);
    company.fleet.tenon.file("token", &token);
    company.gitea.call("olga", "DELETE /users/olga/tokens/1", &Value::Null);
    let url = company.gitea.url.replace("127.0.0.1", "localhost");
    let update = format!("orgs update acme --url {url}/acme");
    assert!(company.tenon(&update).stderr.contains("cannot be used for another address"));
    let update = format!("{update} --token-file token --token-expires 2020-01-01");
    company.tenon(&update).expect(0);
    assert_eq!(show(&company.fleet)["hasRunToken"], false);
    let store = company.fleet.json(&["repos", "show", "store"]);
    assert_eq!(store["url"], format!("{url}/acme/shop.git"));
    company.wait_for_success("shop", &company.push("shop"));
    assert!(company.tenon("repos list").stderr.contains("the token has expired on 2020-01-01"));

    let change = "repos add file:///moved/api.git --name api";
    assert!(company.tenon(change).stderr.contains("--change-url"));
    company.tenon(&format!("{change} --change-url")).expect(0);
}

fn a_missed_webhook_is_noticed(company: &Company) {
    let webhooks = company.gitea.call("olga", "GET /orgs/acme/hooks", &Value::Null);
    let [webhook] = &webhooks.as_array().unwrap()[..] else { panic!("{webhooks}") };
    company.gitea.call("olga", &format!("DELETE /orgs/acme/hooks/{}", webhook["id"]), &Value::Null);
    let commit = company.push("web-app");
    company.tenon("orgs update acme --poll 2s").expect(0);
    company.wait_for_success("web-app", &commit);
}

fn a_new_repository_does_not_inherit_the_secrets_of_a_deleted_one(company: &Company) {
    company.tenon("orgs update acme --poll 5m").expect(0);
    company.gitea.call("olga", "DELETE /repos/acme/shop", &Value::Null);
    company.create("shop", ".tekton/ci.yaml");
    let before_listing = company.tenon("repos start store").stderr;
    assert!(before_listing.contains("leads to another repository"), "{before_listing}");
    let report = company.tenon("orgs update acme --join").expect(0).stdout;
    assert!(report.contains("belong to an earlier repository"), "{report}");
    assert!(company.tenon("repos start store").stderr.contains("must not get the Secrets"));
    assert!(company.has_secret());
}

fn a_removed_repository_stays_removed(company: &Company) {
    company.tenon("repos remove new").expect(0);
    company.tenon("repos remove store").expect(0);
    company.tenon("orgs update acme").expect(0);
    assert_eq!(show(&company.fleet)["repositories"], json!(["acme-api", "shop", "web-app"]));
    company.tenon("orgs remove acme").expect(0);
    assert_eq!(company.fleet.json(&["repos", "show", "shop"])["hasToken"], false);
}

#[test]
fn the_webhook_of_a_github_app_outlives_its_repository_and_finds_new_ones() {
    let world = World::start();
    let key = world.fleet.tenon.dir().join("app.pem").display().to_string();
    let generate = ["genrsa", "-traditional", "-out", &key, "2048"];
    assert!(Command::new("openssl").args(generate).output().unwrap().status.success());
    for path in ["repos/o/first", "repos/o/app", "repos/o/new", "orgs/o"] {
        world.knows(&format!("/api/v3/{path}/installation"), r#"{"id": 42}"#);
    }
    world.knows("/api/v3/app/installations/42/access_tokens", r#"{"token": "tok/en+1"}"#);
    let options = ["--forge", "github", "--poll", "0", "--app", "7", "--app-key-file", &key];
    let files = [(".tekton/ci.yaml", RUN)];
    let [_, app, new] =
        ["first", "app", "new"].map(|name| world.repository(name, &options, &files));
    let push = |repository: &super::world::Repository<'_>, id: u64, webhook: &str| {
        let commit = repository.commit("main", &[], "Change it");
        let mut event = repository.push("main", &"0".repeat(40), &commit);
        event["repository"]["id"] = id.into();
        let (delivery, headers, body) = repository.sent("push", &event);
        let headers = format!("{headers}X-GitHub-Hook-Installation-Target-Type: integration\r\n");
        world.send(webhook, &headers, &body);
        names(&world.outcome(&repository.name, &delivery))
    };
    tenon(&world.fleet, "repos remove first").expect(0);
    tenon(&world.fleet, "repos remove new").expect(0);
    assert_eq!(push(&app, 1, "first"), ["ci"]);

    let listing = json!({"repositories": [{"id": 1, "full_name": "o/app"}]});
    world.knows("/api/v3/installation/repositories", listing.to_string());
    let earlier = json!({"url": format!("{}/v1/hooks/first", world.fleet.servers())});
    world.knows("/api/v3/app/hook/config", earlier.to_string());
    let add = format!("orgs add {}/o --app 7 --app-key-file app.pem", world.forge.url);
    tenon(&world.fleet, &format!("{add} --secret-file secret --join")).expect(0);
    let change = world.forge.asked().into_iter().rfind(|sent| sent.path.ends_with("/hook/config"));
    assert!(String::from_utf8_lossy(&change.unwrap().body).contains("/v1/hooks/connections/o"));
    world.knows("/api/v3/repos/o/new/contents/.tekton", "[{}]");
    world.knows("/api/v3/repos/o/new", r#"{"id": 2, "full_name": "o/new"}"#);
    assert_eq!(push(&app, 1, "connections/o"), ["ci"]);
    assert_eq!(push(&new, 2, "connections/o"), ["ci"]);
}

#[test]
fn an_idle_gitlab_group_is_only_listed_and_a_failed_listing_removes_nothing() {
    let second_page = Arc::new(AtomicU16::new(200));
    let status = Arc::clone(&second_page);
    let fleet = Fleet::start(1);
    let served = fleet.tenon.dir().join("served");
    for path in ["app", "team/api"] {
        let path = format!("served/acme/{path}.git");
        git(fleet.tenon.dir(), &["init", "--quiet", &path]);
        git(
            &fleet.tenon.dir().join(path),
            &["commit", "--quiet", "--allow-empty", "--message=Begin"],
        );
    }
    let forge = Server::start(move |sent| {
        let page = |id: u64, path: &str| {
            json!([{"id": id, "path_with_namespace": path, "last_activity_at": "2020-01-01T00:00:00Z"}])
                .to_string()
        };
        match &*sent.path {
            "/api/v4/groups/acme/projects" if sent.query.ends_with("&page=1") => {
                reply(200, page(1, "acme/app")).header("link", "<?page=2>; rel=\"next\"")
            }
            "/api/v4/groups/acme/projects" => {
                reply(status.load(Ordering::SeqCst), page(2, "acme/team/api"))
            }
            "/api/v4/personal_access_tokens/self" => reply(200, r#"{"expires_at": "2999-01-01"}"#),
            "/api/v4/groups/acme/hooks" => reply(403, "{}"),
            path if path.ends_with("/repository/tree") => reply(200, "[{}]"),
            path if path.ends_with("app") => {
                reply(200, r#"{"id": 1, "path_with_namespace": "acme/app"}"#)
            }
            path if path.ends_with("api") => {
                reply(200, r#"{"id": 2, "path_with_namespace": "acme/team/api"}"#)
            }
            path if path.starts_with("/api/") => reply(200, "[]"),
            _ => crate::resolvers::server::git(&served, sent),
        }
    });
    fleet.tenon.file("token", "token");
    let add = format!("orgs add {}/acme --forge gitlab --token-file token --poll 1s", forge.url);
    let added = tenon(&fleet, &add).expect(3);
    assert!(added.stdout.contains("secret") && added.stderr.contains("GitLab Premium"));
    let connection = show(&fleet);
    assert_eq!(connection["repositories"], json!(["api", "app"]));
    assert_eq!(
        [&connection["tokenExpires"], &connection["warnings"]],
        [&json!("2999-01-01"), &json!([])]
    );

    let count = |end: &str| {
        forge.asked().iter().filter(|sent: &&ReceivedRequest| sent.path.ends_with(end)).count()
    };
    wait_until("the first polls", || count("/merge_requests") >= 2);
    wait_until("three listings without a request of Git", || {
        let (polls, pages) = (count("/info/refs"), count("/projects"));
        wait_until("three listings", || count("/projects") >= pages + 6);
        count("/info/refs") == polls
    });
    assert_eq!(count("/tree"), 2);

    second_page.store(500, Ordering::SeqCst);
    wait_until("a warning", || show(&fleet)["warnings"].to_string().contains("status 500"));
    assert_eq!(show(&fleet)["repositories"], json!(["api", "app"]));
}
