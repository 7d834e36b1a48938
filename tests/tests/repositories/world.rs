//! A cluster and a mock forge. The forge serves Git repositories, sends webhook deliveries like
//! GitHub, and receives commit statuses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

use crate::kubernetes_client::Client;
use crate::resolvers::git::run as git;
use crate::resolvers::server::{ReceivedRequest, Reply, Server, git as served, reply};

/// The secret with which webhook deliveries are signed.
const SECRET: &str = "open-sesame";
/// The token that the Git server and the API of the forge require.
const TOKEN: &str = "tok/en+1";
/// A second token that the Git server accepts.
pub const FORK_TOKEN: &str = "token-for-forks";

type Known = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;
/// The redirects of the forge: the new prefix for each old prefix of a path.
type Moved = Arc<Mutex<BTreeMap<String, String>>>;

/// The actions that run before the forge answers the next request for a path.
type Actions = Arc<Mutex<BTreeMap<String, Box<dyn FnOnce() + Send>>>>;

/// A cluster and a forge.
pub struct World {
    pub fleet: Fleet,
    pub forge: Server,
    pub client: Client,
    known: Known,
    moved: Moved,
    actions: Actions,
    deliveries: AtomicU32,
}

/// A repository on the forge that is registered in the cluster.
pub struct Repository<'w> {
    world: &'w World,
    pub name: String,
    /// The working directory in which the test creates commits.
    pub work: PathBuf,
}

fn answer(known: &Known, moved: &Moved, root: &Path, question: &ReceivedRequest) -> Reply {
    for (from, to) in moved.lock().unwrap().iter() {
        if let Some(rest) = question.path.strip_prefix(from) {
            // Like GitHub, use status 307 for requests that must keep their method and body.
            let status = if question.method == "GET" { 301 } else { 307 };
            let location = format!("{to}{rest}?{}", question.query);
            return reply(status, "{}").header("location", location.trim_end_matches('?'));
        }
    }
    if let Some(found) = known.lock().unwrap().get(&question.path) {
        return reply(if found.is_empty() { 500 } else { 200 }, found.clone());
    }
    let is_git = ["/info/refs", "/git-upload-pack", "/git-receive-pack"];
    if is_git.iter().any(|end| question.path.ends_with(end)) {
        let shown = question.header("authorization");
        let login = shown.strip_prefix("Basic ");
        let login = login.map(|login| STANDARD.decode(login).unwrap()).unwrap_or_default();
        // Bitbucket Data Center only accepts repository tokens as bearer tokens.
        let is_known = match question.path.contains("/center") {
            true => shown == format!("Bearer {TOKEN}"),
            false => [TOKEN, FORK_TOKEN]
                .iter()
                .filter(|token| **token == TOKEN || !question.query.contains("git-receive-pack"))
                .any(|token| login.ends_with(format!(":{token}").as_bytes())),
        };
        return match is_known {
            true => served(root, question),
            false => reply(401, "").header("www-authenticate", "Basic realm=\"git\""),
        };
    }
    reply(if question.method == "GET" { 404 } else { 201 }, "{}")
}

impl World {
    pub fn start() -> World {
        World::start_on(Tenon::host())
    }

    pub fn start_on(tenon: Tenon) -> World {
        let (known, moved, root) = (Known::default(), Moved::default(), tenon.dir().join("served"));
        let shown = (Arc::clone(&known), Arc::clone(&moved));
        let actions = Actions::default();
        let pending = Arc::clone(&actions);
        let forge = Server::start(move |question| {
            if let Some(action) = pending.lock().unwrap().remove(&question.path) {
                action();
            }
            answer(&shown.0, &shown.1, &root, question)
        });
        let hub = format!("hub.artifact-hub-urls={}", forge.url);
        let args = ["--allow-reference-host", forge.address(), "--resolver-setting", &hub];
        let args = [&args[..], &["--allow-sink-host", forge.address()]].concat();
        let fleet = Fleet::start_on(tenon, 1, &args);
        fleet.tenon.file("secret", SECRET);
        fleet.tenon.file("token", TOKEN);
        let client = Client::new(&fleet.coordinators[0].url);
        World { fleet, forge, client, known, moved, actions, deliveries: AtomicU32::default() }
    }

