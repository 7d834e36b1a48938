//! The Git server of the benchmark: Gitea on a free port of the loopback interface.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::bench::http;
use crate::command::Result;
use crate::journeys::cases::{Account, Backend};
use crate::journeys::process::Process;
use crate::journeys::testbed::{HOST_NAME_IN_STEPS, Testbed};

const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The owner of all repositories.
pub const USER: &str = "bench";
/// This password only protects a server for the benchmark.
const PASSWORD: &str = "bench-password";
/// The user name and the password in base64.
const LOGIN_HEADER: &str = "authorization: Basic YmVuY2g6YmVuY2gtcGFzc3dvcmQ=\r\n";

/// Starts Gitea in the current directory. Arguments: the program, its settings, a user name and a
/// password.
const START_SCRIPT: &str = r#"set -e
printf 'WORK_PATH = %s\n%s' "$PWD" "$2" > app.ini
"$1" -c "$PWD/app.ini" migrate
"$1" -c "$PWD/app.ini" admin user create --username "$3" --password "$4" \
  --email "$3@example.test" --must-change-password=false
exec "$1" -c "$PWD/app.ini" web"#;

/// A Gitea server that stops when this value is dropped.
pub struct Gitea {
    pub port: u16,
    _process: Process,
}

impl Gitea {
    pub fn start(testbed: &Testbed, ask: bool) -> Result<Gitea> {
        // Gitea refuses to run as root, and other users may be unable to read the checkout.
        let program = testbed.path("gitea");
        std::fs::copy(crate::conda_packages::GITEA.prepare_program(ask)?, &program)
            .map_err(|error| format!("cannot copy Gitea: {error}"))?;
        let address = TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
        let port = address.map_err(|error| format!("cannot find a free port: {error}"))?.port();
        let mut start = testbed.command_as(Account::User, Backend::Containers, Path::new("sh"));
        start.args(["-c", START_SCRIPT, "sh"]).arg(program).arg(format_settings(port));
        start.args([USER, PASSWORD]).env("USER", "gitea");
        let log = testbed.log_file("push-gitea");
        let gitea = Gitea { port, _process: Process::start(start, &log)? };
        let what = format!("Gitea; see {}", log.display());
        http::poll(&what, START_TIMEOUT, || Ok(gitea.call("GET /version", &Value::Null).ok()))?;
        Ok(gitea)
    }

    /// Sends a request such as `GET /version` to the API.
    pub fn call(&self, request: &str, body: &Value) -> Result<Value> {
        let request = request.replacen(' ', " /api/v1", 1);
        http::send(&format!("127.0.0.1:{}", self.port), &request, LOGIN_HEADER, body)
    }

    pub fn create_token(&self, name: &str) -> Result<String> {
        let token = json!({"name": name, "scopes": ["write:repository", "read:organization"]});
        let created = self.call(&format!("POST /users/{USER}/tokens"), &token)?;
        created["sha1"].as_str().map(str::to_owned).ok_or_else(|| "Gitea sent no token".to_owned())
    }

    /// Returns the URL with which the coordinator and the steps clone a repository.
    pub fn clone_url(&self, repository: &str) -> String {
        format!("http://{HOST_NAME_IN_STEPS}:{}/{USER}/{repository}.git", self.port)
    }

    pub fn push_url(&self, repository: &str) -> String {
        format!("http://{USER}:{PASSWORD}@127.0.0.1:{}/{USER}/{repository}.git", self.port)
    }
}

/// The hash of passwords is cheap, because each request for a commit status is authenticated.
fn format_settings(port: u16) -> String {
    format!(
        "[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://{HOST_NAME_IN_STEPS}:{port}/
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
