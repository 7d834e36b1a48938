//! Tests the permissions of containers on a real Docker daemon: the defaults, the permissions that
//! a Pod can request, and those that the policy of the machine must allow.

use crate::support::{Machine, docker};
use serde_json::{Value, json};
use tenon_proto::agent::v1::Ending;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_task::cancel::Cancel;
use tenon_task::policy::Policy;

const STATUS: &str = "grep -E '^(CapBnd|NoNewPrivs|Seccomp):' /proc/self/status | tr -d '\\t'";

fn granting(grants: &[&str]) -> Policy {
    let grants = grants.iter().map(|grant| grant.parse().unwrap()).collect();
    Policy { grants, ..Policy::default() }
}

#[track_caller]
fn refusal(outcome: &Outcome) -> &str {
    match outcome {
        Outcome::Refused(refused) if refused.reason == "PodAdmissionFailed" => &refused.message,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn default_permissions_are_minimal() {
    let machine = Machine::with(Policy { pids_limit: 100, ..Policy::default() }).await;
    let script = format!(
        "{STATUS}; mknod /d c 1 3 2>/dev/null || echo no-mknod
         cat /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/pids.max 2>/dev/null || true
         touch /f && chown 7:7 /f && chmod 600 /f && cat /f && su -s /bin/sh root -c 'echo su'
         mkdir /r && chroot / true && tar c /f 2>/dev/null | tar x -C /r && ls -n /r/f"
    );
    let ran = machine.run(json!({"steps": [{"script": script}]})).await;
    let log = ran.log("s0");
    assert_eq!(ran.ending("s0"), (0, Ending::Completed), "{log}");
    // The default capabilities: CHOWN, DAC_OVERRIDE, FOWNER, FSETID, KILL, SETGID, SETUID,
    // NET_BIND_SERVICE, SYS_CHROOT and SETFCAP.
    let first = "CapBnd:00000000800404fb\nNoNewPrivs:1\nSeccomp:2\nno-mknod\n100\n";
    assert!(log.starts_with(first), "{log}");
    assert!(log.contains("\nsu\n") && log.contains(" 7        7 "), "{log}");
}

#[tokio::test]
async fn the_pause_container_has_limits_and_does_not_use_the_image_of_the_task() {
    let machine = Machine::with(Policy { pids_limit: 100, ..Policy::default() }).await;
    let (name, cancel) = (format!("limited-{}", std::process::id()), Cancel::default());
    let pod = json!({
        "name": name,
        "steps": [{"script": "trap exit TERM; echo up; while :; do sleep 0.1; done"}],
        "sidecars": [{"command": ["sleep", "1000"]}],
    });
    let inspect = async {
        machine.printed.notified().await;
        let ids = docker(&["ps", "-q", "--filter", "label=tenon.container=pause"]);
        let format = "{{.Config.Hostname}} {{.HostConfig.PidsLimit}} {{.HostConfig.Memory}} {{.Config.Image}}";
        let limits: Vec<_> = ids.lines().map(|id| docker(&["inspect", "-f", format, id])).collect();
        cancel.stop.cancel();
        limits
    };
    let (_, limits) = tokio::join!(machine.run_with(pod, vec![], vec![], &cancel), inspect);
    let expected = format!("{name} 100 {} tenon-entrypoint:", 128 << 20);
    assert!(limits.iter().any(|found| found.starts_with(&expected)), "{limits:?}");
}

#[tokio::test]
async fn baseline_permissions_can_be_requested() {
    let machine = Machine::new().await;
    let step =
        |security: Value, script: &str| json!({"script": script, "securityContext": security});
    let ran = machine
        .run(json!({"steps": [
            step(json!({"capabilities": {"add": ["MKNOD"], "drop": ["ALL"]}}), STATUS),
            step(json!({"allowPrivilegeEscalation": true}), STATUS),
            step(json!({"readOnlyRootFilesystem": true}), "touch /x 2>/dev/null || echo sealed; touch /workspace/x && echo open"),
            step(json!({"runAsUser": 77, "runAsNonRoot": true}), "id -u; grep CapEff /proc/self/status"),
        ]}))
        .await;
    assert_eq!(ran.log("s0"), "CapBnd:0000000008000000\nNoNewPrivs:1\nSeccomp:2");
    assert!(ran.log("s1").ends_with("NoNewPrivs:0\nSeccomp:2"), "{}", ran.log("s1"));
    assert_eq!(ran.log("s2"), "sealed\nopen");
    assert_eq!(ran.log("s3"), "77\nCapEff:\t0000000000000000");
}

#[tokio::test]
async fn other_permissions_need_a_policy() {
    let privileged = json!({"steps": [{
        "script": STATUS, "securityContext": {"privileged": true},
    }]});
    let machine = Machine::new().await;
    let ran = machine.run(privileged.clone()).await;
    let message = refusal(&ran.outcome);
    assert!(message.contains("securityContext.privileged") && ran.reports.is_empty(), "{message}");
    assert!(message.ends_with("`tenon agent --allow-privileged`"), "{message}");

    let machine = Machine::with(granting(&["privileged"])).await;
    let ran = machine.run(privileged).await;
    match &ran.outcome {
        // A daemon that does not have all permissions itself cannot grant them. The error shows
        // that they were requested.
        Outcome::Infra(infra) => assert_eq!(infra.reason, "infra/container-start"),
        _ => assert!(ran.log("s0").ends_with("NoNewPrivs:0\nSeccomp:0"), "{}", ran.log("s0")),
    }

    let bare = json!({"steps": [{"script": STATUS, "securityContext": {
        "seccompProfile": {"type": "Unconfined"}, "capabilities": {"add": ["NET_ADMIN"]},
    }}]});
    let half = Machine::with(granting(&["capability=NET_ADMIN"])).await;
    let ran = half.run(bare.clone()).await;
    assert!(refusal(&ran.outcome).ends_with("--allow-unconfined`"), "{:?}", ran.outcome);
    let machine = Machine::with(granting(&["capability=ALL", "unconfined"])).await;
    let ran = machine.run(bare).await;
    assert_eq!(ran.log("s0"), "CapBnd:00000000800414fb\nNoNewPrivs:1\nSeccomp:0");
}

#[tokio::test]
async fn host_paths_are_checked_without_links() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().canonicalize().unwrap();
    let (open, closed) = (dir.join("open"), dir.join("closed"));
    std::fs::create_dir(&open).unwrap();
    std::fs::create_dir(&closed).unwrap();
    std::fs::write(closed.join("file"), "x").unwrap();
    std::os::unix::fs::symlink(&closed, open.join("out")).unwrap();
    let machine = Machine::with(granting(&[&format!("host-path={}", open.display())])).await;
    let pod = |path: String, driver: bool| {
        let source = match driver {
            true => json!({"driver": "directory.tenon.dev", "volumeAttributes": {"path": path}}),
            false => json!({"path": path}),
        };
        let kind = if driver { "csi" } else { "hostPath" };
        json!({
            "steps": [{"script": "ls /v", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
            "volumes": [{"name": "v", kind: source}],
        })
    };
    let path = |path: &std::path::Path| path.display().to_string();
    let ran = machine.run(pod(path(&open), false)).await;
    assert_eq!(ran.log("s0"), "out");
    let made = open.join("made/here");
    assert!(matches!(machine.run(pod(path(&made), false)).await.outcome, Outcome::Ran(_)));
    for driver in [false, true] {
        for closed in [closed.clone(), open.join("../closed"), open.join("out"), "/".into()] {
            let ran = machine.run(pod(path(&closed), driver)).await;
            assert!(refusal(&ran.outcome).contains("--allow-"), "{closed:?}: {:?}", ran.outcome);
        }
    }
    let socket = pod("/var/run/docker.sock".to_owned(), false);
    let ran = machine.run(socket.clone()).await;
    assert!(refusal(&ran.outcome).ends_with("--allow-docker-socket`"), "{:?}", ran.outcome);
    let machine = Machine::with(granting(&["docker-socket"])).await;
    let ran = machine.run(socket).await;
    assert_eq!(ran.log("s0"), "/v", "{:?}", ran.outcome);
}

#[tokio::test]
async fn only_listed_images_can_run() {
    let images = vec!["tenon-agent-test:*".to_owned()];
    let machine = Machine::with(Policy { images, ..Policy::default() }).await;
    let ran = machine.run(json!({"steps": [{"script": "echo fine"}]})).await;
    assert_eq!(ran.log("s0"), "fine");
    let ran = machine.run(json!({"steps": [{"image": "other:1", "script": "echo"}]})).await;
    assert!(refusal(&ran.outcome).ends_with("--allow-image=other:1`"), "{:?}", ran.outcome);
    assert_eq!(docker(&["image", "ls", "-q", "other"]), "");
}
