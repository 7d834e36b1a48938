//! The agent never follows a link that a step has created.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_tests::containers::{Mode, USER};
use tenon_tests::docker::Daemon;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

/// A directory of the machine that tasks must neither read nor change.
struct Outside(PathBuf);

impl Outside {
    fn new(tenon: &Tenon) -> Outside {
        let path = tenon.dir().join("outside");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("marker.xml"), "secret-marker").unwrap();
        Outside(path)
    }

    fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }

    #[track_caller]
    fn assert_untouched(&self, output: &CommandOutput) {
        let text = format!("{}{}", output.stdout, output.stderr);
        assert!(!text.contains("secret-marker"), "{text}");
        assert_eq!(fs::read_dir(&self.0).unwrap().count(), 1, "{text}");
        assert_eq!(fs::read_to_string(self.0.join("marker.xml")).unwrap(), "secret-marker");
    }
}

pub(super) fn task_run(spec: &Value) -> String {
    let metadata = json!({"name": "test"});
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec})
        .to_string()
}

fn step(script: &str, mounts: &[Value]) -> Value {
    json!({"image": "busybox", "script": script, "volumeMounts": mounts})
}

fn mount(volume: &str, path: &str, sub_path: &str) -> Value {
    json!({"name": volume, "mountPath": path, "subPath": sub_path})
}

/// Runs `first`, then so many steps that the container of `last` starts after `first` has ended.
fn run_far_apart(tenon: &Tenon, volumes: &Value, first: Value, last: Value) -> CommandOutput {
    let mut steps = vec![first];
    steps.extend(std::iter::repeat_n(step("true", &[]), 12));
    steps.extend([last, step("true", &[])]);
    tenon
        .run(&task_run(&json!({"taskSpec": {"volumes": volumes, "steps": steps}})), &["-o", "json"])
}

/// Checks that a step gets either the original directory or a clear error, after an earlier step
/// has replaced its `subPath` with a link.
fn check_replaced_sub_path(tenon: &Tenon) {
    let outside = Outside::new(tenon);
    let replace = format!(
        "echo original > /v/sub/marker.xml; mv /v/sub /v/old; ln -s {} /v/sub",
        outside.path()
    );
    let output = run_far_apart(
        tenon,
        &json!([{"name": "v", "emptyDir": {}}]),
        step(&replace, &[mount("v", "/v", "")]),
        step("cat /m/marker.xml; touch /m/written", &[mount("v", "/m", "sub")]),
    );
    outside.assert_untouched(&output);
    let is_refused = !tenon.is_docker() && output.stdout.contains("leads outside of its volume");
    assert!(is_refused || output.log() == ["original"], "{}", output.stdout);
}

#[test]
fn a_sub_path_that_a_step_replaces_never_leads_to_the_machine() {
    let as_user = Tenon::containers_as(Mode::SubordinateIds);
    for tenon in [Tenon::docker().of_user(USER), Tenon::host(), Tenon::containers(), as_user] {
        check_replaced_sub_path(&tenon);
    }
}

#[test]
fn a_sub_path_on_a_remote_daemon_cannot_be_replaced_either() {
    let base = TempDir::new().unwrap();
    let options = ["--host=tcp://127.0.0.1:2375", "--tls=false"];
    let daemon = Daemon::start_with(&options, &[base.path(), "/dev/shm".as_ref()]);
    daemon.copy_image("busybox");
    let tenon = Tenon::far(base.path(), &daemon);
    check_replaced_sub_path(&tenon);

    // The agent does not probe a directory that the task may not use.
    let forbidden = tenon.dir().join("forbidden");
    let csi = json!({"driver": "directory.tenon.dev", "volumeAttributes": {"path": forbidden}});
    let task = json!({"volumes": [{"name": "v", "csi": csi}], "steps": [step("true", &[])]});
    tenon.run(&task_run(&json!({"taskSpec": task})), &[]).expect(5);
    assert!(!forbidden.exists());
    assert_eq!(daemon.says(&["volume", "ls", "-q"]), "");
}

