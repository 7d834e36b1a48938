//! Tests of a cluster whose files are in a real object store. Each test is a long story, because a
//! server for each case would take too long.

mod cluster;
mod gateway;

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tenon_tests::process::Process;
use tenon_tests::seaweedfs::client_variables;
use tenon_tests::{Tenon, finish, wait_until};

use cluster::Cluster;
use gateway::is_presigned;

/// The size of the file that each build adds. It needs two packs.
const FILE_BYTES: usize = 9_000_000;
/// Checks all files that builds have added, and prints a line for each.
const CHECK: &str = "cat *.sum | sha256sum -c";

/// Returns a task that executes a script in the workspace `w`.
fn task(name: &str, annotations: &Value, script: &str) -> Value {
    let step = json!({"image": "busybox", "workingDir": "$(workspaces.w.path)", "script": script});
    let workspaces = json!([{"name": "w"}]);
    let spec = json!({"metadata": {"annotations": annotations}, "workspaces": workspaces, "steps": [step]});
    json!({"name": name, "workspaces": workspaces, "taskSpec": spec})
}

/// Returns a run that executes one task on an agent, with the claim `data` as its workspace.
fn run_on(agent: &str, name: &str, task: &Value) -> Value {
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"name": name},
        "spec": {
            "workspaces": [{"name": "w", "persistentVolumeClaim": {"claimName": "data"}}],
            "taskRunTemplate": {"podTemplate": {"nodeSelector": {"kubernetes.io/hostname": agent}}},
            "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": [task]},
        },
    })
}

/// Returns a run that adds a random file and its checksum to the claim, and saves both as an artifact.
fn build_on(agent: &str, name: &str) -> Value {
    let script = format!(
        "head -c {FILE_BYTES} /dev/urandom > {name}.bin; sha256sum {name}.bin > {name}.sum; {CHECK}"
    );
    let artifacts = json!({"tenon.dev/artifacts": format!("{{name: files, path: '{name}.*'}}")});
    run_on(agent, name, &task("build", &artifacts, &script))
}

fn check_on(agent: &str, name: &str) -> Value {
    run_on(agent, name, &task("check", &json!({}), CHECK))
}

/// Returns the output of [`CHECK`] if the claim has the intact files of these builds.
fn intact(builds: &[&str]) -> Vec<String> {
    let mut lines: Vec<String> = builds.iter().map(|name| format!("{name}.bin: OK")).collect();
    lines.sort();
    lines
}

/// Downloads the artifact of a build, and compares its file with its checksum.
#[track_caller]
fn assert_artifact_is_intact(cluster: &Cluster, build: &str) {
    let dir = tempfile::tempdir_in(cluster.tenon.dir()).unwrap();
    cluster.ask(&["artifacts", "download", build, "--to", dir.path().to_str().unwrap()]).expect(0);
    let mut check = Command::new("sha256sum");
    check.arg("-c").arg(format!("{build}.sum")).current_dir(dir.path().join("files"));
    let output = check.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn agents_exchange_their_files_through_the_bucket() {
    let mut cluster = Cluster::start(Tenon::docker(), &[]);
    cluster.ask(&["claims", "create", "data"]).expect(0);
    cluster.run(&build_on("a1", "one"));
    assert_eq!(cluster.run(&build_on("a2", "two")), intact(&["one", "two"]));

    // Coordinators also send requests in the background, so the quieter of two runs counts.
    let requests = ["unchanged", "still-unchanged"].map(|name| {
        cluster.gateway.take_requests();
        cluster.run(&check_on("a2", name));
        let mut requests = cluster.gateway.take_requests();
        // Depending on timing, the presence of a chunk is checked once or twice.
        let mut checked = std::collections::BTreeSet::new();
        requests.retain(|request| !request.starts_with("HEAD ") || checked.insert(request.clone()));
        requests.retain(|request| !request.contains("/probes/"));
        requests
    });
    assert!(requests.iter().any(|requests| requests.len() <= 10), "{requests:#?}");

    move_cached_directory(&cluster);
    assert!(cluster.count_requests("snapshot_commit") >= 5.0);
    for operation in ["packs_read", "packs_write", "chunks_get", "chunks_put"] {
        assert_eq!(cluster.count_requests(operation), 0.0, "{operation}");
    }

    assert_artifact_is_intact(&cluster, "one");
    download_over_http(&cluster);
    change_uploaded_directory(&cluster);
    merge_changes_of_two_agents(&cluster);
    work_without_route_to_the_store(&cluster);
    restore_to_local_disk(&mut cluster);
    assert_artifact_is_intact(&cluster, "three");
    cluster.add_agent("a3");
    assert_eq!(cluster.run(&check_on("a3", "restored")), intact(&["one", "two", "three"]));
}

fn move_cached_directory(cluster: &Cluster) {
    let run = |agent, script| {
        let task = task("cached", &json!({"tenon.dev/cache-paths": "/cache"}), script);
        let mut run = run_on(agent, "", &task);
        // Only runs of the same pipeline share their caches.
        run["metadata"] = json!({"generateName": "ci-"});
        cluster.run(&run)
    };
    let checksum = run("a1", "seq 200000 > /cache/f; md5sum /cache/f");
    wait_until("the cache to be saved", || {
        cluster.json(&["cache", "list", "--directories"]).to_string().contains("/cache")
    });
    assert_eq!(run("a2", "md5sum /cache/f"), checksum);
}

/// The merged snapshot has the chunks of an upload, and the packs of both agents.
fn merge_changes_of_two_agents(cluster: &Cluster) {
    cluster.tenon.file("merged/uploaded", "from the user\n");
    let write = |name: &str| {
        task(
            name,
            &json!({}),
            &format!("head -c 300000 /dev/urandom > {name}.bin; sha256sum {name}.bin > {name}.sum"),
        )
    };
    let mut check = task("check", &json!({}), &format!("cat uploaded; {CHECK}"));
    check["runAfter"] = json!(["a1", "a2"]);
    let on = |agent| json!({"pipelineTaskName": agent, "podTemplate": {"nodeSelector": {"kubernetes.io/hostname": agent}}});
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"name": "merged", "annotations": {"tenon.dev/separate-workspaces": "true"}},
        "spec": {
            "taskRunSpecs": [on("a1"), on("a2")],
            "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": [write("a1"), write("a2"), check]},
        },
    });
    cluster.tenon.file("merged.json", &run.to_string());
    let output =
        cluster.ask(&["run", "-f", "merged.json", "-w", "w=merged", "-o", "json"]).expect(0);
    assert_eq!(output.log(), ["from the user", "a1.bin: OK", "a2.bin: OK"]);
    let files = cluster.json(&["runs", "files", "merged", "w"]);
    assert_eq!(files.as_array().unwrap().len(), 5, "{files}");
}

