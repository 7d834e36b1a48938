//! Tests with objects as clients send them.

use super::*;
use crate::kinds;
use crate::options::FieldValidation;

fn at(group: &str, version: &str, plural: &str, name: &str) -> ObjectPath {
    let kind = kinds::find(group, version, plural).unwrap();
    let namespace = if kind.namespaced { "ci" } else { "" }.to_owned();
    ObjectPath { kind, namespace, name: name.to_owned(), subresource: None }
}

fn fresh() -> NewObjectValues {
    NewObjectValues { now: "2026-01-02T03:04:05.6Z".parse().unwrap(), random: [7; 16] }
}

fn created(at: &ObjectPath, body: Value) -> Result<ValidatedObject, Status> {
    create(at, body, WriteOptions::default(), &FeatureFlags::default(), &fresh())
}

fn task(name: &str, step: &Value) -> Value {
    json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": name}, "spec": {"steps": [step]}})
}

#[test]
fn a_new_object_gets_the_fields_that_the_server_sets() {
    let tasks = at("tekton.dev", "v1", "tasks", "");
    let mut body = task("t", &json!({"image": "busybox"}));
    body["metadata"]["uid"] = "mine".into();
    body["metadata"]["managedFields"] = json!([{}]);
    body["status"] = json!({"a": 1});
    body["spec"]["params"] = json!([{"name": "p"}]);
    let ValidatedObject { object, warnings } = created(&tasks, body).unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
    assert_eq!(
        object,
        json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "Task",
            "metadata": {
                "name": "t",
                "namespace": "ci",
                "uid": "07070707-0707-4707-8707-070707070707",
                "creationTimestamp": "2026-01-02T03:04:05Z",
                "generation": 1,
            },
            "spec": {"params": [{"name": "p", "type": "string"}], "steps": [{"image": "busybox"}]},
        })
    );
}

#[test]
fn names_may_be_generated() {
    let runs = at("tekton.dev", "v1", "taskruns", "");
    let body = json!({"metadata": {"generateName": "run-"}, "spec": {"taskRef": {"name": "t"}}});
    let run = created(&runs, body.clone()).unwrap().object;
    let name = text(&run, "/metadata/name");
    assert!(name.starts_with("run-") && name.len() == 9, "{name}");
    let other = NewObjectValues { random: [8; 16], ..fresh() };
    let other = create(&runs, body, WriteOptions::default(), &FeatureFlags::default(), &other)
        .unwrap()
        .object;
    assert_ne!(text(&other, "/metadata/name"), name);
    assert_eq!(run["spec"]["serviceAccountName"], "default");
}

#[test]
fn v1beta1_objects_are_stored_as_v1() {
    let tasks = at("tekton.dev", "v1beta1", "tasks", "");
    let mut body = task("t", &json!({"image": "busybox", "resources": {"limits": {"cpu": "1"}}}));
    body["apiVersion"] = "tekton.dev/v1beta1".into();
    let object = created(&tasks, body).unwrap().object;
    assert_eq!(object["apiVersion"], "tekton.dev/v1");
    assert_eq!(object["spec"]["steps"][0]["computeResources"], json!({"limits": {"cpu": "1"}}));
}

#[test]
fn invalid_objects_are_rejected_with_the_messages_of_kubernetes() {
    let (tasks, maps, spaces) = (
        at("tekton.dev", "v1", "tasks", ""),
        at("", "v1", "configmaps", ""),
        at("", "v1", "namespaces", ""),
    );
    let good = json!({"image": "busybox"});
    for (at, body, code, message) in [
        (
            &tasks,
            json!({"kind": "Pipeline"}),
            400,
            "the kind in the data (Pipeline) does not match the expected kind (Task)",
        ),
        (
            &tasks,
            json!({"apiVersion": "tekton.dev/v1beta1"}),
            400,
            "the API version in the data (tekton.dev/v1beta1) does not match the expected API version (tekton.dev/v1)",
        ),
        (
            &tasks,
            json!({"metadata": {"namespace": "other", "name": "t"}}),
            400,
            "the namespace of the provided object does not match the namespace sent on the request",
        ),
        (&tasks, json!({"metadata": 1}), 400, "metadata: Invalid value: must be an object"),
        (
            &tasks,
            json!({}),
            422,
            r#"Task.tekton.dev "" is invalid: metadata.name: Required value: name or generateName is required"#,
        ),
        (
            &tasks,
            json!({"metadata": {"name": "t", "resourceVersion": "1"}}),
            400,
            "resourceVersion should not be set on objects to be created",
        ),
        (
            &tasks,
            task("t", &json!({"script": 1})),
            400,
            "admission webhook \"webhook.pipeline.tekton.dev\" denied the request: mutation failed: cannot decode incoming new object: ",
        ),
        (
            &tasks,
            task("t", &json!({"name": "a"})),
            400,
            "admission webhook \"validation.webhook.pipeline.tekton.dev\" denied the request: validation failed: missing field(s): spec.steps[0].Image",
        ),
        (
            &maps,
            json!({"metadata": {"name": "m"}, "data": {"a": 1}}),
            400,
            "ConfigMap in version \"v1\" cannot be handled as a ConfigMap: ",
        ),
        (
            &maps,
            json!({"metadata": {"name": "A"}}),
            422,
            "ConfigMap \"A\" is invalid: metadata.name: Invalid value: \"A\": a lowercase RFC 1123 subdomain",
        ),
        (
            &maps,
            json!({"metadata": {"name": "m"}, "data": {"../a": ""}}),
            422,
            "ConfigMap \"m\" is invalid: data[../a]: Invalid value",
        ),
        (
            &maps,
            json!({"metadata": {"name": "m", "labels": {"a": "b c"}}}),
            422,
            "ConfigMap \"m\" is invalid: metadata.labels: Invalid value: \"a\"",
        ),
        (
            &spaces,
            json!({"metadata": {"name": "a.b"}}),
            422,
            "Namespace \"a.b\" is invalid: metadata.name",
        ),
    ] {
        let error = created(at, body).unwrap_err();
        assert_eq!(error.code, code, "{}", error.message);
        assert!(error.message.starts_with(message), "{}", error.message);
    }
    assert!(created(&tasks, task("t", &good)).is_ok());
}