#[test]
fn a_host_path_below_an_allowed_directory_cannot_be_replaced() {
    for tenon in [Tenon::docker(), Tenon::containers()] {
        let (outside, allowed) = (Outside::new(&tenon), tenon.dir().join("allowed"));
        fs::create_dir_all(allowed.join("sub")).unwrap();
        fs::write(allowed.join("file"), "original\n").unwrap();
        let tenon = tenon.with_env("TENON_ALLOW_HOST_PATH", allowed.to_str().unwrap());
        let volume = |name: &str, path: PathBuf| json!({"name": name, "hostPath": {"path": path}});
        let volumes = [("all", ""), ("sub", "sub"), ("file", "file")];
        let volumes = volumes.map(|(name, path)| volume(name, allowed.join(path)));
        let replace = format!(
            "cd /all; mv sub old; ln -s {0} sub; mv file old/; ln -s {0}/marker.xml file",
            outside.path()
        );
        let mounts = [mount("sub", "/m", ""), mount("file", "/file", "")];
        let output = run_far_apart(
            &tenon,
            &json!(volumes),
            step(&replace, &[mount("all", "/all", "")]),
            step("cat /file; touch /m/written", &mounts),
        );
        outside.assert_untouched(&output);
        let is_refused =
            !tenon.is_docker() && output.stdout.contains("leads outside of its volume");
        assert!(is_refused || output.log() == ["original"], "{}", output.stdout);
    }
}

#[test]
fn a_workspace_that_another_run_replaces_never_leads_to_the_machine() {
    for tenon in [Tenon::docker(), Tenon::host(), Tenon::containers()] {
        let outside = Outside::new(&tenon);
        let [sub, old] = ["sub", "old"].map(|name| tenon.dir().join(name));
        fs::create_dir(&sub).unwrap();
        fs::write(sub.join("marker.xml"), "original\n").unwrap();
        let mut steps = vec![step("touch /w/ready; until [ -e /w/go ]; do sleep 0.1; done", &[])];
        steps.extend(std::iter::repeat_n(step("true", &[]), 12));
        steps.push(step("cat /w/marker.xml; touch /w/written", &[]));
        let task = json!({"workspaces": [{"name": "w", "mountPath": "/w"}], "steps": steps});
        let run = task_run(&json!({"taskSpec": task, "timeout": "60s"}));

        let output = std::thread::scope(|scope| {
            // This is what a step can do if its run has the whole project as a workspace.
            scope.spawn(|| {
                wait_until("the first step runs", || sub.join("ready").exists());
                fs::rename(&sub, &old).unwrap();
                std::os::unix::fs::symlink(outside.path(), &sub).unwrap();
                fs::write(old.join("go"), "").unwrap();
            });
            tenon.run(&run, &["-w", "w=sub", "-o", "json"])
        });
        outside.assert_untouched(&output);
        let is_refused =
            !tenon.is_docker() && output.stdout.contains("leads outside of its volume");
        assert!(is_refused || output.log() == ["original"], "{}", output.stdout);
    }
}

#[test]
fn a_mount_point_inside_of_a_volume_is_never_created_on_the_machine() {
    let tenon = Tenon::host();
    let outside = Outside::new(&tenon);
    let volumes = json!([{"name": "v", "emptyDir": {}}, {"name": "w", "emptyDir": {}}]);
    // The launcher sees the files of the machine in `/.old` while it creates a container.
    let link = step(&format!("ln -s /.old{} /v/link", outside.path()), &[mount("v", "/v", "")]);
    let nested = step("true", &[mount("v", "/v", ""), mount("w", "/v/link/created", "")]);
    outside.assert_untouched(&run_far_apart(&tenon, &volumes, link, nested));
}

#[test]
fn a_link_at_a_mount_point_only_leads_to_files_of_the_container() {
    let tenon = Tenon::containers();
    let outside = Outside::new(&tenon);
    let volumes = json!([{"name": "v", "emptyDir": {}}, {"name": "w", "emptyDir": {}}]);
    for root in ["", "../../../../../../../..", "/proc/self/root", "/proc/self/fd/3/../../../.."] {
        let script = format!("ln -s {root}{} /v/link", outside.path());
        let link = step(&script, &[mount("v", "/v", "")]);
        let mounts = [mount("v", "/v", ""), mount("w", "/v/link/created", "")];
        let nested = step("cat /v/link/marker.xml || true", &mounts);
        outside.assert_untouched(&run_far_apart(&tenon, &volumes, link, nested));
    }
}

