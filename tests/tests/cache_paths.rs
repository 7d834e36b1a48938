//! Tasks with directories that stay warm (`tenon.dev/cache-paths`), locally and on a cluster.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenon_tests::containers::{Mode, USER};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

/// The exit code of `tenon run` if a task has failed.
const FAILED: i32 = 5;
/// Prints the names in `/cache` as one line.
const LIST: &str = "echo has $(ls /cache)";
/// Follows the rule of make: builds a file if its source is newer. Then prints all outputs.
const MAKE: &str = "#!/usr/bin/env bash
for name in a b; do
  if [ src/$name -nt out/$name ]; then cat src/$name > out/$name; echo built $name; fi
done
echo $(cat out/a out/b)";

fn task(name: &str, paths: &str, script: &str) -> Value {
    json!({
        "name": name,
        "taskSpec": {
            "metadata": {"annotations": {"tenon.dev/cache-paths": paths}},
            "steps": [{"name": "s", "image": "bash", "script": script}],
        },
    })
}

fn in_workspace(mut task: Value) -> Value {
    task["workspaces"] = json!([{"name": "source"}]);
    task["taskSpec"]["workspaces"] = json!([{"name": "source"}]);
    task["taskSpec"]["steps"][0]["workingDir"] = "/workspace/source".into();
    task
}

fn as_user(mut task: Value, user: u32) -> Value {
    task["taskSpec"]["steps"][0]["securityContext"] =
        json!({"runAsUser": user, "runAsGroup": user});
    task
}

