//! Tests of files that steps have made private, for agents that do not run as root.

use serde_json::{Value, json};
use tenon_tests::Tenon;
use tenon_tests::fleet::Fleet;

const MAKE: &str = "umask 077; mkdir -p out/reports; echo program > out/app; echo locked > locked
    printf '1..1\\nok 1 first\\n' > out/reports/unit.tap; chmod 0 locked";
const SHOW: &str = "cat out/app locked; stat -c %a out out/app locked";

fn task(name: &str, after: &[&str], script: &str) -> Value {
    let step = json!({"image": "busybox", "workingDir": "$(workspaces.w.path)", "script": script});
    let spec = json!({"workspaces": [{"name": "w"}], "steps": [step]});
    json!({"name": name, "runAfter": after, "workspaces": [{"name": "w"}], "taskSpec": spec})
}

#[test]
fn snapshots_artifacts_and_test_reports_contain_private_files() {
    let fleet = Fleet::start_on(Tenon::docker().of_user(65534), 1, &[]);
    let _other = fleet.agent("a2");
    fleet.until_up("a2");
    let mut make = task("make", &[], MAKE);
    make["taskSpec"]["metadata"] = json!({"annotations": {
        "tenon.dev/artifacts": "out", "tenon.dev/test-reports": "**/*.tap",
    }});
    let as_user = |mut task: Value| {
        task["taskSpec"]["steps"][0]["securityContext"] = json!({"runAsUser": 1234});
        task
    };
    let tasks = [
        make,
        task("here", &["make"], SHOW),
        as_user(task("user", &["here"], "umask 077; mkdir own; echo mine > own/file")),
        task("there", &["user"], SHOW),
        as_user(task("user-again", &["there"], "touch own/new; cat own/file")),
    ];
    let places =
        [("make", "a1"), ("here", "a1"), ("user", "a1"), ("there", "a2"), ("user-again", "a2")]
            .map(|(task, agent)| {
                let selector = json!({"nodeSelector": {"kubernetes.io/hostname": agent}});
                json!({"pipelineTaskName": task, "podTemplate": selector})
            });
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"name": "private", "annotations": {"tenon.dev/separate-workspaces": "false"}},
        "spec": {
            "taskRunSpecs": places,
            "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
            "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": tasks},
        },
    });

    let output = fleet.run(&run.to_string(), &["-o", "json"]).expect(0);

    let shown = &["program", "locked", "700", "600", "0"][..];
    assert_eq!(output.log(), [shown, shown, &["mine"]].concat());
    let events = output.events();
    let made = events.iter().find(|event| event["kind"] == "task-end").unwrap();
    assert_eq!(made["tests"]["passed"], 1, "{made}");
    let artifacts = fleet.json(&["artifacts", "list", "private"]).to_string();
    assert!(artifacts.contains(r#""files":2"#), "{artifacts}");
}

#[test]
fn a_task_does_not_succeed_if_its_agent_cannot_read_a_file_of_its_workspace() {
    let fleet = Fleet::start_on(Tenon::host().of_user(65534), 1, &[]);
    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"name": "locked"},
        "spec": {
            "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
            "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": [task("make", &[], MAKE)]},
        },
    });

    let events = fleet.run(&run.to_string(), &["-o", "json"]).events();

    let end = events.iter().find(|event| event["kind"] == "task-end").unwrap();
    assert_eq!(end["reason"], "WorkspaceNotSaved", "{end}");
    assert!(end["workspaces"][0]["saved"].is_null(), "{end}");
}
