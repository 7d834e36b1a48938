//! Tests of workspaces that move between agents, through the storage of three coordinators.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, wait_until};

/// Options for a lease that is short enough for a test to wait for its end.
const SHORT: [&str; 4] = ["--lease-ms", "2000", "--lease-margin-ms", "1000"];

/// A manifest template in which the task `make` fills a workspace, and the task `use` prints its
/// content.
const PIPELINE: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: moving}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {}}}]
  taskRunSpecs: SPECS
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: make
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        steps:
        - name: s
          image: x
          workingDir: $(workspaces.w.path)
          script: |
            #!/bin/sh
            set -e
            mkdir -p deep/er empty
            echo 'hello from make' > deep/er/file
            chmod 640 deep/er/file
            ln -s deep/er/file link
            ln deep/er/file hard
            printf x | dd of=sparse bs=1 seek=50000000 2>/dev/null
            touch -d @1234567890 old
    - name: use
      runAfter: [make]
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        volumes: [{name: v, hostPath: {path: SHARED}}]
        steps:
        - name: s
          image: x
          workingDir: $(workspaces.w.path)
          volumeMounts: [{name: v, mountPath: /shared}]
          script: |
            #!/bin/sh
            set -e
            cat link
            stat -c %a,%h deep/er/file
            stat -c %Y,%F old
            stat -c %s sparse
            [ "$(du -k sparse | cut -f1)" -lt 1000 ] && echo sparse
            ls -A | sort | tr '\n' ' '
            echo
            MORE
"#;

/// The expected output of the task `use`.
const SEEN: [&str; 6] = [
    "hello from make",
    "640,2",
    "1234567890,regular empty file",
    "50000001",
    "sparse",
    "deep empty hard link old sparse ",
];

fn pipeline(fleet: &Fleet, specs: &str, more: &str) -> String {
    let shared = fleet.tenon.dir().join("shared");
    fs::create_dir_all(&shared).unwrap();
    let yaml = PIPELINE.replace("SPECS", specs).replace("MORE", more);
    yaml.replace("SHARED", &shared.display().to_string())
}

fn on(agent: &str) -> String {
    format!("podTemplate: {{nodeSelector: {{kubernetes.io/hostname: {agent}}}}}")
}

fn lines(events: &[Value], task: &str) -> Vec<String> {
    let of_task =
        events.iter().filter(|event| event["kind"] == "step-log" && event["task"] == task);
    of_task.map(|event| event["line"].as_str().unwrap().to_owned()).collect()
}

fn ends<'a>(events: &'a [Value], task: &str) -> Vec<&'a Value> {
    events.iter().filter(|it| it["kind"] == "task-end" && it["task"] == task).collect()
}

fn saw(out: &Path, text: &str) -> bool {
    fs::read_to_string(out).unwrap().contains(text)
}

fn ended(out: &Path, task: &str) -> bool {
    let text = fs::read_to_string(out).unwrap();
    text.lines().any(|line| line.contains("\"task-end\"") && line.contains(&format!("\"{task}\"")))
}

/// Waits for the end of a run that was started in the background.
fn end(child: std::process::Child, out: &Path, code: i32) -> Vec<Value> {
    let said = finish(child).expect(code);
    CommandOutput { stdout: fs::read_to_string(out).unwrap(), ..said }.events()
}

#[test]
fn what_an_agent_has_made_that_is_gone_for_good_is_there_on_another() {
    let mut fleet = Fleet::start_on(Tenon::host().allowing_its_directory(), 3, &SHORT);
    let specs = format!(
        "[{{pipelineTaskName: make, {}}}, {{pipelineTaskName: use, {}}}]",
        on("a1"),
        on("a2")
    );
    let yaml = pipeline(&fleet, &specs, ":");
    let (child, out) = fleet.start_run(&yaml, &[]);
    let _guard = KillOnPanic(child.id());
    wait_until("make to end", || ended(&out, "make"));
    // The agent with its disk is lost, and so is one of the coordinators that store its snapshot.
    fleet.agent = None;
    fs::remove_dir_all(fleet.tenon.dir().join("state/agents/a1")).unwrap_or_default();
    let leader = fleet.leader();
    fleet.coordinators[(leader + 1) % 3].kill();
    let mut other = fleet.agent("a2");
    let events = end(child, &out, 0);
    assert_eq!(lines(&events, "use"), SEEN);
    let make = ends(&events, "make")[0];
    let used = ends(&events, "use")[0];
    let saved = &make["workspaces"][0]["saved"];
    assert_eq!((&make["agent"], &used["agent"]), (&"a1".into(), &"a2".into()));
    assert_eq!(saved["snapshot"], used["workspaces"][0]["restored"]["snapshot"]);
    assert!(saved["newBytes"].as_u64() > Some(0), "{make}");
    other.kill();
}

