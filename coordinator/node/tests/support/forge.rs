//! A simulated Git server: a local repository, webhook requests in GitLab's format, and a server
//! that records the requests to its API.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::http::{Response, ask};
pub use super::repository::Repository;

/// The secret of the webhook.
pub const SECRET: &str = "open-sesame";

/// A simulated API of GitLab.
pub struct TestForge {
    pub url: String,
    /// The method, path and body of each successful request.
    pub heard: Arc<Mutex<Vec<(String, String, Value)>>>,
    /// The number of requests to reject with status 429 (too many requests).
    pub busy: Arc<Mutex<u32>>,
    /// The server answers no request while a test holds this lock.
    pub pause: Arc<tokio::sync::Mutex<()>>,
    is_waiting: Arc<AtomicBool>,
    _serving: JoinSet<()>,
}

impl TestForge {
    pub async fn start() -> TestForge {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (heard, busy): (Arc<Mutex<Vec<_>>>, Arc<Mutex<u32>>) = Default::default();
        let mut serving = JoinSet::new();
        let (note, late) = (heard.clone(), busy.clone());
        let (pause, is_waiting): (Arc<tokio::sync::Mutex<()>>, Arc<AtomicBool>) =
            Default::default();
        let (server_pause, server_is_waiting) = (pause.clone(), is_waiting.clone());
        serving.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                server_is_waiting.store(true, Ordering::SeqCst);
                drop(server_pause.lock().await);
                server_is_waiting.store(false, Ordering::SeqCst);
                answer(stream, &note, &late).await;
            }
        });
        TestForge { url, heard, busy, pause, is_waiting, _serving: serving }
    }

    /// Returns whether a request waits for the end of a pause.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::SeqCst)
    }

    /// Returns the names and states of the commit statuses for a commit, in the order of the
    /// requests.
    pub fn statuses(&self, commit: &str) -> Vec<(String, String)> {
        let heard = self.heard.lock().unwrap();
        let of_commit =
            heard.iter().filter(|(_, path, _)| path.ends_with(&format!("/statuses/{commit}")));
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        of_commit.map(|(_, _, body)| (text(&body["name"]), text(&body["state"]))).collect()
    }
}

async fn answer(
    mut stream: TcpStream,
    note: &Mutex<Vec<(String, String, Value)>>,
    late: &Mutex<u32>,
) {
    let mut request = Vec::new();
    let (head, length) = loop {
        let mut part = [0; 4096];
        let Ok(read @ 1..) = stream.read(&mut part).await else { return };
        request.extend_from_slice(&part[..read]);
        if let Some(end) = request.windows(4).position(|it| it == b"\r\n\r\n") {
            let head = String::from_utf8_lossy(&request[..end]).into_owned();
            let length = head.to_lowercase().lines().find_map(|line| {
                line.strip_prefix("content-length:")?.trim().parse::<usize>().ok()
            });
            break (head, end + 4 + length.unwrap_or(0));
        }
    };
    while request.len() < length {
        let mut part = [0; 4096];
        let Ok(read @ 1..) = stream.read(&mut part).await else { return };
        request.extend_from_slice(&part[..read]);
    }
    let start = request.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4;
    let said: Value = serde_json::from_slice(&request[start..]).unwrap_or_default();
    let mut words = head.split(' ');
    let (method, path) = (words.next().unwrap().to_owned(), words.next().unwrap().to_owned());
    let is_late = {
        let mut late = late.lock().unwrap();
        let is_late = *late > 0;
        *late = late.saturating_sub(1);
        is_late
    };
    // User 5 has the role "Developer" and user 7 the role "Guest". All other users are not members.
    let (status, body) = match path.split_once("/members/all/") {
        _ if is_late => ("429 Too Many Requests\r\nretry-after: 1", "{}"),
        Some((_, "5")) => ("200 OK", r#"{"id": 5, "state": "active", "access_level": 30}"#),
        Some((_, "7")) => ("200 OK", r#"{"id": 7, "state": "active", "access_level": 10}"#),
        Some(_) => ("404 Not Found", r#"{"message": "404 Not found"}"#),
        // The token has no permissions in the fork, which has the project ID 2.
        None if path.contains("/projects/2/") => {
            ("404 Not Found", r#"{"message": "404 Project Not Found"}"#)
        }
        // GitLab rejects a status without a branch if the commit is on no branch of the project.
        None if path.contains("/statuses/") && said["ref"].is_null() => {
            ("404 Not Found", r#"{"message": "404 References for commit Not Found"}"#)
        }
        None => ("201 Created", "{}"),
    };
    if !is_late && !status.starts_with("404") {
        note.lock().unwrap().push((method, path, said));
    }
    let length = body.len();
    let answer =
        format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}");
    let _ = stream.write_all(answer.as_bytes()).await;
}

/// Returns GitLab's webhook event for a push.
pub fn push(reference: &str, before: &str, commit: &str) -> (&'static str, Value) {
    let body = json!({
        "ref": reference, "before": before, "after": commit, "checkout_sha": commit,
        "user_username": "ann", "user_id": 5, "project": {"web_url": "https://git.test/team/app"},
        "commits": [{"id": commit, "message": "Change it"}],
    });
    (if reference.starts_with("refs/tags/") { "Tag Push Hook" } else { "Push Hook" }, body)
}

/// Returns GitLab's webhook event for a merge request, from the same project or from a fork.
pub fn request(commit: &str, number: u64, action: &str, is_fork: bool) -> (&'static str, Value) {
    let body = json!({
        "user": {"username": if is_fork { "eve" } else { "ann" }, "id": if is_fork { 6 } else { 5 }},
        "project": {"web_url": "https://git.test/team/app"}, "labels": [],
        "object_attributes": {
            "action": action, "oldrev": "x", "iid": number, "title": "Add it", "source_branch": "topic",
            "target_branch": "main", "source_project_id": if is_fork { 2 } else { 1 }, "target_project_id": 1,
            "last_commit": {"id": commit, "message": "Change it"},
            "source": {"web_url": format!("https://git.test/{}/app", if is_fork { "eve" } else { "team" })},
        },
    });
    ("Merge Request Hook", body)
}

/// Returns GitLab's webhook event for a comment on a merge request.
pub fn comment(commit: &str, number: u64, text: &str, by: u64) -> (&'static str, Value) {
    let (_, mut body) = request(commit, number, "", false);
    let request = body["object_attributes"].take();
    body["merge_request"] = request;
    body["user"] = json!({"username": format!("user-{by}"), "id": by});
    body["object_attributes"] = json!({"note": text, "action": "create"});
    ("Note Hook", body)
}

/// Sends an event to the webhook of a repository.
pub async fn tell(url: &str, name: &str, id: &str, (kind, body): &(&str, Value)) -> Response {
    let headers = format!(
        "content-type: application/json\r\nx-gitlab-event: {kind}\r\nx-gitlab-token: {SECRET}\r\nidempotency-key: {id}\r\n"
    );
    ask(url, "POST", &format!("/v1/hooks/{name}"), &headers, &body.to_string()).await
}
