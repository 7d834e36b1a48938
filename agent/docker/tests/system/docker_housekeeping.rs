//! Tests housekeeping on a real Docker daemon: abandoned containers are removed, and images are
//! deleted if the disk is nearly full. The tests use limits that make every disk appear full.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::thread::{UnshareFlags, unshare_unsafe};
use serde_json::json;
use tenon_docker_backend::DockerBackend;
use tenon_task::backend::{Backend, BackendOptions};
use tenon_task::housekeeping::{DataInUse, HousekeepingOptions};
use tenon_task::owner::Owner;

use crate::support::{self, IMAGE, Machine, docker};

fn owner(data: &tempfile::TempDir) -> Owner {
    let data_dir = data.path().display().to_string();
    Owner::Agent { incarnation: "life".to_owned(), data_dir }
}

async fn backend(data: &tempfile::TempDir, house: HousekeepingOptions) -> DockerBackend {
    support::images();
    let data_dir = data.path().to_owned();
    let options = BackendOptions { data_dir, owner: owner(data), house, ..Default::default() };
    DockerBackend::connect(options).await.unwrap()
}

/// Starts a container with the labels of the given owner and attempt. Returns its ID.
fn start_container(owner: &str, key: &str) -> String {
    let (owner, key) = (format!("tenon.owner={owner}"), format!("tenon.key={key}"));
    docker(&["run", "-d", "--label", &owner, "--label", &key, IMAGE, "sleep", "3000"])
}

fn is_there(id: &str) -> bool {
    docker(&["ps", "-aq", "--no-trunc"]).lines().any(|line| line == id)
}

/// Hides directories of this thread from the Docker daemon, by mounting new file systems there.
/// Also applies to threads that this thread starts later.
#[expect(unsafe_code, reason = "`unshare` has no safe equivalent")]
fn hide_from_daemon(directories: &[&Path]) {
    // SAFETY: the threads still share their file descriptors.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS) }.expect("only root may");
    let mount = |args: &[&str], directory: &Path| {
        let status = Command::new("mount").args(args).arg(directory).status();
        assert!(status.unwrap().success(), "mount {args:?} {}", directory.display());
    };
    mount(&["--make-rprivate"], Path::new("/"));
    directories.iter().for_each(|directory| mount(&["-t", "tmpfs", "hidden"], directory));
}

#[tokio::test]
async fn data_of_dead_agents_is_removed_from_a_shared_daemon() {
    let data = tempfile::tempdir().unwrap();
    hide_from_daemon(&[data.path(), Path::new("/dev/shm")]);
    let of = |life: &str| format!("agent:{life}:{}", data.path().display());
    let number = std::process::id();
    // Creates what an agent leaves behind if it is killed while it uses the daemon.
    let leave = |life: &str, end: bool| {
        let owner = format!("tenon.owner={}-elsewhere", of(life));
        let name = format!("tenon-relay-test-{life}-{number}");
        docker(&["volume", "create", "--label", &owner, &name]);
        let volume = format!("{name}:/disk");
        let args = ["--name", &name, "--label", &owner, "--volume", &volume];
        docker(&[&["run", "-d"], &args[..], &[IMAGE, "sleep", "3000"]].concat());
        let step = start_container(&format!("{}-elsewhere", of(life)), life);
        if end {
            docker(&["kill", &name]);
        }
        (name, step)
    };
    support::images();
    let (live, live_step) = leave("live", false);
    let (ended, ended_step) = leave("ended", true);
    let of_process = start_container("other-boot/1/1/1", "process");
    let names = || docker(&["ps", "-a", "--format={{.Names}}"]) + &docker(&["volume", "ls", "-q"]);

    let patient = backend(&data, HousekeepingOptions::default()).await;
    patient.reap().await.unwrap();
    patient.run_housekeeping(&DataInUse::default()).await;
    assert!(is_there(&ended_step) && names().matches(&ended).count() == 2, "it may come back");
    assert!(is_there(&of_process), "who lives on another machine, nobody knows");

    let house =
        || HousekeepingOptions { keep_claims: Duration::ZERO, ..HousekeepingOptions::default() };
    let done = backend(&data, house()).await.run_housekeeping(&DataInUse::default()).await;
    assert!(!is_there(&ended_step) && !names().contains(&ended), "{done:?}");
    assert!(done.iter().any(|what| what.contains("of dead agents")), "{done:?}");
    assert!(is_there(&live_step) && names().matches(&live).count() == 2);

    docker(&["kill", &live]);
    assert!(backend(&data, house()).await.reap().await.unwrap() >= 3);
    assert!(!is_there(&live_step) && !names().contains(&live));
    docker(&["rm", "-f", &of_process]);
}

