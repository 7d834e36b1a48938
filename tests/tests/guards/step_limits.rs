//! Limits and security settings of steps are enforced, or reported.

use serde_json::{Value, json};
use tenon_tests::docker::Daemon;
use tenon_tests::mount::Tmpfs;
use tenon_tests::{CommandOutput, Tenon};

use super::step_files::task_run;

/// Prints the memory limit of the container, for both versions of cgroups.
const PRINT_LIMIT: &str =
    "cd /sys/fs/cgroup; cat memory.max 2> /dev/null || cat memory/memory.limit_in_bytes";

/// Runs one step that mounts the given `emptyDir` at `/v`.
fn run(
    tenon: &Tenon,
    script: &str,
    empty_dir: &Value,
    fields: &Value,
    args: &[&str],
) -> CommandOutput {
    let mounts = json!([{"name": "v", "mountPath": "/v"}]);
    let mut step =
        json!({"name": "s", "image": "busybox", "script": script, "volumeMounts": mounts});
    step.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let volumes = json!([{"name": "v", "emptyDir": empty_dir}]);
    let spec = json!({"taskSpec": {"volumes": volumes, "steps": [step]}});
    tenon.run(&task_run(&spec), &[args, &["-o", "json"]].concat())
}

#[test]
fn by_default_a_step_leaves_memory_for_the_agent_and_is_killed_first() {
    let machine = std::fs::read_to_string("/proc/meminfo").unwrap();
    let machine = machine.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10;
    let script = format!(
        "{PRINT_LIMIT}; echo $(( $(stat -f -c '%b * %S' /v) )); cat /proc/self/oom_score_adj"
    );
    for tenon in [Tenon::docker(), Tenon::containers()] {
        let log =
            run(&tenon, &script, &json!({"medium": "Memory"}), &json!({}), &[]).expect(0).log();
        let numbers: Vec<u64> = log.iter().map(|line| line.parse().unwrap()).collect();
        let [limit, volume, oom_score] = numbers[..] else { panic!("{log:?}") };
        assert!(limit <= machine - (256 << 20) && volume < machine / 3, "{log:?} of {machine}");
        assert_eq!(oom_score, 1000);
    }
}

#[test]
fn the_limit_of_the_owner_also_caps_the_limit_of_a_task() {
    let large = json!({"computeResources": {"limits": {"memory": "1Gi"}}});
    for (tenon, fields) in [(Tenon::docker(), json!({})), (Tenon::containers(), large)] {
        let output = run(&tenon, PRINT_LIMIT, &json!({}), &fields, &["--step-memory-mib", "64"]);
        assert_eq!(output.stderr.contains("is lowered to 64 MiB"), !tenon.is_docker());
        assert_eq!(output.expect(0).log(), [(64 << 20).to_string()]);
    }
}

#[test]
fn a_task_is_stopped_if_its_files_exceed_a_limit() {
    for (directory, expected) in [("/v", "exceeded its sizeLimit"), ("/tekton/.spec", "in memory")]
    {
        let script = format!("head -c 20000000 /dev/urandom > {directory}/file; sleep 600");
        let (volume, args) = (json!({"sizeLimit": "1Mi"}), ["--step-memory-mib", "16"]);
        let output = run(&Tenon::host(), &script, &volume, &json!({}), &args).expect(5);
        let end = output.events().into_iter().find(|event| event["kind"] == "run-end").unwrap();
        assert_eq!(end["reason"], "PodEvicted", "{end}");
        assert!(end["message"].as_str().unwrap().contains(expected), "{end}");
    }
}

#[test]
fn limits_that_are_not_enforced_cause_warnings() {
    let fields = json!({"computeResources": {"limits": {"memory": "1Gi"}}});
    let warnings = run(&Tenon::host(), "true", &json!({}), &fields, &[]).expect(0).stderr;
    assert!(warnings.contains("no effect on the host backend"), "{warnings}");
}

/// Returns the reason and the message with which a run has failed.
fn failure_of(output: CommandOutput) -> String {
    let end = output.expect(5).events().into_iter().find(|event| event["kind"] == "run-end");
    end.map(|end| format!("{} {}", end["reason"], end["message"])).unwrap()
}

#[test]
fn a_task_is_evicted_if_it_exceeds_its_ephemeral_storage() {
    let fields = json!({"computeResources": {"limits": {"ephemeral-storage": "1Mi"}}});
    for tenon in [Tenon::docker(), Tenon::containers()] {
        for (directory, expected) in [("/tmp", "step-s has exceeded"), ("/v", "the sum of its")] {
            let script = format!("head -c 5000000 /dev/urandom > {directory}/file; sleep 600");
            let failure = failure_of(run(&tenon, &script, &json!({}), &fields, &[]));
            assert!(failure.contains("PodEvicted") && failure.contains(expected), "{failure}");
        }
        // The step runs longer than one measurement takes. Files in memory do not count.
        let script = "head -c 5000000 /dev/urandom > /v/file; echo small > /tmp/file; sleep 3";
        run(&tenon, script, &json!({"medium": "Memory"}), &fields, &[]).expect(0);
    }
    let output = run(&Tenon::host(), "echo started", &json!({}), &fields, &[]);
    assert!(output.log().is_empty());
    assert!(failure_of(output).contains("cannot enforce the ephemeral-storage limit"));
}

