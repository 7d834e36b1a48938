//! A step sees the same container on Docker and on the backend `containers`. Docker is the
//! reference, except where a Kubernetes Pod differs from it.

mod claims;
mod image;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tenon_tests::Tenon;
use tenon_tests::containers::Mode;

use self::image::TestImage;

/// The observations of all steps, by `STEP TOPIC NAME`.
type Report = BTreeMap<String, String>;

/// Starts Tenon with unusual settings, which steps must not inherit.
const UNUSUAL_SHELL: &str = r#"trap '' HUP QUIT; umask 077; ulimit -Sn 1024; ulimit -Ss 4096
exec prlimit --nproc=3000: "$@""#;

/// The observations in which a Pod differs from a plain Docker container, with the Pod's values.
/// All backends must report these values.
const AS_IN_A_POD: [(&str, &str); 7] = [
    ("run status exit code", "0"),
    ("root shared memory", "from-sidecar"),
    ("app shared memory", "from-sidecar from-step"),
    ("root shared IPC namespace", "yes"),
    ("app shared IPC namespace", "yes"),
    ("root mount /tekton/creds", "rw"),
    ("root limit open files", "highest"),
];

/// The values of a Pod that Tenon cannot provide on Docker. Docker resets a directory if a later
/// layer adds a file without listing the directory.
const ONLY_WITHOUT_DOCKER: [(&str, &str); 1] = [("root owner /u/unlisted", "33:0 drwxr-x--x")];

fn pipeline_run(image: &str) -> String {
    let mount = |name: &str, path: &str| json!({"name": name, "mountPath": path});
    let step = |name: &str, script: &str, context: Value, mounts: &Value| {
        json!({
            "name": name,
            "image": image,
            "imagePullPolicy": "Never",
            "script": script,
            "securityContext": context,
            "volumeMounts": mounts,
            "env": [{"name": "STEP", "value": name}],
        })
    };
    let volumes = json!([
        {"name": "disk", "emptyDir": {}},
        {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "8Mi"}},
        {"name": "settings", "configMap": {"name": "settings"}},
    ]);
    let script = include_str!("parity/report.sh");
    let mounts = json!([mount("disk", "/home/app/new/disk"), mount("memory", "/memory")]);
    let other = json!({"runAsUser": 77, "runAsGroup": 88, "allowPrivilegeEscalation": true});
    let steps = [
        step("root", script, json!({}), &mounts),
        step("app", script, json!({"runAsUser": 1000}), &mounts),
        step("other", script, other, &mounts),
    ];
    let sidecar = json!({
        "name": "server",
        "image": image,
        "imagePullPolicy": "Never",
        "script": "readlink /proc/self/ns/ipc > /dev/shm/from-sidecar; exec sleep 600",
        "readinessProbe": {"exec": {"command": ["test", "-s", "/dev/shm/from-sidecar"]}, "periodSeconds": 1},
    });
    let script = r#"echo "links mount behind links: $(cat /opt/target) $(readlink /linked-file)"
        echo "links mount dangling: $(ls -d /missing/*/* | xargs) $(pwd -P)""#;
    let linked_file = json!({"name": "settings", "mountPath": "/linked-file", "subPath": "key"});
    let mut links =
        step("links", script, json!({}), &json!([mount("disk", "/dangling/disk"), linked_file]));
    links["workingDir"] = json!("/dangling-too");
    let tasks = json!([
        {"name": "report", "taskSpec": {"volumes": volumes, "sidecars": [sidecar], "steps": steps}},
        {"name": "links", "runAfter": ["report"], "taskSpec": {"volumes": volumes, "steps": [links]}},
    ]);
    let pod = json!({
        "hostAliases": [{"ip": "192.0.2.1", "hostnames": ["alias.test"]}],
        "dnsConfig": {"searches": ["search.test"], "options": [{"name": "ndots", "value": "2"}]},
    });
    let spec = json!({"taskRunTemplate": {"podTemplate": pod}, "pipelineSpec": {"tasks": tasks}});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "p"}, "spec": spec});
    let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"key": "mounted"}});
    format!("{settings}\n---\n{run}\n")
}