#[tokio::test]
async fn only_unknown_attempts_of_this_agent_are_removed() {
    let data = tempfile::tempdir().unwrap();
    let backend = backend(&data, HousekeepingOptions::default()).await;
    let me = owner(&data).name();
    let lost = start_container(&me, "lost");
    let live = start_container(&me, "live");
    let of_another = start_container("agent:life:/elsewhere", "lost");
    let stranger = docker(&["run", "-d", IMAGE, "sleep", "3000"]);
    let claims = data.path().join("runs/old/claims");
    std::fs::create_dir_all(&claims).unwrap();

    let needed = DataInUse { attempts: ["live".to_owned()].into(), ..DataInUse::default() };
    backend.run_housekeeping(&needed).await;
    assert!(is_there(&lost), "an attempt that has just begun looks the same");
    let done = backend.run_housekeeping(&needed).await;
    assert!(!is_there(&lost), "{done:?}");
    assert!(done.iter().any(|what| what.starts_with("removed 1 containers")), "{done:?}");
    for kept in [&live, &of_another, &stranger] {
        assert!(is_there(kept), "{kept}");
    }
    assert!(claims.is_dir(), "claims are kept for a week");
    docker(&["rm", "-f", &live, &of_another, &stranger]);
}

#[tokio::test]
async fn unused_claims_expire() {
    let data = tempfile::tempdir().unwrap();
    let house =
        HousekeepingOptions { keep_claims: Duration::ZERO, ..HousekeepingOptions::default() };
    let backend = backend(&data, house).await;
    let runs = data.path().join("runs");
    for run in ["old", "used"] {
        std::fs::create_dir_all(runs.join(run).join("claims/c")).unwrap();
    }
    let needed = DataInUse { runs: ["used".to_owned()].into(), ..DataInUse::default() };
    backend.run_housekeeping(&needed).await;
    assert!(!runs.join("old").exists() && runs.join("used").exists());
}

#[tokio::test]
async fn unused_images_are_removed_if_the_disk_is_full() {
    let name = |what: &str| format!("tenon-house-test-{}:{what}", std::process::id());
    // Creates an image that only this test uses.
    let make = |what: &str| {
        let container = docker(&["create", "--label", "tenon.test=house", IMAGE, "true"]);
        docker(&["commit", "-c", &format!("ENV OF={what}"), &container, &name(what)]);
        docker(&["rm", &container]);
    };
    let all = ["used", "kept", "busy", "strange"];
    all.iter().for_each(|what| make(what));
    let there = || docker(&["image", "ls", "--format", "{{.Repository}}:{{.Tag}}"]);
    let has = |what: &str| there().lines().any(|line| line == name(what));

    let machine = Machine::new().await;
    let mut house =
        HousekeepingOptions { image_high: 0, image_low: 0, ..HousekeepingOptions::default() };
    house.keep_images = vec![name("kept"), "tenon-agent-test:*".to_owned()];
    let data = &machine.data;
    let steps: Vec<_> =
        all[..3].iter().map(|what| json!({"image": name(what), "script": "true"})).collect();
    machine.run(json!({"steps": steps})).await;
    // Changes the recorded times, as if the images had been used long ago.
    machine.backend.run_housekeeping(&DataInUse::default()).await;
    let record = data.path().join("images.json");
    let used: serde_json::Value = serde_json::from_slice(&std::fs::read(&record).unwrap()).unwrap();
    let ids = used.as_object().unwrap().keys();
    let long_ago: serde_json::Map<_, _> = ids.map(|id| (id.clone(), json!(1))).collect();
    assert_eq!(long_ago.len(), 3);
    std::fs::write(&record, serde_json::to_vec(&long_ago).unwrap()).unwrap();

    let busy = docker(&["run", "-d", &name("busy"), "sleep", "3000"]);
    let options = BackendOptions {
        data_dir: data.path().to_owned(),
        house: HousekeepingOptions { image_high: 101, ..house.clone() },
        ..BackendOptions::default()
    };
    let roomy = DockerBackend::connect(options.clone()).await.unwrap();
    roomy.run_housekeeping(&DataInUse::default()).await;
    assert!(has("used"), "there is room");
    let full = DockerBackend::connect(BackendOptions { house, ..options }).await.unwrap();
    let done = full.run_housekeeping(&DataInUse::default()).await;
    assert!(!has("used"), "{done:?}");
    for kept in ["kept", "busy", "strange"] {
        assert!(has(kept), "{kept}: {done:?}");
    }
    docker(&["rm", "-f", &busy]);
    for what in &all[1..] {
        docker(&["rmi", "-f", &name(what)]);
    }
}
