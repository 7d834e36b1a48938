//! Tests which of a run's Secrets are copied, renamed and masked.

use serde_json::json;

use super::super::private_secrets::{NOTE_KEY, PrivateSecrets};
use super::*;

/// Returns a Task that reads the Secret `name`, and whose param `which` defaults to `token`.
fn task_spec(name: &str) -> Value {
    let step = json!({ "name": "s", "envFrom": [{ "secretRef": { "name": name } }] });
    json!({ "params": [{ "name": "which", "default": "token" }], "steps": [step] })
}

/// Returns a run with one task that reads the Secret `name` and has the further fields `task`.
fn pipeline_run(name: &str, mut task: Value) -> Value {
    task["name"] = "a".into();
    task["taskSpec"] = task_spec(name);
    json!({ "kind": "PipelineRun", "spec": {
        "params": [{ "name": "stage", "value": "prod" }, { "name": "all", "value": ["git", "token"] }],
        "pipelineSpec": { "tasks": [task] },
    } })
}

/// Describes the Secrets of a run and its renamed references. The suffix is `1f`.
fn describe(mut run: Value, of_accounts: &[&str]) -> String {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let brought = names(&["git", "prod-key", "token", "unrelated"]);
    let list = SecretList::new(&mut run, &brought, &names(of_accounts));
    let private = Vec::from_iter(list.names(|delivery| delivery == Delivery::Private)).join("\n");
    let note = json!({ "metadata": { "uid": "1f" }, "data": { NOTE_KEY: private } });
    PrivateSecrets::of(&note).rename_references(&mut run);
    let mut parts: Vec<String> =
        list.secrets.iter().map(|(name, delivery)| format!("{name}={delivery:?}")).collect();
    visit_fields(&mut run, &mut |name| parts.push(name.clone()));
    parts.extend(list.warnings.iter().map(|_| "warning".to_owned()));
    parts.join(" ")
}

#[test]
fn params_select_only_the_secrets_that_they_name() {
    let which = |value: &str| json!([{ "name": "which", "value": value }]);
    for (name, task, expected) in [
        ("token", json!({}), "token=Private token-1f"),
        ("$(params.which)", json!({}), "token=Private $(params.which)-1f"),
        ("$(params.stage)-key", json!({}), "prod-key=Private $(params.stage)-key-1f"),
        (
            "$(params.which)",
            json!({ "params": which("$(params.stage)-key") }),
            "prod-key=Private $(params.which)-1f",
        ),
        (
            "$(params.which)",
            json!({ "matrix": { "params": which("$(params.all[*])") } }),
            "git=Private token=Private $(params.which)-1f",
        ),
        ("$(params.which)", json!({ "params": which("theirs") }), "theirs=Cluster $(params.which)"),
    ] {
        assert_eq!(describe(pipeline_run(name, task), &[]), expected);
    }
    let task_run =
        json!({ "kind": "TaskRun", "spec": { "taskSpec": task_spec("$(params.which)") } });
    assert_eq!(describe(task_run, &[]), "token=Private $(params.which)-1f");
}

#[test]
fn workspaces_and_pod_templates_get_params_too() {
    let mut run = pipeline_run("theirs", json!({}));
    let source = json!({ "secret": { "name": "$(params.stage)-key" } });
    run["spec"]["workspaces"] = json!([{ "name": "w", "projected": { "sources": [source] } }]);
    let template = json!({ "imagePullSecrets": [{ "name": "$(params.which)" }] });
    run["spec"]["taskRunTemplate"] = json!({ "podTemplate": template });
    let described = describe(run, &[]);
    assert!(described.starts_with("prod-key=Private theirs=Cluster token=Private "), "{described}");
    assert_eq!(described.matches("-1f").count(), 2, "{described}");
}

#[test]
fn a_secret_of_a_service_account_keeps_its_name() {
    let described = describe(pipeline_run("git", json!({})), &["git", "theirs"]);
    assert_eq!(described, "git=Shared theirs=ClusterAccount git");
}

#[test]
fn a_matrix_that_also_selects_a_secret_of_the_cluster_keeps_its_names() {
    let task = json!({ "matrix": { "params": [{ "name": "which", "value": ["git", "theirs"] }] } });
    let described = describe(pipeline_run("$(params.which)", task), &[]);
    assert_eq!(described, "git=Shared theirs=Cluster $(params.which)");
}

#[test]
fn a_name_from_a_result_never_exposes_secrets_to_other_runs() {
    let run = pipeline_run("$(tasks.b.results.r)", json!({}));
    assert_eq!(
        describe(run, &["git"]),
        "git=Shared prod-key=Private token=Private unrelated=Private $(tasks.b.results.r)-1f warning"
    );
    let task = json!({ "matrix": { "params": [{ "name": "which", "value": "$(tasks.b.results.r[*])" }] } });
    let described = describe(pipeline_run("$(params.which)-key", task), &[]);
    assert_eq!(described, "prod-key=Private $(params.which)-key-1f warning");
}

#[test]
fn the_task_run_stands_in_for_a_pod_that_cannot_be_read() {
    let secrets = RunSecrets::default();
    let add =
        |kind, task_run: &Value| secrets.add_pod("p", Err(ApiError::new(kind, "no")), task_run);
    let mut task_run = json!({ "spec": { "taskSpec": task_spec("$(context.taskRun.namespace)") } });
    assert!(add(ApiErrorKind::NotFound, &task_run).unwrap().contains("may not be masked"));

    task_run["status"] = json!({ "taskSpec": task_spec("web") });
    assert_eq!(add(ApiErrorKind::NotFound, &task_run), None);
    assert_eq!(Vec::from_iter(secrets.list().names(|_| true)), ["web"]);
    assert!(add(ApiErrorKind::Forbidden, &task_run).unwrap().contains("permit `get` for pods"));
}

#[test]
fn an_account_that_tekton_chooses_warns_about_a_renamed_secret() {
    let git = BTreeSet::from(["git".to_owned()]);
    let mut list = SecretList::new(&mut pipeline_run("git", json!({})), &git, &BTreeSet::new());
    list.add_chosen_account("pipeline", git);
    assert!(list.warnings[0].contains("does not get the run's Secret git"), "{:?}", list.warnings);
}
