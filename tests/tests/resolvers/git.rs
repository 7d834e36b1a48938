//! Tests of `resolver: git` with real repositories: over HTTPS with a token, over SSH, and through
//! the API of a forge.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tenon_tests::Tenon;

use super::server::{ReceivedRequest, Reply, Server, git, reply};
use super::{TASK, task_run, tenon};

pub fn run(dir: &Path, args: &[&str]) -> String {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=t", "-c", "user.email=t@example"]).args(args).current_dir(dir);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Creates the repository `r.git` with a Task, links and other files. Returns its directory and its
/// commit.
pub fn repository(tenon: &Tenon) -> (PathBuf, String) {
    tenon.file("work/tasks/hello.yaml", TASK);
    tenon.file("work/big.bin", &"0123456789".repeat(200_000));
    let work = tenon.dir().join("work");
    std::os::unix::fs::symlink("hello.yaml", work.join("tasks/link.yaml")).unwrap();
    std::os::unix::fs::symlink("/etc/hostname", work.join("tasks/out.yaml")).unwrap();
    run(&work, &["init", "--quiet", "-b", "main", "."]);
    run(&work, &["add", "."]);
    run(&work, &["commit", "--quiet", "-m", "tasks"]);
    run(&work, &["tag", "v1"]);
    let root = tenon.dir().join("served");
    fs::create_dir(&root).unwrap();
    run(&root, &["clone", "--quiet", "--bare", work.to_str().unwrap(), "r.git"]);
    run(&root.join("r.git"), &["config", "uploadpack.allowFilter", "true"]);
    (root, run(&work, &["rev-parse", "HEAD"]))
}

/// Returns a request handler that serves repositories only to clients with the token.
pub fn guarded(root: PathBuf) -> impl Fn(&ReceivedRequest) -> Reply {
    let basic = format!("Basic {}", STANDARD.encode("git:tok/en+1"));
    move |question| match question.header("authorization") == basic {
        true => git(&root, question),
        false => reply(401, "").header("www-authenticate", "Basic realm=\"git\""),
    }
}

const SECRET: &str =
    "---\napiVersion: v1\nkind: Secret\nmetadata: {name: access}\nstringData: {token: tok/en+1}\n";

#[test]
fn a_sha256_repository() {
    let tenon = tenon();
    tenon.file("served/app/hello.yaml", TASK);
    let (root, work) = (tenon.dir().join("served"), tenon.dir().join("served/app"));
    run(&work, &["init", "--object-format=sha256", "-b", "main"]);
    run(&work, &["add", "."]);
    run(&work, &["commit", "-m", "Add a task"]);
    let server = Server::start(move |request| git(&root, request));
    let url = format!("{}/app", server.url);
    for revision in [&run(&work, &["rev-parse", "HEAD"]), "main"] {
        let params = json!({"url": url, "pathInRepo": "hello.yaml", "revision": revision});
        tenon.run(&task_run("git", &params), &[]).expect(0);
    }
}

#[test]
fn a_private_repository_over_https() {
    let tenon = tenon();
    let (root, commit) = repository(&tenon);
    let server = Server::with_tls(guarded(root));
    let authority = tenon.file("authority.pem", &server.certificate);
    let tenon = tenon.with_env("GIT_SSL_CAINFO", authority.to_str().unwrap());
    let url = format!("{}/r.git", server.url);
    let params = |path: &str, revision: &str| json!({"url": url, "pathInRepo": path, "revision": revision, "gitToken": "access"});
    let yaml = task_run("git", &params("tasks/hello.yaml", "v1")) + SECRET;
    let said = tenon.run(&yaml, &["-o", "yaml"]).expect(0);
    assert!(said.stdout.contains(&format!("uri: git+{url}")), "{}", said.stdout);
    assert!(said.stdout.contains(&commit), "{}", said.stdout);
    assert!(said.stdout.contains("entryPoint: tasks/hello.yaml"), "{}", said.stdout);

    // The content of a full commit ID never changes, so the second run sends no request.
    let yaml = task_run("git", &params("tasks/link.yaml", &commit)) + SECRET;
    tenon.run(&yaml, &[]).expect(0);
    let asked = server.asked().len();
    tenon.run(&yaml, &[]).expect(0);
    assert_eq!(server.asked().len(), asked);
    // A client with another token does not get the cached content.
    let other = yaml.replace("tok/en+1", "other");
    let said = tenon.run(&other, &[]).expect(4);
    assert!(said.stderr.contains("authentication required"), "{}", said.stderr);

    for (path, revision, message) in [
        ("tasks/none.yaml", "main", "file does not exist"),
        ("tasks", "main", "it is a directory"),
        ("tasks/out.yaml", "main", "attempts to escape the repository directory"),
        ("big.bin", "main", "exceeds maximum allowed size"),
        ("tasks/hello.yaml", "none", "has no revision \"none\""),
    ] {
        let said = tenon.run(&(task_run("git", &params(path, revision)) + SECRET), &[]).expect(4);
        assert!(said.stderr.contains(message), "{path} {revision}: {}", said.stderr);
        assert!(!said.stderr.contains("tok/en+1"), "{}", said.stderr);
    }
    let stored = Command::new("grep").args(["-rlF", "tok/en+1"]).arg(tenon.state_dir()).output();
    assert_eq!(String::from_utf8_lossy(&stored.unwrap().stdout), "");
}

#[test]
fn a_token_stays_with_its_host() {
    let tenon = tenon();
    let (root, _) = repository(&tenon);
    let elsewhere = Server::start(guarded(root));
    let to = elsewhere.url.clone();
    let server = Server::start(move |question| {
        let location = format!("{to}{}?{}", question.path, question.query);
        reply(302, "").header("location", &location)
    });
    let params = json!({"url": format!("{}/r.git", server.url), "pathInRepo": "tasks/hello.yaml", "gitToken": "access"});
    tenon.run(&(task_run("git", &params) + SECRET), &[]).expect(4);
    assert!(!elsewhere.asked().is_empty());
    assert!(elsewhere.asked().iter().all(|question| question.header("authorization").is_empty()));
}

#[test]
fn a_repository_over_ssh() {
    let tenon = tenon();
    let (root, commit) = repository(&tenon);
    let dir = tenon.dir().to_owned();
    for key in ["host", "user"] {
        let path = dir.join(key);
        let made = Command::new("ssh-keygen")
            .args(["-q", "-t", "ed25519", "-N", "", "-f"])
            .arg(path)
            .status();
        assert!(made.unwrap().success());
    }
    tenon.file("sshd.sh", crate::support::START_SSHD);
    let shown = dir.display();
    let config = format!(
        "HostKey {shown}/host\nAuthorizedKeysFile {shown}/user.pub\nStrictModes no\nPermitRootLogin yes\nPasswordAuthentication no\nPidFile none\n"
    );
    tenon.file("sshd_config", &config);
    // The SSH server handles one connection through a pipe, so it needs no port.
    let ssh = format!(
        "ssh -F none -i {shown}/user -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile={shown}/known -o 'ProxyCommand=sh {shown}/sshd.sh -i -f {shown}/sshd_config'"
    );
    let tenon = tenon.with_env("GIT_SSH_COMMAND", &ssh);
    let user = String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout).unwrap();
    let repository = root.join("r.git");
    let url = format!("{}@localhost:{}", user.trim(), repository.display());
    let params = json!({"url": url, "pathInRepo": "tasks/hello.yaml"});
    let said = tenon.run(&task_run("git", &params), &["-o", "yaml"]).expect(0);
    assert!(said.stdout.contains(&commit), "{}", said.stdout);
}

