//! Steps on the host backend cannot use the private files of their machine.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_tests::process::Process;
use tenon_tests::{CommandOutput, Tenon};

use crate::support::secured::SecuredCluster;

/// A secured cluster with an agent on the host backend.
struct Machine {
    _agent: Process,
    cluster: SecuredCluster,
    /// A directory with marker files and the agent's data. It is not in /tmp, which steps never see.
    files: TempDir,
}

impl Machine {
    fn start(options: &[&str]) -> Machine {
        let files = tempfile::tempdir_in("/var/lib").unwrap();
        for name in ["closed/inner", "agent", "scratch"] {
            fs::create_dir_all(files.path().join(name)).unwrap();
        }
        for name in ["public", "private", "closed/inner/file", "agent/file"] {
            fs::write(files.path().join(name), format!("marker of {name}\n")).unwrap();
        }
        for (name, mode) in [("", 0o755), ("public", 0o644), ("private", 0o640), ("closed", 0o700)]
        {
            fs::set_permissions(files.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        let cluster = SecuredCluster::start(Tenon::host());
        let token = cluster.ask(&["tokens", "join"]).expect(0).stdout;
        let mut agent = cluster.command(&["agent", "--name", "a1", "--backend", "host"]);
        agent.arg("--data-dir").arg(files.path().join("agent")).args(options);
        agent.arg("--allow-host-path").arg(files.path().join("scratch"));
        agent.env_remove("TENON_TOKEN").env("TENON_AGENT_JOIN", token.trim());
        let agent = Process::start(agent, "a1", &cluster.tenon.dir().join("a1.log")).unwrap();
        Machine { _agent: agent, cluster, files }
    }

    /// Runs a task that has the volume `scratch`. `FILES` stands for the directory of the markers.
    fn run(&self, mut task: Value) -> CommandOutput {
        task["volumes"] = json!([{"name": "scratch", "hostPath": {"path": "FILES/scratch"}}]);
        task["stepTemplate"] = json!({"image": "busybox"});
        let run = json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "TaskRun",
            "metadata": {"generateName": "host-"},
            "spec": {"taskSpec": task},
        });
        let text = run.to_string().replace("FILES", self.files.path().to_str().unwrap());
        self.cluster.tenon.file("run.yaml", &text);
        self.cluster.ask(&["run", "-f", "run.yaml", "--backend", "auto"])
    }
}

#[test]
fn a_step_has_the_rights_of_an_unprivileged_user_on_its_machine() {
    let machine = Machine::start(&[]);
    let _socket = UnixListener::bind(machine.files.path().join("socket")).unwrap();
    let script = "cd FILES; cat public private closed/inner/file agent/file || true
        test ! -w socket; test ! -w /proc/sys/kernel/core_pattern; test ! -w /dev";
    let output = machine.run(json!({"steps": [{"script": script}]})).expect(0).stdout;
    assert!(output.contains("marker of public"), "{output}");
    assert_eq!(output.matches("marker of").count(), 1, "{output}");
}

#[test]
fn a_mount_point_or_working_directory_does_not_open_a_private_directory() {
    let machine = Machine::start(&[]);
    let mounts = json!([{"name": "scratch", "mountPath": "FILES/closed/new"}]);
    for step in [
        json!({"workingDir": "FILES/closed/inner", "script": "cat file"}),
        json!({"volumeMounts": mounts, "script": "cat FILES/closed/inner/file"}),
    ] {
        let output = machine.run(json!({"steps": [step]}));
        let text = output.stdout + &output.stderr;
        assert!(text.contains("--allow-privileged") && !text.contains("marker of"), "{text}");
    }
}

#[test]
fn a_step_without_privileges_is_root_in_its_own_volumes() {
    let machine = Machine::start(&[]);
    let mounts = json!([{"name": "scratch", "mountPath": "/var/run/new"}]);
    let probe = json!({"exec": {"command": ["touch", "/var/run/new/probed"]}, "periodSeconds": 1});
    let write = "cd /var/run/new; rm probed; touch ~/file /new owned; chown 7 owned";
    let read = "echo $(id -u) >>/var/run/new/owned; echo user $(cat /var/run/new/owned)";
    let task = json!({
        "sidecars": [
            {"image": "busybox", "script": "sleep 600", "volumeMounts": mounts, "readinessProbe": probe},
        ],
        "steps": [
            {"script": write, "volumeMounts": mounts},
            {"script": read, "volumeMounts": mounts, "securityContext": {"runAsUser": 7}},
        ],
    });
    let output = machine.run(task).expect(0).stdout;
    assert!(output.contains("user 7"), "{output}");
}

#[test]
fn steps_that_are_allowed_to_be_root_do_not_find_the_agents_files_beside_a_mount_point() {
    let machine = Machine::start(&["--allow-privileged"]);
    let step = json!({
        "volumeMounts": [{"name": "scratch", "mountPath": "FILES/new"}],
        "script": "cat FILES/private; test ! -e FILES/agent/file",
    });
    let output = machine.run(json!({"steps": [step]})).expect(0).stdout;
    assert!(output.contains("marker of private"), "{output}");
}

#[test]
fn a_missing_directory_in_a_read_only_volume_is_refused() {
    for options in [&[][..], &["--allow-privileged"]] {
        let mounts = json!([{"name": "scratch", "mountPath": "/scratch", "readOnly": true}]);
        let step = json!({"volumeMounts": mounts, "workingDir": "/scratch/new", "script": "true"});
        let output = Machine::start(options).run(json!({"steps": [step]})).expect(5);
        let text = output.stdout + &output.stderr;
        assert!(text.contains("the volume /scratch is read-only"), "{text}");
    }
}

#[test]
fn a_step_leaves_no_setuid_program() {
    let machine = Machine::start(&[]);
    let mounts = json!([{"name": "scratch", "mountPath": "/scratch"}]);
    let script = "touch /scratch/program; chmod 6755 /scratch/program";
    machine.run(json!({"steps": [{"script": script, "volumeMounts": mounts}]})).expect(0);
    let program = fs::metadata(machine.files.path().join("scratch/program")).unwrap();
    assert_eq!(program.permissions().mode() & 0o7777, 0o755);
}

#[test]
fn a_shell_without_privileges_can_open_its_own_output() {
    let machine = Machine::start(&[]);
    machine.run(json!({"steps": [{"script": "false"}]})).expect(5);
    let shell = ["shell", "latest", "--", "sh", "-c", "echo opened >/dev/stdout"];
    assert_eq!(machine.cluster.ask(&shell).expect(0).stdout, "opened\n");
}

#[test]
fn volumes_can_be_mounted_inside_of_a_config_map() {
    let run = "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {key: value}}
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: nested}
spec:
  taskSpec:
    volumes: [{name: settings, configMap: {name: settings}}, {name: scratch, emptyDir: {}}]
    steps:
    - image: busybox
      script: cd /conf; cp copy sub/dir/file; cmp key sub/dir/file; ! touch new
      volumeMounts:
      - {name: settings, mountPath: /conf}
      - {name: settings, mountPath: /conf/copy, subPath: key}
      - {name: scratch, mountPath: /conf/sub/dir}
";
    for tenon in [tenon_tests::Tenon::host(), tenon_tests::Tenon::docker()] {
        tenon.run(run, &[]).expect(0);
    }
}
