//! Runs the real Gitea for one test. `cargo xtask test --system` downloads it, and sets `TENON_GITEA`.

use std::fs::File;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_tests::LIMIT;

/// The password of all users.
const PASSWORD: &str = "password-of-the-test";
/// The user `nobody`, who runs Gitea if the test runs as root.
const NOBODY: u32 = 65_534;

/// A Gitea server that is killed when this value is dropped.
pub struct Gitea {
    /// `http://127.0.0.1:PORT`.
    pub url: String,
    child: Child,
    dir: TempDir,
}

fn settings(dir: &str, port: u16) -> String {
    format!(
        "WORK_PATH = {dir}
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://127.0.0.1:{port}/
OFFLINE_MODE = true
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 60000
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2$2$50
[webhook]
ALLOWED_HOST_LIST = loopback
DELIVER_TIMEOUT = 60
[migrations]
ALLOW_LOCALNETWORKS = true
[queue]
TYPE = channel
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
"
    )
}

impl Gitea {
    /// Starts Gitea with these users.
    pub fn start(users: &[&str]) -> Gitea {
        let program =
            std::env::var("TENON_GITEA").expect("`cargo xtask test --system` sets TENON_GITEA");
        let dir = TempDir::new().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let home = dir.path().to_str().unwrap();
        std::fs::write(dir.path().join("app.ini"), settings(home, port)).unwrap();
        // Another user may be unable to read the checkout. If this process wrote the copy, the child
        // of another test could inherit the open file, which then could not be executed.
        assert!(
            Command::new("cp")
                .args([&program, &format!("{home}/gitea")])
                .status()
                .unwrap()
                .success()
        );
        // The socket becomes descriptor 3, where Gitea expects an inherited socket. Gitea then sends
        // SIGTERM to its parent, so the shell stays, and kills Gitea when its input is closed.
        let script = format!(
            "exec 3<&1 1>&2; trap '' TERM
             ./gitea -c app.ini migrate || exit
             ./gitea -c app.ini admin user create --admin --username boss --password {PASSWORD} \
               --email boss@example.test --must-change-password=false || exit
             LISTEN_FDS=1 ./gitea -c app.ini web &
             exec 3<&-; read -r _; kill -KILL $!; wait"
        );
        let log = File::create(dir.path().join("gitea.log")).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", &script]).current_dir(home).env_clear().env("HOME", home);
        command.env("PATH", "/usr/local/bin:/usr/bin:/bin").env("USER", "gitea");
        command.stdin(Stdio::piped()).stdout(OwnedFd::from(listener)).stderr(log);
        if rustix::process::geteuid().is_root() {
            for name in ["", "app.ini", "gitea"] {
                chown(dir.path().join(name), Some(NOBODY), Some(NOBODY)).unwrap();
            }
            command.uid(NOBODY).gid(NOBODY);
        }
        let child = command.spawn().unwrap();
        // If Gitea fails, requests must not wait at this process's copy of the socket.
        drop(command);
        let gitea = Gitea { url: format!("http://127.0.0.1:{port}"), child, dir };
        for user in users {
            let account = json!({"username": user, "email": format!("{user}@example.test"),
                "password": PASSWORD, "must_change_password": false});
            gitea.call("boss", "POST /admin/users", &account);
        }
        gitea
    }

    /// Sends a request such as `GET /version` as a user. Returns the status and the response.
    pub fn try_call(&self, user: &str, request: &str, body: &Value) -> (u16, Value) {
        let (method, path) = request.split_once(' ').unwrap();
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--max-time", &LIMIT.as_secs().to_string()]);
        curl.args(["--write-out", "\n%{http_code}", "--request", method]);
        curl.args(["--user", &format!("{user}:{PASSWORD}"), &format!("{}/api/v1{path}", self.url)]);
        if !body.is_null() {
            curl.args(["--header", "content-type: application/json", "--data", &body.to_string()]);
        }
        let output = String::from_utf8(curl.output().unwrap().stdout).unwrap();
        let (response, status) = output.rsplit_once('\n').unwrap();
        (status.parse().unwrap(), serde_json::from_str(response).unwrap_or_default())
    }

    /// Like [`Gitea::try_call`], but the request must succeed.
    pub fn call(&self, user: &str, request: &str, body: &Value) -> Value {
        let (status, response) = self.try_call(user, request, body);
        assert!((200..300).contains(&status), "{request}: {status} {response}");
        response
    }

    /// Creates an access token for a user.
    pub fn create_token(&self, user: &str, scopes: &[&str]) -> String {
        let token = json!({"name": scopes.join(" "), "scopes": scopes});
        let created = self.call(user, &format!("POST /users/{user}/tokens"), &token);
        created["sha1"].as_str().unwrap().to_owned()
    }

    /// Returns the URL with which a user pushes to a repository such as `acme/app`.
    pub fn push_url(&self, user: &str, repository: &str) -> String {
        format!("{}/{repository}.git", self.url.replace("://", &format!("://{user}:{PASSWORD}@")))
    }
}

impl Drop for Gitea {
    fn drop(&mut self) {
        // Waiting closes the input of the shell.
        let _ = self.child.wait();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.dir.path().join("gitea.log"));
            eprintln!("the log of Gitea:\n{}", log.unwrap_or_default());
        }
    }
}
