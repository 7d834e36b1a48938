//! Tests that remote references are fetched before a run starts. All servers belong to the test and
//! listen on the loopback interface.

mod as_code;
pub mod bundles;
mod by_cluster;
pub mod git;
mod public_repositories;
pub mod server;
mod trusted;

use serde_json::{Value, json};
use server::{ReceivedRequest, Reply, Server, reply};
use tenon_tests::Tenon;
use tenon_tests::fleet::Fleet;

const TASK: &str = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: hello}\nspec:\n  params: [{name: who, default: world}]\n  steps: [{name: s, image: busybox, script: 'echo hello $(params.who)'}]\n";

/// Returns a `tenon` that may send requests to the servers of the test.
fn tenon() -> Tenon {
    Tenon::host().with_env("TENON_OFFLINE", "false").with_env("TENON_VALIDATE_OFFLINE", "false")
}

fn params(of: &Value) -> Value {
    of.as_object()
        .unwrap()
        .iter()
        .map(|(name, value)| json!({"name": name, "value": value}))
        .collect()
}

/// A TaskRun whose Task a resolver finds.
fn task_run(resolver: &str, of: &Value) -> String {
    let reference = json!({"resolver": resolver, "params": params(of)});
    format!(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: r}}\nspec: {{taskRef: {reference}}}\n"
    )
}

/// Responds like an Artifact Hub that has two versions of a Task, and some other files.
fn hub(question: &ReceivedRequest) -> Reply {
    const PACKAGE: &str = "/api/v1/packages/tekton-task/tekton-catalog-tasks/hello";
    let with_action = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: acts}\nspec:\n  params: [{name: base}]\n  steps:\n  - name: act\n    ref: {resolver: http, params: [{name: url, value: $(params.base)/action.yaml}]}\n";
    match question.path.strip_prefix(PACKAGE).unwrap_or(&question.path) {
        "" => {
            let versions = json!([{"version": "0.1.0"}, {"version": "0.2.0"}, {"version": "0.3.0", "prerelease": true}]);
            reply(200, json!({"available_versions": versions}).to_string())
        }
        "/0.2.0" => reply(200, json!({"data": {"manifestRaw": TASK}}).to_string()),
        "/acts.yaml" => reply(200, with_action),
        "/action.yaml" => reply(
            200,
            "apiVersion: tekton.dev/v1beta1\nkind: StepAction\nmetadata: {name: a}\nspec: {image: busybox, script: echo acted}\n",
        ),
        "/pipeline.yaml" => reply(
            200,
            "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: far}\nspec:\n  params: [{name: base}, {name: names, type: array}]\n  tasks:\n  - name: acts\n    taskRef: {resolver: http, params: [{name: url, value: $(params.base)/acts.yaml}]}\n    params: [{name: base, value: $(params.base)}]\n  - name: greets\n    taskRef: {resolver: hub, params: [{name: name, value: hello}, {name: version, value: '>= 0.1'}, {name: url, value: $(params.base)}]}\n    params: [{name: who, value: '$(params.names[0])'}]\n",
        ),
        "/slow" => Reply { hangs: true, ..reply(200, "") },
        "/busy" => reply(429, "").header("retry-after", "3600"),
        "/private" => reply(403, ""),
        "/pod.yaml" => reply(200, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\n"),
        "/typo.yaml" => reply(200, TASK.replace("steps:", "stepps:")),
        _ => reply(404, r#"{"message": ""}"#),
    }
}

fn pipeline_run(server: &Server) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{generateName: far-}}\nspec:\n  pipelineRef: {{resolver: http, params: [{{name: url, value: $(params.base)/pipeline.yaml}}]}}\n  params: [{{name: base, value: '{}'}}]\n",
        server.url
    )
}

#[test]
fn a_pipeline_its_tasks_and_their_step_actions() {
    let tenon = tenon();
    let server = Server::start(hub);
    let yaml = pipeline_run(&server);
    let said = tenon.run(&yaml, &["-o", "json", "-p", "names=you"]).expect(0);
    let mut log = said.log();
    log.sort();
    assert_eq!(log, ["acted", "hello you"]);
    let events = said.events();
    let ends: Vec<_> = events.iter().filter(|event| event["kind"] == "resolver-end").collect();
    assert_eq!(ends.len(), 4);
    assert!(ends.iter().all(|end| end["status"] == "succeeded" && end["durationMs"].is_u64()));
    assert_eq!(events[0]["kind"], "run-start");
    assert_eq!(events[1]["kind"], "resolver-start");

    // Without the server, the same run uses the cache, and another run fails.
    drop(server);
    let said = tenon.run(&yaml, &["-o", "yaml", "-p", "names=you", "--offline"]).expect(0);
    assert_eq!(said.stdout.matches("refSource:").count(), 4, "{}", said.stdout);
    tenon.tenon(&["runs", "rerun", "latest"]).expect(0);
    let said = tenon.run(&yaml.replace("pipeline.yaml", "other.yaml"), &["--offline"]).expect(4);
    assert!(said.stderr.contains("was not fetched before"), "{}", said.stderr);
    assert!(said.stderr.contains("cannot load the Pipeline"), "{}", said.stderr);
}