#[test]
fn unknown_fields_cause_an_error_a_warning_or_nothing() {
    let tasks = at("tekton.dev", "v1", "tasks", "");
    let mut body = task("t", &json!({"image": "busybox", "imgae": "x", "a.b": {"c": 1}}));
    body["spec"]["stepz"] = json!([]);
    let write = |field_validation| {
        let options = WriteOptions { field_validation, ..WriteOptions::default() };
        create(&tasks, body.clone(), options, &FeatureFlags::default(), &fresh())
    };
    let error = write(FieldValidation::Strict).unwrap_err();
    let begin = "Task in version \"v1\" cannot be handled as a Task: strict decoding error: unknown field \"spec.";
    assert!(error.code == 400 && error.message.starts_with(begin), "{}", error.message);
    let written = write(FieldValidation::Warn).unwrap();
    let mut warnings = written.warnings;
    warnings.sort();
    let unknown = ["spec.steps[0].a.b", "spec.steps[0].imgae", "spec.stepz"];
    assert_eq!(warnings, unknown.map(|field| format!("unknown field {field:?}")));
    assert_eq!(written.object["spec"], json!({"steps": [{"image": "busybox"}]}));
    assert_eq!(write(FieldValidation::Ignore).unwrap().warnings, Vec::<String>::new());
    assert_eq!(warning("unknown field \"a\"\né"), r#"299 - "unknown field \"a\" ?""#);
}

#[test]
fn string_data_of_a_secret_becomes_data() {
    let secrets = at("", "v1", "secrets", "");
    let body = json!({"metadata": {"name": "s"}, "data": {"a": "eA==", "b": "eA=="}, "stringData": {"b": "y"}});
    let secret = created(&secrets, body).unwrap().object;
    assert_eq!(
        (&secret["data"], &secret["type"]),
        (&json!({"a": "eA==", "b": "eQ=="}), &"Opaque".into())
    );
    assert!(secret.get("stringData").is_none());
    let wrong = created(&secrets, json!({"metadata": {"name": "s"}, "data": {"a": "hunter2!"}}))
        .unwrap_err();
    assert!(wrong.code == 400 && !wrong.message.contains("hunter2"), "{}", wrong.message);
}

#[test]
fn a_copied_secret_without_values_is_refused() {
    let secrets = at("", "v1", "secrets", "");
    let mut copy = json!({
        "metadata": {"name": "s", "uid": "u", "creationTimestamp": "2026-01-02T03:04:05Z"},
        "data": {"password": "", "user": ""},
    });
    let refused = created(&secrets, copy.clone()).unwrap_err();
    assert_eq!(refused.code, 422);
    assert!(refused.message.contains("data[password]: Required value"), "{}", refused.message);
    // An export from Kubernetes can have some empty values.
    copy["data"]["user"] = "eA==".into();
    assert!(created(&secrets, copy.clone()).unwrap().warnings[0].contains("password"));
    copy["stringData"] = json!({"password": "again"});
    assert_eq!(created(&secrets, copy).unwrap().warnings, Vec::<String>::new());
    // Such a Secret can be intended.
    let empty = json!({"metadata": {"name": "s"}, "data": {"password": ""}});
    let warnings = created(&secrets, empty).unwrap().warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("password"), "{warnings:?}");
}

