//! Runs steps in Docker with settings that differ from a default installation: rootless daemons,
//! mapped user IDs, resource limits, proxies and mount options.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Child, Command};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenon_tests::docker::Daemon;
use tenon_tests::docker::user_namespaces::{FIRST_MAPPED_USER, USER};
use tenon_tests::mount::Tmpfs;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, signal, wait_until};

/// Returns a TaskRun with this `spec`.
fn task_run(spec: &Value) -> String {
    let metadata = json!({"name": "test"});
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Returns a step that runs a script in busybox, with additional fields.
fn step(name: &str, script: &str, fields: &Value) -> Value {
    let mut step = json!({"name": name, "image": "busybox", "script": script});
    step.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    step
}

fn run_step(tenon: &Tenon, script: &str, fields: &Value, args: &[&str]) -> CommandOutput {
    let spec = json!({"taskSpec": {"steps": [step("test", script, fields)]}});
    tenon.run(&task_run(&spec), &[args, &["-o", "json"]].concat())
}

/// Returns a `tenon` that a user without privileges runs with this daemon.
fn tenon_of_user(daemon: &Daemon) -> Tenon {
    daemon.copy_image("busybox");
    Tenon::docker().of_user(USER).with_env("DOCKER_HOST", &daemon.host())
}

/// Checks that HTTP and TCP probes reach their sidecars.
///
/// The machine also has the address `gateway`, which the network of the containers uses. This is
/// the case if a second daemon runs as root on the same machine.
fn check_probes(daemon: &Daemon, tenon: &Tenon, gateway: &str) {
    daemon.enter_network();
    let mut ip = Command::new("ip");
    assert!(ip.args(["address", "add", gateway, "dev", "lo"]).status().unwrap().success());
    let server = |name: &str, port: u16, probe: Value| {
        let script = format!("echo {name} > /tmp/page && exec httpd -f -p {port} -h /tmp");
        step(name, &script, &json!({"readinessProbe": probe}))
    };
    let sidecars = [
        server("http", 8080, json!({"httpGet": {"path": "/page", "port": 8080}})),
        server("tcp", 8081, json!({"tcpSocket": {"port": 8081}})),
    ];
    let fetch = "wget -q -O - http://127.0.0.1:8080/page http://127.0.0.1:8081/page";
    let steps = [step("fetch", fetch, &json!({}))];
    let spec = json!({"timeout": "60s", "taskSpec": {"sidecars": sidecars, "steps": steps}});
    assert_eq!(tenon.run(&task_run(&spec), &["-o", "json"]).expect(0).log(), ["http", "tcp"]);
}

/// Checks that a step runs although the daemon cannot limit its resources, and returns the output.
fn run_with_limits(tenon: &Tenon) -> CommandOutput {
    let limits = json!({"computeResources": {"limits": {"cpu": "500m", "memory": "64Mi"}}});
    let output = run_step(tenon, "echo done", &limits, &[]).expect(0);
    assert!(output.log().contains(&"done".to_owned()), "{}", output.stdout);
    output
}

/// Checks that steps of different users can change a directory, and that the user who runs `tenon`
/// owns the new files afterwards.
fn check_workspace(tenon: &Tenon) {
    tenon.file("project/README", "");
    let write = |user: u32| {
        let fields = json!({"workingDir": "/project", "securityContext": {"runAsUser": user}});
        let script = format!("echo {user} >> README; mkdir {user}; touch {user}/file");
        step(&format!("user-{user}"), &script, &fields)
    };
    let workspaces = json!([{"name": "source", "mountPath": "/project"}]);
    for user in [0, USER, 65_532] {
        let spec = json!({"taskSpec": {"workspaces": workspaces, "steps": [write(user)]}});
        tenon.run(&task_run(&spec), &["-w", "source=project"]).expect(0);
        let file = tenon.dir().join(format!("project/{user}/file"));
        assert_eq!(file.metadata().unwrap().uid(), USER, "the file of the user {user}");
    }
}

/// Checks that the steps of a task share an `emptyDir` in memory, and cannot exceed its size limit.
fn check_memory_volume(tenon: &Tenon) {
    let fields = |user: u32| {
        let mounts = json!([{"name": "memory", "mountPath": "/memory"}]);
        json!({"volumeMounts": mounts, "securityContext": {"runAsUser": user}})
    };
    let fill = "cat /memory/small; head -c 2000000 /dev/zero > /memory/large || echo full";
    let spec = json!({"taskSpec": {
        "volumes": [{"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}],
        "steps": [
            step("write", "echo shared > /memory/small", &fields(0)),
            step("fill", fill, &fields(1000)),
        ],
    }});
    let log = tenon.run(&task_run(&spec), &["-o", "json"]).expect(0).log();
    assert!(log.contains(&"shared".to_owned()) && log.contains(&"full".to_owned()), "{log:?}");
}

#[test]
fn rootless_docker_supports_probes_limits_and_workspaces() {
    let daemon = Daemon::rootless();
    let tenon = tenon_of_user(&daemon);
    check_probes(&daemon, &tenon, "172.17.0.1/32");
    let output = run_with_limits(&tenon);
    for limit in ["CPU", "memory"] {
        let warning = format!("the {limit} limit of step-test has no effect");
        assert_eq!(output.stderr.matches(&warning).count(), 1, "{}", output.stderr);
    }
    check_workspace(&tenon);
    check_memory_volume(&tenon);
    assert_eq!(daemon.says(&["ps", "-aq"]) + &daemon.says(&["volume", "ls", "-q"]), "");
}

#[test]
fn rootless_podman_supports_probes_limits_and_workspaces() {
    let daemon = Daemon::rootless_podman();
    let tenon = tenon_of_user(&daemon);
    check_probes(&daemon, &tenon, "10.88.0.1/32");
    run_with_limits(&tenon);
    check_workspace(&tenon);
    check_memory_volume(&tenon);
    assert_eq!(daemon.says(&["ps", "-aq"]) + &daemon.says(&["volume", "ls", "-q"]), "");
}

#[test]
fn userns_remap_is_only_disabled_for_privileged_steps_and_the_host_network() {
    let daemon = Daemon::with_userns_remap();
    let tenon = tenon_of_user(&daemon);
    let script = "awk '{print $2}' /proc/self/uid_map";
    let mapped = run_step(&tenon, script, &json!({}), &[]).expect(0);
    assert_eq!(mapped.log(), [FIRST_MAPPED_USER.to_string()]);

    let steps = [step("normal", script, &json!({}))];
    let spec = json!({"podTemplate": {"hostNetwork": true}, "taskSpec": {"steps": steps}});
    let output = tenon.run(&task_run(&spec), &["--allow-host-network", "-o", "json"]).expect(0);
    assert_eq!(output.log(), ["0"]);
    check_memory_volume(&tenon);
    check_workspace(&tenon);

    // A privileged container only starts if the machine has all capabilities, so this part only
    // checks that the daemon creates it.
    let privileged = step("admin", "true", &json!({"securityContext": {"privileged": true}}));
    let spec = json!({"taskSpec": {"steps": [steps[0], privileged]}});
    tenon.run(&task_run(&spec), &["--allow-privileged", "--keep"]);
    let containers = daemon.says(&["ps", "-aq"]);
    let mode = |id| daemon.says(&["inspect", "--format={{.HostConfig.UsernsMode}}", id]);
    // If the container cannot start, each placement of the task keeps its own two containers.
    let modes: Vec<String> = containers.lines().map(mode).collect();
    assert!(modes.len() >= 2 && modes.iter().all(|mode| mode == "host"), "{modes:?}");
    tenon.tenon(&["runs", "prune", "--keep", "0"]).expect(0);
}

#[test]
fn a_cpu_limit_becomes_a_quota_of_the_container() {
    // The first file belongs to version 2 of cgroups, and the other files to version 1.
    let script = "cd /sys/fs/cgroup; echo $(cat cpu.max 2> /dev/null || \
                  cat cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us)";
    let limits = json!({"computeResources": {"limits": {"cpu": "250m"}}});
    assert_eq!(run_step(&Tenon::docker(), script, &limits, &[]).expect(0).log(), ["25000 100000"]);
}

#[test]
fn an_empty_dir_in_memory_cannot_exceed_its_size_limit() {
    check_memory_volume(&Tenon::docker());
}

#[test]
fn a_size_limit_that_has_no_effect_causes_a_warning() {
    let mounts =
        json!({"volumeMounts": [{"name": "memory", "mountPath": "/m", "subPath": "part"}]});
    let volumes = json!([{"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}]);
    let spec = json!({"taskSpec": {"volumes": volumes, "steps": [step("test", "true", &mounts)]}});
    let output = Tenon::docker().run(&task_run(&spec), &["-o", "json"]).expect(0).stderr;
    assert!(output.contains("the sizeLimit of the volume"), "{output}");
}

#[test]
fn a_projected_service_account_token_is_an_empty_file_and_causes_a_warning() {
    let mounts = json!({"volumeMounts": [{"name": "identity", "mountPath": "/identity"}]});
    let token = json!({"serviceAccountToken": {"audience": "signer", "path": "token"}});
    let spec = json!({"taskSpec": {
        "volumes": [{"name": "identity", "projected": {"sources": [token]}}],
        "steps": [step("test", "wc -c < /identity/token", &mounts)],
    }});
    let output = Tenon::docker().run(&task_run(&spec), &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["0"]);
    assert!(output.stderr.contains("is an empty file"), "{}", output.stderr);
}

#[test]
fn a_state_directory_with_noexec_is_rejected_with_the_mount_option() {
    for tenon in [Tenon::docker(), Tenon::host()] {
        fs::create_dir(tenon.state_dir()).unwrap();
        let _mount = Tmpfs::on(&tenon.state_dir(), "64m");
        let mut remount = Command::new("mount");
        remount.args(["-o", "remount,noexec"]).arg(tenon.state_dir());
        assert!(remount.status().unwrap().success());
        let errors = run_step(&tenon, "true", &json!({}), &[]).expect(3).stderr;
        assert!(errors.contains("noexec") && errors.contains("--state-dir"), "{errors}");
    }
}

#[test]
fn steps_get_the_proxies_of_the_docker_configuration_unless_they_set_their_own() {
    let tenon = Tenon::docker();
    let proxies = json!({"httpsProxy": "http://127.0.0.1:3128", "noProxy": "localhost"});
    let file =
        tenon.file("docker/config.json", &json!({"proxies": {"default": proxies}}).to_string());
    let tenon = tenon.with_env("DOCKER_CONFIG", file.parent().unwrap().to_str().unwrap());
    let own = json!({"env": [{"name": "NO_PROXY", "value": "internal"}]});
    let output = run_step(&tenon, "echo $HTTPS_PROXY $https_proxy $NO_PROXY", &own, &[]);
    assert_eq!(output.expect(0).log(), ["http://127.0.0.1:3128 http://127.0.0.1:3128 internal"]);
}

#[test]
fn a_cancelled_step_gets_the_stop_signal_of_its_image() {
    let daemon = Daemon::start();
    daemon.copy_image("busybox");
    let tenon = Tenon::docker().with_env("DOCKER_HOST", &daemon.host());
    tenon.file("image/Dockerfile", "FROM busybox\nSTOPSIGNAL SIGUSR1\n");
    let mut build = Command::new("docker");
    build.args(["build", "--quiet", "--tag", "graceful", "image"]).current_dir(tenon.dir());
    let built =
        build.env("DOCKER_HOST", daemon.host()).env("DOCKER_BUILDKIT", "0").output().unwrap();
    assert!(built.status.success(), "{built:?}");
    let script = "trap 'echo stopping; exit' USR1; echo ready; sleep 600 & wait";
    let steps = [step("test", script, &json!({"image": "graceful"}))];
    tenon.file("run.yaml", &task_run(&json!({"taskSpec": {"steps": steps}})));
    let path = tenon.dir().join("output");
    let mut command = tenon.command(&["run", "-f", "run.yaml"]);
    let child = command.stdout(fs::File::create(&path).unwrap()).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the step", || fs::read_to_string(&path).unwrap().contains("] ready"));
    signal(child.id(), Signal::INT);
    finish(child).expect(130);
    let output = fs::read_to_string(&path).unwrap();
    assert!(output.contains("] stopping"), "{output}");
}

/// A task of a separate process, whose sidecar serves the word `marker`.
struct ServingTask {
    process: Child,
    /// The address of the sidecar.
    url: String,
}

impl ServingTask {
    fn start(tenon: &Tenon) -> ServingTask {
        let server = "echo marker > /tmp/index.html; exec httpd -f -p 8099 -h /tmp";
        let script = "until wget -qO- 127.0.0.1:8099 > /dev/null 2>&1; do sleep 1; done
            ip -4 -o addr show eth0 | sed 's/.*inet //; s,/.*,:8099,'; sleep 600";
        let (sidecar, step) = (step("web", server, &json!({})), step("wait", script, &json!({})));
        let spec = json!({"timeout": "2m", "taskSpec": {"sidecars": [sidecar], "steps": [step]}});
        tenon.file("serving.yaml", &task_run(&spec));
        let mut process =
            tenon.command(&["run", "-f", "serving.yaml", "-o", "json"]).spawn().unwrap();
        let lines = BufReader::new(process.stdout.as_mut().unwrap()).lines().map_while(Result::ok);
        let mut events = lines.map(|line| serde_json::from_str::<Value>(&line).unwrap());
        let event = events.find(|event| event["kind"] == "step-log").unwrap();
        ServingTask { url: event["line"].as_str().unwrap().to_owned(), process }
    }

    /// Returns a script that prints the sidecar's response, or `unreachable`.
    fn request(&self) -> String {
        format!("timeout 2 wget -qO- {} 2> /dev/null || echo unreachable", self.url)
    }
}

impl Drop for ServingTask {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[test]
fn tasks_are_isolated_without_filtering_the_bridges_of_the_machine() {
    const FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
    let daemon = Daemon::start();
    daemon.copy_image("busybox");
    let on_machine = |script: &str| {
        let args = ["--net", "--target", &daemon.pid().to_string(), "sh", "-ec", script];
        let output = Command::new("nsenter").args(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    // Earlier releases have created this network.
    daemon.says(&[
        "network",
        "create",
        "-o",
        "com.docker.network.bridge.enable_icc=false",
        "tenon",
    ]);
    on_machine(&format!("echo 0 > {FILTER}; echo 1 > /proc/sys/net/ipv4/ip_forward"));
    let tenon = Tenon::docker().with_env("DOCKER_HOST", &daemon.host());

    let serving = ServingTask::start(&tenon);
    for _ in 0..2 {
        assert_eq!(run_step(&tenon, &serving.request(), &json!({}), &[]).log(), ["unreachable"]);
    }

    assert_eq!(on_machine(&format!("cat {FILTER}")), "0\n");
    let networks = daemon.says(&["network", "ls", "--filter=type=custom", "--format={{.Name}}"]);
    assert_eq!(networks.lines().count(), 2, "the third task reuses a network: {networks}");
    assert!(networks.lines().all(|name| name != "tenon"), "{networks}");
}

#[test]
fn without_a_firewall_a_task_waits_for_that_of_another_process() {
    let daemon = Daemon::start_with(&["--iptables=false"], &[]);
    daemon.copy_image("busybox");
    let tenon = Tenon::docker().with_env("DOCKER_HOST", &daemon.host());
    let serving = ServingTask::start(&tenon);

    let spec = json!({"taskSpec": {"steps": [step("read", &serving.request(), &json!({}))]}});
    tenon.file("reader.yaml", &task_run(&spec));
    let mut reader = tenon.command(&["run", "-f", "reader.yaml", "-o", "json"]).spawn().unwrap();
    let mut notes = BufReader::new(reader.stderr.as_mut().unwrap()).lines().map_while(Result::ok);
    assert!(notes.any(|line| line.contains("tasks run one at a time")));
    assert!(notes.any(|line| line.contains("waiting for the container")));

    // The waiting task removes the containers of the killed process.
    drop(serving);
    assert_eq!(finish(reader).expect(0).log(), ["unreachable"]);
}
