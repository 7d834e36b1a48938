//! Tests of coordinators with full disks. If one of three disks is full, its coordinator stops with
//! an error, and catches up later. If all disks are full, users can still cancel and remove runs to
//! free space.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use tenon_tests::fleet::Fleet;
use tenon_tests::mount::Tmpfs;
use tenon_tests::{Tenon, wait_until};

const RUN: &str = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {generateName: t-}, \
    spec: {taskSpec: {steps: [{name: s, image: x, script: echo ok}]}}}";

#[test]
fn a_coordinator_whose_disk_is_full_costs_the_others_nothing_and_comes_back() {
    let tenon = Tenon::host();
    let dir = tenon.dir().join("c3");
    fs::create_dir_all(&dir).unwrap();
    let room = Tmpfs::on(&dir, "64m");
    // Small segments and frequent saves make each coordinator need new space soon.
    let hasty = ["--log-segment-kib", "32", "--persist-ms", "700", "--disk-reserve", "none"];
    let mut fleet = Fleet::start_on(tenon, 3, &hasty);
    let filler = dir.join("filler");
    let filled = File::create(&filler).unwrap().write_all(&vec![0; 64 << 20]);
    assert_eq!(filled.unwrap_err().kind(), std::io::ErrorKind::StorageFull);
    let mut runs = 0;
    wait_until("the node to stop", || {
        fleet.run(RUN, &[]).expect(0);
        runs += 1;
        fleet.coordinators[2].ended().is_some()
    });
    let said = fleet.said_by("c3");
    assert!(said.contains("No space left on device"), "{said}");
    assert!(said.contains(&dir.display().to_string()), "{said}");
    fleet.run(RUN, &[]).expect(0);
    runs += 1;

    fs::remove_file(&filler).unwrap();
    fleet.restart(2);
    let [first, .., last] = &fleet.coordinators[..] else { panic!("there are three") };
    wait_until("the node to be back", || fleet.status(&last.url)["ready"] == true);
    let events = |url: &str| fleet.tenon.tenon(&["events", "--server", url]).expect(0).stdout;
    let told = events(&last.url);
    assert_eq!(told.matches("\"run-end\"").count(), runs);
    assert!(events(&first.url).starts_with(&told), "both tell the same");
    fleet.coordinators[2].kill();
    drop(room);
}

/// A TaskRun that prints output forever.
const ENDLESS: &str = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: endless}, spec: {taskSpec: {steps: \
    [{name: s, image: x, script: 'while true; do head -c 1000000 /dev/urandom | base64; done'}]}}}";

/// The note in the log of a step whose output is dropped because the disks are full.
const NOTE: &str = "dropped: the disks of the coordinators are nearly full";

/// Fills the disk that contains a directory.
fn fill(dir: &Path) {
    let filled = File::create(dir.join("filler")).unwrap().write_all(&vec![0; 256 << 20]);
    assert_eq!(filled.unwrap_err().kind(), std::io::ErrorKind::StorageFull);
}

