//! Tests of Tenon's Kubernetes API with the real kubectl, both an old version and the installed
//! one.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, finish, signal, wait_until};

const TASK: &str = "apiVersion: tekton.dev/v1
kind: Task
metadata: {name: greet}
spec:
  params: [{name: whom, default: world}]
  steps:
  - {name: say, image: busybox, script: 'echo hello $(params.whom)'}
  - {name: end, image: busybox, script: 'echo bye >&2'}
";

const PIPELINE: &str = "apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: greetings, labels: {team: blue}}
spec:
  tasks:
  - {name: first, taskRef: {name: greet}}
  - {name: second, runAfter: [first], taskRef: {name: greet}, params: [{name: whom, value: moon}]}
";

const RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: greetings-, labels: {team: blue}}
spec: {pipelineRef: {name: greetings}}
";

/// A run that continues until it is cancelled.
const LONG: &str = "apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: long}
spec:
  taskSpec:
    steps:
    - {name: a, image: busybox, script: 'echo begun; sleep 100'}
    - {name: b, image: busybox, script: 'echo never'}
";

/// A kubectl program that is configured for a cluster.
struct Kubectl<'a> {
    program: String,
    fleet: &'a Fleet,
}

/// Returns the kubectl programs to test: the installed one, and the one that `cargo xtask test --system`
/// sets in `TENON_KUBECTL`.
fn programs() -> Vec<String> {
    let has = |program: &String| {
        let version = Command::new(program).args(["version", "--client"]).output();
        version.is_ok_and(|version| version.status.success())
    };
    let named = std::env::var("TENON_KUBECTL").ok();
    let programs: Vec<String> =
        named.into_iter().chain(["kubectl".to_owned()]).filter(has).collect();
    assert!(
        !programs.is_empty(),
        "there is no kubectl: install kubernetes-client, or name one in TENON_KUBECTL"
    );
    programs
}

impl Kubectl<'_> {
    fn command(&self, args: &[&str]) -> Command {
        let dir = self.fleet.tenon.dir();
        let mut command = Command::new(&self.program);
        command.arg("--kubeconfig").arg(self.fleet.tenon.file("kubeconfig", ""));
        command.args(["--server", &self.fleet.coordinators[0].url]).args(args);
        command.env("HOME", dir).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        finish(self.command(args).spawn().unwrap())
    }

    /// Runs kubectl, asserts that it succeeds, and returns its output.
    fn says(&self, args: &[&str]) -> String {
        let said = self.run(args);
        assert_eq!(said.code, 0, "{} {args:?}: {said:?}", self.program);
        said.stdout
    }

    /// Runs kubectl, asserts that it fails, and returns its error message.
    fn fails(&self, args: &[&str]) -> String {
        let said = self.run(args);
        assert_ne!(said.code, 0, "{} {args:?}: {said:?}", self.program);
        said.stderr
    }

    /// Runs kubectl with a document on standard input.
    fn with(&self, args: &[&str], yaml: &str) -> CommandOutput {
        let all = [args, &["-f", "-"]].concat();
        let mut child = self.command(&all).stdin(Stdio::piped()).spawn().unwrap();
        // kubectl may exit before it has read all input.
        let _ = child.stdin.take().unwrap().write_all(yaml.as_bytes());
        finish(child)
    }

    fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.says(&[args, &["-o", "json"]].concat())).unwrap()
    }

    /// Returns the minor version of kubectl, for example 20 for 1.20.
    fn minor(&self) -> u32 {
        let version = self.says(&["version", "--client", "-o", "json"]);
        let version: Value = serde_json::from_str(&version).unwrap();
        let minor = version["clientVersion"]["minor"].as_str().unwrap();
        minor.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap()
    }
}