#[test]
fn a_rerun_from_the_failed_tasks_has_its_files_on_another_agent() {
    let mut fleet = Fleet::start_on(Tenon::host().allowing_its_directory(), 3, &SHORT);
    let yaml = pipeline(&fleet, "[]", "if [ ! -e /shared/again ]; then touch tried; exit 1; fi");
    let (child, out) = fleet.start_run(&yaml, &[]);
    let _guard = KillOnPanic(child.id());
    end(child, &out, 5);
    fs::write(fleet.tenon.dir().join("shared/again"), "").unwrap();
    fleet.agent = None;
    let mut other = fleet.agent("a2");
    let again = fleet.json(&["runs", "rerun", "latest", "--from-failed"]);
    let again = again["id"].as_str().unwrap();
    let events = fleet.ask(&["events", again, "--follow"]).expect(0).events();
    assert_eq!(lines(&events, "use"), SEEN, "the file of the failed task is absent");
    assert_eq!(ends(&events, "use")[0]["agent"], "a2");
    assert_eq!(ends(&events, "make").len(), 0, "it is kept");
    other.kill();
}

#[test]
fn a_task_that_a_drain_moves_finds_its_files_elsewhere_without_its_changes() {
    let fleet = Fleet::start_on(Tenon::host().allowing_its_directory(), 1, &SHORT);
    let script = "[ -e /shared/second ] || { touch half; echo hangs; sleep 3000; }";
    let yaml = pipeline(&fleet, "[]", script);
    let (child, out) = fleet.start_run(&yaml, &[]);
    let _guard = KillOnPanic(child.id());
    wait_until("the task that hangs", || saw(&out, "hangs\""));
    fs::write(fleet.tenon.dir().join("shared/second"), "").unwrap();
    let mut other = fleet.agent("a2");
    fleet.until_up("a2");
    fleet.ask(&["agents", "drain", "a1", "--deadline", "1s"]).expect(0);
    let events = end(child, &out, 0);
    assert_eq!(ends(&events, "use")[0]["agent"], "a2");
    let placed_again: Vec<&Value> =
        events.iter().filter(|it| it["kind"] == "step-log" && it["placement"] == 2).collect();
    let again: Vec<&str> = placed_again.iter().map(|it| it["line"].as_str().unwrap()).collect();
    assert_eq!(again, SEEN);
    let lost = events.iter().find(|event| event["kind"] == "task-lost").unwrap();
    assert_eq!(lost["reason"], "infra/drained");
    other.kill();
}

