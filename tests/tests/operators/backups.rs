//! Tests of backups with files and audit logs: creating, verifying, pruning and restoring them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tenon_tests::process::{self, Process};
use tenon_tests::wait_until;

use super::{Secured, node};

/// A cached task writes a file, which becomes an artifact. A third task writes the same to a claim.
const BUILD: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: build-}
spec:
  workspaces:
  - {name: work, volumeClaimTemplate: {spec: {}}}
  - {name: kept, persistentVolumeClaim: {claimName: npm}}
  pipelineSpec:
    workspaces: [{name: work}, {name: kept}]
    tasks:
    - name: compile
      workspaces: [{name: work}]
      taskSpec:
        metadata: {annotations: {tenon.dev/cache: "true"}}
        workspaces: [{name: work}]
        steps:
        - name: make
          image: busybox
          script: echo compiling; seq 200000 > $(workspaces.work.path)/app
    - name: publish
      runAfter: [compile]
      workspaces: [{name: work}]
      taskSpec:
        metadata: {annotations: {tenon.dev/artifacts: $(workspaces.work.path)/app}}
        workspaces: [{name: work}]
        steps:
        - name: check
          image: busybox
          script: seq 200000 | cmp - $(workspaces.work.path)/app
    - name: keep
      workspaces: [{name: kept}]
      taskSpec:
        workspaces: [{name: kept}]
        steps:
        - name: write
          image: busybox
          workingDir: $(workspaces.kept.path)
          script: if seq 200000 | cmp -s - app; then echo same as in the claim; else seq 200000 > app; fi
"#;

/// Replaces the content of the claim `npm` with random bytes.
const REPLACE: &str = r#"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {generateName: replace-}
spec:
  workspaces: [{name: kept, persistentVolumeClaim: {claimName: npm}}]
  taskSpec:
    workspaces: [{name: kept}]
    steps:
    - name: write
      image: busybox
      script: head -c 600000 /dev/urandom > $(workspaces.kept.path)/app
"#;

/// Options with which a restored cluster soon notices that the old agent is gone.
const SHORT_LEASES: [&str; 4] = ["--lease-ms", "3000", "--lease-margin-ms", "1000"];

impl Secured {
    /// Starts an agent with Docker, because tasks on the host are never cached.
    fn agent(&self, name: &str) -> Process {
        let token = self.ask(&["tokens", "join"]).expect(0).stdout;
        let mut command = self.tenon.command(&[]);
        process::agent(&mut command, name, "docker", &self.nodes[0].url);
        command.args(["--join", token.trim()]).env("TENON_STATE_DIR", self.dir(name));
        Process::start(command, name, &self.dir(&format!("{name}.log"))).unwrap()
    }

    /// Runs a document to its end, and returns the ID of the run and its output.
    fn run(&self, yaml: &str) -> (String, String) {
        self.tenon.file("run.yaml", yaml);
        let ran = self.ask(&["run", "-f", "run.yaml", "-o", "json"]).expect(0);
        (ran.events()[0]["runId"].as_str().unwrap().to_owned(), ran.log().join("\n"))
    }

    /// Runs `tenon cluster` with these arguments, checks the exit code, and returns the result.
    fn cluster(&self, args: &[&str], code: i32) -> Value {
        let said = self.ask(&[&["cluster"], args, &["-o", "json"]].concat()).expect(code);
        serde_json::from_str(&said.stdout).unwrap()
    }

    fn chunks(&self) -> BTreeSet<PathBuf> {
        let folders = files(&self.dir("saved/tenon-backups/chunks"));
        folders.iter().flat_map(|folder| files(folder)).collect()
    }