#[test]
fn kubectl_works_with_stored_objects_and_runs() {
    for program in programs() {
        let fleet = Fleet::start(1);
        let kubectl = Kubectl { program, fleet: &fleet };
        let kinds = kubectl.says(&["api-resources"]);
        assert!(kinds.contains("pipelineruns") && kinds.contains("configmaps"), "{kinds}");
        for yaml in [TASK, PIPELINE] {
            let said = kubectl.with(&["apply"], yaml).expect(0);
            assert!(said.stdout.contains("created"), "{said:?}");
            // Applying the same files again changes nothing.
            let versions = || {
                kubectl.says(&[
                    "get",
                    "tasks,pipelines",
                    "-o",
                    "jsonpath={.items[*].metadata.resourceVersion}",
                ])
            };
            let before = versions();
            kubectl.with(&["apply"], yaml).expect(0);
            assert_eq!(versions(), before);
        }
        let said = kubectl.with(&["apply"], &TASK.replace("world", "sun")).expect(0);
        assert!(said.stdout.contains("configured"), "{said:?}");
        let task = kubectl.json(&["get", "task", "greet"]);
        assert_eq!(task["spec"]["params"][0]["default"], "sun");

        let created = kubectl.with(&["create", "-o", "name"], RUN).expect(0).stdout;
        let run = created.trim();
        let name =
            run.strip_prefix("pipelinerun.tekton.dev/").unwrap_or_else(|| panic!("{created}"));
        kubectl.says(&["wait", "--for=condition=Succeeded", run, "--timeout=100s"]);
        let table = kubectl.says(&["get", "pr"]);
        assert!(
            table.contains("SUCCEEDED") && table.contains(name) && table.contains("True"),
            "{table}"
        );
        let yaml = kubectl.says(&["get", "pr", name, "-o", "yaml"]);
        assert!(yaml.contains("childReferences"), "{yaml}");
        let of_run = format!("tekton.dev/pipelineRun={name}");
        let task_runs = kubectl.json(&["get", "tr", "-l", &of_run]);
        assert_eq!(task_runs["items"].as_array().unwrap().len(), 2);
        assert!(kubectl.says(&["get", "tr", "-l", "team=red", "-o", "name"]).is_empty());
        let described = kubectl.says(&["describe", "pr", name]);
        assert!(described.contains("Started") && described.contains("Succeeded"), "{described}");
        let pod = task_runs["items"].as_array().unwrap().iter();
        let pod =
            pod.map(|it| it["status"]["podName"].as_str().unwrap()).find(|it| it.contains("first"));
        let pod = pod.unwrap();
        assert_eq!(kubectl.says(&["logs", pod, "-c", "step-say"]), "hello sun\n");
        // kubectl asks for one container after the other, in any order.
        let both = kubectl.says(&["logs", pod, "--all-containers"]);
        assert!(["hello sun\nbye\n", "bye\nhello sun\n"].contains(&&*both), "{both}");
        let all = kubectl.says(&["logs", "-l", &of_run, "--all-containers"]);
        assert!(all.contains("hello moon"), "{all}");
        let stamped = kubectl.says(&["logs", pod, "-c", "step-say", "--timestamps", "--tail=1"]);
        assert!(stamped.contains("Z hello sun\n") && stamped.starts_with("20"), "{stamped}");
        // A stored Pipeline can be started by its name.
        let by_name = fleet.ask(&["run", "--pipeline", "greetings", "-o", "json"]).expect(0);
        assert_eq!(by_name.log(), ["hello sun", "bye", "hello moon", "bye"]);
        fleet.ask(&["runs", "remove", "latest"]).expect(0);
        let unknown = fleet.ask(&["run", "--pipeline", "none"]).expect(2);
        assert!(unknown.stderr.contains("contains no Pipeline \"none\""), "{unknown:?}");
        // Tenon's own commands show the same run.
        assert_eq!(fleet.json(&["runs", "list"])[0]["name"], name);
        kubectl.says(&["delete", run]);
        assert!(kubectl.fails(&["get", run]).contains("not found"));
        assert_eq!(fleet.json(&["runs", "list"]), Value::Array(vec![]));
    }
}

