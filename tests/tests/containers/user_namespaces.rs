//! Tasks that run in a user namespace of their own on the backend `containers`.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use serde_json::{Value, json};
use tenon_tests::containers::Mode;
use tenon_tests::fleet::Fleet;
use tenon_tests::{KillOnPanic, Tenon, finish, wait_until};

use super::task_run;

const ALLOWED: [&str; 3] = ["-o", "json", "--allow-user-namespaces"];
/// Defines the shell function `try LABEL COMMAND`, which prints `can LABEL` if the command succeeds,
/// and `cannot LABEL` if it fails.
const TRY: &str =
    r#"try() { if sh -c "$2" >/dev/null 2>&1; then echo "can $1"; else echo "cannot $1"; fi; }"#;

fn privileged(script: &str) -> Value {
    json!({"script": format!("{TRY}\n{script}"), "securityContext": {"privileged": true}})
}

/// Returns a TaskRun with this `taskSpec` and `hostUsers: false`.
fn with_own_users(spec: Value) -> String {
    let mut run: Value = serde_json::from_str(&task_run(spec)).unwrap();
    run["spec"]["podTemplate"] = json!({"hostUsers": false});
    run.to_string()
}

#[test]
fn a_privileged_step_creates_mounts_but_has_no_rights_on_the_machine() {
    let script = r#"
        try mount 'mount -t tmpfs none /tmp'
        try nest 'unshare -Urmpf --mount-proc true'
        try 'see devices' 'ls /dev | grep -E "kmsg|loop|da$"'
        try 'create devices' 'mknod /tmp/zero c 1 5'
        try 'change /proc/sys' 'true >> /proc/sys/vm/swappiness'
        try 'change /sys' 'mount -o remount,bind,rw /sys'
        try 'unlock mounts' 'mount -o remount,bind,rw /tekton/bin'
        try 'remove mounts' 'umount -l /tekton/bin'
        try 'change the network' 'ip address add 192.0.2.1/32 dev eth0'
        try 'raise limits' 'mount -t cgroup -o pids none /tmp || mount -t cgroup2 none /tmp
            grep 4096 /tmp/pids.max && echo 5000 > /tmp/pids.max'
        grep Seccomp: /proc/self/status"#;
    let yaml = task_run(json!({"steps": [privileged(script)]}));
    for mode in Mode::ALL {
        let log = Tenon::containers_as(mode).run(&yaml, &ALLOWED).expect(0).log();
        let possible: Vec<_> = log.iter().filter(|line| !line.starts_with("cannot ")).collect();
        assert_eq!(possible, ["can mount", "can nest", "Seccomp:\t2"], "{mode:?}");
        assert_eq!(log.len(), 11, "{mode:?}: {log:?}");
    }
}

#[test]
fn a_task_never_gets_the_id_of_the_machines_root() {
    let yaml = task_run(json!({"steps": [privileged("echo started")]}));
    for id in ["0", "65534"] {
        // In this namespace, Tenon is the machine's root user, and has no other IDs for the task.
        let namespace = ["unshare", "--map-user", id, "--map-group", id];
        let output = Tenon::containers().wrapped_in(&namespace).run(&yaml, &ALLOWED);
        assert!(output.log().is_empty(), "{id}: {}", output.stdout);
        assert!(output.stdout.contains("run it as an ordinary user"), "{id}: {}", output.stdout);
    }
}

#[test]
fn a_probe_does_not_expose_the_program_of_the_launcher() {
    // The probe runs the launcher's own program, whose file the sidecar then tries to change.
    let script = "until [ -e /shared/changed ]; do
        for process in /proc/[0-9]*; do
          tr '\\0' ' ' < $process/cmdline | grep -q '^/proc/self/exe pause' && chmod 600 $process/exe && touch /shared/changed
        done 2>/dev/null
        sleep 0.05
      done";
    let mounts = json!([{"name": "shared", "mountPath": "/shared"}]);
    let spec = json!({
        "volumes": [{"name": "shared", "emptyDir": {}}],
        "sidecars": [{
            "name": "changer", "image": "busybox", "script": script, "volumeMounts": mounts,
            "readinessProbe": {
                "exec": {"command": ["/proc/self/exe", "pause"]}, "timeoutSeconds": 60,
            },
        }],
        "steps": [{"script": "ls /shared", "volumeMounts": mounts}],
    });
    let tenon = Tenon::containers();
    let log = tenon.run(&task_run(spec), &["-o", "json"]).expect(0).log();
    assert_eq!(log, ["changed"]);
    let next = task_run(json!({"steps": [{"script": "echo works"}]}));
    assert_eq!(tenon.run(&next, &["-o", "json"]).expect(0).log(), ["works"]);
}

