//! Runs `.tekton/release.yaml` with existing programs, a model of GitHub and a real registry.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::Value;
use tempfile::TempDir;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, binary, finish, wait_until};

use super::github::{GitHub, RELEASES_PATH, TOKEN};
use super::{read_output, repository, run_with_input, sha256};
use crate::resolvers::server::{Server, git, reply};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));
/// The architecture of this machine, and the other architecture of a release.
const ARCHITECTURES: [&str; 2] =
    if cfg!(target_arch = "x86_64") { ["amd64", "arm64"] } else { ["arm64", "amd64"] };

/// A checkout with the release pipeline, and a server for Git, GitHub's API and prebuilt programs.
struct Project {
    checkout: PathBuf,
    github: Arc<Mutex<GitHub>>,
    server: Server,
    /// The name of the image in the test registry that requires a password.
    image: String,
}

impl Project {
    fn new(tenon: &Tenon) -> Project {
        let root = tenon.dir().to_owned();
        let checkout = root.join("tenon");
        let github = Arc::new(Mutex::new(GitHub::default()));
        let shared = Arc::clone(&github);
        let server = Server::start(move |request| match request.path.as_str() {
            "/prebuilt/tenon" => reply(200, fs::read(binary()).unwrap()),
            "/prebuilt/xtask" => reply(200, fs::read(find_xtask()).unwrap()),
            path if path.starts_with("/tenon/") => git(&root, request),
            _ => shared.lock().unwrap().respond(request),
        });
        fs::create_dir(&checkout).unwrap();
        let mut copy = Command::new("cp");
        copy.args(["-r", ".tekton", "deploy", "examples", "Cargo.toml", "LICENSE"]).arg(&checkout);
        read_output(copy.current_dir(repository()));
        let script = "git init -q && git add . && git remote add origin $0/tenon && \
                      git -c user.name=test -c user.email=test@example.com commit -qm Release";
        read_output(Command::new("sh").args(["-c", script, &server.url]).current_dir(&checkout));
        let registry = read_variable("TENON_TEST_REGISTRY_GUARDED");
        let image = format!("{registry}/release-{}/tenon", std::process::id());
        Project { checkout, github, server, image }
    }

    /// Returns the command that simulates the push of a tag, and builds one architecture.
    fn push_command(&self, tenon: &Tenon, tag: &str, architecture: &str) -> Command {
        let mut command = tenon.command(&["run", "-o", "json", "--event", "push", "--branch"]);
        command.arg(format!("refs/tags/{tag}")).current_dir(&self.checkout);
        for param in [
            format!("architectures=[\"{architecture}\"]"),
            format!("github-api={}", self.server.url),
            format!("prebuilt-url={}/prebuilt", self.server.url),
            format!("image={}", self.image),
            "registry-tls-verify=false".to_owned(),
        ] {
            command.args(["-p", &param]);
        }
        command.env("RELEASE_TOKEN", TOKEN).args([
            "--secret=tenon-release:github-token=RELEASE_TOKEN",
            "--secret=tenon-release:registry-username=TENON_TEST_REGISTRY_USER",
            "--secret=tenon-release:registry-password=TENON_TEST_REGISTRY_PASSWORD",
        ]);
        command
    }

    fn push(&self, tenon: &Tenon, tag: &str) -> CommandOutput {
        finish(self.push_command(tenon, tag, ARCHITECTURES[0]).spawn().unwrap())
    }

    /// Returns the number of requests that could have changed a release.
    fn count_changes(&self) -> usize {
        let requests = self.server.asked();
        requests.iter().filter(|it| it.path.starts_with("/repos/") && it.method != "GET").count()
    }

    /// Pulls a tag of the image with Docker, and returns the version that its program prints.
    fn run_image(&self, tag: &str) -> String {
        let config = TempDir::new().unwrap();
        let docker = |args: &[&str], input: &str| {
            let mut docker = Command::new("docker");
            docker.arg("--config").arg(config.path()).args(args);
            run_with_input(&mut docker, input.as_bytes()).expect(0).stdout
        };
        let (registry, _) = self.image.split_once('/').unwrap();
        let user = read_variable("TENON_TEST_REGISTRY_USER");
        let password = read_variable("TENON_TEST_REGISTRY_PASSWORD");
        docker(&["login", "--username", &user, "--password-stdin", registry], &password);
        let image = format!("{}:{tag}", self.image);
        let version = docker(&["run", "--rm", "--network=none", &image, "--version"], "");
        docker(&["image", "rm", &image], "");
        version
    }
}

fn read_variable(name: &str) -> String {
    std::env::var(name)
        .unwrap_or_else(|_| panic!("{name} is not set; use `cargo xtask test --system`"))
}

