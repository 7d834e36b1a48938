//! Tests the README's commands on machines that lack Docker, images, a registry or namespaces.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use serde_json::{Map, Value, json};
use tenon_tests::containers::USER;
use tenon_tests::docker::Daemon;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish};

use crate::resolvers::server::{Server, reply};

const FALLBACK_NOTE: &str = "steps use the programs of this machine instead of their images";
/// A registry at which nothing listens.
const UNREACHABLE_REGISTRY: &str = "busybox 127.0.0.1:1/busybox";
/// A script that hides Docker, and then runs its arguments.
const WITHOUT_DOCKER: &str = r#"mount -t tmpfs none /run && exec "$@""#;

fn read_readme() -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md")).unwrap()
}

/// Returns the arguments of the README's commands that start with `cargo tenon PREFIX`.
fn read_commands(prefix: &str) -> Vec<Vec<String>> {
    let readme = read_readme();
    let lines = readme.lines().map(|line| line.trim_start_matches("$ "));
    let commands = lines.filter_map(|line| line.strip_prefix("cargo tenon "));
    let commands = commands.filter(|command| command.starts_with(prefix));
    commands.map(|command| shlex::split(command).unwrap()).collect()
}

/// Lets Tenon choose the backend, and copies the README's examples to the working directory.
fn with_examples(tenon: Tenon) -> Tenon {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    for name in ["hello.yaml", "flaky-matrix.yaml"] {
        tenon.file(&format!("examples/{name}"), &fs::read_to_string(examples.join(name)).unwrap());
    }
    tenon.with_env("TENON_BACKEND", "auto").with_env("TENON_IMAGE_ENGINES", "none")
}

fn run_readme_command(tenon: &Tenon, index: usize, more: &[&str]) -> CommandOutput {
    let words = &read_commands("run ")[index];
    let words: Vec<&str> = words.iter().map(String::as_str).chain(more.iter().copied()).collect();
    tenon.tenon(&words)
}

fn without_docker(tenon: Tenon) -> Tenon {
    tenon.wrapped_in(&["unshare", "--net", "--mount", "sh", "-c", WITHOUT_DOCKER, "sh"])
}

/// Runs all commands in a user namespace in which no further namespaces can be created.
fn without_namespaces(tenon: Tenon) -> Tenon {
    let script = r#"for kind in user pid mnt; do echo 0 >/proc/sys/user/max_${kind}_namespaces; done; exec "$@""#;
    tenon.wrapped_in(&["unshare", "--user", "--map-root-user", "sh", "-c", script, "sh"])
}

#[test]
fn without_a_registry_the_first_command_uses_the_machine_and_says_so_once() {
    let daemon = Daemon::start();
    let machines = [
        without_docker(Tenon::host()),
        without_docker(Tenon::host().of_user(USER)),
        Tenon::docker().with_env("DOCKER_HOST", &daemon.host()),
    ];
    std::thread::scope(|scope| {
        for tenon in machines.map(with_examples) {
            scope.spawn(move || {
                let run = run_readme_command(&tenon, 0, &[]).expect(0);
                assert!(run.stdout.contains("HELLO, WORLD!"), "{run:?}");
                let notes: Vec<&str> =
                    run.stderr.lines().filter(|line| line.contains("this machine")).collect();
                assert!(matches!(notes[..], [note] if note.contains(FALLBACK_NOTE)), "{run:?}");
            });
        }
    });
}

#[test]
fn without_the_option_a_missing_image_fails_the_run() {
    let tenon = with_examples(Tenon::docker());
    tenon.file("map", UNREACHABLE_REGISTRY);
    let run = tenon.tenon(&["run", "-f", "examples/hello.yaml", "--image-map", "map"]).expect(3);
    assert!(run.stdout.contains("failed to pull") && !run.stdout.contains("HELLO"), "{run:?}");
    // The note is not optional.
    let quiet = run_readme_command(&tenon, 0, &["--image-map", "map", "--quiet"]).expect(0);
    assert!(quiet.stderr.contains(FALLBACK_NOTE), "{quiet:?}");
}

#[test]
fn the_fallback_applies_to_a_blocked_registry_but_not_to_a_wrong_image() {
    let registry = Server::start(|request| {
        let refusal = |status, code: &str| {
            let body = json!({"errors": [{"code": code, "message": code.to_lowercase()}]});
            reply(status, body.to_string()).header("content-type", "application/json")
        };
        match request.path.split('/').nth(2) {
            Some("missing") => refusal(404, "MANIFEST_UNKNOWN"),
            Some("private") => refusal(403, "DENIED"),
            Some("limited") => refusal(429, "TOOMANYREQUESTS"),
            Some("blocked") => reply(403, "<html>Blocked</html>"),
            _ => reply(200, "{}"),
        }
    });
    let check = |tenon: Tenon, names: &[&str], falls_back: bool| {
        let image = |name| format!("{}/{name}:1", registry.address());
        let steps: Vec<_> =
            names.iter().map(|name| json!({"image": image(name), "script": "true"})).collect();
        let task = json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "Task",
            "metadata": {"name": "t"},
            "spec": {"steps": steps},
        });
        let run = tenon.run(&task.to_string(), &["--host-fallback"]);
        let outcome = (run.code == 0, run.stderr.contains(FALLBACK_NOTE));
        assert_eq!(outcome, (falls_back, falls_back), "{names:?}: {run:?}");
    };
    let cases: [(&[&str], bool); 5] = [
        (&["blocked"], true),
        (&["limited"], true),
        (&["missing"], false),
        (&["private"], false),
        (&["blocked", "missing"], false),
    ];
    std::thread::scope(|scope| {
        for (names, falls_back) in cases {
            for tenon in [Tenon::docker(), Tenon::containers()] {
                scope.spawn(move || check(tenon, names, falls_back));
            }
        }
    });
}