fn download_over_http(cluster: &Cluster) {
    let artifact = &cluster.json(&["artifacts", "list", "two"])[0]["id"];
    for coordinator in &cluster.coordinators {
        let archive = cluster.get(coordinator, &format!("/v1/artifacts/{artifact}/download"));
        assert!(archive.len() > FILE_BYTES, "{}: {}", coordinator.name, archive.len());
    }
}

/// Users upload single chunks, to which the agent adds packs.
fn change_uploaded_directory(cluster: &Cluster) {
    cluster.tenon.file("source/uploaded", "from the user\n");
    let mut spec = task("copy", &json!({}), "tr a-z A-Z < uploaded > changed")["taskSpec"].take();
    spec.as_object_mut().unwrap().remove("metadata");
    let task = json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "t"}, "spec": spec});
    cluster.tenon.file("task.json", &task.to_string());
    cluster.ask(&["run", "-f", "task.json", "-w", "w=./source"]).expect(0);
    cluster.ask(&["runs", "files", "latest", "--to", "result"]).expect(0);
    let read = |name| fs::read_to_string(cluster.tenon.dir().join("result").join(name)).unwrap();
    assert_eq!(["uploaded", "changed"].map(read), ["from the user\n", "FROM THE USER\n"]);
}

fn work_without_route_to_the_store(cluster: &Cluster) {
    cluster.gateway.refuse_presigned_urls();
    cluster.run(&build_on("a1", "three"));
    assert_eq!(cluster.run(&check_on("a2", "relayed")), intact(&["one", "two", "three"]));
    for operation in ["packs_read", "packs_write"] {
        assert!(cluster.count_requests(operation) > 0.0, "{operation}");
    }
    let log = cluster.read_log("a1");
    assert!(log.contains("files pass through the coordinators") && !is_presigned(&log), "{log}");
}

/// Replaces the cluster with one coordinator that has no object store, and no agents.
fn restore_to_local_disk(cluster: &mut Cluster) {
    let backup = "s3://tenon/backups";
    let use_backup = |cluster: &Cluster, args: &[&str]| {
        let mut command = cluster.command(&[&["cluster"], args].concat());
        finish(command.envs(client_variables(&cluster.store.address())).spawn().unwrap()).expect(0);
    };
    use_backup(cluster, &["backup", "--to", backup]);
    use_backup(cluster, &["verify-backup", backup]);
    cluster.agents.clear();
    cluster.coordinators.iter_mut().for_each(Process::kill);

    let url = cluster.coordinators[0].url.clone();
    let options = ["--data-dir", "restored", "--secrets-key", "c1/secrets.key"];
    use_backup(cluster, &[&["restore", backup, "--advertise", &url], &options[..]].concat());
    let listen = url.strip_prefix("https://").unwrap();
    let mut command = cluster.tenon.command(&["coordinator", "--listen", listen]);
    command.args(options).args(["--lease-ms", "3000", "--lease-margin-ms", "1000"]);
    let log = cluster.tenon.dir().join("restored.log");
    cluster.coordinators = vec![Process::listening(command, "restored", &log).unwrap()];
    wait_until("the restored cluster", || cluster.ask(&["cluster", "ready"]).code == 0);
}

