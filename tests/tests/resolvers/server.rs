//! A web server for one test on the loopback interface, with optional TLS and `git http-backend`.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use crate::support::tls::Tls;
use axum::body::{Body, Bytes};
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderMap, Response, Uri};
use tokio::net::TcpListener;

/// A request that the server has received.
#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    pub method: String,
    pub path: String,
    pub query: String,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl ReceivedRequest {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

/// The response of the server.
pub struct Reply {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// Whether the server keeps the connection open without responding.
    pub hangs: bool,
}

pub fn reply(status: u16, body: impl Into<Vec<u8>>) -> Reply {
    Reply { status, headers: Vec::new(), body: body.into(), hangs: false }
}

impl Reply {
    pub fn header(mut self, name: &str, value: &str) -> Reply {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }
}

/// A web server that stops when this value is dropped.
pub struct Server {
    /// `http://127.0.0.1:PORT` or `https://localhost:PORT`.
    pub url: String,
    /// The certificate to trust, as PEM.
    pub certificate: String,
    asked: Arc<Mutex<Vec<ReceivedRequest>>>,
    _runtime: tokio::runtime::Runtime,
}

type Answer = Arc<dyn Fn(&ReceivedRequest) -> Reply + Send + Sync>;

impl Server {
    pub fn start(answer: impl Fn(&ReceivedRequest) -> Reply + Send + Sync + 'static) -> Server {
        Server::with(false, Arc::new(answer))
    }

    pub fn with_tls(answer: impl Fn(&ReceivedRequest) -> Reply + Send + Sync + 'static) -> Server {
        Server::with(true, Arc::new(answer))
    }

    fn with(tls: bool, answer: Answer) -> Server {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let port = listener.local_addr().unwrap().port();
        let seen = Arc::clone(&asked);
        let handler = move |method: axum::http::Method,
                            uri: Uri,
                            headers: HeaderMap,
                            body: Bytes| async move {
            let question = ReceivedRequest {
                method: method.to_string(),
                path: uri.path().to_owned(),
                query: uri.query().unwrap_or_default().to_owned(),
                headers,
                body,
            };
            seen.lock().unwrap().push(question.clone());
            let reply = tokio::task::spawn_blocking(move || answer(&question)).await.unwrap();
            if reply.hangs {
                std::future::pending::<()>().await;
            }
            let mut response = Response::builder().status(reply.status);
            for (name, value) in &reply.headers {
                response = response.header(name, value);
            }
            response.body(Body::from(reply.body)).unwrap()
        };
        let app = axum::Router::new().fallback(handler).layer(DefaultBodyLimit::disable());
        let (url, certificate) = match tls {
            false => {
                runtime.spawn(async move { axum::serve(listener, app).await });
                (format!("http://127.0.0.1:{port}"), String::new())
            }
            true => {
                let (listener, certificate) = Tls::new(listener, &[]);
                runtime.spawn(async move { axum::serve(listener, app).await });
                (format!("https://localhost:{port}"), certificate)
            }
        };
        Server { url, certificate, asked, _runtime: runtime }
    }

    /// Returns the requests that the server has received so far.
    pub fn asked(&self) -> Vec<ReceivedRequest> {
        self.asked.lock().unwrap().clone()
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> &str {
        self.url.split("://").nth(1).unwrap()
    }
}

/// Serves the repositories in `root` with `git http-backend`.
pub fn git(root: &Path, question: &ReceivedRequest) -> Reply {
    let mut child = Command::new("git")
        .arg("http-backend")
        .env("GIT_PROJECT_ROOT", root)
        .env("GIT_HTTP_EXPORT_ALL", "1")
        .env("GIT_PROTOCOL", question.header("git-protocol"))
        .env("HTTP_CONTENT_ENCODING", question.header("content-encoding"))
        .env("REQUEST_METHOD", &question.method)
        .env("PATH_INFO", &question.path)
        .env("QUERY_STRING", &question.query)
        .env("CONTENT_TYPE", question.header("content-type"))
        .env("CONTENT_LENGTH", question.body.len().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(&question.body).unwrap();
    let output = child.wait_with_output().unwrap().stdout;
    let end = output.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
    let head = String::from_utf8_lossy(&output[..end]).into_owned();
    let mut found = reply(200, &output[end + 4..]);
    for line in head.lines() {
        let (name, value) = line.split_once(": ").unwrap();
        match name {
            "Status" => found.status = value[..3].parse().unwrap(),
            _ => found = found.header(name, value),
        }
    }
    found
}
