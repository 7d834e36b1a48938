//! Serves Git repositories over HTTP on the loopback interface, with `git http-backend`.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::Result;

/// A server for fetches. It stops when this value is dropped.
pub struct GitServer {
    pub url: String,
    sent_bytes: Arc<AtomicU64>,
    _listener: JoinSet<()>,
}

impl GitServer {
    /// Serves the repositories in the directory `root`.
    pub async fn start(root: PathBuf) -> Result<GitServer> {
        let failed = |error| format!("start a Git server: {error}");
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
        let url = format!("http://{}", listener.local_addr().map_err(failed)?);
        let sent_bytes = Arc::new(AtomicU64::new(0));
        let counter = sent_bytes.clone();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (root, counter) = (root.clone(), counter.clone());
                tokio::task::spawn_blocking(move || {
                    match stream.into_std().and_then(|stream| respond(&stream, &root)) {
                        Ok(bytes) => _ = counter.fetch_add(bytes, Ordering::Relaxed),
                        Err(error) => eprintln!("the Git server cannot respond: {error}"),
                    }
                });
            }
        });
        Ok(GitServer { url, sent_bytes, _listener: tasks })
    }

    /// Returns the total size of all responses.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Ordering::Relaxed)
    }
}

/// Responds to one request, and returns the size of the response. A failure of Git gets the status
/// 200 too, and the client then rejects the content.
fn respond(mut stream: &TcpStream, root: &Path) -> io::Result<u64> {
    stream.set_nonblocking(false)?;
    stream.set_nodelay(true)?;
    let mut request = BufReader::new(stream);
    let mut lines = request.by_ref().lines();
    let first_line = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let [method, target, _] = first_line.split(' ').collect::<Vec<_>>()[..] else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut git = Command::new("git");
    git.arg("http-backend").env("GIT_PROJECT_ROOT", root).env("GIT_HTTP_EXPORT_ALL", "1");
    git.env("REQUEST_METHOD", method).env("PATH_INFO", path).env("QUERY_STRING", query);
    let mut length = 0;
    for line in lines {
        let line = line?;
        let Some((name, value)) = line.split_once(": ") else { break };
        match name.to_ascii_lowercase().as_str() {
            "content-length" => length = value.parse().map_err(io::Error::other)?,
            "content-type" => _ = git.env("CONTENT_TYPE", value),
            "content-encoding" => _ = git.env("HTTP_CONTENT_ENCODING", value),
            "git-protocol" => _ = git.env("GIT_PROTOCOL", value),
            _ => {}
        }
    }
    let mut child = git.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut relay = || {
        let mut input = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        io::copy(&mut request.by_ref().take(length), &mut input)?;
        drop(input);
        stream.write_all(b"HTTP/1.0 200 OK\r\n")?;
        io::copy(&mut output, &mut stream)
    };
    let sent = relay();
    child.wait()?;
    sent
}