#[test]
fn a_link_in_place_of_the_end_marker_neither_creates_a_file_nor_blocks_the_task() {
    let tenon = Tenon::docker();
    let outside = Outside::new(&tenon);
    let script =
        format!("mkdir -p {0}; ln -s {0}/new /tekton/run/0/out.err; exit 1", outside.path());
    let spec = json!({"taskSpec": {"steps": [step(&script, &[]), step("true", &[])]}});
    outside.assert_untouched(&tenon.run(&task_run(&spec), &[]).expect(5));
}

#[test]
fn artifacts_and_test_reports_are_not_read_through_a_replaced_sub_path() {
    let tenon = Tenon::containers();
    let outside = Outside::new(&tenon);
    let script = format!("mv /v/sub /v/old; ln -s {} /v/sub; mkfifo /v/pipe.xml", outside.path());
    let steps = [step(&script, &[mount("v", "/v", ""), mount("v", "/m", "sub")])];
    let spec = json!({"taskSpec": {"volumes": [{"name": "v", "emptyDir": {}}], "steps": steps}});
    let mut run: Value = serde_json::from_str(&task_run(&spec)).unwrap();
    run["metadata"]["annotations"] = json!({"tenon.dev/artifacts": "/m/marker.xml", "tenon.dev/test-reports": "/m/*.xml /v/*.xml"});
    let output = tenon.run(&run.to_string(), &[]);
    outside.assert_untouched(&output);
    let text = output.stdout + &output.stderr;
    for expected in ["no file matches /m/marker.xml", "no test report matches /m/", "regular file"]
    {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_shell_at_a_breakpoint_follows_no_links_of_the_step() {
    let fleet = Fleet::start_on(Tenon::docker(), 1, &[]);
    let outside = Outside::new(&fleet.tenon);
    let script = format!(
        "mv /v/sub /v/old; ln -s {0} /v/sub; ln -s {0}/marker.xml /tekton/run/1/out.breakpointexit; exit 1",
        outside.path()
    );
    let steps = [
        step("mkfifo /tekton/run/0/held", &[]),
        step(&script, &[mount("v", "/v", ""), mount("v", "/m", "sub")]),
    ];
    let spec = json!({
        "debug": {"breakpoints": {"onFailure": "enabled"}},
        "taskSpec": {"volumes": [{"name": "v", "emptyDir": {}}], "steps": steps},
    });
    let alpha = ["--feature-flag", "enable-api-fields=alpha"];
    let (child, out) = fleet.start_run(&task_run(&spec), &alpha);
    wait_until("the breakpoint", || fs::read_to_string(&out).unwrap().contains("debug-continue"));

    let servers = fleet.servers();
    let shell = |command: &[&str]| {
        fleet.tenon.tenon(&[&["shell", "--server", &servers, "test", "--"], command].concat())
    };
    let refused = shell(&["sh", "-c", "cat /m/*; touch /m/written"]);
    outside.assert_untouched(&refused);
    assert!(refused.stderr.contains("leads outside"), "{}", refused.stderr);
    outside.assert_untouched(&shell(&["debug-continue"]).expect(0));
    finish(child).expect(0);
}

#[test]
fn a_named_pipe_as_an_account_file_does_not_block_a_shell() {
    let fleet = Fleet::start_on(Tenon::docker(), 1, &[]);
    let steps = [step("mkfifo /pipe; rm -f /etc/group; ln -s /pipe /etc/group; exit 1", &[])];
    let debug = json!({"breakpoints": {"onFailure": "enabled"}});
    let run = task_run(&json!({"debug": debug, "taskSpec": {"steps": steps}}));
    let (child, out) = fleet.start_run(&run, &["--feature-flag", "enable-api-fields=alpha"]);
    wait_until("the breakpoint", || fs::read_to_string(&out).unwrap().contains("debug-continue"));

    let refused = fleet.tenon.tenon(&["shell", "--server", &fleet.servers(), "test", "--", "true"]);
    assert!(refused.stderr.contains("/etc/group of the step is not a regular"), "{refused:?}");
    fleet.ask(&["runs", "cancel", "test"]);
    finish(child);
}

#[test]
fn a_sidecar_that_blocks_its_probe_with_a_named_pipe_still_ends() {
    let script = "trap '' TERM; rm /etc/group; mkfifo /etc/group; touch /v/blocked; sleep 600";
    let mounts = [json!({"name": "v", "mountPath": "/v"})];
    let mut sidecar = step(script, &mounts);
    sidecar["name"] = json!("side");
    sidecar["livenessProbe"] =
        json!({"exec": {"command": ["true"]}, "periodSeconds": 1, "failureThreshold": 1000});
    let steps = [step("until test -e /v/blocked; do sleep 0.1; done; sleep 3", &mounts)];
    let volumes = [json!({"name": "v", "emptyDir": {}})];
    let spec = json!({"taskSpec": {"volumes": volumes, "sidecars": [sidecar], "steps": steps}});
    Tenon::docker().run(&task_run(&spec), &[]).expect(0);
}

#[test]
fn a_named_pipe_that_blocks_the_start_of_a_step_does_not_prevent_its_timeout() {
    let tenon = Tenon::docker();
    let directory = tenon.dir().join("etc");
    fs::create_dir(&directory).unwrap();
    assert!(Command::new("mkfifo").arg(directory.join("group")).status().unwrap().success());
    let workspaces = [json!({"name": "etc", "mountPath": "/etc"})];
    let task = json!({"workspaces": workspaces, "steps": [step("true", &[])]});
    let run = task_run(&json!({"timeout": "5s", "taskSpec": task}));
    tenon.run(&run, &["-w", &format!("etc={}", directory.display())]).expect(6);
}

#[test]
fn a_restarted_agent_does_not_read_a_record_through_a_link() {
    let mut fleet = Fleet::start_on(Tenon::host(), 1, &[]);
    let outside = Outside::new(&fleet.tenon);
    let script = format!(
        "cd /tekton/.record; rm record; ln -s {}/marker.xml record; echo linked; sleep 600",
        outside.path()
    );
    let spec = json!({"taskSpec": {"steps": [step(&script, &[])]}});
    let (mut child, out) = fleet.start_run(&task_run(&spec), &[]);
    let has_printed = |text: &str| fs::read_to_string(&out).unwrap().contains(text);
    wait_until("the link", || has_printed("\"linked\""));
    fleet.restart_agent();
    wait_until("the refusal of the link", || has_printed("a link that leads outside"));
    fleet.ask(&["runs", "cancel", "test"]);
    child.wait().unwrap();
}

#[test]
fn the_name_of_a_secret_cannot_select_a_directory() {
    let tenon = Tenon::host();
    let outside = Outside::new(&tenon);
    let annotations = json!({"tekton.dev/git-0": "https://example.test"});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/basic-auth",
        "metadata": {"name": outside.path(), "annotations": annotations},
        "stringData": {"username": "some-user", "password": "some-password"},
    });
    let account = json!({
        "apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"},
        "secrets": [{"name": outside.path()}],
    });
    let run = task_run(&json!({"taskSpec": {"steps": [step("true", &[])]}}));
    let output = tenon.run(&format!("{secret}\n---\n{account}\n---\n{run}"), &["-o", "json"]);
    outside.assert_untouched(&output);
    assert!(output.stdout.contains("is not a valid name of a volume"), "{output:?}");
}