/// Submits a run to one coordinator without retries, and returns the response.
fn submit(url: &str, yaml: &str) -> String {
    let address = url.strip_prefix("http://").unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    let length = yaml.len();
    let head = "POST /v1/runs HTTP/1.0\r\ncontent-type: application/yaml\r\n";
    write!(stream, "{head}host: {address}\r\ncontent-length: {length}\r\n\r\n{yaml}").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn endless_output_fills_all_disks_and_the_run_can_be_cancelled_and_removed() {
    let tenon = Tenon::host();
    let disks = ["c1", "c2", "c3"].map(|name| {
        let dir = tenon.dir().join(name);
        fs::create_dir_all(&dir).unwrap();
        Tmpfs::on(&dir, "80m")
    });
    let mut fleet = Fleet::start_on(tenon, 3, &["--output-limit", "none"]);
    let before = fleet.run(RUN, &["-o", "json"]).expect(0).events();
    let first = before[0]["runId"].as_str().unwrap().to_owned();
    fleet.run(ENDLESS, &["--detach"]).expect(0);
    let urls: Vec<String> = fleet.coordinators.iter().map(|node| node.url.clone()).collect();
    wait_until("new runs to be refused", || {
        for node in &mut fleet.coordinators {
            let name = node.name.clone();
            let log = fleet.tenon.dir().join(format!("{name}.log"));
            assert!(node.ended().is_none(), "{name}: {}", fs::read_to_string(log).unwrap());
        }
        fleet.said_by("c1").contains("new runs are rejected")
    });
    wait_until("the note about dropped output", || {
        let since = fleet.status(&urls[0])["lastSeq"].as_u64().unwrap() - 10;
        let args = ["events", "--since", &since.to_string(), "--server", &urls[0]];
        fleet.tenon.tenon(&args).expect(0).stdout.contains(NOTE)
            && submit(&urls[0], RUN).contains("overloaded/disk-full")
    });

    fleet.ask(&["runs", "cancel", "endless"]).expect(0);
    wait_until("the run to end", || fleet.json(&["runs", "show", "endless"])["ended"].is_string());
    fleet.ask(&["runs", "remove", "endless", "--force"]).expect(0);
    wait_until("new runs to be accepted", || submit(&urls[1], RUN).contains("201 Created"));
    for url in &urls {
        let response = submit(url, RUN);
        assert!(response.contains("201 Created"), "{url}: {response}");
    }
    fleet.run(RUN, &[]).expect(0);

    // The earlier run still exists, and all coordinators return the same events for it.
    let ends = |url: &String| {
        let told = fleet.tenon.tenon(&["events", "--kind", "run-end", "--server", url]).expect(0);
        told.events().into_iter().filter(|it| it["taskRun"] != "endless").collect::<Vec<_>>()
    };
    let told = ends(&urls[0]);
    assert!(told.len() >= 2 && told[0]["runId"] == *first, "{told:?}");
    assert!(urls[1..].iter().all(|url| ends(url).starts_with(&told)));
    fleet.coordinators.iter_mut().for_each(|node| node.kill());
    drop(disks);
}

#[test]
fn a_coordinator_on_a_disk_that_others_have_filled_starts_and_lets_runs_be_removed() {
    let tenon = Tenon::host();
    let dir = tenon.dir().join("c1");
    fs::create_dir_all(&dir).unwrap();
    let room = Tmpfs::on(&dir, "160m");
    let mut fleet = Fleet::start_on(tenon, 1, &[]);
    fleet.run(RUN, &[]).expect(0);
    fleet.run(&ENDLESS.replace("while true; do", "while sleep 1; do"), &["--detach"]).expect(0);
    fill(&dir);
    let url = fleet.coordinators[0].url.clone();
    wait_until("new runs to be refused", || submit(&url, RUN).contains("overloaded/disk-full"));

    fleet.restart(0);
    wait_until("the node to be ready", || fleet.status(&url)["ready"] == true);
    // The restarted coordinator measures its disk in the background.
    wait_until("new runs to be refused", || submit(&url, RUN).contains("overloaded/disk-full"));
    fleet.ask(&["runs", "cancel", "endless"]).expect(0);
    wait_until("the run to end", || fleet.json(&["runs", "show", "endless"])["ended"].is_string());
    fleet.ask(&["runs", "prune", "--keep", "0"]).expect(0);
    fs::remove_file(dir.join("filler")).unwrap();
    wait_until("new runs to be accepted", || submit(&url, RUN).contains("201 Created"));
    fleet.run(RUN, &[]).expect(0);
    fleet.coordinators[0].kill();
    drop(room);
}

/// A TaskRun that fills the disk through its workspace, and then prints more than fits on it.
const FILLS_WORKSPACE: &str = r"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: fills}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {}}]
  taskSpec:
    workspaces: [{name: w}]
    steps:
    - image: x
      script: |
        cat /dev/zero > $(workspaces.w.path)/large 2>/dev/null || true
        truncate -s -256K $(workspaces.w.path)/large
        head -c 150000 /dev/urandom | base64 -w 1000
        exit 1
";

#[test]
fn an_agent_whose_disk_a_workspace_has_filled_ends_the_run_and_takes_the_next() {
    let mut fleet = Fleet::start(1);
    fleet.agent.take().unwrap().end(rustix::process::Signal::TERM);
    let dir = fleet.tenon.state_dir().join("agents/small");
    fs::create_dir_all(&dir).unwrap();
    let disk = Tmpfs::on(&dir, "32m");
    fleet.agent =
        Some(fleet.agent_with("small", &["--disk-floor-mib", "1", "--housekeeping-seconds", "1"]));
    fleet.until_up("small");

    let filled = fleet.run(FILLS_WORKSPACE, &["-o", "json"]).expect(5).stdout;
    assert!(filled.contains("has no free space, because the task wrote"), "{filled}");

    wait_until("the removal of the workspace", || {
        rustix::fs::statvfs(&dir).unwrap().f_bavail > 1000
    });
    fleet.run(RUN, &[]).expect(0);
    fleet.agent = None;
    drop(disk);
}

/// A run whose workspace leaves 6 MiB of a disk of 32 MiB free.
const LARGE_WORKSPACE: &str = r"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: large}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: write
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        steps: [{image: x, script: 'head -c 26000000 /dev/zero > $(workspaces.w.path)/large'}]
    - name: read
      runAfter: [write]
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        steps: [{image: x, script: 'wc -c < $(workspaces.w.path)/large; exit 1'}]
";

#[test]
fn an_agent_that_lacks_space_only_evicts_the_workspaces_that_have_a_snapshot() {
    let mut fleet = Fleet::start(1);
    fleet.agent.take().unwrap().end(rustix::process::Signal::TERM);
    let dir = fleet.tenon.state_dir().join("agents/small");
    fs::create_dir_all(&dir).unwrap();
    let _disk = Tmpfs::on(&dir, "32m");
    let _small = fleet.agent_with("small", &["--disk-floor-mib", "10"]);
    fleet.until_up("small");
    fleet.ask(&["claims", "create", "only-here", "--snapshots", "never"]).expect(0);
    let append = || {
        let run = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {generateName: t-}, spec: {\
            workspaces: [{name: w, persistentVolumeClaim: {claimName: only-here}}], taskSpec: {\
            workspaces: [{name: w}], steps: [{image: x, script: 'cd /workspace/w; echo x >>f; cat f'}]}}}";
        fleet.run(run, &["-o", "json"]).expect(0).log()
    };
    assert_eq!(append(), ["x"]);
    assert_eq!(fleet.run(LARGE_WORKSPACE, &["-o", "json"]).expect(5).log(), ["26000000"]);
    wait_until("the eviction", || rustix::fs::statvfs(&dir).unwrap().f_bavail > 4096);
    assert_eq!(append(), ["x", "x"]);
}