fn is_pack_upload(request: &str) -> bool {
    request.starts_with("PUT ") && is_presigned(request)
}

fn is_pack_download(request: &str) -> bool {
    request.starts_with("GET ") && is_presigned(request)
}

fn is_commit(request: &str) -> bool {
    request.starts_with("PUT ") && request.contains("/snapshots/")
}

fn is_deletion(request: &str) -> bool {
    request.starts_with("DELETE ") || request.contains("?delete")
}

/// Returns the keys of all packs and lists in the bucket.
fn list_packed_objects(cluster: &Cluster) -> Option<Vec<String>> {
    let mut keys = cluster.store.list_keys()?;
    keys.retain(|key| key.contains("/packs/") || key.contains("/snapshots/"));
    Some(keys)
}

/// Saves an artifact that shares no packs with other snapshots. Returns the keys of its objects.
fn save_first_artifact(cluster: &Cluster, name: &str) -> Vec<String> {
    let step = json!({"image": "busybox", "workingDir": "/workspace", "script": "seq 99999 > f"});
    let metadata = json!({"name": name, "annotations": {"tenon.dev/artifacts": "f"}});
    let spec = json!({"taskSpec": {"steps": [step]}});
    cluster.run(
        &json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec}),
    );
    list_packed_objects(cluster).unwrap()
}

#[test]
fn no_file_is_lost_if_processes_are_killed_during_transfers_and_garbage_collections() {
    let mut cluster = Cluster::start(Tenon::host(), &["--sweep-ms", "50"]);
    cluster.ask(&["claims", "create", "data"]).expect(0);
    let garbage = save_first_artifact(&cluster, "unneeded");
    assert!(garbage.len() >= 2, "{garbage:?}");

    let mut builds = Vec::new();
    let mut interrupt_build = |name, agent, selector, fault: fn(&mut Cluster)| {
        let request = cluster.gateway.hold_next(selector);
        let run = cluster.start_run(&build_on(agent, name));
        let held = request.wait();
        fault(&mut cluster);
        drop(held);
        finish(run).expect(0);
        builds.push(name);
    };
    interrupt_build("uploader-dies", "a1", is_pack_upload, |cluster| cluster.restart_agent(0));
    interrupt_build("downloader-dies", "a2", is_pack_download, |cluster| cluster.restart_agent(1));
    interrupt_build("leader-dies-early", "a1", is_pack_upload, Cluster::restart_leader);
    interrupt_build("leader-dies-late", "a2", is_commit, Cluster::restart_leader);

    // From now on, an object only stays if the cluster needs it.
    let list_deletion =
        cluster.gateway.hold_next(|it| is_deletion(it) && it.contains("/snapshots/"));
    let pack_deletion = cluster.gateway.hold_next(|it| is_deletion(it) && it.contains("/packs/"));
    cluster.ask(&["artifacts", "remove", "unneeded", "--all"]).expect(0);
    cluster.gateway.backdate(list_packed_objects(&cluster).unwrap());
    let held = list_deletion.wait();
    cluster.restart_leader();
    drop(held);

    let held_deletion = pack_deletion.wait();
    let upload = cluster.gateway.hold_next(is_pack_upload);
    let run = cluster.start_run(&build_on("a2", "store-dies"));
    let held_upload = upload.wait();
    cluster.store.restart();
    drop((held_deletion, held_upload));
    finish(run).expect(0);
    builds.push("store-dies");

    wait_until("the garbage to be deleted", || {
        list_packed_objects(&cluster)
            .is_some_and(|keys| !keys.iter().any(|it| garbage.contains(it)))
    });
    for build in &builds {
        assert_artifact_is_intact(&cluster, build);
    }
    cluster.add_agent("a3");
    assert_eq!(cluster.run(&check_on("a3", "check")), intact(&builds));
}

#[test]
fn a_task_whose_upload_hangs_lends_its_slot_and_can_be_cancelled() {
    let mut cluster = Cluster::start(Tenon::host().allowing_its_directory(), &[]);
    cluster.add_agent_with("single", &["--slots", "1"]);
    cluster.ask(&["claims", "create", "data"]).expect(0);
    let upload = cluster.gateway.hold_next(is_pack_upload);
    let hanging = cluster.start_run(&run_on("single", "hangs", &task("t", &json!({}), "date > f")));
    let _held = upload.wait();

    let mut other = run_on("single", "other", &task("t", &json!({}), "echo ran"));
    other["spec"]["workspaces"] = json!([{"name": "w", "emptyDir": {}}]);
    assert_eq!(cluster.run(&other), ["ran"]);
    cluster.ask(&["runs", "cancel", "hangs"]).expect(0);

    let cancelled = finish(hanging);
    assert!(cancelled.stdout.contains("waiting for the store"), "{}", cancelled.stdout);
    assert_eq!(cancelled.events().last().unwrap()["status"], "cancelled");
}
