//! The volumes, control groups, limits and shared memory that steps get on the backend
//! `containers`.

use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::net::UnixListener;
use std::process::Command;

use serde_json::json;
use tenon_tests::Tenon;
use tenon_tests::containers::Mode;

use super::task_run;

#[test]
fn containers_of_a_task_share_memory_and_may_open_many_files() {
    let first = "touch /dev/shm/note; readlink /proc/self/ns/ipc";
    let second = "readlink /proc/self/ns/ipc; ls /dev/shm; test $(ulimit -Sn) -gt 1024";
    let yaml = task_run(json!({"steps": [{"script": first}, {"script": second}]}));
    let of_machine = std::fs::read_link("/proc/self/ns/ipc").unwrap().display().to_string();
    for mode in Mode::ALL {
        let login_shell = ["sh", "-c", r#"ulimit -Sn 1024; exec "$@""#, "sh"];
        let tenon = Tenon::containers_as(mode).wrapped_in(&login_shell);
        let log = tenon.run(&yaml, &["-o", "json"]).expect(0).log();
        assert!(log[0] == log[1] && log[0] != of_machine && log[2] == "note", "{mode:?}: {log:?}");
    }
}

#[test]
fn a_volume_of_the_image_is_a_real_directory_with_its_content() {
    let docker = |args: &[&str]| {
        assert!(Command::new("docker").args(args).output().unwrap().status.success());
    };
    let name = format!("tenon-test-volume-{}", std::process::id());
    let fill =
        "mkdir -m 750 /data; echo kept > /data/file; ln /data/file /data/same; chown -R 7:8 /data";
    docker(&["run", "--name", &name, "--network=none", "busybox", "sh", "-c", fill]);
    docker(&["commit", "--change=VOLUME /data", &name, &name]);
    docker(&["rm", &name]);
    let script = "stat -c '%u:%g %a' /data; stat -c '%u %h' /data/file; cat /data/same
        grep ' /data ' /proc/mounts | grep -vc overlay; touch /data/new; exit 1";
    let yaml = task_run(
        json!({"steps": [{"image": name, "script": script, "securityContext": {"privileged": true}}]}),
    );
    let tenon = Tenon::containers().with_env("TENON_IMAGES_DIR", "images");
    let runs = ["--allow-privileged", "--allow-user-namespaces"].map(|option| {
        let output = tenon.run(&yaml, &["-o", "json", "--keep", option]);
        (output, tenon.tenon(&["shell", "latest", "--", "ls", "/data/new"]))
    });
    docker(&["rmi", &name]);
    tenon.tenon(&["runs", "prune", "--keep", "0"]).expect(0);
    for (output, shell) in runs {
        assert_eq!(output.expect(5).log(), ["7:8 750", "7 2", "kept", "1"]);
        shell.expect(0);
    }
}

#[test]
fn a_privileged_step_sees_all_controllers_and_leaves_no_groups() {
    let script = "for name in $(cut -d: -f2 /proc/self/cgroup | sed s/name=//); do
        test -e /sys/fs/cgroup/$name/cgroup.procs || echo missing $name; done
        cd /sys/fs/cgroup; test ! -d devices || cd devices; mkdir -p $0-nested/inner || true";
    let group = format!("test-{}", std::process::id());
    let step =
        json!({"script": script.replace("$0", &group), "securityContext": {"privileged": true}});
    for mode in [Mode::Root, Mode::SubordinateIds] {
        let yaml = task_run(json!({"steps": [step]}));
        let output = Tenon::containers_as(mode).run(&yaml, &["-o", "json", "--allow-privileged"]);
        let log = output.expect(0).log();
        assert!(!log.iter().any(|line| line.starts_with("missing")), "{mode:?}: {log:?}");
    }
    let left =
        Command::new("find").args(["/sys/fs/cgroup", "-name", &format!("{group}-*")]).output();
    assert_eq!(String::from_utf8(left.unwrap().stdout).unwrap(), "");
}

#[test]
fn a_step_keeps_the_group_that_gives_access_to_an_allowed_socket() {
    let tenon = Tenon::containers_as(Mode::SubordinateIds).allowing_its_directory();
    let socket = tenon.dir().join("engine.sock");
    let _listener = UnixListener::bind(&socket).unwrap();
    // The user of the test is in the group of Docker's socket.
    let group =
        std::os::unix::fs::MetadataExt::gid(&std::fs::metadata("/var/run/docker.sock").unwrap());
    chown(&socket, Some(0), Some(group)).unwrap();
    std::fs::set_permissions(&socket, std::fs::Permissions::from_mode(0o660)).unwrap();
    let yaml = task_run(json!({
        "volumes": [{"name": "v", "hostPath": {"path": socket}}],
        "steps": [{"script": "cat /socket 2>&1 || true", "volumeMounts": [{"name": "v", "mountPath": "/socket"}]}],
    }));
    let is_denied = |args: &[&str]| tenon.run(&yaml, args).expect(0).stdout.contains("denied");
    assert_eq!([is_denied(&[]), is_denied(&["--allow-docker-socket"])], [true, false]);
}
