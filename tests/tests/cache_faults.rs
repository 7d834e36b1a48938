//! Cached directories on full disks, and with steps that hide their changes from build tools.

use std::fs;

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::mount::Tmpfs;
use tenon_tests::{CommandOutput, Tenon, wait_until};

/// Follows the rule of make, and prints the output.
const MAKE: &str = "if [ src/a -nt out/a ]; then cat src/a > out/a; echo built; fi; cat out/a";
const MIB: usize = 1 << 20;

fn task(paths: &str, script: &str) -> Value {
    let script = format!("#!/usr/bin/env bash\nset -e\n{script}");
    json!({
        "metadata": {"annotations": {"tenon.dev/cache-paths": paths}},
        "steps": [{"name": "s", "image": "bash", "script": script}],
    })
}

fn pipeline_run(tasks: &Value, claims: &Value) -> String {
    let workspaces = claims.as_array().unwrap().iter().map(|it| json!({"name": it["name"]}));
    let pipeline = json!({"tasks": tasks, "workspaces": workspaces.collect::<Vec<_>>()});
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"generateName": "ci-"},
        "spec": {"pipelineSpec": pipeline, "workspaces": claims},
    });
    run.to_string()
}

/// Returns the log of a run, followed by the message about its cached directory.
fn describe(output: &CommandOutput) -> String {
    let events = output.events();
    let messages = events.iter().filter_map(|it| it["directoryCaches"][0]["message"].as_str());
    output.log().into_iter().chain(messages.map(str::to_owned)).collect::<Vec<_>>().join("; ")
}

/// Checks out `src/a` with the content 1, and `other` with the content 2. Then runs a script.
fn build(tenon: &Tenon, script: &str) -> String {
    let in_claim = |name: &str, paths: &str, script: &str| {
        let mut spec = task(paths, script);
        spec["workspaces"] = json!([{"name": "source"}]);
        spec["steps"][0]["workingDir"] = "/workspace/source".into();
        json!({"name": name, "taskSpec": spec, "workspaces": [{"name": "source"}]})
    };
    let checkout = "mkdir src; echo 1 > src/a; echo 2 > other; touch -r src/a other";
    let mut tasks = json!([in_claim("checkout", "", checkout), in_claim("build", "out", script)]);
    tasks[0]["taskSpec"]["metadata"] = json!({});
    tasks[1]["runAfter"] = json!(["checkout"]);
    let claim = json!({"spec": {"resources": {"requests": {"storage": "1Mi"}}}});
    let claims = json!([{"name": "source", "volumeClaimTemplate": claim}]);
    describe(&tenon.run(&pipeline_run(&tasks, &claims), &["-o", "json"]).expect(0))
}

#[test]
fn output_of_a_source_that_a_step_has_replaced_is_not_reused() {
    let tenon = Tenon::containers();
    assert_eq!(build(&tenon, &format!("cp -p other src/a; {MAKE}")), "built; 2");
    assert_eq!(build(&tenon, MAKE), "built; 1");
    let temporary = format!("mv src/a backup; cp other src/a; {MAKE}; mv backup src/a");
    assert_eq!(build(&tenon, &temporary), "built; 2");
    assert_eq!(build(&tenon, &format!("chmod +x other; {MAKE}")), "built; 1");
    assert_eq!(build(&tenon, MAKE), "1", "a new mode has no effect on other sources");
}

#[test]
fn a_step_that_moves_an_old_file_over_a_source_is_reported_and_rebuilds_from_then_on() {
    let tenon = Tenon::containers();
    assert_eq!(build(&tenon, MAKE), "built; 1");
    let moves = format!("mv other src/a; {MAKE}");
    let first = build(&tenon, &moves);
    assert!(first.contains("has replaced src/a with a file that is older"), "{first}");
    assert_eq!(build(&tenon, &moves), "built; 2");
    assert_eq!(build(&tenon, MAKE), "built; 1");
}

/// Runs a script with the cached directory `/cache`, after printing the names in it.
fn run(fleet: &Fleet, script: &str) -> String {
    let task = task("/cache", &format!("echo has $(ls /cache); {script}"));
    let yaml = pipeline_run(&json!([{"name": "t", "taskSpec": task}]), &json!([]));
    describe(&fleet.run(&yaml, &["-o", "json"]).expect(0))
}

/// Waits until the record of the only cache satisfies a condition.
fn wait_for_cache(fleet: &Fleet, what: &str, is_ready: impl Fn(&Value) -> bool) {
    wait_until(what, || {
        let listed = fleet.json(&["cache", "list", "--directories"]);
        listed["directories"].as_array().or(listed.as_array()).unwrap().iter().any(&is_ready)
    });
}

fn has_problem(cache: &Value) -> bool {
    cache["problem"].as_str().is_some_and(|problem| !problem.is_empty())
}

#[test]
fn a_full_disk_of_an_agent_only_costs_cached_files() {
    let mut fleet = Fleet::start_on(Tenon::containers(), 1, &[]);
    fleet.agent.take().unwrap().end(rustix::process::Signal::TERM);
    let dir = fleet.tenon.state_dir().join("agents/small");
    fs::create_dir_all(&dir).unwrap();
    let disk = Tmpfs::on(&dir, "64m");
    fleet.agent = Some(fleet.agent_with("small", &["--disk-floor-mib", "0"]));
    fleet.until_up("small");
    assert_eq!(run(&fleet, "head -c 4000000 /dev/urandom > /cache/a"), "has");
    wait_for_cache(&fleet, "the first save", |cache| !has_problem(cache));

    let leave_1_mib = "cat /dev/zero > /cache/b 2>/dev/null ||
        dd of=/cache/b bs=1024 count=0 seek=$(($(stat -c %s /cache/b) / 1024 - 1024)) 2>/dev/null";
    assert_eq!(run(&fleet, leave_1_mib), "has a");
    wait_for_cache(&fleet, "the refused save", has_problem);
    let after_save = run(&fleet, "true");
    assert!(after_save.starts_with("has a; the previous save failed: the agent's"), "{after_save}");
    wait_for_cache(&fleet, "the next save", |cache| !has_problem(cache));

    // The cache fits, but would leave no room for the files of the step.
    fs::remove_dir_all(dir.join("pools")).unwrap();
    let space = rustix::fs::statvfs(&dir).unwrap();
    let free = usize::try_from(space.f_bavail * space.f_frsize).unwrap();
    fs::write(dir.join("filler"), vec![0; free - 5 * MIB]).unwrap();
    let restored = run(&fleet, "head -c 2000000 /dev/zero > /workspace/output");
    assert!(restored.starts_with("has; the agent's disk is nearly full"), "{restored}");
    fleet.agent = None;
    drop(disk);
}

#[test]
fn a_save_that_fills_the_disk_of_a_coordinator_leaves_the_previous_cache() {
    let tenon = Tenon::containers();
    let dir = tenon.dir().join("c1");
    fs::create_dir_all(&dir).unwrap();
    // The chunk store leaves 1,024 MiB free. Unused space of a tmpfs takes no memory.
    let disk = Tmpfs::on(&dir, "1060m");
    let mut fleet = Fleet::start_on(tenon, 1, &[]);
    assert_eq!(run(&fleet, "touch /cache/a"), "has");
    assert_eq!(run(&fleet, "head -c 40000000 /dev/urandom > /cache/large"), "has a");
    wait_for_cache(&fleet, "the failed save", has_problem);
    let after = run(&fleet, "true");
    assert!(after.starts_with("has a; the previous save failed"), "{after}");
    assert!(after.contains("No space left on device"), "{after}");
    fleet.coordinators[0].kill();
    drop(disk);
}