/// A manifest in which `make` creates a workspace that takes some time to transfer, and `use`
/// checks that it is complete.
const LARGE: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: large}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {}}}]
  taskRunSpecs: [{pipelineTaskName: make, MAKE}, {pipelineTaskName: use, USE}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: make
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        steps:
        - name: s
          image: x
          workingDir: $(workspaces.w.path)
          script: |
            for i in 1 2 3; do head -c 60000000 /dev/urandom > $i; done
            for i in $(seq 200); do echo $i > small$i; done
            sha256sum * > ../sums && mv ../sums .
    - name: use
      runAfter: [make]
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        steps:
        - name: s
          image: x
          workingDir: $(workspaces.w.path)
          script: |
            #!/bin/sh
            set -e
            sha256sum --quiet -c sums
            ls -A | wc -l
"#;

/// Returns the size in bytes of the chunks that a coordinator has written to its disk.
fn stored(fleet: &Fleet, name: &str) -> u64 {
    let dir = fleet.tenon.dir().join(name).join("blobs");
    fs::read_dir(dir).unwrap().flatten().map(|entry| entry.metadata().unwrap().len()).sum()
}

/// Returns the directories into which an agent is currently restoring a workspace.
fn unfinished(fleet: &Fleet, agent: &str) -> Vec<PathBuf> {
    let trees = fleet.tenon.state_dir().join("agents").join(agent).join("views/trees");
    let below = |dir: &Path| -> Vec<PathBuf> {
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    };
    // A complete tree moves to the directory of its run.
    below(&trees).into_iter().filter(|tree| !below(&tree.join("files")).is_empty()).collect()
}

#[test]
fn an_agent_that_is_killed_while_it_saves_or_restores_does_it_again_and_all_of_it() {
    let mut fleet = Fleet::start_on(Tenon::host(), 3, &SHORT);
    let yaml = LARGE.replace("MAKE", &on("a1")).replace("USE", &on("a2"));
    let (child, out) = fleet.start_run(&yaml, &[]);
    let _guard = KillOnPanic(child.id());
    wait_until("the save", || stored(&fleet, "c1") > 5_000_000);
    fleet.restart_agent();
    assert!(!ended(&out, "make"), "it was saved before it could be killed");
    wait_until("make to end", || ended(&out, "make"));

    let mut other = fleet.agent("a2");
    wait_until("the restore", || !unfinished(&fleet, "a2").is_empty());
    other.kill();
    assert_eq!(unfinished(&fleet, "a2").len(), 1, "it was restored before it could be killed");
    let mut other = fleet.agent("a2");
    let events = end(child, &out, 0);
    assert_eq!(lines(&events, "use").last().unwrap(), "204");
    other.kill();
}

#[test]
fn workspaces_move_through_a_store_that_all_coordinators_share() {
    let store = tempfile::TempDir::new().unwrap();
    let url = format!("file://{}/workspaces", store.path().display());
    move_through(Tenon::host(), &url);
    assert!(store.path().join("workspaces/packs").is_dir());
}

#[test]
#[ignore = "needs a server: `cargo xtask blobs-backend` starts one"]
fn workspaces_move_through_a_bucket() {
    let variable = |name| std::env::var(name).expect("`cargo xtask blobs-backend` sets it");
    let (bucket, server) = (variable("TENON_BUCKET"), variable("TENON_S3"));
    let tenon = Tenon::host()
        .with_env("AWS_ENDPOINT_URL", &format!("http://{server}"))
        .with_env("AWS_ALLOW_HTTP", "true")
        .with_env("AWS_ACCESS_KEY_ID", "somebody")
        .with_env("AWS_SECRET_ACCESS_KEY", "secret");
    move_through(tenon, &format!("s3://{bucket}/workspaces"));
    let list = format!("/{bucket}?list-type=2&prefix=workspaces/packs/");
    let there = tenon_tests::http_get(&server, &list).unwrap();
    assert!(there.contains("<Key>workspaces/packs/"), "{there}");
}

/// Moves a workspace between two agents while the leader is killed. The coordinators store chunks
/// only in the object store at `url`.
fn move_through(tenon: Tenon, url: &str) {
    let args = [&SHORT[..], &["--blobs", url]].concat();
    let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 3, &args);
    let specs = format!(
        "[{{pipelineTaskName: make, {}}}, {{pipelineTaskName: use, {}}}]",
        on("a1"),
        on("a2")
    );
    let (child, out) = fleet.start_run(&pipeline(&fleet, &specs, ":"), &[]);
    let _guard = KillOnPanic(child.id());
    wait_until("make to end", || ended(&out, "make"));
    fleet.agent = None;
    let leader = fleet.leader();
    fleet.coordinators[leader].kill();
    let mut other = fleet.agent("a2");
    let events = end(child, &out, 0);
    assert_eq!(lines(&events, "use"), SEEN);
    for node in ["c1", "c2", "c3"] {
        assert!(!fleet.tenon.dir().join(node).join("blobs").exists(), "{node} keeps chunks, too");
    }
    other.kill();
}

/// A separate file system that is unmounted when this value is dropped.
struct Mounted(PathBuf);