#[test]
fn objects_without_an_effect_cause_a_warning() {
    for (group, version, plural) in [
        ("rbac.authorization.k8s.io", "v1", "roles"),
        ("rbac.authorization.k8s.io", "v1", "rolebindings"),
        ("", "v1", "limitranges"),
        ("triggers.tekton.dev", "v1alpha1", "interceptors"),
    ] {
        let body = json!({"metadata": {"name": "o"}, "rules": [{"verbs": ["get"]}], "spec": {}});
        let ValidatedObject { object, warnings } =
            created(&at(group, version, plural, ""), body).unwrap();
        assert_eq!(object["rules"][0]["verbs"][0], "get", "{plural}");
        assert!(warnings.len() == 1 && warnings[0].contains("has no effect"), "{warnings:?}");
    }
}

#[test]
fn the_warning_for_an_ignored_object_names_its_equivalent() {
    for (group, plural) in
        [("", "services"), ("networking.k8s.io", "ingresses"), ("route.openshift.io", "routes")]
    {
        let body = json!({"metadata": {"name": "o"}});
        let warnings = created(&at(group, "v1", plural, ""), body).unwrap().warnings;
        assert!(warnings[0].contains("/v1/listeners/NAMESPACE/NAME"), "{warnings:?}");
    }
}

#[test]
fn an_object_that_would_not_restrict_or_run_anything_is_refused_with_the_remedy() {
    let spec = json!({"schedule": "0 3 * * *", "url": "https://git.test/a'; rm x"});
    let metadata =
        json!({"name": "o", "labels": {"pod-security.kubernetes.io/enforce": "baseline"}});
    for (group, version, plural, remedy) in [
        ("batch", "v1", "cronjobs", "`tenon schedules add '0 3 * * *' --name o`"),
        ("pipelinesascode.tekton.dev", "v1alpha1", "repositories", "`tenon repos add 'URL'`"),
        ("networking.k8s.io", "v1", "networkpolicies", "`tenon hosts set --namespace"),
        ("", "v1", "namespaces", "default-pod-template"),
    ] {
        let body = json!({"metadata": metadata, "spec": spec});
        let status = created(&at(group, version, plural, ""), body).unwrap_err();
        assert!(status.code == 403 && status.message.contains(remedy), "{status:?}");
    }
}

#[test]
fn the_name_of_an_rbac_object_is_any_path_segment() {
    for plural in ["roles", "rolebindings", "clusterroles", "clusterrolebindings"] {
        let at = at("rbac.authorization.k8s.io", "v1", plural, "");
        let create = |name| created(&at, json!({"metadata": {"name": name, "namespace": "ci"}}));
        assert!(create("system:Image_puller").is_ok());
        for name in ["..", "a/b", "a%b", "a\0"] {
            assert_eq!(create(name).unwrap_err().code, 422, "{name}");
        }
    }
}

#[test]
fn a_run_that_has_started_elsewhere_is_refused() {
    let create = |status: Value| {
        let spec = json!({"taskRef": {"name": "t"}});
        let run = json!({"metadata": {"name": "r"}, "spec": spec, "status": status});
        created(&at("tekton.dev", "v1beta1", "taskruns", ""), run)
    };
    let condition = |status| json!({"conditions": [{"type": "Succeeded", "status": status}]});
    for (status, state) in [
        (condition("True"), "finished"),
        (condition("False"), "finished"),
        (json!({"completionTime": "2026-01-01T00:00:00Z"}), "finished"),
        (json!({"startTime": "2026-01-01T00:00:00Z"}), "started"),
    ] {
        assert!(create(status).unwrap_err().message.contains(&format!("has already {state}")));
    }
    for status in [condition("Unknown"), json!({"podName": "", "startTime": null})] {
        create(status).unwrap();
    }
}

#[test]
fn a_listener_is_only_stored_if_tenon_can_evaluate_it() {
    let listeners = at("triggers.tekton.dev", "v1alpha1", "eventlisteners", "");
    let with = |interceptor: Value| {
        let trigger = json!({"interceptors": [interceptor], "template": {"ref": "build"}});
        json!({"metadata": {"name": "hooks"}, "spec": {"triggers": [trigger]}})
    };
    let stored = created(&listeners, with(json!({"cel": {"filter": "has(body.ref)"}}))).unwrap();
    assert_eq!(stored.warnings, Vec::<String>::new());
    // An export has the old syntax in the new version.
    let exported = json!({"metadata": {"name": "copy"}, "spec": stored.object["spec"]});
    assert!(created(&at("triggers.tekton.dev", "v1beta1", "eventlisteners", ""), exported).is_ok());

    let refused = created(&listeners, with(json!({"ref": {"name": "slack"}}))).unwrap_err();
    let expected = "spec.triggers[0].interceptors[0].ref.name: the interceptor \"slack\" is not";
    assert!(refused.message.contains(expected), "{}", refused.message);
}