#[test]
fn a_step_that_fails_on_a_disk_that_others_have_filled_moves_to_another_agent() {
    let fleet = Fleet::start(1);
    fleet.ask(&["agents", "cordon", "a1"]).expect(0);
    let dir = fleet.tenon.state_dir().join("agents/small");
    fs::create_dir_all(&dir).unwrap();
    let _disk = Tmpfs::on(&dir, "32m");
    let _small = fleet.agent_with("small", &["--disk-floor-mib", "10"]);
    fleet.until_up("small");
    // On a disk of 32 MiB, the step waits until less than 2 MiB are free.
    let script = "'cd /workspace; echo waiting; while [ `stat -fc %b .` = 8192 -a `stat -fc %a .` -gt 512 ]; \
        do sleep 0.1; done; head -c 6000000 /dev/zero > app'";
    let (run, out) = fleet.start_run(&RUN.replace("echo ok", script), &[]);
    wait_until("the step", || {
        fs::read_to_string(&out).is_ok_and(|out| out.contains("\"line\":\"waiting"))
    });

    fleet.ask(&["agents", "uncordon", "a1"]).expect(0);
    // Tenon's own small files still fit.
    let free = rustix::fs::statvfs(&dir).map(|disk| disk.f_bavail * disk.f_frsize).unwrap();
    fs::write(dir.join("filler"), vec![0; usize::try_from(free).unwrap() - (1 << 20)]).unwrap();

    tenon_tests::finish(run).expect(0);
    let lost = fleet.ask(&["events", "--kind", "task-lost"]).expect(0).events();
    assert_eq!(lost[0]["reason"], "infra/disk-full");
}