/// Returns the path of the program `xtask` in the target directory of this test.
fn find_xtask() -> PathBuf {
    let xtask = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("debug").join("xtask");
    assert!(xtask.exists(), "{} is not built; use `cargo xtask test --system`", xtask.display());
    xtask
}

#[test]
fn a_version_tag_publishes_a_release_that_users_can_install() {
    let tenon = Tenon::host();
    let project = Project::new(&tenon);
    let name = format!("tenon-{VERSION}-linux-{}", std::env::consts::ARCH);
    // An earlier run has left a draft with an outdated file, and the first upload fails.
    let outdated = vec![(format!("{name}.tar.gz"), b"outdated".to_vec())];
    project.github.lock().unwrap().add_release(TAG, true, outdated);
    project.github.lock().unwrap().fails_next_upload = true;

    let run = project.push(&tenon, TAG).expect(0);
    assert!(run.log().iter().any(|line| line.contains("status 502")), "{:?}", run.log());
    let github = project.github.lock().unwrap();
    assert_eq!((github.releases.len(), &github.releases[0]["draft"]), (1, &Value::Bool(false)));
    let debian_package = format!("tenon_{}_{}.deb", VERSION.replace('-', "."), ARCHITECTURES[0]);
    let (archive, image) = (format!("{name}.tar.gz"), format!("{name}.oci.tar"));
    let files = ["SHA256SUMS", "install.sh", &image, &archive, &debian_package];
    assert_eq!(github.list_names(0), files);
    let checksums = String::from_utf8(github.read(0, "SHA256SUMS").unwrap().into()).unwrap();
    for file in &files[1..] {
        let line = format!("{}  {file}\n", sha256(&github.read(0, file).unwrap()));
        assert!(checksums.contains(&line), "{checksums} lacks {line}");
    }
    // A pre-release does not become the latest release.
    let is_stable = !VERSION.contains('-');
    assert_eq!(github.latest.is_some(), is_stable);
    drop(github);
    let image_tag = if is_stable { "latest" } else { VERSION };
    assert_eq!(project.run_image(image_tag).trim(), format!("tenon {VERSION}"));

    let script = "curl -fsSLO $0/download/$1/install.sh && \
                  sh install.sh --url $0 --version $1 --prefix . && \
                  bin/tenon run --backend host -f share/doc/tenon/examples/hello.yaml";
    let home = TempDir::new().unwrap();
    let mut user = Command::new("sh");
    user.args(["-c", script, &format!("{}{RELEASES_PATH}", project.server.url), TAG]);
    user.env_clear().env("HOME", home.path()).env("PATH", "/usr/bin:/bin").current_dir(&home);
    assert!(read_output(&mut user).contains("HELLO, WORLD!"));

    let changes = project.count_changes();
    let again = project.push(&tenon, TAG).expect(0);
    assert!(again.log().contains(&format!("{TAG} is already published")), "{:?}", again.log());
    assert_eq!(project.count_changes(), changes);
}

#[test]
fn a_wrong_tag_or_token_publishes_nothing() {
    let tenon = Tenon::host();
    let project = Project::new(&tenon);
    assert!(project.push(&tenon, "nightly").expect(0).events().is_empty());
    let wrong_tag = project.push(&tenon, "v99.0.0").expect(5);
    assert!(wrong_tag.stdout.contains("error[release/version]"), "{wrong_tag:?}");
    let mut command = project.push_command(&tenon, TAG, ARCHITECTURES[0]);
    let wrong_token = finish(command.env("RELEASE_TOKEN", "expired").spawn().unwrap()).expect(5);
    assert!(wrong_token.stdout.contains("error[release/access]"), "{wrong_token:?}");
    assert_eq!(project.count_changes(), 0);
}

#[test]
fn the_build_for_another_architecture_waits_for_an_agent_of_that_architecture() {
    let fleet = Fleet::start(1);
    let project = Project::new(&fleet.tenon);
    let events = fleet.tenon.dir().join("events");
    let mut command = project.push_command(&fleet.tenon, TAG, ARCHITECTURES[1]);
    command.args(["--server", &fleet.servers()]).stdout(fs::File::create(&events).unwrap());
    let mut run = command.spawn().unwrap();
    let _guard = KillOnPanic(run.id());
    let label = format!("kubernetes.io/arch={}", ARCHITECTURES[1]);
    let is_waiting = |line: &str| line.contains("task-queued") && line.contains(&label);
    wait_until("the build to wait for an agent", || {
        fs::read_to_string(&events).unwrap().lines().any(is_waiting)
            || run.try_wait().unwrap().is_some()
    });
    let _ = run.kill();
    let (output, events) = (finish(run), fs::read_to_string(&events).unwrap());
    assert!(events.lines().any(is_waiting), "{events}\n{}", output.stderr);
    let releases = &project.github.lock().unwrap().releases;
    assert_eq!((releases.len(), &releases[0]["draft"]), (1, &Value::Bool(true)));
}
