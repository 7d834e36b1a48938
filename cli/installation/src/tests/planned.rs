//! Tests the parts of the report that follow from the plans of runs.

use serde_json::{Value, json};

use super::{ROLE_BINDING, finding, json_for, names, report_in, tekton, triggers};

const ALPHA: &str = "{apiVersion: v1, kind: ConfigMap, data: {enable-api-fields: alpha},
    metadata: {name: feature-flags, namespace: tekton-pipelines}}";

/// Returns the spec of a Task with one step, which has these further fields.
fn task_spec(mut step: Value) -> Value {
    step["name"] = "main".into();
    step["image"] = "alpine".into();
    json!({"steps": [step]})
}

fn secret_variable(name: &str) -> Value {
    json!({"env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": name, "key": "key"}}}]})
}

/// Returns the TriggerTemplate `push`, which creates one run.
fn template(kind: &str, spec: &Value) -> String {
    let metadata = json!({"generateName": "push-"});
    let run =
        json!({"apiVersion": "tekton.dev/v1", "kind": kind, "metadata": metadata, "spec": spec});
    triggers(
        "TriggerTemplate",
        "push",
        &json!({"params": [{"name": "a"}], "resourcetemplates": [run]}),
    )
}

fn details(report: &Value, topic: &str) -> String {
    finding(report, topic)["details"].to_string()
}

#[test]
fn every_task_is_planned_whatever_it_waits_for() {
    let adding = |name| task_spec(json!({"securityContext": {"capabilities": {"add": [name]}}}));
    let mut list = task_spec(json!({}));
    list["results"] = json!([{"name": "targets", "type": "array"}, {"name": "go"}]);
    let mut row = adding("NET_ADMIN");
    row["params"] = json!([{"name": "target"}]);
    let pipeline = json!({
        "tasks": [
            {"name": "clone", "taskRef": {"name": "git-clone"}, "workspaces": [{"name": "output", "workspace": "src"}]},
            {"name": "list", "taskSpec": list, "params": [{"name": "a", "value": "$(tasks.clone.results.commit)"}]},
            {"name": "rows", "taskSpec": row, "matrix": {"params": [{"name": "target", "value": "$(tasks.list.results.targets[*])"}]}},
            {"name": "guarded", "taskSpec": adding("NET_RAW"), "when": [{"input": "$(tasks.list.results.go)", "operator": "in", "values": ["yes"]}]},
            {"name": "nested", "runAfter": ["rows"], "pipelineSpec": {"tasks": [{"name": "inner", "taskSpec": adding("BPF")}]}},
        ],
        "finally": [{"name": "last", "taskSpec": adding("SYS_TIME")}],
        "workspaces": [{"name": "src"}],
    });
    let workspaces = json!([{"name": "src", "volumeClaimTemplate": {"spec": {}}}]);
    let run = json!({"pipelineSpec": pipeline, "workspaces": workspaces});
    let report = json_for(&[&template("PipelineRun", &run), ALPHA]);
    let expected = [
        "push/nested/inner: --allow-capability BPF",
        "push/rows: --allow-capability NET_ADMIN",
        "push/guarded: --allow-capability NET_RAW",
        "push/last: --allow-capability SYS_TIME",
    ];
    assert_eq!(finding(&report, "agent-options")["details"], json!(expected), "{report}");
    let unchecked = "TriggerTemplate push: task \"clone\": the Task git-clone is not in the files";
    assert_eq!(finding(&report, "not-checked")["details"], json!([unchecked]));
    assert!(finding(&report, "missing-claims").is_null());
    assert_eq!(report["works"], json!([]));
}

#[test]
fn a_task_that_agents_refuse_is_named_with_the_cause() {
    let with_volume = |volume: Value| {
        let mut spec = task_spec(json!({}));
        spec["volumes"] = json!([volume]);
        spec
    };
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {other: a}}";
    for (spec, cause) in [
        (with_volume(json!({"name": "keys", "csi": {"driver": "vault"}})), "of type csi"),
        (with_volume(json!({"name": "tools", "image": {"reference": "a"}})), "of type image"),
        (task_spec(json!({"volumeMounts": [{"name": "a", "mountPath": "/a"}]})), "not found"),
        (task_spec(secret_variable("login")), "couldn't find key key"),
    ] {
        let task = tekton("Task", "sign", &spec);
        let report = json_for(&[&task, secret, ROLE_BINDING]);
        assert!(details(&report, "refused-tasks").contains(cause), "{report}");

        let tasks = json!([{"name": "later", "taskRef": {"name": "sign"}}]);
        let pipeline = tekton("Pipeline", "release", &json!({"tasks": tasks}));
        let run = template("PipelineRun", &json!({"pipelineRef": {"name": "release"}}));
        let report = json_for(&[&task, secret, &pipeline, &run]);
        let found = details(&report, "template-runs");
        assert!(found.contains("later") && found.contains(cause), "{report}");
        assert_eq!(names(&report["works"]), ["login"]);
    }
}