#[test]
fn recursive_read_only_protects_the_mounts_inside_a_volume() {
    for tenon in [Tenon::docker(), Tenon::containers(), Tenon::host()] {
        let tenon = tenon.allowing_its_directory();
        let disk = tenon.dir().join("data/my disk");
        std::fs::create_dir_all(&disk).unwrap();
        let _mount = Tmpfs::on(&disk, "1m");
        tenon.file("data/my disk/file", "precious\n");
        for mode in ["Enabled", "IfPossible"] {
            let mount = json!({"name": "v", "mountPath": "/v", "readOnly": true, "recursiveReadOnly": mode});
            let script = "cd /v/my*; rm -f file 2> /dev/null || cat file";
            let spec = json!({"taskSpec": {
                "volumes": [{"name": "v", "hostPath": {"path": tenon.dir().join("data")}}],
                "steps": [{"image": "busybox", "script": script, "volumeMounts": [mount]}],
            }});
            assert_eq!(tenon.run(&task_run(&spec), &["-o", "json"]).expect(0).log(), ["precious"]);
        }
    }
}

#[test]
fn the_strict_policy_omits_the_groups_of_the_image() {
    let daemon = Daemon::start();
    daemon.copy_image("busybox");
    let add_groups = "echo app:x:1000:100::/:/bin/sh >> /etc/passwd
        echo admins:x:50:root,app >> /etc/group";
    daemon.says(&["run", "--name=base", "--network=none", "busybox", "sh", "-c", add_groups]);
    daemon.says(&["commit", "base", "groups:1"]);
    for tenon in [Tenon::docker(), Tenon::containers()] {
        let tenon = tenon.with_env("DOCKER_HOST", &daemon.host());
        for (policy, user, expected) in [
            ("Merge", Some(1000), "100 7 50"),
            ("Strict", Some(1000), "100 7"),
            ("Strict", None, "0 7"),
        ] {
            let context = json!({
                "runAsUser": user, "supplementalGroups": [7], "supplementalGroupsPolicy": policy,
            });
            let steps = json!([{"image": "groups:1", "script": "id -G"}]);
            let spec =
                json!({"podTemplate": {"securityContext": context}, "taskSpec": {"steps": steps}});
            assert_eq!(tenon.run(&task_run(&spec), &["-o", "json"]).expect(0).log(), [expected]);
        }
    }
}

#[test]
fn isolation_that_the_backend_cannot_provide_is_refused() {
    for (template, field) in [
        (json!({"hostUsers": false}), "hostUsers"),
        (json!({"runtimeClassName": "gvisor"}), "runtimeClassName"),
    ] {
        let steps = json!([{"image": "busybox", "script": "echo started"}]);
        let spec = json!({"podTemplate": template, "taskSpec": {"steps": steps}});
        let output = Tenon::docker().run(&task_run(&spec), &["-o", "json"]).expect(5);
        assert!(output.log().is_empty());
        let end = output.events().into_iter().find(|event| event["kind"] == "run-end").unwrap();
        assert_eq!(end["reason"], "PodAdmissionFailed", "{end}");
        assert!(end["message"].as_str().unwrap().contains(field), "{end}");
    }
}

/// Returns two PipelineRuns with this `spec`, one for each way in which a task can run a Pipeline.
fn nested_runs(spec: &Value) -> [String; 2] {
    let steps = json!([{"image": "busybox", "script": "true"}]);
    let inner = json!({
        "params": [{"name": "class", "type": "string"}], "tasks": [{"name": "inner", "taskSpec": {"steps": steps}}],
    });
    let run = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": {"pipelineSpec": inner}});
    [("taskSpec", run), ("pipelineSpec", inner)].map(|(field, value)| {
        let params = [json!({"name": "class", "value": "gvisor"})];
        let mut spec = spec.clone();
        spec["pipelineSpec"] = json!({"tasks": [{"name": "outer", "params": params, field: value}]});
        json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "test"}, "spec": spec})
            .to_string()
    })
}

const ALPHA: [&str; 2] = ["--feature-flag", "enable-api-fields=alpha"];