#[test]
fn kubectl_follows_and_ends_runs() {
    for program in programs() {
        let fleet = Fleet::start(1);
        let kubectl = Kubectl { program, fleet: &fleet };
        let out = fleet.tenon.dir().join("watched");
        let mut watch = kubectl.command(&["get", "tr", "-w"]);
        let mut watch = watch.stdout(File::create(&out).unwrap()).spawn().unwrap();
        kubectl.with(&["create"], LONG).expect(0);
        let refused = kubectl.with(&["create"], LONG);
        assert!(refused.stderr.contains("already exists"), "{refused:?}");
        wait_until("a pod", || {
            kubectl.run(&["get", "tr", "long", "-o", "jsonpath={.status.podName}"]).stdout
                == "long-pod"
        });
        // The second step has not started yet.
        let waiting = kubectl.command(&["logs", "-f", "long-pod", "-c", "step-b"]).spawn().unwrap();
        let logs = kubectl.command(&["logs", "-f", "long-pod", "-c", "step-a"]).spawn().unwrap();
        wait_until("the first line", || {
            kubectl.run(&["logs", "long-pod", "-c", "step-a"]).stdout == "begun\n"
        });
        let patch = r#"{"spec":{"status":"TaskRunCancelled"}}"#;
        kubectl.says(&["patch", "tr", "long", "--type", "merge", "-p", patch]);
        assert_eq!(finish(logs).expect(0).stdout, "begun\n");
        assert_eq!(finish(waiting).expect(0).stdout, "");
        wait_until("the end", || fs::read_to_string(&out).unwrap().contains("TaskRunCancelled"));
        signal(watch.id(), Signal::TERM);
        watch.wait().unwrap();
        let watched = fs::read_to_string(&out).unwrap();
        assert_eq!(watched.matches("SUCCEEDED").count(), 1, "{watched}");
        assert!(watched.contains("Running"), "{watched}");

        // Deleting a run in progress cancels it.
        kubectl.with(&["create"], &LONG.replace("name: long", "name: other")).expect(0);
        kubectl.says(&["delete", "tr", "other", "--timeout=60s"]);
        assert!(kubectl.fails(&["get", "tr", "other"]).contains("not found"));
    }
}

#[test]
fn kubectl_keeps_configuration_and_never_reads_secrets_back() {
    for program in programs() {
        let fleet = Fleet::start(1);
        let kubectl = Kubectl { program, fleet: &fleet };
        let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: login}\nstringData: {password: pa55w0rd}\n";
        kubectl.with(&["apply"], secret).expect(0);
        let shown = kubectl.says(&["get", "secret", "login", "-o", "yaml"]);
        assert!(shown.contains("password") && !shown.contains("pa55w0rd"), "{shown}");
        assert!(!shown.contains("cGE1NXcwcmQ"), "{shown}");
        kubectl.says(&["create", "secret", "generic", "token", "--from-literal=key=value"]);
        kubectl.says(&["create", "configmap", "settings", "--from-literal=color=blue"]);
        let patch = r#"{"data":{"size":"large"}}"#;
        kubectl.says(&["patch", "configmap", "settings", "-p", patch]);
        let map = kubectl.json(&["get", "cm", "settings"]);
        assert_eq!(
            (&map["data"]["color"], &map["data"]["size"]),
            (&"blue".into(), &"large".into())
        );

        // An update that is based on an old version is a conflict.
        let old = map.to_string().replace("blue", "red");
        let now = kubectl.with(&["replace"], &old).expect(0);
        assert!(now.stdout.contains("replaced"), "{now:?}");
        let late = kubectl.with(&["replace"], &old.replace("red", "green"));
        assert!(late.stderr.contains("the object has been modified"), "{late:?}");
        kubectl.says(&["delete", "cm", "settings"]);

        // A task can read the stored objects.
        let run = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: reads}\nspec:\n  taskSpec:\n    steps:\n    - name: s\n      image: busybox\n      env: [{name: P, valueFrom: {secretKeyRef: {name: login, key: password}}}]\n      script: 'echo \"${#P}\"; echo \"$P\"'\n";
        kubectl.with(&["create"], run).expect(0);
        kubectl.says(&["wait", "--for=condition=Succeeded", "tr/reads", "--timeout=100s"]);
        assert_eq!(kubectl.says(&["logs", "reads-pod"]), "8\n***\n");

        assert_eq!(kubectl.says(&["auth", "can-i", "create", "pipelineruns"]).trim(), "yes");
        assert!(kubectl.run(&["auth", "can-i", "create", "pods"]).stdout.contains("no"));
        let namespaces = kubectl.says(&["get", "ns"]);
        assert!(namespaces.contains("default") && namespaces.contains("Active"), "{namespaces}");
        // Old versions of kubectl do not ask the server to check for unknown fields, so the server
        // drops these fields.
        let wrong = run
            .replace("name: reads", "name: wrong")
            .replace("taskSpec:", "tsakSpec: {}\n  taskSpec:");
        let said = kubectl.with(&["create"], &wrong);
        if kubectl.minor() >= 29 {
            assert!(
                said.code != 0 && said.stderr.contains("unknown field \"spec.tsakSpec\""),
                "{said:?}"
            );
            let explained = kubectl.says(&["explain", "pipelinerun.spec.pipelineRef"]);
            assert!(explained.contains("name"), "{explained}");
            let same = kubectl.with(&["diff"], secret);
            assert!(!same.stdout.contains("pa55w0rd"), "{same:?}");
        }
    }
}

