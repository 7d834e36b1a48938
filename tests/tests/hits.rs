//! Cache hits of declared inputs that are decided from snapshots, without a slot.

use std::fs;

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

/// Creates, changes and removes files of all kinds. Each real run writes another ID.
const INSTALL: &str = "mkdir -p modules/a/empty; cd modules; seq 100000 > a/large; ln a/large twin
ln -s a/large link; cat /proc/sys/kernel/random/uuid > id; chown 7:8 id; chmod 750 a
cd ..; echo more >> package.json; rm -rf obsolete";
/// Describes all files, and shows that the outputs are not older than the inputs.
const LIST: &str = "find . -mindepth 1 | sort | xargs stat -c '%N %F %a %u:%g'
stat -c %h modules/twin; find . -type f | sort | xargs md5sum; test ! modules/id -ot lock";

fn task(name: &str, after: &[&str], annotations: &Value, script: &str) -> Value {
    let step = json!({"image": "busybox", "workingDir": "/workspace/source", "script": script});
    let workspaces = json!([{"name": "source"}]);
    let spec = json!({"metadata": {"annotations": annotations}, "workspaces": workspaces, "steps": [step]});
    json!({"name": name, "runAfter": after, "workspaces": workspaces, "taskSpec": spec})
}

fn pipeline(is_separate: bool, tasks: &[Value]) -> String {
    let annotations = json!({"tenon.dev/separate-workspaces": is_separate.to_string()});
    let metadata = json!({"name": "ci", "annotations": annotations});
    let spec = json!({"workspaces": [{"name": "source"}], "tasks": tasks});
    json!({"apiVersion": "tekton.dev/v1", "kind": "Pipeline", "metadata": metadata, "spec": spec})
        .to_string()
}

fn count_hits(events: &str) -> usize {
    let events = events.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events.filter(|it| it["kind"] == "task-end" && it["cache"]["status"] == "hit").count()
}

#[test]
fn hits_need_no_slot_and_give_the_next_task_the_files_of_a_real_run() {
    let tenon = Tenon::containers();
    let bucket = tenon.dir().join("bucket");
    fs::create_dir(&bucket).unwrap();
    let mut fleet =
        Fleet::start_on(tenon, 1, &["--blobs", &format!("file://{}", bucket.display())]);
    fleet.agent = None;
    fleet.agent = Some(fleet.agent_with("a1", &["--slots", "1"]));
    for name in ["package.json", "lock", "obsolete/file", "src/a", ".gitignore"] {
        fleet.tenon.file(&format!("project/{name}"), "*.log\n");
    }
    let install =
        json!({"tenon.dev/inputs": "package.json, lock", "tenon.dev/cache-paths": "cache"});
    let lint = json!({"tenon.dev/inputs": "src", "tenon.dev/clean-copy": "source"});
    let tasks = [
        task("install", &[], &install, INSTALL),
        task("lint", &["install"], &lint, "test -f src/a"),
        task("list", &["lint"], &json!({}), LIST),
    ];
    let source = ["-w", "source=project"];
    let first = fleet.run(&pipeline(false, &tasks), &[&source[..], &["-o", "json"]].concat());
    let expected = first.expect(0).log();

    for is_separate in [false, true] {
        let busy = pipeline(false, &[task("busy", &[], &json!({}), "echo busy; sleep 1000")]);
        let (busy, out) = fleet.start_run(&busy, &source);
        let read = || fs::read_to_string(&out).unwrap();
        wait_until("the only slot to be busy", || read().contains("\"line\":\"busy\""));
        let started: Value = serde_json::from_str(read().lines().next().unwrap()).unwrap();
        fs::remove_file(&out).unwrap();

        let (child, _) = fleet.start_run(&pipeline(is_separate, &tasks), &source);
        wait_until("both hits", || count_hits(&read()) == 2);
        fleet.ask(&["runs", "cancel", started["runId"].as_str().unwrap()]).expect(0);
        finish(busy);
        let code = finish(child).code;
        let output = CommandOutput { code, stdout: read(), stderr: String::new() }.expect(0);
        assert_eq!(output.log(), expected);
    }
}