#[test]
fn an_old_step_action_is_stored_in_the_new_version() {
    let actions = at("tekton.dev", "v1alpha1", "stepactions", "");
    let body = json!({"metadata": {"name": "a"}, "spec": {"image": "busybox", "script": "true"}});
    let object = created(&actions, body).unwrap().object;
    assert_eq!(object["apiVersion"], "tekton.dev/v1beta1");
    assert_eq!(convert::shown(actions.kind, object)["apiVersion"], "tekton.dev/v1alpha1");
}

#[test]
fn default_values_do_not_count_as_a_change_of_a_run() {
    let written = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "r"},
        "spec": {"pipelineSpec": {
            "params": [{"name": "p"}],
            "tasks": [{"name": "t", "taskSpec": {"steps": [{"image": "busybox"}]}}],
        }},
    });
    let runs = at("tekton.dev", "v1", "pipelineruns", "");
    let stored = created(&runs, written.clone()).unwrap().object;
    assert_ne!(stored["spec"], written["spec"]);
    let flags = FeatureFlags::default();
    assert!(!changes_run_spec(&stored, &written, &flags));
}

#[test]
fn an_update_requires_the_latest_version() {
    let tasks = at("tekton.dev", "v1", "tasks", "t");
    let mut stored = created(&tasks, task("t", &json!({"image": "busybox"}))).unwrap().object;
    let same = stored.clone();
    stored["metadata"]["resourceVersion"] = "5".into();
    let change =
        |body| update(&tasks, &stored, body, WriteOptions::default(), &FeatureFlags::default());
    assert_eq!(change(stored.clone()).unwrap().object, same);

    let mut new = stored.clone();
    new["metadata"]["labels"] = json!({"a": "b"});
    assert_eq!(change(new.clone()).unwrap().object["metadata"]["generation"], 1);
    new["spec"]["steps"][0]["image"] = "alpine".into();
    assert_eq!(change(new.clone()).unwrap().object["metadata"]["generation"], 2);

    for (field, value, code) in [
        ("resourceVersion", json!("4"), 409),
        ("resourceVersion", json!(null), 422),
        ("uid", json!("other"), 409),
        ("name", json!("other"), 400),
    ] {
        let mut wrong = new.clone();
        wrong["metadata"][field] = value;
        assert_eq!(change(wrong).unwrap_err().code, code, "{field}");
    }
}

#[test]
fn an_update_of_a_run_is_not_validated_again() {
    let runs = at("tekton.dev", "v1beta1", "pipelineruns", "r");
    let stored = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": {"name": "r", "namespace": "ci", "uid": "u", "resourceVersion": "5"},
        "spec": {"pipelineRef": {"name": "p"}, "taskRunTemplate": {"serviceAccountName": "default"}},
        "status": {"results": []},
    });
    let mut body = convert::shown(runs.kind, stored.clone());
    body["spec"]["status"] = "Cancelled".into();
    body["status"] = json!({});
    let mut expected = stored.clone();
    expected["spec"]["status"] = "Cancelled".into();
    expected["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    assert_eq!(
        update(&runs, &stored, body, WriteOptions::default(), &FeatureFlags::default())
            .unwrap()
            .object,
        expected
    );
}

#[test]
fn immutable_fields_cannot_change() {
    let maps = at("", "v1", "configmaps", "m");
    let stored = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m", "namespace": "ci", "uid": "u"}, "immutable": true, "data": {"a": "b"}});
    let mut new = stored.clone();
    assert!(
        update(&maps, &stored, new.clone(), WriteOptions::default(), &FeatureFlags::default())
            .is_ok(),
        "core kinds need no version"
    );
    new["data"]["a"] = "c".into();
    let error =
        update(&maps, &stored, new, WriteOptions::default(), &FeatureFlags::default()).unwrap_err();
    assert!(error.code == 422 && error.message.contains("data: Forbidden"), "{}", error.message);
    let options = DeleteOptions { uid: "other".to_owned(), ..DeleteOptions::default() };
    let error = check_delete(maps.kind, &stored, &options).unwrap_err();
    assert_eq!(
        error.message,
        "Operation cannot be fulfilled on configmaps \"m\": Precondition failed: UID in precondition: other, UID in object meta: u"
    );
}

#[test]
fn the_finalizers_of_a_run_are_limited() {
    let path = at("tekton.dev", "v1", "taskruns", "r");
    let metadata = json!({"name": "r", "namespace": "ci", "resourceVersion": "1"});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata});
    let set_finalizers = |count| {
        let mut new = run.clone();
        new["metadata"]["finalizers"] = vec!["example.com/keep"; count].into();
        update(&path, &run, new, WriteOptions::default(), &FeatureFlags::default())
    };
    set_finalizers(1_000).unwrap();
    assert_eq!(set_finalizers(1_001).unwrap_err().code, 422);
}
