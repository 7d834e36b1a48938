//! Tests in which several clients write the same object.

use tenon_tekton::flags::FeatureFlags;

use super::*;
use crate::kinds;
use crate::options::WriteOptions;
use crate::path::ObjectPath;
use crate::write::{self, NewObjectValues};

/// An object as the server stores it, and the warning of the last request.
#[derive(Default)]
struct Stored {
    object: Option<Value>,
    warning: Option<String>,
}

impl Stored {
    fn apply(&mut self, manager: &str, file: &Value) -> Value {
        self.write(manager, file, true, false).unwrap()
    }

    fn force(&mut self, manager: &str, file: &Value) -> Value {
        self.write(manager, file, true, true).unwrap()
    }

    /// Returns the error message of an apply that must conflict.
    fn conflict(&self, manager: &str, file: &Value) -> String {
        let mut copy = Stored { object: self.object.clone(), warning: None };
        let status = copy.write(manager, file, true, false).unwrap_err();
        assert_eq!(status.code, 409);
        status.message
    }

    /// Creates or replaces the object without server-side apply.
    fn put(&mut self, manager: &str, file: &Value) -> Value {
        self.write(manager, file, false, false).unwrap()
    }

    fn write(
        &mut self,
        manager: &str,
        file: &Value,
        is_apply: bool,
        force: bool,
    ) -> Result<Value, Status> {
        let text = |field: &str| file[field].as_str().unwrap();
        let kind = kinds::find_object(text("apiVersion"), text("kind")).unwrap();
        let at = ObjectPath { kind, namespace: "ci".into(), name: "x".into(), subresource: None };
        let recorded = self.object.as_mut().and_then(FieldOwners::take);
        let mut change = FieldChange::new(kind, manager, self.object.as_ref(), recorded);
        let mut wanted = if is_apply { change.apply(file) } else { file.clone() };
        let (options, flags) = (WriteOptions::default(), FeatureFlags::default());
        let written = if let Some(stored) = &self.object {
            wanted["metadata"]["resourceVersion"] = "1".into();
            write::update(&at, stored, wanted, options, &flags)
        } else {
            let fresh = NewObjectValues { now: jiff::Timestamp::UNIX_EPOCH, random: [0; 16] };
            write::create(&at, wanted, options, &flags, &fresh)
        };
        let mut object = written.unwrap().object;
        let shown = object.clone();
        self.warning = change.finish(&mut object, force)?;
        object["metadata"]["resourceVersion"] = "1".into();
        self.object = Some(object);
        Ok(shown)
    }

    /// Removes the owners, like a release that did not record them.
    fn forget_owners(&mut self) {
        self.object.as_mut().and_then(FieldOwners::take).unwrap();
    }
}

fn core(kind: &str, mut fields: Value) -> Value {
    fields["apiVersion"] = "v1".into();
    fields["kind"] = kind.into();
    fields["metadata"]["name"] = "x".into();
    fields
}

fn config_map(data: Value) -> Value {
    core("ConfigMap", Value::from_iter([("data", data)]))
}

fn task() -> Value {
    let spec = json!({"steps": [{"image": "busybox"}]});
    json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "x"}, "spec": spec})
}

fn task_that_skips_tests() -> Value {
    let mut task = task();
    task["spec"]["stepTemplate"] = json!({"env": [{"name": "SKIP_TESTS", "value": "1"}]});
    task["metadata"]["labels"] = json!({"tests": "skipped"});
    task
}

#[test]
fn fields_that_a_manager_no_longer_sends_are_removed() {
    let mut stored = Stored::default();
    stored.apply("ci", &task_that_skips_tests());
    let object = stored.apply("ci", &task());
    assert_eq!(object["spec"], task()["spec"]);
    assert!(object["metadata"].get("labels").is_none(), "{object}");
    let before = stored.object.clone();
    stored.apply("ci", &task());
    assert_eq!(stored.object, before);
}

#[test]
fn a_field_stays_until_its_last_owner_removes_it() {
    let mut stored = Stored::default();
    stored.apply("kubectl", &config_map(json!({"a": "1", "shared": "1", "taken": "1"})));
    stored.force("other", &config_map(json!({"b": "2", "shared": "1", "taken": "2"})));
    let object = stored.apply("kubectl", &config_map(Value::Null));
    assert_eq!(object["data"], json!({"b": "2", "shared": "1", "taken": "2"}));
    assert_eq!(stored.apply("other", &config_map(json!({"b": "2"})))["data"], json!({"b": "2"}));
}

#[test]
fn fields_that_were_edited_by_hand_stay() {
    let mut stored = Stored::default();
    stored.apply("kubectl", &config_map(json!({"a": "1", "b": "1", "c": "1"})));
    stored.put("kubectl-edit", &config_map(json!({"a": "1", "b": "edited", "c": "1", "d": "new"})));
    let object = stored.apply("kubectl", &config_map(json!({"a": "1"})));
    assert_eq!(object["data"], json!({"a": "1", "b": "edited", "d": "new"}));
}

#[test]
fn a_kept_part_of_a_task_causes_a_warning() {
    let mut stored = Stored::default();
    stored.put("kubectl-create", &task_that_skips_tests());
    stored.apply("kubectl", &task());
    assert!(stored.warning.unwrap().contains("keeps spec.stepTemplate"));
}

#[test]
fn a_file_replaces_the_content_that_an_earlier_release_has_stored() {
    for manager in ["kubectl", "helm", "argocd-controller"] {
        let mut stored = Stored::default();
        stored.apply(manager, &task_that_skips_tests());
        stored.forget_owners();
        let mut note = task();
        note["spec"] = json!({"description": "a note"});
        assert!(stored.apply("notes", &note)["spec"]["stepTemplate"].is_object());

        let object = stored.apply(manager, &task());
        assert_eq!(
            object["spec"],
            json!({"description": "a note", "steps": [{"image": "busybox"}]})
        );
        assert_eq!(object["metadata"]["labels"]["tests"], "skipped");
    }
}