impl Mounted {
    fn tmpfs(dir: PathBuf, size: &str) -> Mounted {
        fs::create_dir_all(&dir).unwrap();
        let size = format!("size={size}");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&dir);
        assert!(mount.status().unwrap().success(), "only root may mount");
        Mounted(dir)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // Unmount lazily, because a process may still have open files there.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
fn a_task_ends_as_infrafailed_if_the_coordinators_run_out_of_room_for_its_workspace() {
    let tenon = Tenon::host().allowing_its_directory();
    let disks =
        ["c1", "c2", "c3"].map(|node| Mounted::tmpfs(tenon.dir().join(node).join("blobs"), "4g"));
    let fleet = Fleet::start_on(tenon, 3, &SHORT);
    let more = "until [ -e /shared/go ]; do sleep 0.1; done; head -c 100000 /dev/urandom > new";
    let (child, out) = fleet.start_run(&pipeline(&fleet, "[]", more), &[]);
    let _guard = KillOnPanic(child.id());
    wait_until("the last task", || saw(&out, SEEN[5]));

    // The disks become smaller than the space that coordinators always keep free.
    for Mounted(dir) in &disks {
        let shrunk = Command::new("mount").args(["-o", "remount,size=200m"]).arg(dir).status();
        assert!(shrunk.unwrap().success());
    }
    fs::write(fleet.tenon.dir().join("shared/go"), "").unwrap();

    let events = end(child, &out, 3);
    let used = ends(&events, "use")[0];
    assert_eq!(used["reason"], "WorkspaceNotSaved");
    assert_eq!(used["status"], "infrafailed");
    let told = used["workspaces"][0]["message"].as_str().unwrap();
    assert!(told.contains("[overloaded/blobs-full]"), "{told}");
}

/// A manifest whose first task uses two local directories. The second task uses a part of the first
/// directory.
const SENT: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: sent}
spec:
  pipelineSpec:
    workspaces: [{name: source}, {name: other}]
    tasks:
    - name: look
      workspaces: [{name: source}, {name: other}]
      taskSpec:
        workspaces: [{name: source}, {name: other, readOnly: true}]
        steps:
        - name: s
          image: x
          workingDir: $(workspaces.source.path)
          script: |
            #!/bin/sh
            set -e
            find . | sort | tr '\n' ' '
            echo
            cat deep/er/file
            readlink out
            stat -c %a deep/er/file
            ls $(workspaces.other.path) | wc -l
            echo more >> deep/er/file
    - name: part
      runAfter: [look]
      workspaces: [{name: source, subPath: deep/er}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{name: s, image: x, script: "cat $(workspaces.source.path)/file"}]
"#;

#[test]
fn a_directory_of_the_users_machine_is_a_workspace_of_a_run_on_a_cluster() {
    let mut fleet = Fleet::start_on(Tenon::host(), 3, &SHORT);
    let source = fleet.tenon.dir().join("source");
    fs::create_dir_all(source.join("deep/er")).unwrap();
    fs::create_dir_all(source.join("target/debug")).unwrap();
    let empty = fleet.tenon.dir().join("empty");
    fs::create_dir(&empty).unwrap();
    let file = source.join("deep/er/file");
    fs::write(&file, "as it is\n").unwrap();
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    std::os::unix::fs::symlink("/no/where", source.join("out")).unwrap();
    fs::write(source.join("target/debug/large"), "x".repeat(100_000)).unwrap();
    fs::write(source.join(".tenonignore"), "/target/\n").unwrap();
    let leader = fleet.leader();
    fleet.coordinators[leader].kill();

    let args = [format!("source={}", source.display()), format!("other={}", empty.display())];
    let args = ["-o", "json", "-w", &args[0], "-w", &args[1]];
    let said = fleet.run(SENT, &args).expect(0);
    let told = "workspace source: 3 files, 18 B; ";
    assert!(
        said.stderr.contains(told) && said.stderr.contains("1 excluded by .tenonignore"),
        "{said:?}"
    );
    let events = said.events();
    let seen = [
        ". ./.tenonignore ./deep ./deep/er ./deep/er/file ./out ",
        "as it is",
        "/no/where",
        "666",
        "0",
    ];
    assert_eq!(lines(&events, "look"), seen);
    assert_eq!(lines(&events, "part"), ["as it is", "more"]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "as it is\n", "nothing comes back");

    // The run uses the files from the time of its submission.
    fs::write(&file, "changed\n").unwrap();
    let again = fleet.json(&["runs", "rerun", "latest"]);
    let again = again["id"].as_str().unwrap();
    let events = fleet.ask(&["events", again, "--follow"]).expect(0).events();
    assert_eq!(lines(&events, "look"), seen);
    let said = fleet.run(SENT, &[&args[..], &["-q"]].concat()).expect(0);
    assert_eq!(lines(&said.events(), "look")[1], "changed");
    assert_eq!(said.stderr, "");
    let yaml = fleet.ask(&["runs", "show", "latest", "-o", "yaml"]).expect(0).stdout;
    assert!(yaml.contains("kind: Snapshot") && !yaml.contains(source.to_str().unwrap()), "{yaml}");
}