fn create_report(tenon: Tenon, image: &TestImage) -> Report {
    let tenon = tenon.wrapped_in(&["sh", "-c", UNUSUAL_SHELL, "sh"]);
    let output = tenon.run(&pipeline_run(&image.name), &["-o", "json"]);
    let parse = |line: &String| {
        let (key, value) = line.split_once(": ").unwrap_or((line, ""));
        (key.to_owned(), value.to_owned())
    };
    let mut report: Report = output.log().iter().map(parse).collect();
    assert!(report.len() > 100, "{output:?}");
    report.insert("run status exit code".to_owned(), output.code.to_string());
    report
}

/// Returns whether an observation needs more than one user ID, which [`Mode::SingleId`] lacks.
fn needs_other_users(key: &str) -> bool {
    matches!(key.split(' ').nth(1), Some("owner" | "user"))
}

/// Returns the observations, without the name of the step, in which the tested engine is known to
/// differ from Docker as root. `cargo xtask engines` names the engine in `TENON_TEST_ENGINE`.
fn list_known_differences() -> Vec<String> {
    let engine = std::env::var("TENON_TEST_ENGINE").unwrap_or_default();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/parity/engine-differences.txt");
    let text = std::fs::read_to_string(file).unwrap();
    let entries = text.lines().filter(|line| !line.starts_with('#'));
    let entries = entries.filter_map(|line| line.split_once(": "));
    entries.filter(|(word, _)| engine.contains(word)).map(|(_, name)| name.to_owned()).collect()
}

/// Returns one line for each observation that differs from the expected one.
fn compare(backend: &str, expected: &Report, actual: &Report) -> Vec<String> {
    let known = list_known_differences();
    let mut keys: BTreeSet<&String> = expected.keys().chain(actual.keys()).collect();
    keys.retain(|key| key.split_once(' ').is_none_or(|(_, name)| !known.contains(&name.into())));
    let describe = |key: &String| {
        let [expected, actual] =
            [expected, actual].map(|report| report.get(key).map_or("(missing)", String::as_str));
        (expected != actual)
            .then(|| format!("{backend}: {key}\n  expected: {expected}\n  actual:   {actual}"))
    };
    keys.into_iter().filter_map(describe).collect()
}

#[test]
fn steps_see_the_same_container_on_all_backends() {
    let image = TestImage::create();
    let to_entry = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let in_docker = create_report(Tenon::docker(), &image);
    in_docker.iter().for_each(|(key, value)| println!("{key}: {value}"));
    let mut expected = in_docker.clone();
    expected.extend(AS_IN_A_POD.map(to_entry));
    let mut differences = compare("Docker", &expected, &in_docker);
    expected.extend(ONLY_WITHOUT_DOCKER.map(to_entry));
    for mode in Mode::ALL {
        let tenon = Tenon::containers_as(mode);
        let store = tenon.dir().join("images").display().to_string();
        let tenon = tenon.with_env("TENON_IMAGES_DIR", &store);
        image.load(&tenon);
        let mut reports = [expected.clone(), create_report(tenon, &image)];
        for report in &mut reports {
            report.retain(|key, _| mode != Mode::SingleId || !needs_other_users(key));
        }
        differences.extend(compare(&format!("{mode:?}"), &reports[0], &reports[1]));
    }
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

#[test]
fn steps_without_sidecars_share_memory_in_docker() {
    let tenon = Tenon::docker();
    for host_network in [false, true] {
        let steps = ["echo shared > /dev/shm/note", "cat /dev/shm/note"]
            .map(|script| json!({"image": "busybox", "script": script}));
        let spec =
            json!({"podTemplate": {"hostNetwork": host_network}, "taskSpec": {"steps": steps}});
        let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "t"}, "spec": spec});
        let output = tenon.run(&run.to_string(), &["-o", "json", "--allow-host-network"]).expect(0);
        assert_eq!(output.log(), ["shared"], "host network: {host_network}");
    }
}