#[test]
fn only_the_option_lets_a_step_create_namespaces() {
    let script =
        format!("{TRY}\ntry nest 'unshare -Urm true'; awk '{{print $2}}' /proc/self/uid_map");
    let builder =
        json!({"script": script, "securityContext": {"capabilities": {"add": ["SETFCAP"]}}});
    let spec = json!({"steps": [builder, {"script": script}]});
    let (tenon, shifted) = (Tenon::containers(), "1879048192");
    let log = tenon.run(&with_own_users(spec.clone()), &["-o", "json"]).expect(0).log();
    assert_eq!(log, ["cannot nest", shifted, "cannot nest", shifted]);
    let log = tenon.run(&task_run(spec.clone()), &ALLOWED).expect(0).log();
    assert_eq!(log, ["can nest", shifted, "cannot nest", shifted]);
    let output = tenon.run(&task_run(spec), &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["cannot nest", "0", "cannot nest", "0"]);
    assert!(output.stderr.contains("--allow-user-namespaces"), "{}", output.stderr);
}

#[test]
fn docker_refuses_a_privileged_step_and_names_the_alternatives() {
    let yaml = task_run(json!({"steps": [privileged("true")]}));
    let output = Tenon::docker().run(&yaml, &ALLOWED).expect(5).stdout;
    for option in ["--backend containers --allow-user-namespaces", "--allow-privileged"] {
        assert!(output.contains(option), "{output}");
    }
}

#[test]
fn the_next_task_sees_the_right_owners() {
    let yaml = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: p}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {}}}]
  taskRunSpecs: [{pipelineTaskName: write, podTemplate: {hostUsers: false}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: write
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w, mountPath: /w}]
        steps: [{image: busybox, script: "touch /w/a /w/b; chown 7:8 /w/b; stat -c %u /bin/sh /tekton"}]
    - name: read
      runAfter: [write]
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w, mountPath: /w}]
        steps: [{image: busybox, script: "stat -c %u:%g /w/a /w/b"}]
"#;
    for mode in [Mode::Root, Mode::SubordinateIds] {
        let log = Tenon::containers_as(mode).run(yaml, &["-o", "json"]).expect(0).log();
        assert_eq!(log, ["0", "0", "0:0", "7:8"], "{mode:?}");
    }
}

#[test]
fn no_setuid_program_remains_where_other_users_reach_it() {
    let tenon = Tenon::containers();
    fs::set_permissions(tenon.dir(), fs::Permissions::from_mode(0o755)).unwrap();
    let shared = tenon.dir().join("shared").display().to_string();
    let mut step = privileged("cp /bin/busybox /shared/program; chmod 6755 /shared/program");
    step["volumeMounts"] = json!([{"name": "v", "mountPath": "/shared"}]);
    let volumes = json!([{"name": "v", "hostPath": {"path": shared}}]);
    let yaml = task_run(json!({"volumes": volumes, "steps": [step]}));
    tenon.run(&yaml, &["--allow-user-namespaces", "--allow-host-path", &shared]).expect(0);
    let program = fs::metadata(format!("{shared}/program")).unwrap();
    assert_eq!((program.uid(), program.mode() & 0o7777), (0, 0o755));
}