/// A manifest whose second task fails until a file in the uploaded directory is corrected.
const MENDED: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: mended}
spec:
  pipelineSpec:
    workspaces: [{name: source}]
    tasks:
    - name: build
      workspaces: [{name: source}]
      taskSpec: {workspaces: [{name: source}], steps: [{name: s, image: x, script: "echo built > $(workspaces.source.path)/built"}]}
    - name: test
      runAfter: [build]
      workspaces: [{name: source}]
      taskSpec: {workspaces: [{name: source}], steps: [{name: s, image: x, script: "grep good $(workspaces.source.path)/code"}]}
"#;

#[test]
fn a_rerun_says_whose_files_it_takes_and_takes_others() {
    let fleet = Fleet::start(1);
    let code = fleet.tenon.file("source/code", "bad\n");
    fleet.run(MENDED, &["-w", "source=source", "-q"]).expect(5);
    fs::write(code, "good\n").unwrap();
    let rerun = ["runs", "rerun", "latest", "--from-failed"];
    let said = fleet.ask(&rerun).expect(0).stderr;
    assert!(
        said.contains("workspace source contains the files of run")
            && said.contains("-w source=DIR"),
        "{said}"
    );
    fleet.ask(&["runs", "wait"]).expect(5);
    let wrong = fleet.ask(&[&rerun[..], &["-w", "sauce=source"]].concat()).expect(2).stderr;
    assert!(wrong.contains("no such workspace") && wrong.contains("source"), "{wrong}");
    let said = fleet.ask(&[&rerun[..], &["-w", "source=source"]].concat()).expect(0).stderr;
    assert!(said.contains("workspace source: 1 files") && !said.contains("of run"), "{said}");
    fleet.ask(&["runs", "wait"]).expect(0);
    let events = fleet.ask(&["events", "latest"]).expect(0).events();
    assert_eq!(
        (lines(&events, "build"), lines(&events, "test")),
        (vec![], vec!["good".to_owned()])
    );
}

/// A manifest that builds in an uploaded directory, and also uses a claim.
const BUILT: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: built}
spec:
  workspaces:
  - name: cache
    volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce]}}
  pipelineSpec:
    workspaces: [{name: source}, {name: cache}]
    tasks:
    - name: build
      workspaces: [{name: source}, {name: cache}]
      taskSpec:
        workspaces: [{name: source}, {name: cache}]
        steps:
        - name: s
          image: x
          workingDir: $(workspaces.source.path)
          script: |
            #!/bin/sh
            set -e
            mkdir -p target/site
            cat text text > target/site/report
            ln -s report target/site/newest
            echo cached > $(workspaces.cache.path)/it
"#;