#[test]
fn all_that_is_missing_is_named_at_once() {
    let tenon = tenon();
    let server = Server::start(hub);
    let task = |name: &str, resolver: &str, of: Value| {
        let reference = json!({"resolver": resolver, "params": params(&of)});
        format!("  - name: {name}\n    taskRef: {reference}\n")
    };
    let url = |path: &str| json!({"url": format!("{}{path}", server.url)});
    let tasks = [
        task("gone", "http", url("/gone")),
        task("slow", "http", url("/slow")),
        task("busy", "http", url("/busy")),
        task("private", "http", url("/private")),
        task("pod", "http", url("/pod.yaml")),
        task("typo", "http", url("/typo.yaml")),
        task(
            "far",
            "cluster",
            json!({"kind": "task", "name": "git-clone", "namespace": "openshift-pipelines"}),
        ),
        task("known", "hub", json!({"name": "hello", "version": "0.2", "url": server.url})),
        task("new", "hub", json!({"name": "hello", "version": "7", "url": server.url})),
        task("open", "http", json!({"url": "$(params.who-knows)"})),
    ];
    let pipeline = format!(
        "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  params: [{{name: who-knows}}]\n  tasks:\n{}",
        tasks.concat()
    );
    let file = tenon.file("p.yaml", &pipeline);
    let file = file.to_str().unwrap();
    let limit = ["--resolver-setting", "http.fetch-timeout=5s"];
    let said =
        tenon.tenon(&[&["validate", "-f", file, "-o", "json"], &limit[..]].concat()).expect(0);
    let answer: Value = serde_json::from_str(&said.stdout).unwrap();
    let warnings = answer["warnings"].as_array().unwrap();
    for (message, task) in [
        ("answers 404", "gone"),
        ("no answer within 5 s", "slow"),
        ("429, too many requests", "busy"),
        ("answers 403", "private"),
        ("resource is not a task", "pod"),
        ("unknown field", "typo"),
        ("no Kubernetes cluster is configured for task git-clone", "far"),
        ("no version found for constraint 7", "new"),
    ] {
        let found = warnings.iter().find(|it| it["message"].as_str().unwrap().contains(message));
        let found = found.unwrap_or_else(|| panic!("{message} in {warnings:#?}"));
        let line = usize::try_from(found["line"].as_u64().unwrap()).unwrap();
        let before: Vec<&str> = pipeline.lines().take(line).collect();
        let name = before.iter().rfind(|line| line.contains("- name:")).unwrap();
        assert!(name.ends_with(task), "{message}: line {line}, {name}");
    }
    assert_eq!(warnings.len(), 8, "{warnings:#?}");

    let said = tenon
        .tenon(&[&["run", "-f", file, "-p", "who-knows=ftp://x"], &limit[..]].concat())
        .expect(4);
    assert!(said.stderr.contains("cannot load the Task"), "{}", said.stderr);
    assert!(said.stderr.contains("url ftp://x is not a valid http(s) url"), "{}", said.stderr);
    // Each reference is reported once, with its position.
    assert_eq!(said.stderr.matches("/gone' is not found").count(), 1, "{}", said.stderr);
}

#[test]
fn a_task_of_the_files_does_not_replace_a_remote_one() {
    let tenon = tenon();
    let of = json!({"name": "hello", "namespace": "openshift-pipelines"});
    let yaml = format!("{}---\n{TASK}", task_run("cluster", &of));
    assert!(tenon.run(&yaml, &["-o", "json"]).expect(4).log().is_empty());

    let run = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {
            "name": "ci",
            "annotations": {"pipelinesascode.tekton.dev/task": "[v22/hello.yaml]"},
        },
        "spec": {"pipelineSpec": {"tasks": [{"name": "greet", "taskRef": {"name": "hello"}}]}},
    });
    for args in [&[][..], &["--task", "greet"]] {
        let error = tenon.run(&format!("{run}\n---\n{TASK}"), args).expect(4).stderr;
        assert!(error.contains("cannot fetch Task v22/hello.yaml"), "{error}");
    }
}