#[test]
fn server_side_apply_continues_after_client_side_apply() {
    let mut stored = Stored::default();
    let mut first = task_that_skips_tests();
    first["metadata"]["annotations"] = json!({LAST_APPLIED: first.to_string()});
    first["metadata"]["labels"]["team"] = "blue".into();
    stored.put("kubectl-client-side-apply", &first);
    let object = stored.apply("kubectl", &task());
    assert_eq!(object["spec"], task()["spec"]);
    assert_eq!(object["metadata"]["labels"], json!({"team": "blue"}));
    assert_eq!(object["metadata"]["annotations"][LAST_APPLIED], format!("{}\n", task()));

    let mut stored = Stored::default();
    stored.put("helm", &task_that_skips_tests());
    assert_eq!(stored.apply("helm", &task())["spec"], task()["spec"]);
}

#[test]
fn a_manager_can_change_the_api_version() {
    let mut stored = Stored::default();
    let mut old = task();
    old["apiVersion"] = "tekton.dev/v1beta1".into();
    old["spec"]["stepTemplate"] = json!({"resources": {"limits": {"cpu": "1"}}});
    stored.apply("kubectl", &old);
    assert_eq!(stored.apply("kubectl", &task())["spec"], task()["spec"]);
}

#[test]
fn keys_of_a_secret_are_removed_and_hidden_values_are_kept() {
    let mut stored = Stored::default();
    stored.apply("kubectl", &core("Secret", json!({"stringData": {"a": "x", "b": "y"}})));
    let mut secret = stored.apply("kubectl", &core("Secret", json!({"stringData": {"a": "x"}})));
    assert_eq!(secret["data"], json!({"a": "eA=="}));
    secrets::hide_values(&mut secret);
    assert_eq!(stored.apply("kubectl", &secret)["data"], json!({"a": "eA=="}));
}

#[test]
fn a_secret_of_an_earlier_release_keeps_its_keys_with_a_warning() {
    let mut stored = Stored::default();
    stored.put("kubectl-create", &core("Secret", json!({"stringData": {"a": "x", "b": "y"}})));
    stored.forget_owners();
    let secret = stored.apply("kubectl", &core("Secret", json!({"stringData": {"a": "x"}})));
    assert_eq!(secret["data"], json!({"a": "eA==", "b": "eQ=="}));
    assert!(stored.warning.unwrap().contains("keeps data.b"));
}

#[test]
fn the_secrets_of_a_service_account_can_have_different_owners() {
    let account = |names: &[&str]| {
        let secrets: Value = names.iter().map(|name| json!({"name": name})).collect();
        core("ServiceAccount", json!({"secrets": secrets}))
    };
    let mut stored = Stored::default();
    stored.apply("kubectl", &account(&["git", "old"]));
    stored.apply("other", &account(&["registry"]));
    let object = stored.apply("kubectl", &account(&["git"]));
    assert_eq!(object["secrets"], account(&["git", "registry"])["secrets"]);
}

#[test]
fn a_file_without_the_status_starts_a_pending_run_and_keeps_a_cancellation() {
    let mut run = task();
    run["kind"] = "TaskRun".into();
    run["spec"] = json!({"taskRef": {"name": "t"}});
    for (status, expected) in
        [("TaskRunPending", Value::Null), ("TaskRunCancelled", "TaskRunCancelled".into())]
    {
        let mut object = run.clone();
        object["spec"]["status"] = status.into();
        object["metadata"]["resourceVersion"] = "1".into();
        let mut stored = Stored { object: Some(object), warning: None };
        assert_eq!(stored.apply("kubectl", &run)["spec"]["status"], expected);
    }
}

#[test]
fn changing_the_field_of_another_manager_needs_force() {
    let mut stored = Stored::default();
    stored.apply("security", &config_map(json!({"scan": "on"})));
    let file = config_map(json!({"scan": "off", "own": "1"}));
    let message = stored.conflict("team", &file);
    assert_eq!(message, "Apply failed with 1 conflict: conflict with \"security\": .data.scan");

    assert_eq!(stored.force("team", &file)["data"]["scan"], "off");
    stored.apply("team", &config_map(json!({"scan": "sometimes"})));
}

#[test]
fn an_edit_conflicts_until_the_file_has_the_same_value() {
    let mut stored = Stored::default();
    stored.apply("kubectl", &config_map(json!({"a": "1"})));
    stored.put("kubectl-edit", &config_map(json!({"a": "edited"})));
    assert!(stored.conflict("kubectl", &config_map(json!({"a": "1"}))).contains("kubectl-edit"));

    stored.apply("kubectl", &config_map(json!({"a": "edited"})));
    stored.apply("kubectl", &config_map(json!({"a": "2"})));
}

#[test]
fn only_kubectl_takes_over_the_fields_of_client_side_apply() {
    let mut stored = Stored::default();
    stored.put(CLIENT_SIDE_MANAGER, &config_map(json!({"a": "1"})));
    stored.conflict("other", &config_map(json!({"a": "2"})));
    stored.apply("kubectl", &config_map(json!({"a": "2"})));
}

#[test]
fn a_conflict_does_not_confirm_the_value_of_a_secret() {
    let secret = |value: &str| core("Secret", json!({"stringData": {"token": value}}));
    let mut stored = Stored::default();
    stored.apply("owner", &secret("right"));
    assert_eq!(stored.conflict("other", &secret("right")), stored.conflict("other", &secret("no")));

    stored.force("other", &secret("right"));
    stored.apply("other", &secret("right"));
}