/// Objects that often are in the same directory as pipelines.
const DIRECTORY: &str = "apiVersion: v1
kind: Namespace
metadata: {name: web, labels: {team: web}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: cache, namespace: web, annotations: {note: keep}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: builder, namespace: web}
rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: builder, namespace: web}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: builder}
subjects: [{kind: ServiceAccount, name: default, namespace: web}]
---
apiVersion: v1
kind: LimitRange
metadata: {name: limits, namespace: web}
spec: {limits: [{type: Container, default: {cpu: 100m}}]}
---
apiVersion: triggers.tekton.dev/v1beta1
kind: TriggerTemplate
metadata: {name: template, namespace: web}
spec: {resourcetemplates: [{apiVersion: tekton.dev/v1, kind: TaskRun}]}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: build, namespace: web}
spec:
  pipelineSpec:
    params: [{name: word, default: hi}]
    tasks:
    - {name: quick, taskSpec: {steps: [{name: s, image: busybox, script: 'echo $(params.word)'}]}}
    - {name: slow, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 100'}]}}
";

#[test]
fn kubectl_applies_a_whole_directory_twice() {
    for program in programs() {
        let fleet = Fleet::start(1);
        let kubectl = Kubectl { program, fleet: &fleet };
        let first = kubectl.with(&["apply"], DIRECTORY).expect(0);
        assert!(first.stderr.contains("RoleBinding has no effect"), "{first:?}");
        let second = kubectl.with(&["apply"], DIRECTORY).expect(0);
        assert!(!second.stdout.contains("created"), "{second:?}");
        let changed = kubectl.with(&["apply"], &DIRECTORY.replace("default: hi", "default: ho"));
        assert!(changed.code == 1 && changed.stderr.contains("build"), "{changed:?}");
        let namespace = kubectl.json(&["get", "ns", "web"]);
        assert_eq!(namespace["metadata"]["labels"]["team"], "web");
        let claim = kubectl.json(&["get", "pvc", "cache", "-n", "web"]);
        assert_eq!(claim["metadata"]["annotations"]["note"], "keep");
        assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "1Gi");
        let ages = kubectl.says(&["get", "ns"]);
        assert!(!ages.contains("<unknown>"), "{ages}");

        // The metadata of a run can change at any time.
        kubectl.says(&["annotate", "pr", "build", "-n", "web", "chains.tekton.dev/signed=true"]);
        kubectl.says(&["label", "pr", "build", "-n", "web", "team=web"]);
        let labelled = ["get", "pr", "-n", "web", "-l", "team=web", "-o", "name"];
        assert_eq!(kubectl.says(&labelled).trim(), "pipelinerun.tekton.dev/build");

        // One task can be cancelled alone, and the run then ends.
        let status = ["get", "tr", "-n", "web", "build-slow", "-o", "jsonpath={.status.podName}"];
        wait_until("the slow task", || !kubectl.run(&status).stdout.is_empty());
        let cancel = r#"{"spec":{"status":"TaskRunCancelled"}}"#;
        kubectl.says(&["patch", "tr", "build-slow", "-n", "web", "--type", "merge", "-p", cancel]);
        let ended = ["wait", "--for=condition=Succeeded=False", "pr/build", "-n", "web"];
        kubectl.says(&[&ended[..], &["--timeout=60s"]].concat());
        let reason = "jsonpath={.status.conditions[0].reason}";
        let of_task = |task: &str| kubectl.says(&["get", "tr", task, "-n", "web", "-o", reason]);
        assert_eq!(
            [of_task("build-quick"), of_task("build-slow")],
            ["Succeeded", "TaskRunCancelled"]
        );
        kubectl.says(&["delete", "tr", "--all", "-n", "web", "--timeout=60s"]);
        kubectl.says(&["annotate", "pr", "build", "-n", "web", "late=yes"]);
        let run = kubectl.json(&["get", "pr", "build", "-n", "web"]);
        let annotations = &run["metadata"]["annotations"];
        assert_eq!(
            [&annotations["late"], &annotations["chains.tekton.dev/signed"]],
            ["yes", "true"]
        );

        kubectl.says(&["delete", "ns", "web", "--timeout=60s"]);
        assert_eq!(kubectl.says(&["get", "pvc", "-n", "web", "-o", "name"]), "");
    }
}