#[test]
fn agents_get_their_options_without_a_change_to_this_machine() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cache");
    let mut spec = task_spec(json!({
        "securityContext": {"privileged": true},
        "computeResources": {"requests": {"cpu": "8"}},
    }));
    spec["volumes"] =
        json!([{"name": "cache", "hostPath": {"path": path, "type": "DirectoryOrCreate"}}]);
    let zone =
        json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a", "b"]}]});
    let pod = json!({
        "nodeSelector": {"disk": "ssd", "kubernetes.io/os": "linux", "kubernetes.io/arch": "arm64"},
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [zone]}}},
    });
    let builder = task_spec(json!({"securityContext": {"capabilities": {"add": ["SETFCAP"]}}}));
    let run = template("TaskRun", &json!({"taskSpec": spec, "podTemplate": pod}));
    let report = json_for(&[&run, &tekton("Task", "buildah", &builder)]);
    let expected = json!([
        format!(
            "tenon agent --allow-privileged --allow-host-path {} --label disk=ssd --label zone=a",
            path.display()
        ),
        "tenon agent --backend containers --allow-user-namespaces",
    ]);
    assert_eq!(finding(&report, "agent-options")["commands"], expected);
    assert!(details(&report, "agent-options").contains("a machine with kubernetes.io/arch=arm64"));
    assert_eq!(finding(&report, "agent-size")["details"], json!(["push: 8 CPUs"]));
    assert_eq!(names(&report["works"]), ["push", "buildah"]);
    assert!(!path.exists());
}

#[test]
fn missing_objects_are_found_with_the_values_of_bindings_and_settings() {
    let mut spec = task_spec(secret_variable("$(params.login)"));
    spec["steps"][0]["script"] = "kubectl apply -f app.yaml".into();
    spec["params"] = json!([{"name": "login"}]);
    spec["workspaces"] = json!([{"name": "out"}]);
    let run = json!({
        "taskRef": {"name": "backup"},
        "params": [{"name": "login", "value": "$(tt.params.a)-login"}],
        "workspaces": [{"name": "out", "persistentVolumeClaim": {"claimName": "$(tt.params.a)-dumps"}}],
    });
    let defaults = "{apiVersion: v1, kind: ConfigMap, data: {default-service-account: runner},
        metadata: {name: config-defaults, namespace: tekton-pipelines}}";
    let report_with = |value: &str| {
        let trigger =
            json!({"bindings": [{"name": "a", "value": value}], "template": {"ref": "push"}});
        let trigger = triggers("Trigger", "nightly", &trigger);
        json_for(&[
            &tekton("Task", "backup", &spec),
            &template("TaskRun", &run),
            &trigger,
            defaults,
        ])
    };

    let report = report_with("shop");
    for (topic, command) in [
        ("missing-claims", "tenon claims create shop-dumps -n ci"),
        ("missing-secrets", "tenon secrets set shop-login:key -n ci"),
        ("cluster-credentials", "tenon service-accounts connect runner --kubeconfig FILE -n ci"),
    ] {
        assert_eq!(finding(&report, topic)["commands"], json!([command]), "{report}");
    }
    let copies = finding(&report, "missing-service-accounts")["commands"].to_string();
    assert!(copies.contains("get serviceaccount runner") && copies.contains("get secret"));
    assert_eq!(names(&report["works"]), ["backup", "push", "nightly"]);

    let report = report_with("$(body.team)");
    assert!(finding(&report, "missing-claims").is_null(), "{report}");
    assert!(details(&report, "not-checked").contains("the name of a claim comes from a param"));
    assert!(!names(&report["works"]).contains(&"push"));
}

#[test]
fn remote_tasks_and_custom_tasks_are_not_listed_as_working() {
    let remote = json!({"resolver": "hub", "params": [{"name": "name", "value": "lint"}]});
    let tasks = json!([
        {"name": "lint", "taskRef": remote},
        {"name": "gate", "taskRef": {"apiVersion": "example.com/v1", "kind": "Gate"}},
        {"name": "send", "taskSpec": task_spec(secret_variable("chat")), "params": [{"name": "a", "value": "$(tasks.lint.results.summary)"}]},
    ]);
    let report = json_for(&[&tekton("Pipeline", "check", &json!({"tasks": tasks})), ROLE_BINDING]);
    let found = details(&report, "not-checked");
    assert!(found.contains("resolver hub") && found.contains("example.com/v1 Gate"), "{report}");
    assert_eq!(
        finding(&report, "missing-secrets")["commands"],
        json!(["tenon secrets set chat:key -n ci"])
    );
    assert_eq!(report["works"], json!([]));
}