#[test]
fn with_docker_and_a_registry_the_examples_use_their_image_and_need_no_namespaces() {
    let registry = std::env::var("TENON_TEST_REGISTRY").expect("the system tests have a registry");
    let tenon = with_examples(without_namespaces(Tenon::docker()));
    tenon.file("map", &format!("busybox {registry}/tenon/busybox:1"));
    for index in [0, 1] {
        let run = run_readme_command(&tenon, index, &["--image-map", "map"]).expect(0);
        assert!(run.stderr.contains("steps run on docker"), "{run:?}");
        assert!(!run.stderr.contains(FALLBACK_NOTE), "{run:?}");
    }
}

#[test]
fn the_events_in_the_readme_are_those_of_its_example() {
    let events = run_readme_command(&with_examples(Tenon::docker()), 1, &[]).expect(0).events();
    let real = events.iter().filter(|event| event["matrix"]["params"]["arch"] == "arm64");
    let real: Vec<&Value> = real.collect();
    let readme = read_readme();
    let shown: Vec<&str> = readme.lines().filter(|line| line.starts_with(r#"{"kind""#)).collect();
    assert_eq!(shown.len(), real.len(), "{real:#?}");
    for (line, event) in shown.into_iter().zip(real) {
        let keys: Map<String, Value> = serde_json::from_str(line).unwrap();
        assert!(keys.iter().all(|(key, value)| event[key] == *value), "{line}\n{event}");
    }
}

#[test]
fn if_no_backend_works_one_message_says_why_before_any_task_starts() {
    let tenon = with_examples(without_docker(without_namespaces(Tenon::host())));
    let commands: [&[&str]; 5] = [
        &["run", "-f", "examples/hello.yaml"],
        &["run", "-f", "examples/hello.yaml", "--host-fallback"],
        &["run", "-f", "examples/hello.yaml", "--backend", "host"],
        &["dev", "up", "--backend", "containers"],
        &["dev", "up"],
    ];
    for command in commands {
        let output = tenon.tenon(command).expect(3);
        assert_eq!(output.stdout, "", "{command:?}");
        assert_eq!(output.stderr.matches("sysctl").count(), 1, "{command:?}: {}", output.stderr);
    }
    assert!(!tenon.tenon(&["runs", "list"]).expect(0).stdout.contains("hello"));
}

/// Starts the README's cluster, and runs the first example on it. Returns the notes of the cluster
/// and the output of the run.
fn run_on_readme_cluster(tenon: &Tenon) -> (String, CommandOutput) {
    let log = tenon.dir().join("up.log");
    let mut up = tenon.command(&[]);
    up.args(&read_commands("dev up")[0]).args(["-o", "json"]).stderr(File::create(&log).unwrap());
    let mut cluster = up.spawn().unwrap();
    let _guard = KillOnPanic(cluster.id());
    let mut line = String::new();
    BufReader::new(cluster.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let notes = fs::read_to_string(&log).unwrap();
    let fleet: Value = serde_json::from_str(&line).unwrap_or_else(|_| panic!("{notes}"));
    let run = run_readme_command(tenon, 0, &["--server", fleet["server"].as_str().unwrap()]);
    tenon.tenon(&["dev", "down"]).expect(0);
    finish(cluster).expect(0);
    (notes, run.expect(0))
}

#[test]
fn the_cluster_of_the_readme_works_beside_a_docker_without_images() {
    let daemon = Daemon::start();
    let tenon = with_examples(Tenon::docker().with_env("DOCKER_HOST", &daemon.host()));
    let (notes, run) = run_on_readme_cluster(&tenon);
    assert!(notes.contains(FALLBACK_NOTE), "{notes}");
    assert!(run.stdout.contains("HELLO, WORLD!"), "{run:?}");
    assert!(run.stdout.contains("instead of their images"), "{run:?}");
}

fn without_docker_socket(tenon: Tenon) -> Tenon {
    with_examples(tenon.wrapped_in(&["unshare", "--mount", "sh", "-c", WITHOUT_DOCKER, "sh"]))
}

#[test]
fn the_cluster_of_the_readme_works_without_docker_and_a_registry() {
    let (notes, run) = run_on_readme_cluster(&without_docker_socket(Tenon::host()));
    assert!(notes.contains(FALLBACK_NOTE), "{notes}");
    assert!(run.stdout.contains("instead of their images"), "{run:?}");
}

#[test]
fn without_docker_the_agents_of_an_open_cluster_run_steps_in_their_images() {
    let tenon = without_docker_socket(Tenon::containers());
    // This stores the image for the agents, because the tests have no Docker Hub.
    Tenon::containers().tenon(&["images", "pull", "--from", "docker", "busybox"]).expect(0);
    let (notes, run) = run_on_readme_cluster(&tenon);
    assert!(notes.contains("steps run on Tenon's own containers"), "{notes}");
    assert!(!run.stdout.contains("instead of their images"), "{run:?}");
}