    /// Sets the response of the forge or the hub for a path.
    pub fn knows(&self, path: &str, answer: impl Into<Vec<u8>>) {
        self.known.lock().unwrap().insert(path.to_owned(), answer.into());
    }

    /// Runs an action before the forge answers the next request for a path.
    pub fn before_request(&self, path: &str, action: impl FnOnce() + Send + 'static) {
        self.actions.lock().unwrap().insert(path.to_owned(), Box::new(action));
    }

    /// Redirects all paths with the prefix `from` to the prefix `to`.
    pub fn moves(&self, from: &str, to: &str) {
        self.moved.lock().unwrap().insert(from.to_owned(), to.to_owned());
    }

    /// Lets requests for a path fail until a response is set for it.
    pub fn is_away(&self, path: &str) {
        self.knows(path, "");
    }

    /// Creates the repository `o/NAME` with files on the branch `main`, and registers it in the
    /// cluster. `more` contains further options, for example for a GitHub App.
    pub fn repository(&self, name: &str, more: &[&str], files: &[(&str, &str)]) -> Repository<'_> {
        let dir = self.fleet.tenon.dir();
        let (work, served) = (dir.join("work").join(name), dir.join("served/o"));
        std::fs::create_dir_all(&work).unwrap();
        std::fs::create_dir_all(&served).unwrap();
        let served = served.join(format!("{name}.git")).display().to_string();
        git(&work, &["init", "--quiet", "--bare", "--initial-branch=main", &served]);
        git(&work, &["init", "--quiet", "--initial-branch=main", "."]);
        git(&work, &["remote", "add", "origin", &served]);
        let path = |file: &str| dir.join(file).display().to_string();
        let (url, secret, token) =
            (format!("{}/o/{name}.git", self.forge.url), path("secret"), path("token"));
        let mut args = vec!["repos", "add", &url, "--secret-file", &secret];
        if !more.contains(&"--app") {
            args.extend(["--token-file", &token]);
        }
        self.fleet.ask(&[&args[..], more].concat()).expect(0);
        let repository = Repository { world: self, name: name.to_owned(), work };
        repository.commit("main", files, "Begin");
        repository
    }

    /// Sends a webhook delivery, and asserts that the cluster accepts it.
    pub fn send(&self, repository: &str, headers: &str, body: &str) -> Value {
        let path = format!("/v1/hooks/{repository}");
        let headers = format!("Content-Type: application/json\r\n{headers}");
        let taken = self.client.ask("POST", &path, &headers, body);
        assert_eq!(taken.status, 202, "{taken:?}");
        taken.json()
    }

    /// Returns the result of a webhook delivery.
    pub fn outcome(&self, repository: &str, id: &str) -> Value {
        let mut found = Value::Null;
        wait_until(&format!("an answer to {id} of {repository}"), || {
            let all = self.client.get(&format!("/v1/deliveries?repository={repository}"));
            let all = all["deliveries"].as_array().unwrap();
            found = all.iter().find(|it| it["id"] == id).unwrap().clone();
            found["state"] != "waiting"
        });
        found
    }

    /// Waits until a run has ended, and returns it.
    pub fn ended(&self, id: &str) -> Value {
        let run = || self.client.get(&format!("/v1/runs/{id}"));
        wait_until(&format!("the end of run {id}"), || run()["endedAt"].is_string());
        run()
    }

    /// Returns the output of the steps of a run.
    pub fn log(&self, run: &str) -> String {
        self.fleet.ask(&["logs", run]).expect(0).stdout
    }
}

