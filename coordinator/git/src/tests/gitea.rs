//! A model of Gitea with the repository `acme/app`. It serves a real Git repository and the API on
//! loopback, and records a violation whenever a broken pull request could be merged.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tenon_forge::{Event, EventKind, Forge, PullRequest, compare_refs};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, block_in_place};

use super::repository::Repository;

const SUMMARY: &str = "Pipelines as Code CI / all checks";

pub struct Request {
    pub branch: String,
    pub target: String,
    pub is_open: bool,
}

pub struct Gitea {
    pub url: String,
    pub repository: Repository,
    pub branches: BTreeMap<String, String>,
    /// The pull requests. Their numbers begin with 1.
    pub requests: Vec<Request>,
    /// The webhooks that were neither delivered nor dropped yet.
    pub webhooks: Vec<Event>,
    pub log: Vec<String>,
    pub violation: Option<String>,
    /// The states by commit and name.
    statuses: BTreeMap<(String, String), String>,
    pushes: usize,
}

impl Gitea {
    /// Starts a server whose main branch has these files. It stops when the `JoinSet` is dropped.
    pub async fn start(files: &[(&str, &str)]) -> (Arc<Mutex<Gitea>>, JoinSet<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let repository = Repository::new(files);
        let main = repository.git(&["rev-parse", "HEAD"]);
        let gitea = Arc::new(Mutex::new(Gitea {
            url: format!("http://{}", listener.local_addr().unwrap()),
            repository,
            branches: [("main".to_owned(), main)].into(),
            requests: Vec::new(),
            webhooks: Vec::new(),
            log: Vec::new(),
            violation: None,
            statuses: BTreeMap::new(),
            pushes: 0,
        }));
        let served = Arc::clone(&gitea);
        let serve = async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A leader that is stopped closes its connections.
                respond(stream, &served).await;
            }
        };
        (gitea, JoinSet::from_iter([serve]))
    }

    /// Changes a file on top of the branch `base`, and pushes the commit to `branch`.
    pub fn commit(&mut self, base: &str, branch: &str, file: &str) {
        let git = |args: &[&str]| self.repository.git(args);
        git(&["read-tree", "--reset", "-u", &self.branches[base]]);
        let dir = self.repository.path();
        std::fs::write(dir.join(file), self.pushes.to_string()).unwrap();
        git(&["add", file]);
        let tree = git(&["write-tree"]);
        let commit = git(&["commit-tree", "-p", &self.branches[base], "-m", file, &tree]);
        self.log.push(format!("{commit:.7} changes {file} on top of {base}"));
        self.push(branch, commit);
    }

    pub fn push(&mut self, branch: &str, commit: String) {
        self.log.push(format!("{branch} moves to {commit:.7}"));
        self.repository.git(&["update-ref", &format!("refs/heads/{branch}"), &commit]);
        let before = self.branches.clone();
        self.branches.insert(branch.to_owned(), commit);
        self.pushes += 1;
        self.webhooks.extend(compare_refs(&before, &self.branches));
        let has_branch = |request: &Request| request.is_open && request.branch == branch;
        if let Some(index) = self.requests.iter().position(has_branch) {
            self.announce(index);
        }
    }

    /// Sends the webhook for a pull request that was opened or changed.
    pub fn announce(&mut self, index: usize) {
        let Request { branch, target, is_open } = &self.requests[index];
        self.log.push(format!("pull request {}: {branch} to {target}, open {is_open}", index + 1));
        let event = PullRequest::parse(Forge::Gitea, "", &self.describe(index)).unwrap().event;
        let kind = if *is_open { EventKind::Request } else { EventKind::Closed };
        self.webhooks.push(Event { kind, is_edit: false, ..event });
        self.check_merges();
    }

    /// Returns the state of the summary that the manual recommends for a pull request's target.
    pub fn summary(&self, request: &Request) -> Option<&str> {
        let name = match &*request.target {
            "main" => SUMMARY.to_owned(),
            target => format!("{SUMMARY} ({target})"),
        };
        self.statuses.get(&(self.branches[&request.branch].clone(), name)).map(String::as_str)
    }

    /// Returns whether a pull request changes `api/`, whose pipeline always fails.
    pub fn is_broken(&self, Request { branch, target, .. }: &Request) -> bool {
        let range = format!("refs/heads/{target}...refs/heads/{branch}");
        !self.repository.git(&["diff", "--name-only", &range, "--", "api"]).is_empty()
    }

    fn check_merges(&mut self) {
        let is_wrong = |request: &&Request| {
            request.is_open
                && request.target == "main"
                && self.summary(request) == Some("success")
                && self.is_broken(request)
        };
        if let Some(request) = self.requests.iter().find(is_wrong) {
            self.violation = Some(format!("the broken branch {} can be merged", request.branch));
        }
    }

    fn describe_repository(&self) -> Value {
        let open = self.requests.iter().filter(|request| request.is_open).count();
        json!({
            "id": 1, "full_name": "acme/app", "default_branch": "main",
            "html_url": format!("{}/acme/app", self.url), "open_pr_counter": open,
            "updated_at": format!("2020-01-01T00:00:00.{}Z", self.pushes),
        })
    }

    fn describe(&self, index: usize) -> Value {
        let Request { branch, target, is_open } = &self.requests[index];
        let side = |name: &String| json!({"ref": name, "sha": self.branches[name], "repo": self.describe_repository()});
        json!({
            "number": index + 1, "state": if *is_open { "open" } else { "closed" },
            "user": {"id": 2, "login": "ann"}, "head": side(branch), "base": side(target),
        })
    }

    fn call_api(&mut self, path: &str, query: &str, body: &[u8]) -> Value {
        let is_first_page = query.ends_with("page=1");
        let parts: Vec<&str> = path.split('/').skip(3).collect();
        match parts[..] {
            ["version"] => json!({"version": "1.25.5"}),
            ["orgs", _, "repos"] if is_first_page => json!([self.describe_repository()]),
            ["repos", _, _] => self.describe_repository(),
            [.., "contents", _] => json!([{"name": "api.yaml", "type": "file"}]),
            [.., "branches", _] => json!({"protected": false}),
            [.., "pulls", number] => self.describe(number.parse::<usize>().unwrap() - 1),
            [.., "pulls"] => {
                let open = (0..self.requests.len()).filter(|index| self.requests[*index].is_open);
                open.map(|index| self.describe(index)).collect()
            }
            [.., "statuses", commit] => {
                let status: Value = serde_json::from_slice(body).unwrap();
                let [name, state] = ["context", "state"].map(|key| status[key].as_str().unwrap());
                self.log.push(format!("{commit:.7} gets {state} for {name}"));
                self.statuses.insert((commit.to_owned(), name.to_owned()), state.to_owned());
                self.check_merges();
                json!({})
            }
            _ => json!([]),
        }
    }

    /// Returns the headers and the body with which Git answers a request.
    fn call_git(&self, path: &str, variables: BTreeMap<String, String>, body: &[u8]) -> Vec<u8> {
        let mut git = Command::new("git");
        git.args(["-c", "uploadpack.allowFilter=true", "http-backend"]).envs(variables);
        git.env("GIT_PROJECT_ROOT", self.repository.path()).env("GIT_HTTP_EXPORT_ALL", "1");
        git.env("PATH_INFO", format!("/.git{path}")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = git.spawn().unwrap();
        child.stdin.take().unwrap().write_all(body).unwrap();
        child.wait_with_output().unwrap().stdout
    }
}

async fn respond(stream: TcpStream, gitea: &Mutex<Gitea>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await.ok()? > "\r\n".len() {}
    let header = |name: &str| {
        let mut headers = head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    };
    let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
    stream.read_exact(&mut body).await.ok()?;
    let mut words = head.split(' ');
    let (method, target) = (words.next()?, words.next()?);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let response = block_in_place(|| {
        let mut gitea = gitea.lock().unwrap();
        let Some(path) = path.strip_prefix("/acme/app.git") else {
            return format!("\r\n{}", gitea.call_api(path, query, &body)).into_bytes();
        };
        let variables = [
            ("REQUEST_METHOD", method),
            ("QUERY_STRING", query),
            ("CONTENT_TYPE", header("content-type")),
            ("GIT_PROTOCOL", header("git-protocol")),
            ("HTTP_CONTENT_ENCODING", header("content-encoding")),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        gitea.call_git(path, variables.into(), &body)
    });
    stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n").await.ok()?;
    stream.write_all(&response).await.ok()
}