#[test]
fn sidecars_secrets_and_memory_volumes_work() {
    let mounts = json!([{"name": "m", "mountPath": "/m"}, {"name": "s", "mountPath": "/s"}]);
    let yaml = with_own_users(json!({
        "volumes": [
            {"name": "m", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
            {"name": "s", "secret": {"secretName": "login", "defaultMode": 0o400}},
        ],
        "sidecars": [{
            "name": "web",
            "script": "echo served > /m/index.html; exec httpd -f -p 80 -h /m",
            "volumeMounts": mounts,
            "startupProbe": {"exec": {"command": ["test", "-O", "/s/key"]}},
            "readinessProbe": {"httpGet": {"port": 80}},
        }],
        "steps": [{"script": "wget -qO- localhost; wc -c < /s/key; stat -c %u /m", "volumeMounts": mounts}],
    }));
    // Like the tmpfs of older kernels, a ramfs supports no ID-mapped mounts.
    let old_kernel =
        ["unshare", "--mount", "sh", "-c", r#"mount -t ramfs none /dev/shm; "$@""#, "sh"];
    let all = Mode::ALL.map(Tenon::containers_as).into_iter();
    for tenon in all.chain([Tenon::containers().wrapped_in(&old_kernel)]) {
        let tenon = tenon.with_env("KEY", "0123456789");
        let output = tenon.run(&yaml, &["-o", "json", "--secret", "login:key=KEY"]).expect(0);
        assert_eq!(output.log(), ["served", "10", "0"]);
    }
}

#[test]
fn a_directory_without_id_mapped_mounts_is_named() {
    let script = r#"mkdir plain; mount -t ramfs none plain; "$@""#;
    let tenon = Tenon::containers().wrapped_in(&["unshare", "--mount", "sh", "-c", script, "sh"]);
    let plain = tenon.dir().join("plain").display().to_string();
    let yaml = with_own_users(json!({
        "volumes": [{"name": "v", "hostPath": {"path": plain}}],
        "steps": [{"script": "true", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
    }));
    let output = tenon.run(&yaml, &["-o", "json", "--allow-host-path", &plain]).expect(3).stdout;
    assert!(output.contains(&format!("{plain} does not support ID-mapped mounts")), "{output}");
}

#[test]
fn a_shell_runs_in_a_user_namespace_too() {
    for mode in [Mode::Root, Mode::SubordinateIds] {
        let tenon = Tenon::containers_as(mode);
        let yaml = task_run(json!({"steps": [privileged("touch /note; chown 7 /note; exit 1")]}));
        tenon.run(&yaml, &["--keep", "--allow-user-namespaces"]).expect(5);
        let script = "stat -c %u /note; test ! -e /dev/kmsg";
        let output = tenon.tenon(&["shell", "latest", "--", "sh", "-c", script]).expect(0);
        assert_eq!(output.stdout.trim(), "7", "{mode:?}");
        tenon.tenon(&["runs", "prune", "--keep", "0"]).expect(0);
    }
}

#[test]
fn an_agent_with_the_option_gets_the_task_and_continues_it_after_a_restart() {
    let tenon = Tenon::containers().with_env("TENON_AGENT_ALLOW_USER_NAMESPACES", "true");
    let mut fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &[]);
    let signals = fleet.tenon.dir().join("signals");
    let mut first = privileged("touch /v/started; until test -e /v/go; do sleep 0.05; done");
    first["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    let (child, out) = fleet.start_run(
        &task_run(json!({
            "volumes": [{"name": "v", "hostPath": {"path": signals}}],
            "steps": [first, privileged("try mount 'mount -t tmpfs none /tmp'")],
        })),
        &[],
    );
    let _guard = KillOnPanic(child.id());
    wait_until("the first step", || signals.join("started").exists());
    fleet.restart_agent();
    fs::write(signals.join("go"), "").unwrap();
    finish(child).expect(0);
    let events = fs::read_to_string(out).unwrap();
    assert_eq!(events.matches("\"task-start\"").count(), 1, "{events}");
    assert!(events.contains("\"can mount\""), "{events}");
}

#[test]
fn a_shell_at_a_breakpoint_joins_the_task() {
    let tenon = Tenon::containers().with_env("TENON_AGENT_ALLOW_USER_NAMESPACES", "true");
    let fleet = Fleet::start_on(tenon, 1, &[]);
    let step = privileged("readlink /proc/self/ns/user > /dev/shm/users; exit 1");
    let mut run: Value = serde_json::from_str(&task_run(json!({"steps": [step]}))).unwrap();
    run["spec"]["debug"] = json!({"breakpoints": {"onFailure": "enabled"}});
    let alpha = ["--feature-flag", "enable-api-fields=alpha"];
    let (child, out) = fleet.start_run(&run.to_string(), &alpha);
    let _guard = KillOnPanic(child.id());
    wait_until("the breakpoint", || fs::read_to_string(&out).unwrap().contains("debug-continue"));
    let script = "readlink /proc/self/ns/user | cmp - /dev/shm/users";
    let shell = ["shell", "--server", &fleet.servers(), "t", "--", "sh", "-c", script];
    fleet.tenon.tenon(&shell).expect(0);
    fleet.tenon.tenon(&[&shell[..5], &["debug-continue"]].concat()).expect(0);
    finish(child).expect(0);
}
