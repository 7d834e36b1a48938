//! Tests of the host backend with the real kernel, either as root or with user namespaces. If
//! neither is possible, the tests fail with the error of the kernel, instead of being skipped.

use std::path::Path;

use futures_util::FutureExt as _;
use serde_json::json;
use tenon_proto::agent::v1::{
    AttemptId, Ending, RunSpec, TaskInvocation, ended::Outcome, report::What,
};
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;

use crate::host_support::{Machine, pod, step};
use crate::reports::Reports;

#[tokio::test]
async fn steps_run_in_order_and_share_what_tekton_shares() {
    let machine = Machine::new();
    let reports = machine
        .steps(json!([
            step("one", "echo data > /workspace/shared; echo x > /leak; mkdir /www; printf %s $$ > /tekton/results/r"),
            step(
                "two",
                "cat /workspace/shared; readlink /tekton/steps/step-one; cat /tekton/steps/step-one/exitCode; echo
                 test ! -e /leak && echo private-root
                 echo x 2>/dev/null > /tekton/run/0/out || echo read-only-run
                 echo pwd=$PWD host=$(hostname)"
            ),
        ]))
        .await;
    assert_eq!(
        reports.log(),
        "data\n/tekton/run/0/status\n0\nprivate-root\nread-only-run\npwd=/ host=t-pod\n"
    );
    assert!(reports.said.lock().unwrap().iter().any(|said| said.contains("images are ignored")));
    let steps = reports.steps();
    assert_eq!(steps["two"].ending(), Ending::Completed);
    assert!(steps["one"].task_results.contains_key("r"));
}

#[tokio::test]
async fn resource_usage_is_reported() {
    let machine = Machine::new();
    let reports = machine
        .steps(json!([
            step("loop", "i=0; while [ $i -lt 200000 ]; do i=$((i + 1)); done"),
            step("write", "head -c 8388608 /dev/zero > /workspace/file"),
        ]))
        .await;
    let steps = reports.steps();
    let usage = |step: &str| steps[step].usage.unwrap_or_default();
    assert!(usage("loop").cpu_micros > Some(10_000), "{:?}", usage("loop"));
    assert!(usage("loop").memory_peak_bytes > Some(100_000), "{:?}", usage("loop"));
    // The value can be 0 if the directory is in memory.
    assert!(usage("write").io_write_bytes.is_some(), "{:?}", usage("write"));
}

#[tokio::test]
async fn resource_usage_includes_children_that_outlive_a_stopped_shell() {
    let machine = Machine::new();
    // The child works, stops the shell, and is still running when the shell has ended.
    let script =
        "(i=0; while [ $i -lt 200000 ]; do i=$((i + 1)); done; kill $$; sleep 3000) & wait";
    let reports = machine.steps(json!([step("stopped", script)])).await;
    let usage = reports.steps()["stopped"].usage.unwrap_or_default();
    assert!(usage.cpu_micros > Some(20_000), "{usage:?}");
}