#[test]
fn kubectl_explains_what_is_possible() {
    for program in programs() {
        let fleet = Fleet::start(1);
        let kubectl = Kubectl { program, fleet: &fleet };
        let rights = kubectl.says(&["auth", "can-i", "--list"]);
        assert!(rights.contains("pipelineruns.tekton.dev"), "{rights}");

        kubectl.says(&["create", "secret", "generic", "token", "--from-literal=key=value"]);
        let copy = kubectl.says(&["get", "secret", "token", "-o", "yaml"]);
        let copied = kubectl.with(&["apply"], &copy.replace("name: token", "name: copy"));
        assert!(copied.code == 1 && copied.stderr.contains("without their values"), "{copied:?}");
        let patch = r#"{"stringData":{"key":"other"}}"#;
        let patched = kubectl.says(&["patch", "secret", "token", "-p", patch]);
        assert!(!patched.contains("no change"), "{patched}");

        kubectl.with(&["create"], LONG).expect(0);
        let pod = ["get", "tr", "long", "-o", "jsonpath={.status.podName}"];
        wait_until("a pod", || kubectl.run(&pod).stdout == "long-pod");
        let refused = kubectl.fails(&["exec", "long-pod", "--", "true"]);
        assert!(refused.contains("tenon shell"), "{refused}");
        kubectl.says(&["delete", "tr", "long", "--timeout=60s"]);

        if kubectl.minor() >= 29 {
            for (field, expected) in [
                ("pipelinerun", "PipelineRunSpec"),
                ("configmap.data", "map[string]string"),
                ("taskrun.status", "podName"),
                ("taskrun.status.conditions", "reason"),
                ("secret", "stringData"),
            ] {
                let explained = kubectl.says(&["explain", field]);
                assert!(explained.contains(expected), "{field}: {explained}");
                let whole = kubectl.says(&["explain", field, "--recursive"]);
                assert!(whole.contains(expected), "{field}: {whole}");
            }
        }
    }
}

#[test]
fn kubectl_removes_what_a_directory_no_longer_contains() {
    let fleet = Fleet::start(1);
    let kubectl = Kubectl { program: "kubectl".to_owned(), fleet: &fleet };
    let skipping = format!("{TASK}  stepTemplate: {{env: [{{name: SKIP_TESTS, value: '1'}}]}}\n");
    kubectl.with(&["apply", "--server-side"], &skipping).expect(0);
    kubectl.says(&["label", "task", "greet", "team=blue"]);
    let diff = kubectl.with(&["diff", "--server-side"], TASK).expect(1);
    assert!(diff.stdout.contains("-  stepTemplate:"), "{diff:?}");
    kubectl.with(&["apply", "--server-side"], TASK).expect(0);
    let task = kubectl.json(&["get", "task", "greet"]);
    assert!(task["spec"].get("stepTemplate").is_none(), "{task}");
    assert_eq!(task["metadata"]["labels"]["team"], "blue");

    let map = |name: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
    kubectl.with(&["apply"], &map("old")).expect(0);
    // Before version 1.22, kubectl lists an API version of Ingress that no longer exists.
    if kubectl.minor() >= 22 {
        let pruned = kubectl.with(&["apply", "--prune", "--all"], &map("new")).expect(0);
        assert!(pruned.stdout.contains("configmap/old pruned"), "{pruned:?}");
    }
}

#[test]
fn kubectl_knows_the_objects_around_pipelines() {
    let fleet = Fleet::start(1);
    let kubectl = Kubectl { program: "kubectl".to_owned(), fleet: &fleet };
    let binding = "apiVersion: triggers.tekton.dev/v1alpha1\nkind: TriggerBinding\n\
                   metadata: {name: push}\nspec: {params: [{name: branch, value: main}]}\n";
    kubectl.with(&["apply"], binding).expect(0);
    let table = kubectl.says(&["get", "el,tri,tb,ctb,tt,ni,ci"]);
    assert!(table.contains("PARAMS") && table.contains("/push"), "{table}");

    kubectl.says(&["create", "role", "system:reader", "--verb=get", "--resource=pods"]);
    assert_eq!(kubectl.json(&["get", "role", "system:reader"])["rules"][0]["verbs"][0], "get");
    kubectl.says(&["create", "rolebinding", "readers", "--role=system:reader", "--user=ann"]);
    assert_eq!(kubectl.json(&["get", "rolebinding", "readers"])["subjects"][0]["name"], "ann");
    let refused = kubectl.fails(&["create", "job", "once", "--image=busybox"]);
    assert!(refused.contains("use a TaskRun"), "{refused}");
}