#[test]
fn the_name_of_a_sidecar_cannot_select_a_directory() {
    let tenon = Tenon::host();
    for name in ["x/../../other", "other.volumes"] {
        let sidecar = json!({"name": name, "image": "busybox", "script": "true"});
        let spec = json!({"taskSpec": {"sidecars": [sidecar], "steps": [step("true", &[])]}});
        let output = tenon.run(&task_run(&spec), &["-o", "json"]).expect(5);
        assert!(output.stdout.contains("is not a valid name of a step or sidecar"), "{output:?}");
    }
}

#[test]
fn the_containers_of_a_task_and_their_copies_of_lists_are_limited() {
    let tenon = Tenon::host();
    let run = |count: usize, groups: Vec<u32>| {
        let steps = vec![json!({"image": "busybox", "command": ["true"]}); count];
        let template = json!({"securityContext": {"supplementalGroups": groups}});
        let spec = json!({"podTemplate": template, "taskSpec": {"steps": steps}});
        tenon.run(&task_run(&spec), &["-o", "json"]).expect(5).stdout
    };
    assert!(run(257, vec![]).contains("257 steps and sidecars, but the limit is 256"));
    assert!(run(256, (1..20_000).collect()).contains("exceed the limit of 64 MiB"));
}

#[test]
fn the_mounts_of_a_task_are_limited() {
    let tenon = Tenon::host();
    for (steps, mounts, length, expected) in [
        (1, 257, 1, "257 mounts in one container"),
        (20, 250, 1, "5000 mounts in all containers"),
        (1, 200, 199, "40000 bytes of mount paths"),
    ] {
        let mount = |at| json!({"name": "data", "mountPath": format!("/{at:0length$}")});
        let mounts: Vec<Value> = (0..mounts).map(mount).collect();
        let step = json!({"image": "busybox", "command": ["true"], "volumeMounts": mounts});
        let volumes = [json!({"name": "data", "emptyDir": {}})];
        let spec = json!({"taskSpec": {"volumes": volumes, "steps": vec![step; steps]}});
        let output = tenon.run(&task_run(&spec), &["-o", "json"]).expect(5);
        assert!(output.stdout.contains(expected), "{output:?}");
    }
}