#[test]
fn a_cluster_that_is_named() {
    let tenon = tenon();
    let server = Server::start(|question| {
        match question.path.as_str() {
        "/apis/tekton.dev/v1/namespaces/ci/tasks/hello" => {
            let spec = json!({"steps": [{"name": "s", "image": "busybox", "script": "echo from afar"}]});
            let metadata = json!({"name": "hello", "uid": "u-1", "resourceVersion": "7", "managedFields": [{"manager": "x"}]});
            reply(200, json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": metadata, "spec": spec}).to_string())
        }
        _ => reply(404, json!({"kind": "Status", "status": "Failure", "reason": "NotFound", "message": "tasks.tekton.dev not found", "code": 404}).to_string())
            .header("content-type", "application/json"),
    }
    });
    let config = json!({
        "apiVersion": "v1", "kind": "Config",
        "clusters": [{"name": "c", "cluster": {"server": server.url}}],
        "users": [{"name": "u", "user": {}}],
        "contexts": [{"name": "mine", "context": {"cluster": "c", "user": "u"}}],
    });
    let config = tenon.file("kubeconfig", &config.to_string());
    let tenon = tenon.with_env("KUBECONFIG", config.to_str().unwrap());
    let context = ["--resolver-setting", "cluster.context=mine"];
    let run = |name: &str| {
        let of = json!({"name": name, "namespace": "ci"});
        tenon.run(&task_run("cluster", &of), &[&["-o", "yaml"], &context[..]].concat())
    };
    let kubectl = std::process::Command::new("kubectl").args(["version", "--client"]).output();
    kubectl.expect("`cargo xtask test --system` installs kubectl");
    let said = run("hello").expect(0);
    assert!(
        said.stdout.contains("/apis/tekton.dev/v1/namespaces/ci/task/hello@u-1"),
        "{}",
        said.stdout
    );
    assert!(run("none").expect(4).stderr.contains("failed to load task none from namespace ci"));
}

#[test]
fn resolvers_of_ones_own_and_the_cache() {
    let tenon = tenon();
    let answer = json!({"data": TASK, "refSource": {"uri": "mine://x"}}).to_string();
    tenon.file("answer.json", &answer);
    let yaml = task_run("mine", &json!({"a": "b"}));
    let command = "mine=tee question.json >/dev/null; cat answer.json";
    let said = tenon.run(&yaml, &["-o", "yaml", "--resolver", command]).expect(0);
    assert!(said.stdout.contains("uri: mine://x"), "{}", said.stdout);
    let question = std::fs::read_to_string(tenon.dir().join("question.json")).unwrap();
    let question: Value = serde_json::from_str(&question).unwrap();
    assert_eq!(question, json!({"resolver": "mine", "params": {"a": "b"}}));
    for (command, message) in [
        (r#"mine=echo '{"error": "no such thing"}'"#, "no such thing"),
        ("mine=echo nonsense", "is invalid"),
        ("mine=echo why >&2; exit 3", "failed: why"),
        ("mine=yes", "exceeds maximum allowed size"),
    ] {
        let said = tenon.run(&yaml, &["--resolver", command]).expect(4);
        assert!(said.stderr.contains(message), "{command}: {}", said.stderr);
    }
    let said = tenon.run(&yaml, &[]).expect(4);
    assert!(said.stderr.contains("there is no resolver \"mine\""), "{}", said.stderr);
    tenon.run(&yaml, &["--resolver", "mine"]).expect(2);
    tenon.run(&yaml, &["--resolver-setting", "git.nonsense=1"]).expect(2);

    let list = || -> Value {
        serde_json::from_str(&tenon.tenon(&["cache", "list", "-o", "json"]).expect(0).stdout)
            .unwrap()
    };
    assert_eq!(list()[0]["source"]["uri"], "mine://x");
    assert!(tenon.tenon(&["cache", "list"]).expect(0).stdout.contains("mine"));
    assert_eq!(tenon.tenon(&["cache", "prune"]).expect(0).stdout, "removed 0\n");
    assert_eq!(tenon.tenon(&["cache", "clear"]).expect(0).stdout, "removed 1\n");
    assert_eq!(list(), json!([]));
}

#[test]
fn for_a_cluster_the_submitter_fetches() {
    let server = Server::start(hub);
    let fleet = Fleet::start_on(tenon(), 1, &[]);
    let file = fleet.tenon.file("far.yaml", &pipeline_run(&server));
    let to = fleet.coordinators[0].url.clone();
    let args =
        ["run", "-f", file.to_str().unwrap(), "-p", "names=you", "--server", &to, "-o", "json"];
    let said = fleet.tenon.tenon(&args).expect(0);
    let mut log = said.log();
    log.sort();
    assert_eq!(log, ["acted", "hello you"]);
}
