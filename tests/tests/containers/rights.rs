//! Steps have the same permissions and limits on the backend `containers` as in Docker.

use serde_json::json;
use tenon_tests::Tenon;
use tenon_tests::containers::Mode;

use super::task_run;

/// A script that prints the permissions of a step, and which operations it may perform.
const REPORT: &str = r#"#!/bin/sh
try() { if sh -c "$1" >/dev/null 2>&1; then echo "allowed: $1"; else echo "denied: $1"; fi; }
echo "$(id -u):$(id -g) $HOME $PWD"
grep -E '^(CapEff|CapBnd|NoNewPrivs|Seccomp):' /proc/self/status
echo "masked: $(cat /proc/keys /proc/timer_list 2>/dev/null | wc -c) $(ls /sys/firmware | wc -l)"
echo "process 1: $(cat /proc/1/comm)"
for name in null zero full random urandom tty ptmx kmsg; do try "test -c /dev/$name"; done
try 'echo other > /proc/sys/kernel/domainname'
try 'unshare -U true'
try 'mount -t tmpfs none /dev/shm'
try 'hostname other'
try 'touch /dev/shm/file-$(id -u) /workspace/file-$(id -u)'
try 'touch /tekton/bin/file'
try 'touch /tmp/file'
"#;

#[test]
fn permissions_are_those_of_docker() {
    let contexts = [
        json!({}),
        json!({"runAsUser": 77, "runAsGroup": 88, "runAsNonRoot": true}),
        json!({"capabilities": {"drop": ["ALL"], "add": ["KILL"]}}),
        json!({"allowPrivilegeEscalation": true}),
        json!({"readOnlyRootFilesystem": true}),
    ];
    let steps = contexts.map(|context| json!({"script": REPORT, "securityContext": context}));
    let yaml = task_run(json!({"steps": steps}));
    let in_docker = Tenon::docker().run(&yaml, &["-o", "json"]).expect(0).log();
    for mode in Mode::ALL {
        let log = Tenon::containers_as(mode).run(&yaml, &["-o", "json"]).expect(0).log();
        let differences: Vec<_> = log.iter().zip(&in_docker).filter(|(a, b)| a != b).collect();
        assert!(
            differences.is_empty() && log.len() == in_docker.len(),
            "{mode:?}: {differences:?}"
        );
    }
}

#[test]
fn a_step_cannot_use_devices_that_it_creates() {
    let script = "for dir in / /dev /dev/shm /workspace; do
        mknod $dir/own c 1 5; head -c 1 $dir/own >/dev/null 2>&1 || echo denied; done";
    let context = json!({"capabilities": {"add": ["MKNOD"]}});
    let yaml = task_run(json!({"steps": [{"script": script, "securityContext": context}]}));
    assert_eq!(Tenon::containers().run(&yaml, &["-o", "json"]).expect(0).log(), ["denied"; 4]);
}

#[test]
fn a_privileged_step_needs_the_flag() {
    let script = "grep Seccomp: /proc/self/status; mount -t tmpfs none /tmp";
    let step = json!({"script": script, "securityContext": {"privileged": true}});
    let yaml = task_run(json!({"steps": [step]}));
    for mode in Mode::ALL {
        let tenon = Tenon::containers_as(mode);
        assert!(tenon.run(&yaml, &["-o", "json"]).expect(5).stdout.contains("--allow-privileged"));
        let said = tenon.run(&yaml, &["-o", "json", "--allow-privileged"]).expect(0);
        assert_eq!(said.log(), ["Seccomp:\t0"], "{mode:?}");
    }
}

#[test]
fn a_step_that_exceeds_its_memory_limit_is_killed() {
    let script = "cat /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/pids.max 2>/dev/null || true
        exec dd if=/dev/zero of=/dev/null bs=64M count=1";
    let limits = json!({"limits": {"memory": "16Mi", "cpu": "1"}});
    let yaml = task_run(json!({"steps": [{"script": script, "computeResources": limits}]}));
    let said = Tenon::containers().run(&yaml, &["-o", "json"]).expect(5);
    assert_eq!(said.log()[0], "4096");
    assert!(said.stdout.contains("OOMKilled"), "{}", said.stdout);
}

#[test]
fn steps_share_a_memory_volume_of_limited_size() {
    let mounts = json!([{"name": "v", "mountPath": "/v"}]);
    let second = "cat /v/note; head -c 2000000 /dev/zero > /v/big 2>/dev/null || echo full";
    let yaml = task_run(json!({
        "volumes": [{"name": "v", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}],
        "steps": [
            {"script": "echo shared > /v/note", "volumeMounts": mounts},
            {"script": second, "volumeMounts": mounts},
        ],
    }));
    for mode in Mode::ALL {
        let said = Tenon::containers_as(mode).run(&yaml, &["-o", "json"]).expect(0);
        assert_eq!(said.log(), ["shared", "full"], "{mode:?}");
    }
}