    /// Returns what users can see of the cluster's data, including the file of an artifact.
    fn observe(&self, run: &str, download_to: &str) -> Value {
        self.ask(&["artifacts", "download", run, "--to", download_to]).expect(0);
        let app = fs::read(self.dir(download_to).join("publish/app")).unwrap();
        assert!(app.ends_with(b"\n200000\n"));
        let output = |args: &[&str]| self.ask(&[args, &["-o", "json"]].concat()).expect(0).stdout;
        json!({
            "runs": output(&["runs", "list"]),
            "events": output(&["events", run]),
            "artifacts": output(&["artifacts", "list"]),
            "claims": output(&["claims", "list"]),
            "cache": output(&["cache", "list", "--tasks"]),
            "app": hex::encode(<sha2::Sha256 as sha2::Digest>::digest(&app)),
        })
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Returns the kinds and names of the objects whose files are missing, except for workspaces.
fn missing(result: &Value) -> Vec<String> {
    let owners = result["missingFiles"].as_array().unwrap().iter();
    let owners = owners.filter(|owner| owner["kind"] != "workspace");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    owners.map(|owner| format!("{} {}", text(&owner["kind"]), text(&owner["name"]))).collect()
}

fn flip_byte(path: &Path, from_end: usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = bytes.len() - from_end;
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_cluster_that_has_lost_all_disks_is_restored_completely() {
    let mut cluster = Secured::start(2);
    let agent = cluster.agent("a1");
    cluster.ask(&["claims", "create", "npm"]).expect(0);
    let (run, output) = cluster.run(BUILD);
    assert!(output.contains("compiling") && !output.contains("same as"), "{output}");
    let token = cluster.ask(&["tokens", "create", "nightly", "--role", "backup"]).expect(0).stdout;
    // Each coordinator records a refusal in its own audit log.
    for coordinator in &cluster.nodes {
        let list = ["runs", "list", "--server", &coordinator.url];
        let mut command = cluster.tenon.command(&list);
        command.env("TENON_TOKEN", token.trim()).env("TENON_STATE_DIR", cluster.dir("unshared"));
        tenon_tests::finish(command.spawn().unwrap()).expect(3);
    }
    let before = cluster.observe(&run, "before");
    let audit = cluster.json(&["audit"])["entries"].as_array().unwrap().clone();
    let writers: BTreeSet<_> = audit.iter().map(|entry| entry["node"].as_str().unwrap()).collect();
    assert_eq!(writers, BTreeSet::from(["c1", "c2"]));
    cluster.ask_with(token.trim(), &["cluster", "backup", "--to", "saved"]).expect(0);
    assert_eq!(fs::metadata(cluster.dir("saved/tenon-backups")).unwrap().mode() & 0o777, 0o700);
    // The consumer also reads events that the backup does not contain.
    cluster.run(REPLACE);
    let consumed = cluster.ask(&["events"]).expect(0).events();
    let position = consumed.last().unwrap()["seq"].to_string();

    let key = fs::read(cluster.dir("c1/secrets.key")).unwrap();
    drop(agent);
    cluster.nodes.clear();
    for disk in ["c1", "c2", "a1"] {
        fs::remove_dir_all(cluster.dir(disk)).unwrap();
    }
    let verified = cluster.cluster(&["verify-backup", "saved"], 0);
    assert_eq!((&verified["ok"], &verified["includesFiles"]), (&json!(true), &json!(true)));
    fs::create_dir(cluster.dir("r1")).unwrap();
    fs::write(cluster.dir("r1/secrets.key"), key).unwrap();
    let restored = cluster.cluster(&["restore", "saved", "--data-dir", "r1", "--name", "r1"], 0);
    assert_eq!(restored["missingFiles"], json!([]));
    assert_eq!(restored["missingAuditLogs"], json!([]));
    cluster.nodes.push(node(&cluster.tenon, "r1", &SHORT_LEASES));
    wait_until("the restored cluster", || cluster.ask(&["cluster", "ready"]).code == 0);

    assert_eq!(cluster.observe(&run, "after"), before);
    assert_eq!(cluster.json(&["audit"])["entries"].as_array().unwrap()[..audit.len()], audit);
    let _agent = cluster.agent("a2");
    let (next, output) = cluster.run(BUILD);
    assert!(!output.contains("compiling") && output.contains("same as in the claim"), "{output}");
    let continued = cluster.ask(&["events", "--since", &position]).expect(0).events();
    let of_next: Vec<_> = continued.into_iter().filter(|event| event["runId"] == next).collect();
    assert_eq!(of_next, cluster.ask(&["events", &next]).expect(0).events());
}

#[test]
fn backups_share_their_data_and_old_ones_are_deleted() {
    let cluster = Secured::start(1);
    let _agent = cluster.agent("a1");
    cluster.ask(&["claims", "create", "npm"]).expect(0);
    let (run, _) = cluster.run(REPLACE);
    let url = format!("file://{}", cluster.dir("saved").display());
    let backup = |keep: &str| cluster.cluster(&["backup", "--to", &url, "--keep", keep], 0);
    let first = backup("2");
    assert!(first["writtenBytes"].as_u64().unwrap() > 600_000, "{first}");
    let first_chunks = cluster.chunks();
    let second = backup("2");
    assert!(second["writtenBytes"].as_u64().unwrap() < 100_000, "{second}");
    assert_eq!(second["deleted"]["backups"], json!([]));

    // While another backup runs, old backups are deleted, but no chunks.
    cluster.run(REPLACE);
    cluster.ask(&["runs", "remove", &run]).expect(0);
    let lock = File::create(cluster.dir("saved/tenon-backups/locks/backup-other")).unwrap();
    let third = backup("2");
    assert_eq!(third["deleted"]["backups"], json!([first["name"]]));
    assert_eq!(third["deleted"]["chunksPostponed"], true);
    assert!(cluster.chunks().is_superset(&first_chunks));

    // That backup was killed. Its lock expires, and its incomplete chunk is deleted.
    lock.set_modified(SystemTime::now() - Duration::from_secs(3600)).unwrap();
    let partial = format!("{}#1", first_chunks.first().unwrap().display());
    fs::write(&partial, "incomplete").unwrap();
    let fourth = backup("2");
    assert!(!Path::new(&partial).exists());
    assert!(cluster.chunks().is_disjoint(&first_chunks));
    assert_eq!(files(&cluster.dir("saved/tenon-backups/locks")), Vec::<PathBuf>::new());
    let listed = cluster.cluster(&["list-backups", "saved"], 0);
    let names: Vec<&Value> = listed.as_array().unwrap().iter().map(|item| &item["name"]).collect();
    assert_eq!(names, [&third["name"], &fourth["name"]]);

    // Another cluster in the same place deletes none of these backups.
    let other = Secured::start(1);
    other.cluster(&["backup", "--to", &url, "--keep", "1"], 0);
    for name in names {
        cluster.cluster(&["verify-backup", "saved", "--backup", name.as_str().unwrap()], 0);
    }

    // A backup whose manifest is damaged may need any chunk.
    let chunks = cluster.chunks();
    let manifests = cluster.dir("saved/tenon-backups/backups");
    flip_byte(&manifests.join(third["name"].as_str().unwrap()), 100);
    let said = cluster.ask(&["cluster", "backup", "--to", "saved", "--keep", "1"]).expect(3);
    assert!(said.stderr.contains("the backup is written, but old data remains"), "{said:?}");
    assert!(cluster.chunks().is_superset(&chunks));
}

#[test]
fn a_backup_without_an_audit_log_fails_and_deletes_nothing() {
    let mut cluster = Secured::start(3);
    let backup = ["backup", "--to", "saved", "--keep", "1"];
    let complete = cluster.cluster(&backup, 0);
    assert_eq!(complete["missingAuditLogs"], json!([]));

    drop(cluster.nodes.pop());
    wait_until("a leader", || cluster.ask(&["cluster", "ready"]).code == 0);
    let incomplete = cluster.cluster(&backup, 3);
    assert_eq!(incomplete["missingAuditLogs"], json!(["c3"]));
    assert_eq!(incomplete["deleted"]["backupsPostponed"], true);
    assert_eq!(cluster.cluster(&["verify-backup", "saved"], 3)["missingAuditLogs"], json!(["c3"]));
    let name = complete["name"].as_str().unwrap();
    cluster.cluster(&["verify-backup", "saved", "--backup", name], 0);
}

#[test]
fn missing_and_damaged_data_is_named() {
    let cluster = Secured::start(1);
    let _agent = cluster.agent("a1");
    cluster.ask(&["claims", "create", "npm"]).expect(0);
    cluster.run(BUILD);
    let all = ["claim npm", "artifact publish", "cached-task compile"];
    cluster.cluster(&["backup", "--to", "saved"], 0);

    // The largest chunks are those of the file that all three contain.
    let mut chunks = Vec::from_iter(cluster.chunks());
    chunks.sort_by_key(|path| fs::metadata(path).unwrap().len());
    let (deleted, damaged) = (chunks.pop().unwrap(), chunks.pop().unwrap());
    fs::remove_file(&deleted).unwrap();
    flip_byte(&damaged, 1);
    let verified = cluster.cluster(&["verify-backup", "saved"], 3);
    let relative = |path: &Path| json!([path.strip_prefix(cluster.dir("saved")).unwrap()]);
    assert_eq!(verified["missingChunks"], relative(&deleted));
    assert_eq!(verified["damagedChunks"], relative(&damaged));
    assert_eq!(missing(&verified), all);
    assert_eq!(missing(&cluster.cluster(&["restore", "saved", "--data-dir", "r1"], 0)), all);

    // The next backup copies absent chunks again, and its files can go to an object store.
    fs::remove_file(&damaged).unwrap();
    cluster.cluster(&["backup", "--to", "saved"], 0);
    cluster.cluster(&["verify-backup", "saved"], 0);
    let blobs = format!("file://{}", cluster.dir("bucket").display());
    let restored = cluster.cluster(&["restore", "saved", "--data-dir", "r2", "--blobs", &blobs], 0);
    assert_eq!(restored["missingFiles"], json!([]));

    // A single file contains no files, but they may still be in the object store.
    cluster.cluster(&["backup", "single"], 0);
    assert_eq!(missing(&cluster.cluster(&["restore", "single", "--data-dir", "r3"], 0)), all);
    let restored =
        cluster.cluster(&["restore", "single", "--data-dir", "r4", "--blobs", &blobs], 0);
    assert_eq!(restored["missingFiles"], json!([]));
    assert_eq!(restored["missingAuditLogs"], json!(["c1"]));

    cluster.cluster(&["verify-backup", "single"], 0);
    let whole = fs::read(cluster.dir("single")).unwrap();
    let line = whole.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    let header: Value = serde_json::from_slice(&whole[..line]).unwrap();
    let events = line + header["descriptor"]["bytes"].as_u64().unwrap() as usize;
    for (at, message) in [
        (line + 10, "the state in the backup has a wrong checksum"),
        (events + 3, "its length exceeds the limit"),
        (whole.len() - 40, "the events or the first line of the backup have a wrong checksum"),
    ] {
        let mut bytes = whole.clone();
        bytes[at] ^= 0xff;
        fs::write(cluster.dir("broken"), bytes).unwrap();
        let said = cluster.ask(&["cluster", "verify-backup", "broken"]).expect(3);
        assert!(said.stdout.contains(message), "{said:?}");
        let said = cluster.ask(&["cluster", "restore", "broken", "--data-dir", "r5"]).expect(3);
        assert!(said.stderr.contains(message), "{said:?}");
        assert!(!cluster.dir("r5").exists());
    }
}