/// The signature of a body, in hexadecimal digits.
pub fn signature(body: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(SECRET.as_bytes()).unwrap().chain_update(body);
    mac.finalize().into_bytes().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Names and ids of the runs that a delivery has started.
pub fn runs(delivery: &Value) -> Vec<(&str, &str)> {
    let all = delivery["runs"].as_array().into_iter().flatten();
    let lacks = |it: &Value, key: &str| it[key].as_str().unwrap_or_default().is_empty();
    let new = all.filter(|it| !lacks(it, "run") && lacks(it, "message"));
    new.map(|it| (it["name"].as_str().unwrap(), it["run"].as_str().unwrap())).collect()
}

impl Repository<'_> {
    /// Creates a commit on a branch. A new branch starts at `main`. An empty text deletes the file.
    pub fn commit(&self, branch: &str, files: &[(&str, &str)], message: &str) -> String {
        let git = |args: &[&str]| git(&self.work, args);
        let is_known = !git(&["branch", "--list", branch]).is_empty();
        match (is_known, git(&["branch", "--list", "main"]).is_empty()) {
            (true, _) => git(&["checkout", "--quiet", branch]),
            (false, true) => String::new(),
            (false, false) => git(&["checkout", "--quiet", "-b", branch, "main"]),
        };
        for (path, text) in files {
            let path = self.work.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            match text.is_empty() {
                true => std::fs::remove_file(path).unwrap(),
                false => std::fs::write(path, text).unwrap(),
            }
        }
        git(&["add", "--all"]);
        git(&["commit", "--quiet", "--allow-empty", "--message", message]);
        git(&["push", "--quiet", "--force", "origin", branch]);
        git(&["rev-parse", "HEAD"])
    }

    /// Moves a branch to the fork of another user, and deletes it in this repository.
    pub fn move_to_fork(&self, owner: &str, branch: &str) {
        let fork = self.world.fleet.tenon.dir().join("served").join(owner);
        std::fs::create_dir_all(&fork).unwrap();
        let fork = fork.join(format!("{}.git", self.name)).display().to_string();
        git(&self.work, &["init", "--quiet", "--bare", &fork]);
        git(&self.work, &["push", "--quiet", &fork, branch]);
        git(&self.work, &["push", "--quiet", "origin", &format!(":{branch}")]);
    }

    /// Sends a GitHub webhook delivery, and returns its result.
    pub fn tells(&self, event: &str, body: &Value) -> Value {
        let (id, headers, body) = self.sent(event, body);
        self.world.send(&self.name, &headers, &body);
        self.world.outcome(&self.name, &id)
    }

    /// Returns the ID, headers and body of a GitHub webhook delivery.
    pub fn sent(&self, event: &str, body: &Value) -> (String, String, String) {
        let number = self.world.deliveries.fetch_add(1, Ordering::Relaxed);
        let id = format!("72d3162e-cc78-11e3-81ab-4c9367dc{number:04x}");
        let body = body.to_string();
        let signed = signature(&body);
        let headers = format!(
            "User-Agent: GitHub-Hookshot/044aadd\r\nX-GitHub-Delivery: {id}\r\nX-GitHub-Event: {event}\r\n\
             X-Hub-Signature-256: sha256={signed}\r\n"
        );
        (id, headers, body)
    }

    fn api(&self) -> String {
        format!("/api/v3/repos/o/{}", self.name)
    }

    /// Returns the description of the repository in the format of GitHub.
    pub fn described(&self) -> Value {
        let page = format!("{}/o/{}", self.world.forge.url, self.name);
        json!({
            "id": 1, "name": self.name, "full_name": format!("o/{}", self.name), "private": true, "html_url": page,
            "clone_url": format!("{page}.git"), "default_branch": "main", "owner": {"login": "o", "type": "Organization"},
        })
    }

    /// Reports that a branch or a tag (`refs/tags/…`) points to another commit.
    pub fn push(&self, reference: &str, before: &str, after: &str) -> Value {
        let git = |args: &[&str]| git(&self.work, args);
        let full = match reference.starts_with("refs/") {
            true => reference.to_owned(),
            false => format!("refs/heads/{reference}"),
        };
        let is_gone = after.starts_with("0000");
        let head = match is_gone {
            true => Value::Null,
            false => {
                let id = git(&["rev-parse", &format!("{after}^{{commit}}")]);
                let message = git(&["log", "-1", "--format=%B", &id]);
                json!({"id": id, "message": message, "url": format!("https://github.com/o/r/commit/{id}")})
            }
        };
        json!({
            "ref": full, "before": before, "after": after, "created": before.starts_with("0000"), "deleted": is_gone,
            "forced": false, "head_commit": head, "repository": self.described(), "pusher": {"name": "octocat"},
            "sender": {"login": "octocat", "type": "User"},
        })
    }

    /// Pushes a commit with these files to a branch, and returns the started runs.
    pub fn pushed(&self, branch: &str, files: &[(&str, &str)]) -> Vec<String> {
        let commit = self.commit(branch, files, "Change it");
        let before = git(&self.work, &["rev-parse", &format!("{commit}^")]);
        names(&self.tells("push", &self.push(branch, &before, &commit)))
    }

    /// Returns the current state of the pull request for the branch `topic-NUMBER`.
    pub fn request(&self, number: u32, base: &str, labels: &[&str]) -> Value {
        let commit = |branch: &str| git(&self.work, &["rev-parse", branch]);
        let branch = format!("topic-{number}");
        let side = |branch: &str, commit: String| json!({"ref": branch, "sha": commit, "repo": self.described()});
        let request = json!({
            "number": number, "state": "open", "title": "Change it", "draft": false, "user": {"login": "octocat"},
            "author_association": "MEMBER", "head": side(&branch, commit(&branch)), "base": side(base, commit("main")),
            "labels": labels.iter().map(|name| json!({"name": name})).collect::<Value>(),
            "html_url": format!("https://github.com/o/r/pull/{number}"),
        });
        self.world.knows(&format!("{}/pulls/{number}", self.api()), request.to_string());
        request
    }

    /// Reports an action on a pull request, and returns the started runs.
    pub fn requested(&self, number: u32, action: &str) -> Vec<String> {
        self.requested_as(action, &self.request(number, "main", &[]))
    }

    /// Reports an action on a pull request with a custom description, and returns the started runs.
    pub fn requested_as(&self, action: &str, request: &Value) -> Vec<String> {
        names(&self.changed(action, request))
    }

    /// Reports an action on a pull request, and returns the result of the delivery.
    pub fn changed(&self, action: &str, request: &Value) -> Value {
        let mut request = request.clone();
        if action == "closed" {
            request["state"] = "closed".into();
            self.world
                .knows(&format!("{}/pulls/{}", self.api(), request["number"]), request.to_string());
        }
        let body = json!({"action": action, "number": request["number"], "pull_request": request,
            "repository": self.described(), "sender": {"login": "octocat"}});
        self.tells("pull_request", &body)
    }

    /// Reports a comment on a pull request.
    pub fn said(&self, number: u32, association: &str, text: &str, action: &str) -> Value {
        let title = "Change it";
        let url = format!("https://api.github.com/repos/o/r/pulls/{number}");
        let body = json!({
            "action": action, "repository": self.described(), "sender": {"login": "hubot"},
            "issue": {"number": number, "title": title, "state": "open", "labels": [], "pull_request": {"url": url}},
            "comment": {"body": text, "user": {"login": "hubot"}, "author_association": association},
        });
        self.tells("issue_comment", &body)
    }

    /// Returns the statuses that the forge has received for a commit.
    pub fn statuses(&self, commit: &str) -> Vec<(String, String, String)> {
        let path = format!("{}/statuses/{commit}", self.api());
        let asked = self.world.forge.asked().into_iter().filter(|it| it.path == path);
        let read = |it: ReceivedRequest| {
            let body: Value = serde_json::from_slice(&it.body).unwrap();
            let text = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
            (text("context"), text("state"), text("description"))
        };
        asked.map(read).collect()
    }

    /// Waits until the forge has received a failed status with this reason for a commit.
    pub fn until_failed(&self, commit: &str, why: &str) {
        wait_until(&format!("a failed status that says {why:?}"), || {
            let all = self.statuses(commit);
            all.iter().any(|(_, state, text)| state == "failure" && text.contains(why))
        });
    }
}

/// The names of the runs that a delivery has started.
pub fn names(delivery: &Value) -> Vec<String> {
    runs(delivery).into_iter().map(|(name, _)| name.to_owned()).collect()
}