#[test]
fn the_interface_of_a_server() {
    let server = Server::start(|question| {
        if question.header("authorization") != "Bearer tok/en+1" {
            return reply(401, "{}");
        }
        match question.path.as_str() {
            "/api/v3/repos/o/r/contents/t.yaml" if question.query == "ref=v1" => reply(
                200,
                json!({"encoding": "base64", "content": STANDARD.encode(TASK)}).to_string(),
            ),
            "/api/v3/repos/o/r/commits/v1" => reply(200, r#"{"sha": "abc"}"#),
            "/api/v3/repos/o/r" => reply(200, r#"{"clone_url": "https://g.example/o/r.git"}"#),
            _ => reply(404, "{}"),
        }
    });
    let tenon = tenon();
    let params = |path: &str| json!({"repo": "r", "org": "o", "revision": "v1", "pathInRepo": path, "token": "access", "serverURL": server.url});
    let said = tenon.run(&(task_run("git", &params("t.yaml")) + SECRET), &["-o", "yaml"]).expect(0);
    assert!(said.stdout.contains("uri: git+https://g.example/o/r.git"), "{}", said.stdout);
    let said = tenon.run(&(task_run("git", &params("x.yaml")) + SECRET), &[]).expect(4);
    assert!(said.stderr.contains("couldn't fetch resource content"), "{}", said.stderr);
}