#[test]
fn what_a_run_has_left_in_its_workspaces_can_be_fetched() {
    let fleet = Fleet::start_on(Tenon::host(), 3, &SHORT);
    let at = |name: &str| fleet.tenon.dir().join(name);
    fs::create_dir(at("source")).unwrap();
    fs::write(at("source").join("text"), "once\n").unwrap();
    fleet.run(BUILT, &["-w", &format!("source={}", at("source").display())]).expect(0);

    let list = fleet.ask(&["runs", "files"]).expect(0).stdout;
    assert!(list.contains("source") && list.contains("cache") && list.contains("saved"), "{list}");
    let list = fleet.ask(&["runs", "files", "latest", "source"]).expect(0).stdout;
    let lines: Vec<Vec<_>> = list.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0], ["SIZE", "CHANGED", "PATH"], "{list}");
    assert_eq!(lines[1][4..], ["target/site/newest", "->", "report"], "{list}");
    assert_eq!((lines[2][..2].join(" "), lines[2][4]), ("10 B".to_owned(), "target/site/report"));
    assert_eq!((lines[3][4], lines.len()), ("text", 4), "{list}");
    let fetch = |args: &[&str], to: &str| {
        let to = at(to);
        let to = to.to_str().unwrap().to_owned();
        fleet.ask(&[&["runs", "files", "latest"], args, &["--to", &to]].concat())
    };
    let said = fetch(&["source"], "out").expect(0);
    assert!(said.stdout.starts_with("workspace source: 3 files, 15 B in "), "{said:?}");
    let report = at("out").join("target/site/report");
    assert_eq!(fs::read_to_string(&report).unwrap(), "once\nonce\n");
    assert_eq!(fs::read_link(at("out").join("target/site/newest")).unwrap(), Path::new("report"));
    let mode =
        std::os::unix::fs::PermissionsExt::mode(&fs::metadata(&report).unwrap().permissions());
    assert_eq!(mode & 0o022, 0, "others may write what is the user's own");

    fetch(&["source", "--only", "target/site/report"], "part").expect(0);
    assert!(at("part").join("target/site/report").exists() && !at("part").join("text").exists());
    fetch(&["cache"], "cache").expect(0);
    assert_eq!(fs::read_to_string(at("cache").join("it")).unwrap(), "cached\n");

    // Invalid requests change nothing.
    let wrong = [
        (fetch(&["source"], "source"), "the directory is not empty"),
        (fetch(&[], "new"), "has several workspaces"),
        (fetch(&["sauce"], "new"), "its workspaces are cache, source"),
        (fetch(&["source", "--only", "target/sight"], "new"), "there is no target/sight in"),
    ];
    for (said, why) in wrong {
        assert!(said.expect(2).stderr.contains(why), "no {why:?}");
    }
    assert_eq!(fs::read_to_string(at("source").join("text")).unwrap(), "once\n");
    assert!(fs::read_dir(at("new")).map_or(true, |mut entries| entries.next().is_none()));
}

#[test]
fn a_directory_arrives_as_a_whole_though_the_coordinator_dies_that_takes_it() {
    let mut fleet = Fleet::start_on(Tenon::host(), 3, &SHORT);
    let source = fleet.tenon.dir().join("source");
    fs::create_dir(&source).unwrap();
    let mut noise = fs::File::open("/dev/urandom").unwrap();
    for name in ["a", "b", "c"] {
        let mut part = (&mut noise).take(30_000_000);
        std::io::copy(&mut part, &mut fs::File::create(source.join(name)).unwrap()).unwrap();
    }
    let mut sums = Command::new("sh");
    sums.args(["-c", "sha256sum a b c > sums"]).current_dir(&source);
    assert!(sums.status().unwrap().success());
    let task = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec:\n  taskSpec:\n    \
                workspaces: [{name: w}]\n    steps: [{name: s, image: x, workingDir: /workspace/w, \
                script: sha256sum --quiet -c sums}]\n";
    let (child, out) = fleet.start_run(task, &["-w", &format!("w={}", source.display())]);
    let _guard = KillOnPanic(child.id());
    // The client contacts the first coordinator in its list first.
    wait_until("the first chunks", || stored(&fleet, "c1") > 5_000_000);
    fleet.coordinators[0].kill();
    assert_eq!(
        fs::read_to_string(&out).unwrap(),
        "",
        "it was sent before anything could be killed"
    );
    end(child, &out, 0);
}

#[test]
fn a_directory_for_which_a_cluster_has_no_room_is_told_of_and_nothing_is_submitted() {
    let tenon = Tenon::host();
    let _full = Mounted::tmpfs(tenon.dir().join("c1").join("blobs"), "64m");
    let fleet = Fleet::start_on(tenon, 1, &SHORT);
    let empty = fleet.tenon.dir().join("empty");
    fs::create_dir(&empty).unwrap();
    let source = format!("source={0}", empty.display());
    let said = fleet.run(SENT, &["-w", &source, "-w", "other=emptyDir"]).expect(3);
    assert!(said.stderr.contains("No space left on device"), "{said:?}");
    assert!(said.stderr.contains("[overloaded/blobs-full]"), "{said:?}");
    assert_eq!(fleet.json(&["runs", "list"]).as_array().map(Vec::len), Some(0));
}