#[test]
fn objects_without_a_namespace_get_the_chosen_one() {
    let files = [(
        "all.yaml",
        "
{apiVersion: triggers.tekton.dev/v1beta1, kind: EventListener, metadata: {name: hook},
  spec: {namespaceSelector: {matchNames: [builds]}}}
---
{apiVersion: triggers.tekton.dev/v1beta1, kind: Trigger, metadata: {name: main}, spec: {}}",
    )];
    let report = json!(report_in(Some("builds"), &files));
    let allow = json!(["tenon listeners allow hook -n builds --anonymous"]);
    assert_eq!(finding(&report, "triggers-without-secret")["commands"], allow);
    assert_eq!(
        finding(&report, "apply")["commands"][1],
        "kubectl --context tenon apply -n builds -f all.yaml"
    );
    assert!(finding(&report, "other-namespaces").is_null());

    let report = json!(report_in(None, &files));
    assert_eq!(
        finding(&report, "namespace")["commands"],
        json!(["tenon validate -f ci -n builds"])
    );
    assert_eq!(finding(&report, "triggers-without-secret")["details"], json!(["hook: main"]));
    assert!(finding(&report, "other-namespaces").is_null());
    assert!(finding(&json!(report_in(Some("web"), &files)), "other-namespaces").is_object());
}

#[test]
fn only_triggers_for_comments_and_merges_are_offered_secrets() {
    let run = template("TaskRun", &json!({"taskSpec": task_spec(secret_variable("preview"))}));
    for (types, filter, is_offered) in [
        (&["issue_comment"][..], "true", true),
        (&["pull_request"], "body.action == 'closed' && (body.pull_request.merged == true)", true),
        (&[], "header.match('X-GitHub-Event', 'issue_comment') && (body.a == '|' || body.b)", true),
        (&[], "body.comment.body.startsWith(\"/deploy\")", true),
        (&["pull_request"], "true", false),
        (&["pull_request", "issue_comment"], "true", false),
        (&["pull_request"], "body.pull_request.merged == false", false),
        (&["pull_request"], "!(body.pull_request.merged)", false),
        (&["pull_request"], "(body.pull_request.merged) == false", false),
        (&["pull_request"], "body.action == 'opened' || body.a && body.pull_request.merged", false),
    ] {
        let interceptors = json!([
            {"ref": {"name": "github"}, "params": [{"name": "eventTypes", "value": types}]},
            {"ref": {"name": "cel"}, "params": [{"name": "filter", "value": filter}]},
        ]);
        let trigger =
            json!({"name": "deploy", "interceptors": interceptors, "template": {"ref": "push"}});
        let listener = triggers("EventListener", "hook", &json!({"triggers": [trigger]}));
        let report = json_for(&[&run, &listener]);
        if is_offered {
            let allow = "tenon listeners allow hook -n ci --forks --fork-secret deploy:preview";
            assert_eq!(finding(&report, "fork-secrets")["commands"], json!([allow]), "{filter}");
        } else {
            assert!(!report.to_string().contains("--fork-secret"), "{filter}");
            assert!(details(&report, "forks").contains("lack preview"), "{report}");
        }
    }
}

#[test]
fn a_service_account_with_a_cloud_identity_needs_a_step() {
    let account = "{apiVersion: v1, kind: ServiceAccount,
        metadata: {name: uploader, annotations: {eks.amazonaws.com/role-arn: a}}}";
    let report = json_for(&[super::TASK, account, ROLE_BINDING]);
    assert_eq!(names(&finding(&report, "cloud-identity")["objects"]), ["uploader"]);
    assert_eq!(names(&report["works"]), ["build"]);
}

#[test]
fn a_namespace_from_a_constant_binding_needs_no_permission() {
    let needs_permission = |value: &str| {
        let metadata = json!({"generateName": "push-", "namespace": "$(tt.params.a)"});
        let spec = json!({"taskSpec": task_spec(json!({}))});
        let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec});
        let template = json!({"spec": {"params": [{"name": "a"}], "resourcetemplates": [run]}});
        let trigger = json!({"bindings": [{"name": "a", "value": value}], "template": template});
        let report =
            json_for(&[&triggers("EventListener", "push", &json!({"triggers": [trigger]}))]);
        report["steps"].as_array().unwrap().iter().any(|step| step["topic"] == "other-namespaces")
    };
    assert_eq!(["ci", "prod", "$(body.team)"].map(needs_permission), [false, true, true]);
}