#[tokio::test]
async fn default_permissions_are_minimal() {
    let machine = Machine::new();
    let status = "grep -E '^(CapBnd|NoNewPrivs):' /proc/self/status | tr -d '\\t'";
    let with = |mut step: serde_json::Value, security: serde_json::Value| {
        step["securityContext"] = security;
        step
    };
    let reports = machine
        .steps(json!([
            step("least", status),
            with(step("none", status), json!({"capabilities": {"drop": ["ALL"]}})),
            with(
                step("some", status),
                json!({"capabilities": {"add": ["MKNOD"], "drop": ["ALL"]}, "allowPrivilegeEscalation": true})
            ),
            with(
                step("sealed", "touch /x 2>/dev/null || touch /tmp/x 2>/dev/null || touch ~/x 2>/dev/null || echo sealed
                                touch /workspace/x && echo open > /dev/shm/x && cat /dev/shm/x"),
                json!({"readOnlyRootFilesystem": true})
            ),
        ]))
        .await;
    assert_eq!(
        reports.log(),
        "CapBnd:00000000800404fb\nNoNewPrivs:1\nCapBnd:0000000000000000\nNoNewPrivs:1\n\
         CapBnd:0000000008000000\nNoNewPrivs:0\nsealed\nopen\n"
    );
}

#[tokio::test]
async fn probes_have_the_permissions_of_their_sidecar() {
    let machine = Machine::new();
    let reports = Reports::default();
    let mut sidecar = step("s", "sleep 3000");
    let probe = "grep -E '^(CapEff|CapBnd|NoNewPrivs|Uid):' /proc/self/status > /workspace/said";
    sidecar["readinessProbe"] = json!({"exec": {"command": ["sh", "-c", probe]}});
    sidecar["securityContext"] = json!({"capabilities": {"drop": ["ALL"]}});
    let shared = json!([{"name": "w", "mountPath": "/workspace"}]);
    sidecar["volumeMounts"] = shared.clone();
    let mut reader = step("r", "cat /workspace/said");
    reader["volumeMounts"] = shared;
    let mut pod = pod(json!([reader]), json!([sidecar]));
    pod["volumes"] = json!([{"name": "w", "emptyDir": {}}]);
    machine.run(pod, &reports, &Cancel::default()).await;
    let log = reports.log().replace('\t', " ");
    assert!(log.contains("CapEff: 0000000000000000\nCapBnd: 0000000000000000"), "{log}");
    assert!(log.contains("NoNewPrivs: 1"), "{log}");
}

#[tokio::test]
async fn policy_applies_to_the_host_backend() {
    let machine = Machine::new();
    let mut root = step("s", "true");
    root["securityContext"] = json!({"privileged": true});
    let reports = Reports::default();
    let outcome = machine.run(pod(json!([root]), json!([])), &reports, &Cancel::default()).await;
    assert!(
        matches!(&outcome, Outcome::Refused(refused) if refused.reason == "PodAdmissionFailed"),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn machine_is_read_only_and_temporary_directories_are_private() {
    let machine = Machine::new();
    let marker = tempfile::NamedTempFile::new().unwrap();
    let reports = machine
        .steps(json!([step(
            "s",
            &format!(
                "for d in /usr /etc /var; do touch $d/tenon-test 2>/dev/null && echo wrote $d; done
                 for d in /tmp /var/tmp /dev/shm $HOME; do touch $d/x || echo no $d; done
                 test ! -e {} && echo own-tmp; ls /proc | grep -c '^[0-9]*$' | (read n; test $n -lt 10 && echo own-pids)
                 echo to-null > /dev/null && echo null; test -e {} || echo hidden",
                marker.path().display(),
                machine.data.path().join("pods").display(),
            )
        )]))
        .await;
    assert_eq!(reports.log(), "own-tmp\nown-pids\nnull\nhidden\n");
    assert!(!Path::new("/etc/tenon-test").exists());
}

#[tokio::test]
async fn missing_mount_points_and_working_directories_are_created() {
    let machine = Machine::new();
    let mut one = step(
        "s",
        "pwd; touch /etc/tenon-deep/mount/x /vol/x && echo mounted; test -e /etc/passwd && echo rest",
    );
    one["workingDir"] = json!("/a/path/too/far");
    one["volumeMounts"] = json!([{"name": "v", "mountPath": "/etc/tenon-deep/mount"}, {"name": "v", "mountPath": "/vol"}]);
    let mut pod = pod(json!([one]), json!([]));
    pod["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    let reports = Reports::default();
    let outcome = machine.run(pod, &reports, &Cancel::default()).await;
    assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
    assert_eq!(reports.log(), "/a/path/too/far\nmounted\nrest\n");
    assert!(!Path::new("/etc/tenon-deep").exists());
}

#[tokio::test]
async fn failed_step_skips_the_following_steps() {
    let machine = Machine::new();
    let reports = machine.steps(json!([step("a", "exit 3"), step("b", "echo never")])).await;
    let steps = reports.steps();
    assert_eq!((steps["a"].exit_code, steps["a"].ending()), (3, Ending::Error));
    assert_eq!((steps["b"].exit_code, steps["b"].ending()), (1, Ending::Skipped));
    assert_eq!(reports.log(), "");
}

#[tokio::test]
async fn steps_that_need_an_image_are_rejected() {
    let machine = Machine::new();
    let reports = Reports::default();
    let pod = pod(json!([{"name": "s", "image": "busybox", "args": ["-c", "x"]}]), json!([]));
    let outcome = machine.run(pod, &reports, &Cancel::default()).await;
    let Outcome::Refused(refused) = outcome else { panic!("{outcome:?}") };
    assert!(
        refused.message.contains("cannot use the command of the image \"busybox\""),
        "{}",
        refused.message
    );
}

#[tokio::test]
async fn cancelling_stops_all_processes() {
    for kill in [false, true] {
        let machine = Machine::new();
        let reports = Reports::default();
        let cancel = Cancel::default();
        let script = if kill {
            "trap 'echo term' TERM; echo up; while :; do sleep 0.1; done"
        } else {
            "echo up; sleep 1000"
        };
        let tell = async {
            while reports.log().is_empty() {
                reports.printed.notified().await;
            }
            if kill {
                cancel.kill.cancel();
            }
            cancel.stop.cancel();
        };
        let pod = pod(json!([step("s", script)]), json!([]));
        let (outcome, ()) = tokio::join!(machine.run(pod, &reports, &cancel), tell);
        assert!(matches!(outcome, Outcome::Stopped(_)), "{outcome:?}");
        assert_eq!(reports.steps()["s"].ending(), Ending::Cancelled);
        if kill {
            assert_eq!((reports.log(), reports.steps()["s"].exit_code), ("up\n".to_owned(), 137));
        }
    }
}

#[tokio::test]
async fn sidecar_runs_from_before_the_first_to_after_the_last_step() {
    let machine = Machine::new();
    let reports = Reports::default();
    let mut sidecar = step(
        "web",
        "trap 'echo told; exit 0' TERM; echo up; touch /ready; while :; do sleep 0.05; done",
    );
    sidecar["readinessProbe"] =
        json!({"exec": {"command": ["test", "-e", "/ready"]}, "periodSeconds": 1});
    let pod = pod(json!([step("s", "echo step")]), json!([sidecar]));
    let outcome = machine.run(pod, &reports, &Cancel::default()).await;
    assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
    let log = reports.log();
    for line in ["up\n", "step\n", "told\n"] {
        assert!(log.contains(line), "{log}");
    }
    let seen = reports.seen.lock().unwrap();
    let at = |wanted: fn(&What) -> bool| seen.iter().position(wanted).unwrap();
    let sidecar = at(|what| matches!(what, What::SidecarStarted(_)));
    assert!(sidecar < at(|what| matches!(what, What::StepStarted(_))));
    let Some(What::SidecarEnded(end)) = seen.last() else { panic!("{seen:?}") };
    assert!(end.stopped);
    assert_eq!(end.exit_code, 0);
}

#[tokio::test]
async fn continued_run_finds_the_claims_of_the_failed_run() {
    let machine = Machine::new();
    let unique = machine.data.path().file_name().unwrap().to_string_lossy().into_owned();
    let runs = machine.data.path().join("runs");
    let (old, new) = (format!("{unique}-old"), format!("{unique}-new"));
    let run = async |run: &str, claims_of: &[(&str, &str)], script: &str| {
        let pod = json!({
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "work"}}],
            "steps": [{"name": "s", "image": "x", "script": script,
                       "volumeMounts": [{"name": "v", "mountPath": "/workspace/v"}]}],
        });
        machine
            .backend
            .prepare(&RunSpec { run_id: run.to_owned(), ..RunSpec::default() })
            .await
            .unwrap();
        let attempt =
            AttemptId { run_id: run.to_owned(), task_run: "t".into(), attempt: 1, placement: 1 };
        let task = TaskInvocation {
            attempt: Some(attempt),
            pod_json: pod.to_string(),
            claims_of: claims_of.iter().map(|(a, b)| ((*a).into(), (*b).into())).collect(),
            ..TaskInvocation::default()
        };
        let reports = Reports::default();
        machine.backend.run_task(&task, &reports, &Cancel::default()).await;
        reports.log()
    };
    run(&old, &[], "#!/bin/sh\necho kept > /workspace/v/file").await;
    machine.backend.cleanup(&old, true).await.unwrap();
    assert!(runs.join(&old).join("claims/work/file").exists());
    // The removal of abandoned data does not affect the claims.
    machine.backend.reap().await.unwrap();
    let log = run(&new, &[("work", &old)], "#!/bin/sh\ncat /workspace/v/file").await;
    assert_eq!(log, "kept\n");
    machine.backend.cleanup(&new, true).await.unwrap();
    assert!(!runs.join(&new).exists(), "it had no claims of its own");
    machine.backend.cleanup(&old, false).await.unwrap();
    assert!(!runs.join(&old).exists());
}

#[test]
fn the_agent_stays_responsive_while_it_removes_the_files_of_a_run() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let machine = Machine::new();
        let task = machine.task(&pod(json!([step("s", "touch /workspace/a")]), json!([]))).await;
        machine.backend.run_task(&task, &Reports::default(), &Cancel::default()).await;
        // While the only other thread is busy, a removal takes as long as on a very slow disk.
        let (release, released) = std::sync::mpsc::channel::<()>();
        let busy = tokio::task::spawn_blocking(move || released.recv());
        let attempt = machine.attempt();
        let mut forget = machine.backend.forget(&attempt);
        let mut cleanup = machine.backend.cleanup(&attempt.run_id, false);
        assert!((&mut forget).now_or_never().is_none() && (&mut cleanup).now_or_never().is_none());
        let count = |name| std::fs::read_dir(machine.data.path().join(name)).unwrap().count();
        assert_eq!((count("pods"), count("runs")), (1, 1));

        release.send(()).unwrap();
        busy.await.unwrap().unwrap();
        forget.await;
        cleanup.await.unwrap();
        assert_eq!((count("pods"), count("runs")), (0, 0));
    });
}
