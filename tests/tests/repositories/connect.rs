//! Tests `tenon repos add` against servers that follow the API documentation of GitHub, GitLab and
//! both Bitbuckets, and the explanations when nothing starts.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::terminal::Terminal;
use tenon_tests::{Tenon, wait_until};

use super::world::{World, names};
use super::{PIPELINE, RUN, git};
use crate::resolvers::server::{ReceivedRequest, Reply, Server, git as serve_git, reply};

/// The URL of a webhook that belongs to another service.
const FOREIGN_URL: &str = "https://chat.example.test/hook";

/// The parts of an API in which the forges differ.
#[derive(Clone, Copy)]
struct Dialect {
    forge: &'static str,
    /// The path of the repository for Git, and its path in the API.
    paths: (&'static str, &'static str),
    webhooks: &'static str,
    update_method: &'static str,
    /// The JSON pointers of a webhook's URL and secret.
    fields: (&'static str, &'static str),
    /// A part of a webhook that subscribes to comments.
    comments: &'static str,
    /// The status and the body with which the forge refuses a token that may not manage webhooks.
    refusal: (u16, &'static str),
}

const GITHUB: Dialect = Dialect {
    forge: "github",
    paths: ("o/app.git", "/api/v3/repos/o/app"),
    webhooks: "/hooks",
    update_method: "PATCH",
    fields: ("/config/url", "/config/secret"),
    comments: "issue_comment",
    refusal: (404, r#"{"message": "Not Found"}"#),
};
const GITLAB: Dialect = Dialect {
    forge: "gitlab",
    paths: ("o/app.git", "/api/v4/projects/o%2Fapp"),
    webhooks: "/hooks",
    update_method: "PUT",
    fields: ("/url", "/token"),
    comments: r#""note_events":true"#,
    refusal: (403, r#"{"message": "403 Forbidden"}"#),
};
const BITBUCKET: Dialect = Dialect {
    forge: "bitbucket",
    paths: ("o/app.git", "/2.0/repositories/o/app"),
    webhooks: "/hooks",
    update_method: "PUT",
    fields: ("/url", "/secret"),
    comments: "pullrequest:comment_created",
    refusal: (403, r#"{"type": "error", "error": {"message": "Your credentials lack a scope."}}"#),
};
const DATA_CENTER: Dialect = Dialect {
    forge: "bitbucket-server",
    paths: ("scm/o/app.git", "/rest/api/latest/projects/o/repos/app"),
    webhooks: "/webhooks",
    update_method: "PUT",
    fields: ("/url", "/configuration/secret"),
    comments: "pr:comment:added",
    refusal: (401, r#"{"errors": [{"message": "You are not permitted to access this resource"}]}"#),
};

/// A forge with one repository. It accepts the tokens `admin`, `writer`, `reader` and `limited`; the
/// last one has exceeded its rate limit.
struct Forge {
    dialect: Dialect,
    server: Server,
    webhooks: Arc<Mutex<Vec<Value>>>,
}

impl Dialect {
    fn respond(self, webhooks: &mut Vec<Value>, request: &ReceivedRequest) -> Reply {
        let token = match self.forge {
            "gitlab" => request.header("private-token"),
            _ => request.header("authorization").strip_prefix("Bearer ").unwrap_or_default(),
        };
        let Some(path) = request.path.strip_prefix(self.paths.1) else {
            return match (self.forge, &*request.path) {
                ("github", "/api/v3/meta") => reply(200, r#"{"installed_version": "3.15.0"}"#),
                ("gitlab", "/api/v4/version") => reply(401, r#"{"message": "401 Unauthorized"}"#),
                ("bitbucket-server", "/rest/api/latest/application-properties") => {
                    reply(200, r#"{"version": "9.4.0", "displayName": "Bitbucket"}"#)
                }
                ("bitbucket", "/2.0/workspaces/o/permissions/repositories/app") => {
                    reply(200, r#"{"values": []}"#)
                }
                _ => reply(404, "<html>"),
            };
        };
        match (token, path.strip_prefix(self.webhooks)) {
            ("limited", _) => reply(429, "{}").header("retry-after", "60"),
            ("admin", Some(id)) => self.respond_to_admin(webhooks, request, id),
            ("writer" | "reader", Some(_)) => reply(self.refusal.0, self.refusal.1),
            ("reader", None) if request.method == "POST" => reply(403, "{}"),
            ("admin" | "writer" | "reader", None) => {
                let status: Value = serde_json::from_slice(&request.body).unwrap_or_default();
                let is_invalid = request.method == "POST" && !status["state"].is_string();
                reply(if is_invalid { 400 } else { 200 }, "{}")
            }
            _ => reply(401, r#"{"message": "Bad credentials"}"#),
        }
    }

    fn respond_to_admin(
        self,
        webhooks: &mut Vec<Value>,
        request: &ReceivedRequest,
        id: &str,
    ) -> Reply {
        if request.method == "GET" {
            return reply(200, self.list_page(webhooks, &request.query).to_string());
        }
        let position = match (&*request.method, id) {
            ("POST", "") => webhooks.len(),
            (method, id) if method == self.update_method => id
                .trim_start_matches("/%7B")
                .trim_end_matches("%7D")
                .trim_start_matches('/')
                .parse()
                .unwrap(),
            _ => return reply(405, "{}"),
        };
        let webhook = self.with_id(serde_json::from_slice(&request.body).unwrap(), position);
        webhooks.resize(webhooks.len().max(position + 1), Value::Null);
        webhooks[position] = webhook.clone();
        reply(if id.is_empty() { 201 } else { 200 }, webhook.to_string())
    }

    fn with_id(self, mut webhook: Value, position: usize) -> Value {
        match self.forge {
            "bitbucket" => webhook["uuid"] = format!("{{{position}}}").into(),
            _ => webhook["id"] = position.into(),
        }
        webhook
    }

    /// Returns a page with only one webhook, so that clients have to follow the pages.
    fn list_page(self, webhooks: &[Value], query: &str) -> Value {
        let parameter = |name: &str| {
            query.split('&').find_map(|pair| pair.strip_prefix(name)?.parse::<usize>().ok())
        };
        let start = match self.forge {
            "bitbucket-server" => parameter("start=").unwrap_or(0),
            _ => parameter("page=").unwrap_or(1) - 1,
        };
        let values: Vec<&Value> = webhooks.iter().skip(start).take(1).collect();
        let next = (start + 1 < webhooks.len()).then_some(start + 1);
        match self.forge {
            "bitbucket" => json!({"values": values, "next": next.map(|_| "https://example.test")}),
            "bitbucket-server" => {
                json!({"values": values, "isLastPage": next.is_none(), "nextPageStart": next})
            }
            _ => json!(values),
        }
    }
}

impl Forge {
    /// Starts a forge that serves the repository of [`push_files`], and has one foreign webhook.
    fn start(fleet: &Fleet, dialect: Dialect) -> Forge {
        let foreign = json!({"url": FOREIGN_URL, "config": {"url": FOREIGN_URL}});
        let webhooks = Arc::new(Mutex::new(vec![dialect.with_id(foreign, 0)]));
        let (stored, root) = (Arc::clone(&webhooks), fleet.tenon.dir().join("served"));
        let server = Server::start(move |request| {
            if !request.path.contains(".git/") {
                return dialect.respond(&mut stored.lock().unwrap(), request);
            }
            let path = request.path.trim_start_matches("/scm").to_owned();
            serve_git(&root, &ReceivedRequest { path, ..request.clone() })
        });
        Forge { dialect, server, webhooks }
    }

    /// Returns the command that adds the repository with a token.
    fn add_command(&self, fleet: &Fleet, token: &str, options: &[&str]) -> std::process::Command {
        let url = format!("{}/{}", self.server.url, self.dialect.paths.0);
        let mut command =
            fleet.tenon.command(&["repos", "add", &url, "--name", self.dialect.forge]);
        command.args(["--token-env", "TOKEN", "--server", &fleet.servers()]).args(options);
        if self.dialect.forge == "bitbucket" {
            // Only its host name identifies Bitbucket Cloud.
            command.args(["--forge", "bitbucket", "--api", &format!("{}/2.0", self.server.url)]);
        }
        command.env("TOKEN", token);
        command
    }

    /// Adds the repository without a terminal, and returns the messages for the user.
    fn add(&self, fleet: &Fleet, token: &str, options: &[&str]) -> String {
        let child = self.add_command(fleet, token, options).spawn().unwrap();
        tenon_tests::finish(child).expect(0).stderr
    }

    fn webhooks(&self) -> Vec<Value> {
        self.webhooks.lock().unwrap().clone()
    }

    fn wait_for_success(&self, commit: &str) {
        wait_until(&format!("a successful status on {}", self.dialect.forge), || {
            self.server.asked().iter().any(|request| {
                let body = String::from_utf8_lossy(&request.body).to_lowercase();
                request.path.contains(commit) && body.contains(r#""state":"success"#)
            })
        });
    }
}

/// Commits files to the main branch of the repository that all forges serve. Returns the commit.
fn push_files(fleet: &Fleet, files: &[(&str, &str)]) -> String {
    let dir = fleet.tenon.dir();
    git(dir, &["init", "--quiet", "--initial-branch=main", "served/o/app.git"]);
    for (path, text) in files {
        fleet.tenon.file(&format!("served/o/app.git/{path}"), text);
    }
    let repository = dir.join("served/o/app.git");
    git(&repository, &["add", "--all"]);
    git(&repository, &["commit", "--quiet", "--allow-empty", "--message=Change it"]);
    git(&repository, &["rev-parse", "HEAD"])
}

fn push_pipeline(fleet: &Fleet) -> String {
    push_files(fleet, &[(".tekton/run.yaml", RUN), (".tekton/pipeline.yaml", PIPELINE)])
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

#[test]
fn each_forge_gets_one_webhook_and_the_status_of_the_first_run() {
    let fleet = Fleet::start(1);
    let commit = push_pipeline(&fleet);
    fleet.tenon.file("secret", "second-secret");
    for dialect in [GITHUB, GITLAB, BITBUCKET, DATA_CENTER] {
        let forge = Forge::start(&fleet, dialect);
        let foreign = forge.webhooks();
        let url = format!("{}/v1/hooks/{}", fleet.servers(), dialect.forge);

        // A script without the options changes nothing on the forge, and starts nothing.
        let report = forge.add(&fleet, "admin", &[]);
        assert_contains(&report, &[&format!("{} accepts the token", dialect.forge), "--start"]);
        assert_contains(&report, &["the URL has a loopback address"]);
        let requests = forge.server.asked();
        assert!(requests.iter().all(|sent| sent.method == "GET" || sent.path.contains(".git/")));
        assert_eq!(fleet.json(&["repos", "deliveries", dialect.forge]), json!([]));

        let expired = forge.add_command(&fleet, "expired", &["--webhook"]).spawn().unwrap();
        let refusal = tenon_tests::finish(expired).expect(3).stderr;
        assert_contains(&refusal, &["was not changed", "does not accept the token"]);
        assert_contains(
            &fleet.ask(&["repos", "test", dialect.forge]).stdout,
            &["accepts the token"],
        );

        for (token, problem) in [
            ("writer", "webhooks need"),
            ("reader", "cannot set commit statuses"),
            ("limited", "status 429"),
        ] {
            let report = forge.add(&fleet, token, &["--webhook"]);
            assert_contains(&report, &[problem, "cannot set up the webhook", &url, "every 15 s"]);
        }
        assert_eq!(forge.webhooks(), foreign);

        forge.add(&fleet, "admin", &["--webhook", "--start"]);
        forge.wait_for_success(&commit);
        forge.add(&fleet, "admin", &["--webhook", "--start", "--secret-file", "secret"]);
        let [other, own] = &forge.webhooks()[..] else { panic!("{:?}", forge.webhooks()) };
        assert_eq!(other, &foreign[0]);
        assert_eq!(own.pointer(dialect.fields.0).unwrap(), &json!(url));
        assert_eq!(own.pointer(dialect.fields.1).unwrap(), "second-secret");
        assert_contains(&own.to_string(), &[dialect.comments]);
        assert_eq!(fleet.json(&["repos", "show", dialect.forge])["forge"], dialect.forge);
    }
    assert_eq!(fleet.json(&["runs", "list"]).as_array().unwrap().len(), 4);
}

#[test]
fn on_a_terminal_only_a_repository_that_the_cluster_can_access_is_added() {
    let fleet = Fleet::start(1);
    let forge = Forge::start(&fleet, GITHUB);
    let assert_refused = |token: &str, reason: &str| {
        let mut terminal = Terminal::start(forge.add_command(&fleet, token, &[]));
        let output = terminal.until("URL and token");
        terminal.finish().expect(3);
        assert!(output.lines().all(|line| line.len() <= 80), "{output}");
        let words = output.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_contains(&words, &["the repository github was not added", reason]);
        assert_eq!((fleet.json(&["repos", "list"]), forge.webhooks().len()), (json!([]), 1));
    };
    assert_refused("admin", "git cannot read");

    git(fleet.tenon.dir(), &["init", "--quiet", "--initial-branch=main", "served/o/app.git"]);
    assert_refused("expired", "does not accept the token");
    assert_contains(&forge.add(&fleet, "admin", &["--webhook"]), &["has no commits yet"]);
    assert_eq!(forge.webhooks().len(), 2);
}

#[test]
fn a_script_fails_if_the_forge_refuses_the_token() {
    let fleet = Fleet::start(1);
    let forge = Forge::start(&fleet, GITHUB);
    let output = forge.add_command(&fleet, "expired", &[]).output().unwrap();
    assert_eq!(output.status.code(), Some(3));
    assert_contains(&String::from_utf8_lossy(&output.stderr), &["was not added"]);
    assert_eq!(fleet.json(&["repos", "list"]), json!([]));
}

#[test]
fn a_script_can_add_a_repository_while_its_server_is_unreachable() {
    let fleet = Fleet::start(1);
    // The socket reserves the port. It refuses connections, because it does not listen.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}/o/app.git", socket.local_addr().unwrap());
    fleet.tenon.file("token", "admin");
    let add = |options: &[&str]| {
        fleet.ask(&[&["repos", "add", &url, "--token-file", "token"], options].concat())
    };

    for option in ["--webhook", "--start"] {
        assert_contains(&add(&[option]).expect(3).stderr, &["was not added"]);
    }
    assert_eq!(fleet.json(&["repos", "list"]), json!([]));

    for options in [&[][..], &["--no-webhook"], &["--public"], &["--private"]] {
        assert_contains(&add(options).expect(0).stderr, &["was added, but does not work"]);
        fleet.ask(&["repos", "remove", "app"]).expect(0);
    }
}

#[test]
fn the_check_of_the_files_refuses_what_a_start_refuses() {
    let fleet = Fleet::start(1);
    let forge = Forge::start(&fleet, GITHUB);
    let with_cel = format!("{PIPELINE}    when: [{{cel: 'true'}}]\n");
    push_files(&fleet, &[(".tekton/run.yaml", RUN), (".tekton/pipeline.yaml", &with_cel)]);
    forge.add(&fleet, "admin", &["--poll", "0"]);
    let flag = "enable-cel-in-whenexpression";
    assert_contains(&fleet.ask(&["repos", "start", "github"]).stderr, &[flag]);
    let tested = fleet.ask(&["repos", "test", "github"]).expect(3).stdout;
    let tested = tested.split_whitespace().collect::<Vec<_>>().join(" ");
    let error = "failed build cannot start: .tekton/pipeline.yaml:";
    assert_contains(&tested, &[error, flag, "cannot set flags"]);

    // This task has a valid name only in the run of a pull request.
    let for_request = PIPELINE.replace("name: say", "name: 'say-{{ pull_request_number }}'");
    push_files(&fleet, &[(".tekton/pipeline.yaml", &for_request)]);
    let tested = fleet.ask(&["repos", "test", "github"]).expect(0).stdout;
    assert_contains(&tested, &["unknown  build may be unable to start"]);
    assert_eq!(fleet.json(&["runs", "list"]), json!([]));
}

#[test]
fn an_approval_of_a_push_without_a_webhook_names_the_author_and_the_real_deadline() {
    let fleet = Fleet::start(1);
    let forge = Forge::start(&fleet, GITHUB);
    let gate = "  - name: gate
    taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
    params: [{name: deadline, value: 24h}]
";
    let pipeline = format!("{PIPELINE}{gate}");
    push_files(&fleet, &[(".tekton/run.yaml", RUN), (".tekton/pipeline.yaml", &pipeline)]);
    forge.add(&fleet, "admin", &["--start"]);
    let (mut item, mut shown) = (Value::Null, String::new());
    wait_until("the approval to wait", || {
        item = fleet.json(&["waiting"]).get(0).cloned().unwrap_or_default();
        shown = fleet.ask(&["runs", "show", "latest"]).stdout;
        item["expiresAt"].as_str().is_some_and(|time| !time.is_empty())
            && shown.contains("deadline")
    });
    assert_eq!(item["startedBy"], "a push (commit author: Ann)");
    let deadline = format!("the deadline is {}, because of", item["expiresAt"].as_str().unwrap());
    assert_contains(&shown, &[&deadline]);
}

#[test]
fn files_above_the_size_limit_get_no_suggested_pipeline() {
    let fleet = Fleet::start(1);
    let forge = Forge::start(&fleet, GITHUB);
    let comment = format!("# {}\n", "x".repeat(1_000_000));
    for number in 0..9 {
        fleet.tenon.file(&format!("served/o/app.git/.github/workflows/{number}.yml"), &comment);
    }
    push_files(&fleet, &[("Makefile", "test:\n\ttrue\n")]);
    let report = forge.add(&fleet, "admin", &[]);
    assert_contains(&report, &["has no directory .tekton"]);
    assert!(!report.contains("kind: Pipeline"), "{report}");
}

#[test]
fn on_a_terminal_the_command_leads_from_no_pipeline_to_the_first_run() {
    let fleet = Fleet::start(1);
    let forge = Forge::start(&fleet, GITHUB);
    push_files(&fleet, &[("Makefile", "test:\n\ttrue\n")]);
    let report = forge.add(&fleet, "admin", &[]);
    assert_contains(&report, &["kind: Pipeline", "make test", "run `tenon init`"]);

    push_files(&fleet, &[(".tekton/pipeline.yaml", PIPELINE)]);
    let no_trigger = "no PipelineRun in .tekton waits for an event";
    let tested = fleet.ask(&["repos", "test", "github"]);
    assert!(tested.code != 0 && tested.stdout.contains(no_trigger), "{tested:?}");
    let started = forge.add_command(&fleet, "admin", &["--start"]).spawn().unwrap();
    let started = tenon_tests::finish(started);
    assert!(started.code != 0 && started.stderr.contains("no run has started"), "{started:?}");
    assert_contains(&fleet.ask(&["repos", "deliveries"]).stdout, &[no_trigger]);

    let commit = push_pipeline(&fleet);
    let mut terminal = Terminal::start(forge.add_command(&fleet, "admin", &[]));
    assert_contains(&terminal.until("[y/N]"), &["the webhook is set up", "main starts build"]);
    terminal.type_in("y\r");
    terminal.until("tenon logs --follow");
    terminal.finish().expect(0);
    forge.wait_for_success(&commit);
    assert_eq!(forge.webhooks().len(), 2);
}

#[test]
fn a_cluster_without_a_public_address_creates_no_webhook_and_polls() {
    let fleet = Fleet::start_on(Tenon::host(), 1, &["--public-url", "http://0.0.0.0:7400"]);
    let forge = Forge::start(&fleet, GITLAB);
    push_pipeline(&fleet);
    let report = forge.add(&fleet, "admin", &["--webhook"]);
    assert_contains(
        &report,
        &["TENON_COORDINATOR_PUBLIC_URL", "tag pushes, merge requests", "every 15 s"],
    );
    assert_eq!(forge.webhooks().len(), 1);
    // The first comparison only records the branches, so the test pushes after each comparison.
    let count_listings = || {
        let is_listing = |sent: &&ReceivedRequest| {
            let body = String::from_utf8_lossy(&sent.body);
            body.contains("ref-prefix refs/tags/\n")
        };
        forge.server.asked().iter().filter(is_listing).count()
    };
    let mut listings = 0;
    wait_until("a run of a push without a webhook", || {
        if count_listings() > listings {
            listings = count_listings();
            push_files(&fleet, &[]);
        }
        tenon_tests::http_get(&fleet.servers()["http://".len()..], "/v1/runs")
            .is_some_and(|runs| runs.contains("build"))
    });
}

#[test]
fn a_webhook_reveals_the_forge_and_path_filters_report_skipped_runs() {
    let world = World::start();
    let run = |name: &str, filter: &str| {
        let filter = format!("    pipelinesascode.tekton.dev/{filter}\nspec:");
        let run = RUN.replace("'[push]'", "'[push, pull_request]'").replace("'[main]'", "'[*]'");
        run.replace("  name: build\n", &format!("  name: {name}\n")).replace("spec:", &filter)
    };
    let expression = r#"on-cel-expression: 'event == "pull_request" && "web/**".pathChanged()'"#;
    let files = [
        (".tekton/api.yaml", &*run("api", "on-path-change: 'api/**'")),
        (".tekton/code.yaml", &*run("code", "on-path-change-ignore: 'docs/**'")),
        (".tekton/web.yaml", &*run("web", expression)),
        (".tekton/e2e.yaml", &*run("e2e", "on-label: e2e")),
        (".tekton/pipeline.yaml", PIPELINE),
        ("api/main.go", "code"),
        ("web/main.js", "code"),
    ];
    let app = world.repository("app", &["--poll", "0"], &files);
    let forge_check = || {
        let tested = world.fleet.ask(&["repos", "test", "app"]).stdout;
        tested.lines().find(|line| line.starts_with("forge")).unwrap().to_owned()
    };
    assert!(forge_check().starts_with("forge     unknown"));

    let skipped_runs = |number: u32, commit: &str, started: &[&str]| {
        let opened = app.changed("opened", &app.request(number, "main", &[]));
        assert_eq!(names(&opened), started, "{opened:#}");
        wait_until("all statuses to be sent", || {
            world.outcome("app", opened["id"].as_str().unwrap())["state"] == "done"
        });
        let mut statuses = app.statuses(commit);
        statuses.retain(|(_, state, text)| state == "success" && text.starts_with("Skipped"));
        let name =
            |(name, ..): (String, String, String)| name.replace("Pipelines as Code CI / ", "");
        let mut skipped: Vec<String> = statuses.into_iter().map(name).collect();
        skipped.sort();
        skipped
    };
    let commit = app.commit("topic-1", &[("docs/a.md", "a")], "Explain it");
    assert_eq!(skipped_runs(1, &commit, &[]), ["api", "code", "web"]);
    assert_eq!(world.fleet.json(&["repos", "show", "app"])["forge"], "github");

    // The ignored file does not prevent the run `code`, because the other file needs it.
    let commit = app.commit("topic-2", &[("docs/a.md", "a"), ("main.c", "b")], "Change both");
    assert_eq!(skipped_runs(2, &commit, &["code"]), ["api", "web"]);

    // The push that reverts a change starts runs, whose results the pull request must not replace.
    app.commit("topic-3", &[("api/a", "an endpoint")], "Add it");
    assert_eq!(app.pushed("topic-3", &[("api/a", ""), ("docs/a.md", "a")]), ["api", "code"]);
    let commit = git(&app.work, &["rev-parse", "HEAD"]);
    assert_eq!(skipped_runs(3, &commit, &[]), ["web"]);
}

#[test]
fn a_path_filter_that_matches_no_file_skips_no_run() {
    let world = World::start();
    let run = |name: &str, paths: &str| {
        let filter = format!("    pipelinesascode.tekton.dev/on-path-change: '{paths}'\nspec:");
        let run = RUN.replace("'[push]'", "'[pull_request]'");
        run.replace("  name: build\n", &format!("  name: {name}\n")).replace("spec:", &filter)
    };
    let files = [
        (".tekton/api.yaml", &*run("api", "[./api/]")),
        (".tekton/typo.yaml", &*run("typo", "[web, apy/**]")),
        (".tekton/web.yaml", &*run("web", "[web]")),
        (".tekton/pipeline.yaml", PIPELINE),
        ("api/test.sh", "good"),
        ("web/test.sh", "good"),
    ];
    let app = world.repository("app", &["--poll", "0"], &files);
    let warning = r#"the pattern "apy/**" matches no file"#;
    let tested = world.fleet.ask(&["repos", "test", "app"]).stdout;
    assert_contains(&tested, &[&format!("warning: typo: {warning}")]);
    assert_eq!(tested.matches("warning").count(), 1, "{tested}");

    let commit = app.commit("topic-1", &[("api/test.sh", "broken")], "Break it");
    let opened = app.changed("opened", &app.request(1, "main", &[]));
    assert_eq!(names(&opened), ["api", "typo"], "{opened:#}");
    assert_contains(opened["message"].as_str().unwrap(), &["typo starts despite", warning]);
    let description = |name: &str| {
        let mut statuses = app.statuses(&commit).into_iter();
        statuses.find(|(context, ..)| context.ends_with(name)).map(|(.., text)| text)
    };
    wait_until("the skip", || description("web").is_some());
    assert!(description("web").unwrap().starts_with("Skipped: no changed file matches"));
}