fn pipeline(tasks: &[Value]) -> String {
    let mut spec = json!({"tasks": tasks});
    if tasks.iter().any(|task| task["workspaces"].is_array()) {
        spec["workspaces"] = json!([{"name": "source"}]);
    }
    let metadata = json!({"name": "ci"});
    json!({"apiVersion": "tekton.dev/v1", "kind": "Pipeline", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Returns a run that checks out the sources `a` and `b` into a new claim, and then builds them.
fn build_of(a: &str, b: &str) -> String {
    let checkout =
        format!("mkdir src; echo {a} > src/a; echo {b} > src/b; touch -t 200001010000 src/*");
    let mut checkout = in_workspace(task("checkout", "", &checkout));
    checkout["taskSpec"]["metadata"] = json!({});
    let mut build = in_workspace(task("build", "out", MAKE));
    build["runAfter"] = json!(["checkout"]);
    let pipeline: Value = serde_json::from_str(&pipeline(&[checkout, build])).unwrap();
    let claim = json!({"spec": {"resources": {"requests": {"storage": "1Mi"}}}});
    let spec = json!({
        "pipelineRef": {"name": "ci"},
        "workspaces": [{"name": "source", "volumeClaimTemplate": claim}],
    });
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": {"generateName": "ci-"}, "spec": spec,
    });
    format!("{pipeline}\n---\n{run}")
}

/// Runs one task locally, and returns its output as one line.
#[track_caller]
fn run(tenon: &Tenon, task: Value, code: i32) -> String {
    let output = tenon.run(&pipeline(&[task]), &["-o", "json"]).expect(code);
    let is_warning = |line: &str| line.contains("warning") && line.contains("cache");
    assert!(!output.stderr.lines().any(is_warning), "{}", output.stderr);
    output.log().join("; ")
}

/// Returns the cached directories in the pools of an agent.
fn pooled(data_dir: &Path) -> Vec<PathBuf> {
    let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().map(|it| it.unwrap().path());
    list(data_dir.join("pools")).flat_map(list).collect()
}

/// Deletes the directories of local runs, so that the next run starts like one on a new agent.
fn forget_pools(tenon: &Tenon) {
    fs::remove_dir_all(tenon.state_dir().join("agent/pools")).unwrap();
}

/// Waits until the cluster has recorded this number of caches that a run has saved.
fn wait_for_saves(fleet: &Fleet, output: &CommandOutput, count: usize) {
    let run = output.events()[0]["runId"].clone();
    assert!(run.is_string(), "{}", output.stdout);
    wait_until("the caches to be saved", || {
        let listed = fleet.json(&["cache", "list", "--directories"]);
        let caches = listed["directories"].as_array().or(listed.as_array()).unwrap();
        caches.iter().filter(|cache| cache["runId"] == run).count() == count
    });
}

fn only_successful_tasks_change_a_cache(tenon: &Tenon) {
    let change =
        |script: &str, code| run(tenon, task("t", "/cache", &format!("{LIST}; {script}")), code);
    assert_eq!(change("touch /cache/failed; exit 1", FAILED), "has");
    assert_eq!(change("echo one > /cache/a", 0), "has");
    assert_eq!(change("echo two > /cache/a; touch /cache/failed; exit 1", FAILED), "has a");
    assert_eq!(change("cat /cache/a; touch /cache/b", 0), "has a; one");
    assert_eq!(pooled(&tenon.state_dir().join("agent")).len(), 1, "the directory is reused");
    forget_pools(tenon);
    assert_eq!(change("cat /cache/a", 0), "has a b; one");
}

#[test]
fn only_successful_tasks_change_a_cache_in_docker() {
    only_successful_tasks_change_a_cache(&Tenon::docker().with_empty_disk());
}

#[test]
fn only_successful_tasks_change_a_cache_in_containers() {
    for mode in Mode::ALL {
        only_successful_tasks_change_a_cache(&Tenon::containers_as(mode).with_empty_disk());
    }
}

/// Saves files like those in the storage of an image builder, and changes the user of the step.
fn owners_and_special_files_are_restored(tenon: &Tenon) {
    let create = "cd /cache; mkdir -m 700 closed; echo secret > closed/file; mknod deleted c 0 0
        chown 7:8 closed/file; chmod 4700 closed/file; ln closed/file link";
    let describe = "cd /cache; stat -c '%u:%g %a %h %F' closed/file deleted; stat -c %u . closed";
    let expected = run(tenon, task("t", "/cache", &format!("{create}; {describe}")), 0);
    assert_eq!(expected, "7:8 4700 2 regular file; 0:0 644 1 character special file; 0; 0");
    let damage = format!("{describe}; rm deleted; chown 9 closed link; exit 1");
    assert_eq!(run(tenon, task("t", "/cache", &damage), FAILED), expected);
    assert_eq!(run(tenon, task("t", "/cache", describe), 0), expected);
    let write = "touch /cache/closed/new; stat -c %u /cache /cache/closed /cache/link";
    assert_eq!(run(tenon, as_user(task("t", "/cache", write), 1000), 0), "1000; 1000; 7");
    let beside = task("t", "~/.cargo/a/registry", "cd ~/.cargo; touch lock a/lock a/registry/b");
    run(tenon, as_user(beside, 1000), 0);
}

#[test]
fn a_cache_keeps_owners_in_the_docker_of_an_ordinary_user() {
    owners_and_special_files_are_restored(&Tenon::docker().of_user(USER));
}

#[test]
fn a_cache_keeps_owners_in_containers() {
    for mode in [Mode::Root, Mode::SubordinateIds] {
        owners_and_special_files_are_restored(&Tenon::containers_as(mode));
    }
}

#[test]
fn a_damaged_or_unsupported_cache_does_not_fail_the_task() {
    let tenon = Tenon::containers();
    run(&tenon, task("t", "/cache", "touch /cache/a"), 0);
    forget_pools(&tenon);
    fs::remove_dir_all(tenon.state_dir().join("caches/chunks")).unwrap();
    let yaml = pipeline(&[task("t", "/cache, ~/.ssh", LIST)]);
    let output = tenon.run(&yaml, &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["has"]);
    for warning in ["the cache of /cache starts empty", "/root/.ssh can contain credentials"] {
        assert!(output.stderr.contains(warning), "{}", output.stderr);
    }
    let output = Tenon::host().run(&pipeline(&[task("t", "/cache", "true")]), &[]).expect(0);
    assert!(output.stderr.contains("cache-paths has no effect"), "{}", output.stderr);
}

#[test]
fn cached_files_that_were_changed_on_the_machine_are_repaired() {
    let tenon = Tenon::containers().with_empty_disk();
    run(&tenon, task("t", "/cache", "mkdir /cache/d; echo 1 > /cache/d/a; echo 2 > /cache/d/b"), 0);
    let damages: [fn(&Path); 2] = [
        |dir| fs::write(dir.join("a"), "0\n").unwrap(),
        |dir| fs::remove_file(dir.join("b")).unwrap(),
    ];
    for damage in damages {
        let [entry] = &pooled(&tenon.state_dir().join("agent"))[..] else {
            panic!("expected one entry")
        };
        damage(&entry.join("saved/files/d"));
        let yaml = pipeline(&[task("t", "/cache", "cat /cache/d/*")]);
        assert_eq!(tenon.run(&yaml, &["-o", "json"]).expect(0).log(), ["1", "2"]);
    }
}

#[test]
fn a_build_in_a_users_directory_is_never_stale_and_leaves_no_mount_point() {
    let tenon = Tenon::containers();
    let build = || {
        let yaml = pipeline(&[in_workspace(task("build", "out", MAKE))]);
        tenon.run(&yaml, &["-o", "json", "-w", "source=project"]).expect(0).log().join("; ")
    };
    let write = |name: &str, content: &str, days: u64| {
        let path = tenon.file(&format!("project/src/{name}"), content);
        let time = SystemTime::now() - Duration::from_secs(days * 86_400);
        fs::File::open(&path).unwrap().set_modified(time).unwrap();
        (path, time)
    };
    write("a", "1\n", 9);
    write("b", "1\n", 9);
    assert_eq!(build(), "built a; built b; 1 1");
    assert_eq!(build(), "1 1");
    let (path, time) = write("b", "2\n", 5);
    assert_eq!(build(), "built b; 1 2");
    assert_eq!(fs::metadata(path).unwrap().modified().unwrap(), time);
    assert!(!tenon.dir().join("project/out").exists());
}

#[test]
fn reports_and_artifacts_are_found_in_a_cache_unless_the_reports_are_old() {
    let tenon = Tenon::containers();
    tenon.file("project/README", "");
    for name in ["first", "second"] {
        let script =
            format!("echo 'ok 1 works' > out/{name}.tap; echo 1 > out/app; echo 2 > notes");
        let mut task = in_workspace(task("t", "out", &script));
        let annotations = &mut task["taskSpec"]["metadata"]["annotations"];
        annotations["tenon.dev/test-reports"] = "**/*.tap".into();
        annotations["tenon.dev/artifacts"] = "- {name: all, path: [out/app, notes]}".into();
        let output =
            tenon.run(&pipeline(&[task]), &["-o", "json", "-w", "source=project"]).expect(0);
        let end = output.events().into_iter().find(|event| event["kind"] == "task-end").unwrap();
        assert_eq!(end["tests"]["passed"], 1, "{end}");
        tenon.tenon(&["artifacts", "download", "latest", "--to", name]).expect(0);
        let saved = tenon.dir().join(name).join("all");
        assert!(saved.join("out/app").exists() && saved.join("notes").exists());
    }
}

#[test]
fn only_changed_files_of_a_new_checkout_are_rebuilt_on_any_agent() {
    let mut fleet = Fleet::start_on(Tenon::containers(), 1, &[]);
    let build = |fleet: &Fleet, a, b| {
        let output = fleet.run(&build_of(a, b), &["-o", "json"]).expect(0);
        wait_for_saves(fleet, &output, 1);
        output.log().join("; ")
    };
    assert_eq!(build(&fleet, "1", "1"), "built a; built b; 1 1");
    assert_eq!(build(&fleet, "1", "2"), "built b; 1 2");
    fleet.agent.take().unwrap().end(Signal::TERM);
    fleet.agent = Some(fleet.agent("a2"));
    fleet.until_up("a2");
    assert_eq!(build(&fleet, "1", "2"), "1 2");
    assert_eq!(build(&fleet, "1", "1"), "built b; 1 1", "an older commit");
}

#[test]
fn a_cache_does_not_hide_files_of_the_checkout() {
    let yaml = build_of("1", "1").replace("mkdir src;", "mkdir src out; echo new > out/a;");
    let output = Tenon::containers().run(&yaml, &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["built b", "new 1"]);
    assert!(output.stderr.contains("out is not cached"), "{}", output.stderr);
}

#[test]
fn a_cache_hides_no_files_of_the_user_or_the_image() {
    for tenon in [Tenon::containers(), Tenon::docker()] {
        tenon.file("project/out/check.sh", "");
        let paths = "out, /etc/skel, /tmp, .toolcache";
        let hiding = in_workspace(task("t", paths, "ls out/*; echo > .toolcache"));
        let output = tenon.run(&pipeline(&[hiding]), &["-w", "source=project"]).expect(FAILED);
        let text = output.stderr + &output.stdout;
        for expected in ["out/check.sh", "out is not cached", "/etc/skel is not", "expects a file"]
        {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert!(!text.contains("/tmp is not cached"), "{text}");
    }
}

#[test]
fn each_directory_of_a_relative_path_has_its_own_files() {
    let tenon = Tenon::containers();
    let step = |name: &str| {
        let script = format!("echo {name} >> out/log; echo $(cat ../*/out/log)");
        json!({"name": name, "image": "bash", "workingDir": format!("/workspace/{name}"), "script": script})
    };
    let mut both = task("t", "out", "");
    both["taskSpec"]["steps"] = json!([step("a"), step("b")]);
    assert_eq!(run(&tenon, both.clone(), 0), "a; a b");
    forget_pools(&tenon);
    assert_eq!(run(&tenon, both, 0), "a a b; a a b b");
}

#[test]
fn a_cache_is_not_saved_after_an_ignored_failure() {
    let tenon = Tenon::containers();
    let mut failing = task("t", "/cache", "touch /cache/half; exit 1");
    failing["taskSpec"]["steps"][0]["onError"] = "continue".into();
    tenon.run(&pipeline(&[failing]), &[]).expect(0);
    let output = tenon.run(&pipeline(&[task("t", "/cache", LIST)]), &["-o", "json"]);
    assert_eq!(output.expect(0).log(), ["has"]);
}

#[test]
fn only_a_build_cache_starts_empty_if_a_tag_stands_for_another_image() {
    let mut build = task(
        "t",
        "/cache",
        "printf x | tee -a /cache/n >> /out/n; echo $(cat /cache/n) $(cat /out/n)",
    );
    build["taskSpec"]["metadata"]["annotations"]["tenon.dev/build-cache-paths"] = "/out".into();
    let yaml = pipeline(&[build]);
    let tenon = Tenon::docker();
    let log_with = |image: &str| {
        tenon.file("moved-tag", &format!("* {image}\n"));
        tenon.run(&yaml, &["-o", "json", "--image-map", "moved-tag"]).expect(0).log()
    };
    assert_eq!(log_with("bash"), ["x x"]);
    assert_eq!(log_with("bash"), ["xx xx"]);
    assert_eq!(log_with("busybox"), ["xxx x"]);
}

#[test]
fn parallel_tasks_on_several_agents_get_private_copies_of_a_cache() {
    let mut fleet =
        Fleet::start_on(Tenon::containers().with_empty_disk().allowing_its_directory(), 1, &[]);
    fleet.agent.take().unwrap().end(Signal::TERM);
    let agents = ["a2", "a3"].map(|name| fleet.agent_with(name, &["--slots", "2"]));
    agents.iter().for_each(|agent| fleet.until_up(&agent.name));
    let first =
        fleet.run(&pipeline(&[task("fill", "/cache", "touch /cache/warm")]), &["-o", "json"]);
    wait_for_saves(&fleet, &first.expect(0), 1);
    let meeting = fleet.tenon.dir().join("meeting");
    let tasks = ["a", "b", "c", "d"].map(|name| {
        let wait = "until [ $(ls /meeting | wc -l) = 4 ]; do sleep 0.02; done";
        let mut task =
            task(name, "/cache", &format!("touch /cache/{name} /meeting/{name}; {wait}; {LIST}"));
        task["taskSpec"]["volumes"] = json!([{"name": "meeting", "hostPath": {"path": meeting}}]);
        task["taskSpec"]["steps"][0]["volumeMounts"] =
            json!([{"name": "meeting", "mountPath": "/meeting"}]);
        task
    });
    let output = fleet.run(&pipeline(&tasks), &["-o", "json"]).expect(0);
    let seen: BTreeSet<String> = output.log().into_iter().collect();
    assert_eq!(Vec::from_iter(seen), ["has a warm", "has b warm", "has c warm", "has d warm"]);
    wait_for_saves(&fleet, &output, 4);
    for agent in ["a2", "a3"] {
        assert!(!pooled(&fleet.tenon.state_dir().join("agents").join(agent)).is_empty(), "{agent}");
    }
}

#[test]
fn a_restarted_agent_keeps_the_cache_of_a_running_task_private() {
    let mut fleet = Fleet::start_on(Tenon::containers().allowing_its_directory(), 1, &[]);
    let run = |fleet: &Fleet, script: &str| {
        fleet.run(&pipeline(&[task("t", "/cache", script)]), &["-o", "json"]).expect(0)
    };
    wait_for_saves(&fleet, &run(&fleet, "touch /cache/base"), 1);
    let gate = fleet.tenon.dir().join("gate");
    let script = format!(
        "touch /cache/unfinished /gate/waiting; until [ -e /gate/open ]; do sleep 0.02; done; {LIST}"
    );
    let mut waiting = task("t", "/cache", &script);
    waiting["taskSpec"]["volumes"] = json!([{"name": "gate", "hostPath": {"path": gate}}]);
    waiting["taskSpec"]["steps"][0]["volumeMounts"] =
        json!([{"name": "gate", "mountPath": "/gate"}]);
    let (child, out) = fleet.start_run(&pipeline(&[waiting]), &[]);
    wait_until("the step to start", || gate.join("waiting").exists());
    fleet.agent = None;
    fleet.agent = Some(fleet.agent_with("a1", &["--slots", "2"]));
    fleet.until_up("a1");
    assert_eq!(run(&fleet, &format!("{LIST}; touch /cache/other")).log(), ["has base"]);
    fs::write(gate.join("open"), "").unwrap();
    finish(child).expect(0);
    assert!(fs::read_to_string(out).unwrap().contains("\"has base unfinished\""));
}