#[test]
fn the_volumes_and_directories_that_an_agent_creates_for_a_task_are_limited() {
    let tenon = Tenon::host();
    let run = |volumes: Vec<Value>| {
        let spec = json!({"taskSpec": {"volumes": volumes, "steps": [step("true", &[])]}});
        tenon.run(&task_run(&spec), &["-o", "json"]).expect(5).stdout
    };
    let empty = (0..300).map(|number| json!({"name": format!("v{number}"), "emptyDir": {}}));
    assert!(run(empty.collect()).contains("volumes, but the limit is 256"));
    let item = |number| {
        let path = format!("{number}{}", "/a".repeat(250));
        json!({"path": path, "fieldRef": {"fieldPath": "metadata.name"}})
    };
    let items: Vec<Value> = (0..300).map(item).collect();
    let deep = json!({"name": "fields", "downwardAPI": {"items": items}});
    assert!(run(vec![deep]).contains("size limit of 64 MiB"));
}

#[test]
fn a_task_cannot_use_the_files_that_a_shell_has_saved_as_its_image() {
    let tenon = Tenon::docker();
    let steps = [step("echo secret-marker > /netrc; exit 1", &[])];
    tenon.run(&task_run(&json!({"taskSpec": {"steps": steps}})), &["--keep"]).expect(5);
    let runs: Value =
        serde_json::from_str(&tenon.tenon(&["runs", "list", "-o", "json"]).stdout).unwrap();
    let of_run = format!("label=tenon.run={}", runs[0]["id"].as_str().unwrap());
    let docker = |arguments: &[&str]| {
        let output = Command::new("docker").args(arguments).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let saved = || docker(&["images", "-q", "--filter", &of_run]);
    let mut shell = tenon.command(&["shell", "latest", "--", "cat"]);
    let mut shell = shell.stdin(Stdio::piped()).spawn().unwrap();
    wait_until("the saved file system", || !saved().is_empty());

    let reader = json!({"image": saved(), "imagePullPolicy": "Never", "script": "cat /netrc"});
    let output = tenon.run(&task_run(&json!({"taskSpec": {"steps": [reader]}})), &["-o", "json"]);
    drop(shell.stdin.take());
    finish(shell);
    for kept in docker(&["ps", "-aq", "--filter", &of_run]).lines() {
        docker(&["rm", "-f", kept]);
    }
    assert!(output.log().is_empty() && output.stdout.contains("is not present"), "{output:?}");
}

#[test]
fn a_running_step_cannot_redirect_the_mounts_of_a_later_native_step() {
    // If the engine followed this link, the workspace would cover the native step's entrypoint.
    let link = "cd /workspace; test ! -e parent || mv parent old; ln -s /tekton parent";
    let mut steps = vec![step(link, &[])];
    // If containers started in the order of their steps, these would delay the native step.
    steps.extend((0..12).map(|_| step("true", &[])));
    steps.push(json!({
        "ref": {"resolver": "native", "params": [{"name": "name", "value": "file-write"}]},
        "params": [{"name": "path", "value": "file"}, {"name": "contents", "value": "text"}],
        "workspaces": [{"name": "w"}],
    }));
    steps.push(step("true", &[]));
    let task = json!({"workspaces": [{"name": "w", "mountPath": "/workspace/parent/bin"}], "steps": steps});
    let run = task_run(&json!({"workspaces": [{"name": "w", "emptyDir": {}}], "taskSpec": task}));
    for tenon in [Tenon::docker(), Tenon::containers(), Tenon::host()] {
        let output = tenon.run(&run, &["-o", "json"]).expect(5);
        assert!(output.log().concat().contains("a symbolic link in this path"), "{output:?}");
    }
}