#[test]
fn nested_pipelines_inherit_a_request_for_isolation() {
    let for_all = json!({"taskRunTemplate": {"podTemplate": {"hostUsers": false}}});
    let for_one = json!({"taskRunSpecs": [
        {"pipelineTaskName": "outer", "podTemplate": {"runtimeClassName": "$(params.class)"}},
    ]});
    for (spec, expected) in [(for_all, "hostUsers"), (for_one, "gvisor")] {
        for run in nested_runs(&spec) {
            let tenon = Tenon::docker();
            tenon.run(&run, &ALPHA).expect(5);
            // A nested run starts after its parent, so it is the first in the list.
            let runs = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0).stdout;
            let runs: Value = serde_json::from_str(&runs).unwrap();
            let events =
                tenon.tenon(&["logs", runs[0]["id"].as_str().unwrap(), "-o", "json"]).events();
            let mut refusals =
                events.iter().filter(|event| event["reason"] == "PodAdmissionFailed");
            assert!(
                refusals.any(|event| event["message"].to_string().contains(expected)),
                "{events:?}"
            );
        }
    }
}

#[test]
fn a_nested_pipeline_cannot_fill_in_the_runtime_class_itself() {
    let spec = json!({"taskRunTemplate": {"podTemplate": {"runtimeClassName": "$(params.other)"}}});
    for run in nested_runs(&spec) {
        let output = Tenon::host().run(&run, &[&ALPHA[..], &["-o", "json"]].concat()).expect(4);
        assert!(output.stderr.contains("contains an unknown variable"), "{output:?}");
    }
}

#[test]
fn a_custom_task_without_a_pipeline_ignores_the_runtime_class() {
    let wait = json!({"name": "wait", "taskRef": {"apiVersion": "tenon.dev/v1", "kind": "Wait"}, "params": [{"name": "until", "value": "1ms"}]});
    let spec = json!({"taskRunTemplate": {"podTemplate": {"runtimeClassName": "$(params.other)"}}, "pipelineSpec": {"tasks": [wait]}});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "r"}, "spec": spec});
    Tenon::host().run(&run.to_string(), &[]).expect(0);
}

#[test]
fn resources_for_a_nested_pipeline_cause_a_warning() {
    let resources = json!({"limits": {"memory": "64Mi"}});
    let spec =
        json!({"taskRunSpecs": [{"pipelineTaskName": "outer", "computeResources": resources}]});
    for run in nested_runs(&spec) {
        let output = Tenon::host().run(&run, &ALPHA).expect(0);
        let text = format!("{}{}", output.stdout, output.stderr);
        assert!(text.contains("computeResources in taskRunSpecs have no effect"), "{text}");
    }
}

#[test]
fn run_as_group_keeps_the_user_of_the_image_and_run_as_non_root_is_never_root() {
    let daemon = Daemon::start();
    daemon.copy_image("busybox");
    let add_user = "echo admin:x:0:0::/:/bin/sh >> /etc/passwd";
    daemon.says(&["run", "--name=base", "--network=none", "busybox", "sh", "-c", add_user]);
    daemon.says(&["commit", "--change=USER 1000:1000", "base", "ordinary"]);
    daemon.says(&["commit", "--change=USER admin", "base", "disguised"]);
    let tenon = Tenon::docker().with_env("DOCKER_HOST", &daemon.host());
    let run_in = |image: &str| {
        let context = json!({"runAsGroup": 44, "runAsNonRoot": true});
        let fields = json!({"image": image, "securityContext": context});
        run(&tenon, "echo ids $(id -u) $(id -g)", &json!({}), &fields, &[])
    };
    assert_eq!(run_in("ordinary").expect(0).log(), ["ids 1000 44"]);
    let log = run_in("disguised").expect(5).log();
    assert!(log.len() == 1 && log[0].contains("has runAsNonRoot"), "{log:?}");

    let context = json!({"securityContext": {"runAsUser": 1_u64 << 32, "runAsNonRoot": true}});
    let output = run(&Tenon::host(), "id -u", &json!({}), &context, &[]);
    assert!(output.code != 0 && output.log().is_empty(), "{}", output.stdout);
}

#[test]
fn a_shell_cannot_fill_a_volume() {
    for (tenon, args) in [(Tenon::docker(), &["--keep"][..]), (Tenon::host(), &[])] {
        run(&tenon, "exit 1", &json!({"sizeLimit": "1Mi"}), &json!({}), args).expect(5);
        let shell = |script: &str| tenon.tenon(&["shell", "latest", "--", "sh", "-c", script]);
        let stopped = shell("head -c 20000000 /dev/urandom > /v/large; sleep 600");
        let next = shell("true");
        tenon.tenon(&["runs", "prune", "--keep", "0"]).expect(0);

        let expected = "the shell was stopped, because the volume \"v\" has exceeded its sizeLimit";
        assert!(stopped.code != 0 && stopped.stderr.contains(expected), "{stopped:?}");
        assert_eq!(next.stderr.contains(expected), args == ["--keep"], "{next:?}");
    }
}
