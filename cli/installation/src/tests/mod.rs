//! Tests the report about an installation.

mod planned;

use std::process::Command;

use serde_json::{Value, json};
use tenon_intake::FetchedReferencesByKey;
use tenon_reporter::pretty::{Style, is_terminal_control, width};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::Source;
use tenon_triggers::TriggerFiles;

use crate::{Installation, Planner, Plans, Report, analyse, check_templates};

const TASK: &str = "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: build, namespace: ci},
  spec: {steps: [{image: alpine, script: make}]}}";
const ROLE_BINDING: &str =
    "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: deploy}}";

fn report_for(documents: &[&str]) -> Option<Report> {
    report_for_files(&[("ci/all.yaml", &documents.join("\n---\n"))])
}

fn report_for_files(files: &[(&str, &str)]) -> Option<Report> {
    report_in(None, files)
}

fn report_in(namespace: Option<&str>, files: &[(&str, &str)]) -> Option<Report> {
    let sources: Vec<Source> = files
        .iter()
        .map(|&(name, text)| Source { name: name.to_owned(), text: text.into() })
        .collect();
    let flags = FeatureFlags::default();
    let checked = tenon_intake::check(&sources, &flags);
    let warnings = check_templates(&TriggerFiles::load(&sources), &flags);
    let installation = Installation::read(&sources, &["ci".into()], namespace);
    let plans = Plans::new(&Planner::new(&installation, &[], FetchedReferencesByKey::new()));
    installation.needs_report().then(|| analyse(&installation, &checked, &warnings, &plans))
}

fn json_for(documents: &[&str]) -> Value {
    json!(report_for(documents).expect("the documents are an installation"))
}

/// Returns the first finding about a topic, or null.
fn finding<'a>(report: &'a Value, topic: &str) -> &'a Value {
    let findings = ["steps", "notNeeded"].map(|key| report[key].as_array().unwrap());
    findings.into_iter().flatten().find(|found| found["topic"] == topic).unwrap_or(&Value::Null)
}

fn names(objects: &Value) -> Vec<&str> {
    objects.as_array().unwrap().iter().map(|object| object["name"].as_str().unwrap()).collect()
}

fn object(api_version: &str, kind: &str, name: &str, spec: &Value) -> String {
    let metadata = json!({"name": name, "namespace": "ci"});
    json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}).to_string()
}

fn tekton(kind: &str, name: &str, spec: &Value) -> String {
    object("tekton.dev/v1", kind, name, spec)
}

fn triggers(kind: &str, name: &str, spec: &Value) -> String {
    object("triggers.tekton.dev/v1beta1", kind, name, spec)
}

fn task_with_script(name: &str, script: &str) -> String {
    tekton("Task", name, &json!({"steps": [{"image": "alpine", "script": script}]}))
}

fn cron_job(mut spec: Value, container: &Value) -> String {
    spec["jobTemplate"] = json!({"spec": {"template": {"spec": {"containers": [container]}}}});
    object("batch/v1", "CronJob", "nightly", &spec)
}

/// Returns the step for a CronJob that runs a script at three o'clock.
fn step_for_script(script: &str) -> Value {
    let env = json!([
        {"name": "SINK", "value": "http://el-builds.team.svc.cluster.local:8080"},
        {"name": "BRANCH", "value": "main"},
        {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "hook", "key": "token"}}},
    ]);
    let container = json!({"command": ["/bin/sh"], "args": ["-ec", script], "env": env});
    json_for(&[&cron_job(json!({"schedule": "0 3 * * *"}), &container)])["steps"][0].take()
}

#[test]
fn pipelines_alone_get_no_report() {
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: token}}";
    let deployment = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: app}}";
    let deploy = task_with_script("deploy", "kubectl apply -f app.yaml; curl app.prod.svc");
    assert!(report_for(&[TASK, &deploy, secret, deployment]).is_none());
    assert!(report_for(&[deployment, ROLE_BINDING]).is_none());
    assert!(report_for(&[TASK, ROLE_BINDING]).is_some());
}

#[test]
fn an_export_is_sorted_into_what_works_and_what_is_not_needed() {
    let report = json_for(&["
apiVersion: v1
kind: List
items:
- {apiVersion: tekton.dev/v1, kind: Task, metadata: {name: good, uid: a}, spec: {steps: [{image: a}]}}
- {apiVersion: tekton.dev/v1, kind: Task, metadata: {name: bad}, spec: {stepz: []}}
- {apiVersion: tekton.dev/v1, kind: Task, metadata: {name: good, namespace: b}, spec: {steps: []}}
- apiVersion: tekton.dev/v1
  kind: TaskRun
  metadata: {name: done}
  spec: {taskRef: {name: deleted}}
  status: {conditions: [{type: Succeeded, status: 'False'}]}
- {apiVersion: route.openshift.io/v1, kind: Route, metadata: {name: hook}, spec: {to: {name: el-push}}}
- {apiVersion: v1, kind: Service, metadata: {name: app}}
- {apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: tasks.tekton.dev}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: chains-config}}
"]);
    assert_eq!(names(&report["works"]), ["good"]);
    for (topic, name) in [
        ("errors", "bad"),
        ("not-validated", "good"),
        ("finished-runs", "done"),
        ("listener-network", "hook"),
        ("other-kinds", "app"),
        ("tekton-components", "tasks.tekton.dev"),
        ("chains", "chains-config"),
    ] {
        assert_eq!(names(&finding(&report, topic)["objects"]), [name], "{topic}");
    }
    assert!(finding(&report, "missing-tasks").is_null());
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let files =
        [("chart/job.yaml", "kind: [unclosed"), ("task.yaml", TASK), ("rbac.yaml", ROLE_BINDING)];
    let report = json!(report_for_files(&files));
    assert_eq!(finding(&report, "unread-files")["details"], json!(["chart/job.yaml"]));
}

#[test]
fn a_cron_job_that_posts_to_a_listener_becomes_a_schedule() {
    let spec = json!({"schedule": "@daily", "timeZone": "Europe/Berlin", "suspend": true});
    let container = json!({
        "image": "curlimages/curl:8",
        "args": ["-sX", "POST", "-H", "X-Kind: $(KIND)", "--data", "{}", "el-builds:8080"],
        "env": [{"name": "KIND", "value": "night"}],
    });
    let listener = triggers("EventListener", "builds", &json!({"triggers": [{"name": "all"}]}));
    let report = json_for(&[&cron_job(spec, &container), &listener]);
    let expected = json!([
        "tenon schedules add '0 0 * * *' --name nightly -n ci --zone Europe/Berlin --overlap allow \
         --listener builds --body '{}' -H 'X-Kind: night'",
        "tenon schedules pause nightly -n ci",
    ]);
    assert_eq!(finding(&report, "cron-job")["commands"], expected);
    // Nothing else calls the listener, so it should not be opened.
    assert!(finding(&report, "triggers-without-secret").is_null());
}

#[test]
fn a_patch_for_kustomize_is_not_taken_for_a_cron_job() {
    let kustomization = "{apiVersion: kustomize.config.k8s.io/v1beta1, kind: Kustomization}";
    let patch = cron_job(json!({"schedule": "0 3 * * *"}), &json!({"name": "trigger"}));
    let report = json_for(&[kustomization, &patch]);
    assert!(finding(&report, "cron-job").is_null() && finding(&report, "kustomize").is_object());
}

#[test]
fn the_body_is_found_in_common_forms_of_scripts() {
    for script in [
        r#"curl -d "{\"ref\": \"$BRANCH\"}" $SINK"#,
        r#"apk add curl && curl -fsS \
             --json '{"ref": "main"}' "${SINK}" 2>/dev/null"#,
        r#"wget -qO- --header='Content-Type: application/json' --post-data='{"ref": "main"}' $SINK"#,
        r#"echo '{"ref": "main"}' | curl -d@- --url $SINK # it's nightly"#,
        "curl --data-binary @- $SINK <<EOF\n{\n  \"ref\": \"$BRANCH\"\n}\nEOF\necho done",
        "REF=$BRANCH\ncat <<-EOF > /tmp/b\n{\"ref\": \"$REF\"}\nEOF\nanswer=$(curl -d @/tmp/b $SINK)",
    ] {
        let step = step_for_script(script);
        let expected = r#"tenon schedules add '0 3 * * *' --name nightly -n team --overlap allow --listener builds --body '{"ref": "main"}'"#;
        assert_eq!(step["commands"], json!([expected]), "{script}");
        assert_eq!(
            step["details"],
            json!(["The listener builds is not in the files."]),
            "{script}"
        );
    }
}

#[test]
fn values_that_only_exist_at_run_time_are_pointed_out() {
    for (script, note) in [
        (r#"curl -d "{\"day\": \"$(date +%F)\"}" $SINK"#, "computes the values"),
        (r#"curl -d "{\"token\": \"$TOKEN\"}" $SINK"#, "computes the values"),
        ("if test -f a; then BRANCH=a; fi; curl -d $BRANCH $SINK", "computes the values"),
        ("tkn pipeline start release -p day=$(date +%F)", "computes the values"),
        ("for n in 1 2; do curl -d {} $SINK; done", "in a condition or a loop"),
        ("jq -n {} > body; curl -d @body $SINK", "comes from a file or a program"),
        ("curl -H 'X-Gitlab-Token: hunter2' -d {} $SINK", "omits the header X-Gitlab-Token"),
    ] {
        let step = step_for_script(script).to_string();
        assert!(step.contains(note) && !step.contains("hunter2"), "{script}: {step}");
    }
}

#[test]
fn other_cron_jobs_become_schedules_with_files_or_retention_rules() {
    let start = step_for_script("tkn pipeline start release -p branch=$BRANCH --showlog");
    let add = "tenon schedules add '0 3 * * *' --name nightly -n ci --overlap allow -f RUN_FILE";
    assert_eq!(start["commands"], json!([format!("{add} -p branch=main")]));
    assert_eq!(step_for_script("kubectl create -f /run.yaml")["commands"], json!([add]));
    assert_eq!(step_for_script("curl https://el-nino.example.com")["commands"], json!([add]));

    let prune = step_for_script("tkn pipelinerun delete -f --keep=20 -n web");
    assert_eq!(prune["details"], json!(["{namespaces: [web], keep: 20}"]));
    let prune = step_for_script("kubectl get pr -o name | xargs -r kubectl delete pipelineruns");
    assert_eq!(prune["topic"], "pruning-cron-job");
}

#[test]
fn a_repository_becomes_a_command_without_its_password() {
    let spec = json!({
        "url": "https://bot:hunter2@git.example.com/acme/app",
        "git_provider": {"type": "forgejo"},
        "concurrency_limit": 2,
        "params": [{"name": "team", "value": "web shop"}, {"name": "key", "secret_ref": {"name": "a"}}],
    });
    let report =
        json_for(&[&object("pipelinesascode.tekton.dev/v1alpha1", "Repository", "app", &spec)]);
    let step = finding(&report, "repositories");
    let expected = "tenon repos add https://git.example.com/acme/app --name app -n ci --forge gitea \
                    -p 'team=web shop' --token-file FILE --webhook";
    assert_eq!(step["commands"], json!([expected]));
    assert_eq!(
        step["details"],
        json!(["The command for app omits concurrency_limit, the param key."])
    );
}

#[test]
fn listeners_get_their_url_and_the_permissions_that_they_need() {
    let github = json!({"ref": {"name": "github"}, "params": [
        {"name": "secretRef", "value": {"secretName": "hook", "secretKey": "token"}},
        {"name": "eventTypes", "value": ["pull_request"]},
    ]});
    let signed = json!({"triggers": [{"name": "review", "interceptors": [github]}]});
    let open = json!({"namespaceSelector": {"matchNames": ["*"]}});
    let report = json_for(&[
        &triggers("EventListener", "signed", &signed),
        &triggers("EventListener", "open", &open),
        &triggers("Trigger", "selected", &json!({})),
    ]);
    let urls = json!(["COORDINATOR/v1/listeners/ci/signed", "COORDINATOR/v1/listeners/ci/open"]);
    assert_eq!(finding(&report, "webhooks")["details"], urls);
    let commands = json!([
        "tenon listeners try signed -n ci -f ci --payload FILE -H 'X-GitHub-Event: pull_request'",
        "tenon listeners try open -n ci -f ci --payload FILE --other-namespaces",
        "tenon listeners list",
    ]);
    assert_eq!(finding(&report, "webhooks")["commands"], commands);
    assert_eq!(finding(&report, "triggers-without-secret")["details"], json!(["open: selected"]));
    for (topic, command) in [
        ("triggers-without-secret", "tenon listeners allow open -n ci --anonymous"),
        ("other-namespaces", "tenon listeners allow open -n ci --other-namespaces"),
        ("forks", "tenon listeners allow signed -n ci --forks"),
        ("missing-secrets", "tenon secrets set hook:token -n ci"),
    ] {
        assert_eq!(finding(&report, topic)["commands"], json!([command]));
    }
}

#[test]
fn addresses_inside_kubernetes_are_found_except_in_secrets() {
    let script = "# was old.tools.svc\n\
                  curl http://sonar.tools.svc.cluster.local:9000 $(params.app).prod.svc\n\
                  curl -d {} http://el-deploy:8080; jq .spec.svc; curl el-nino.example.com";
    let secret =
        "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {url: db.data.svc}}";
    let report = json_for(&[&task_with_script("scan", script), secret, ROLE_BINDING]);
    let services = json!(["$(params.app).prod.svc", "sonar.tools.svc.cluster.local"]);
    assert_eq!(finding(&report, "service-addresses")["details"], services);
    let listeners = json!(["el-deploy becomes COORDINATOR/v1/listeners/ci/deploy"]);
    assert_eq!(finding(&report, "listener-addresses")["details"], listeners);
    assert_eq!(names(&report["works"]), ["db"]);
}

#[test]
fn steps_that_use_the_credentials_of_their_pod_are_recognised() {
    for (script, expected) in [
        ("kubectl rollout status deploy/app", true),
        ("if ! /usr/bin/oc get ns; then exit 1; fi", true),
        ("pods=\"$(kubectl get pods)\"", true),
        ("timeout 60 helm upgrade --install app .", true),
        ("cat /var/run/secrets/kubernetes.io/serviceaccount/token", true),
        ("helm lint . && helm plugin install diff && kubectl kustomize .", false),
        ("echo 'now run kubectl apply' # kubectl get pods", false),
        ("export KUBECONFIG=/creds/config\nkubectl get pods", false),
        ("kubectl --kubeconfig=/creds/config get pods", false),
    ] {
        let report = json_for(&[&task_with_script("deploy", script), ROLE_BINDING]);
        assert_eq!(!finding(&report, "cluster-credentials").is_null(), expected, "{script}");
    }
}

#[test]
fn only_the_service_account_of_the_deploying_task_is_connected() {
    let tasks = ["build", "deploy"].map(|name| json!({"name": name, "taskRef": {"name": name}}));
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "a"}, "spec": {
        "pipelineRef": {"name": "release"},
        "taskRunTemplate": {"serviceAccountName": "builder"},
        "taskRunSpecs": [{"pipelineTaskName": "deploy", "serviceAccountName": "$(tt.params.account)"}],
    }});
    let template =
        json!({"params": [{"name": "account", "default": "deployer"}], "resourcetemplates": [run]});
    let report = json_for(&[
        TASK,
        &task_with_script("deploy", "kubectl apply -f app.yaml"),
        &tekton("Pipeline", "release", &json!({"tasks": tasks})),
        &triggers("TriggerTemplate", "push", &template),
    ]);
    let step = finding(&report, "cluster-credentials");
    assert_eq!(names(&step["objects"]), ["deploy"]);
    let expected = "tenon service-accounts connect deployer --kubeconfig FILE -n ci";
    assert_eq!(step["commands"], json!([expected]));
}

#[test]
fn missing_tasks_and_secrets_are_copied_from_the_old_cluster() {
    let tasks = json!([
        {"name": "a", "taskRef": {"name": "build"}},
        {"name": "b", "taskRef": {"name": "git-clone"}},
        {"name": "c", "taskRef": {"name": "buildah", "kind": "ClusterTask"}},
        {"name": "d", "taskRef": {"resolver": "hub", "params": [{"name": "name", "value": "lint"}]}},
    ]);
    let account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: bot, namespace: ci},
        secrets: [{name: git}, {name: vault}, {name: bot-token-x7k2p}], imagePullSecrets: [{name: registry}]}";
    let pipeline = tekton("Pipeline", "release", &json!({"tasks": tasks}));
    let external = json!({"target": {"name": "vault"}, "data": []});
    let external = object("external-secrets.io/v1", "ExternalSecret", "login", &external);
    let report = json_for(&[TASK, &pipeline, account, &external, ROLE_BINDING]);
    assert_eq!(names(&finding(&report, "external-secrets")["objects"]), ["login"]);
    let (get, create) = ("kubectl --context OLD get", "| kubectl --context tenon create -f -");
    let rename = r"'s/\bClusterTask\b/Task/g'";
    assert_eq!(
        finding(&report, "cluster-tasks")["commands"],
        json!([format!("sed -i {rename} ci/all.yaml")])
    );
    let expected = json!([
        format!("{get} clustertask buildah -o yaml | sed {rename} {create} -n ci"),
        format!("{get} task git-clone -n ci -o yaml {create}"),
    ]);
    assert_eq!(finding(&report, "missing-tasks")["commands"], expected);
    let expected = json!([format!("{get} secret git registry -n ci -o yaml {create}")]);
    assert_eq!(finding(&report, "missing-secrets")["commands"], expected);
}

#[test]
fn text_from_the_files_reaches_the_command_as_one_argument() {
    let body = r#"{"note": "it's $(echo one); `echo two` | \" & *"}"#;
    let container =
        json!({"command": ["curl", "-H", "-x: \u{1b}[31m\nred", "-d", body, "el-builds"]});
    let job =
        cron_job(json!({"schedule": "0 3 * * *"}), &container).replace("nightly", "-a b;\\u202e");
    let text = report_for(&[&job]).unwrap().render(Style::new(false), 60);
    assert!(!text.contains(|c| c != '\n' && is_terminal_control(c)), "{text}");

    let (_, command) = text.split_once("$ tenon").unwrap();
    let output =
        Command::new("sh").arg("-c").arg(format!("printf '%s\\n' {command}")).output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    let expected = [
        "schedules",
        "add",
        "0 3 * * *",
        "--name",
        "NAME",
        "-n",
        "ci",
        "--overlap",
        "allow",
        "--listener",
        "builds",
        "--body",
        body,
        r"-H=-x: \u{1b}[31m\nred",
    ];
    assert_eq!(printed.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn the_report_fits_a_terminal_with_80_columns() {
    let listener = triggers("EventListener", "builds", &json!({"triggers": [{"name": "all"}]}));
    let container =
        json!({"command": ["tkn", "pipeline", "start", "a", "-p", "environment=production"]});
    let job = cron_job(json!({"schedule": "0 3 * * *", "timeZone": "Europe/Berlin"}), &container);
    let text =
        report_for(&[TASK, &listener, &job, ROLE_BINDING]).unwrap().render(Style::new(false), 80);
    assert!(text.lines().all(|line| width(line) <= 80), "{text}");
    assert!(text.contains("Works unchanged\n  1 EventListener, 1 Task\n"), "{text}");
}

#[test]
fn broken_and_growing_scripts_end_with_a_small_report() {
    let sample =
        "A=\"é$(b `c` ${D} 'e')\" <<-'X' | f 2>&1 <<<$((1+(2))) \\\n(g) && sh -c \"$A\"\nX\n";
    let mut scripts: Vec<String> =
        sample.char_indices().map(|(end, _)| sample[..end].to_owned()).collect();
    scripts.push("$(".repeat(10_000));
    scripts.push("cat <<A ".repeat(10_000));
    scripts.push(format!("A=x; {} curl -d $A $SINK", "A=$A$A; ".repeat(100)));
    scripts.push("A='sh -c \"$A\"; sh -c \"$A\"'; sh -c \"$A\"".to_owned());
    for script in scripts {
        assert!(step_for_script(&script).to_string().len() < 50_000);
    }
}

fn template_spec(run_spec: &Value) -> Value {
    let metadata = json!({"name": "run-$(tt.params.a)-$(uid)", "labels": {"a": "$(tt.params.a)"}});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": metadata, "spec": run_spec});
    json!({"params": [{"name": "a"}, {"name": "b"}], "resourcetemplates": [run]})
}

#[test]
fn an_unknown_field_in_a_template_is_reported_with_its_line() {
    let named = "apiVersion: triggers.tekton.dev/v1beta1
kind: TriggerTemplate
metadata: {name: named}
spec:
  resourcetemplates:
    - apiVersion: tekton.dev/v1
      kind: PipelineRun
      metadata: {generateName: a-}
      spec:
        pipelineRef: {name: a}
        serviceAccountName: deployer";
    let spec = template_spec(&json!({"pipelineReff": {"name": "a"}}));
    let inline = triggers("Trigger", "inline", &json!({"template": {"spec": spec}}));
    let report = json_for(&[named, &inline]);
    let step = finding(&report, "template-runs");
    assert_eq!(names(&step["objects"]), ["named", "inline"]);
    assert_eq!(step["details"][0], r#"ci/all.yaml:11: json: unknown field "serviceAccountName""#);
    assert_eq!(report["works"], json!([]));
}

#[test]
fn only_errors_that_no_payload_avoids_are_reported_for_a_template() {
    let tasks = json!([{"name": "build", "taskRef": {"name": "build"}}]);
    let pipeline = json!({"params": [{"name": "needed"}], "tasks": tasks});
    let pipeline = tekton("Pipeline", "release", &pipeline);
    let step_for = |key: &str, value: Value| {
        let mut spec = json!({
            "pipelineRef": {"name": "release"},
            "params": [{"name": "needed", "value": "$(tt.params.a)"}],
            "timeouts": {"pipeline": "$(tt.params.b)"},
        });
        spec[key] = value;
        let template = triggers("TriggerTemplate", "push", &template_spec(&spec));
        finding(&json_for(&[TASK, &pipeline, &template]), "template-runs").clone()
    };
    for (key, value) in [
        ("status", json!("$(tt.params.a)")),
        ("pipelineRef", json!({"name": "$(tt.params.a)"})),
        ("timeouts", json!({"pipeline": "$(tt.params.b)", "tasks": "2h"})),
        ("timeouts", json!({"pipeline": "$(tt.params.a)$(tt.params.b)"})),
    ] {
        assert_eq!(step_for(key, value), Value::Null, "{key}");
    }
    let step = step_for("params", json!([]));
    assert!(step["details"].to_string().contains("ParameterMissing"), "{step}");
}

#[test]
fn the_apply_command_names_only_the_files_that_are_safe_to_apply() {
    let run = tekton("TaskRun", "once", &json!({"taskRef": {"name": "build"}}));
    let mixed = format!("{}\n---\n{}", task_with_script("a", "a"), run.replace("once", "demo"));
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: a}, stringData: {a: CHANGEME}}";
    let report = json!(report_for_files(&[
        ("mixed.yaml", &mixed),
        ("rbac.yaml", ROLE_BINDING),
        ("run.yaml", &run),
        ("secret.yaml", secret),
        ("task.yaml", TASK),
    ]));
    assert_eq!(report["filesToApply"], json!(["task.yaml"]));
    assert_eq!(
        finding(&report, "apply")["commands"][1],
        "kubectl --context tenon apply -f task.yaml"
    );
    let step = finding(&report, "apply-after-removal");
    assert_eq!(names(&step["objects"]), ["demo"]);
    assert_eq!(step["commands"], json!(["kubectl --context tenon apply -f mixed.yaml"]));
}

#[test]
fn placeholders_and_webhook_secrets_are_named_without_their_values() {
    let secret = |name: &str, field: &str, value: &str| {
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, field: {"token": value}}).to_string()
    };
    for (field, value, is_placeholder) in [
        ("stringData", "REPLACE_WITH_A_TOKEN", true),
        ("stringData", "db://<host>/app", true),
        ("stringData", "${TOKEN}", true),
        ("data", "Y2hhbmdlbWU=", true),
        ("stringData", "<settings>${env.TOKEN}</settings>", false),
    ] {
        let report = json_for(&[TASK, ROLE_BINDING, &secret("login", field, value)]);
        assert_eq!(finding(&report, "placeholder-secrets").is_object(), is_placeholder, "{value}");
        assert!(!report.to_string().contains(value), "{report}");
    }

    let reference = json!({"secretName": "hook", "secretKey": "token"});
    let filter = "header.canonical('X-Key').compareSecret('other', 'hook')";
    let interceptors = json!([
        {"ref": {"name": "github"}, "params": [{"name": "secretRef", "value": reference}]},
        {"ref": {"name": "cel"}, "params": [{"name": "filter", "value": filter}]},
    ]);
    let trigger = triggers("Trigger", "push", &json!({"interceptors": interceptors}));
    let report = json_for(&[&trigger, &secret("hook", "stringData", "hunter2")]);
    let commands = &finding(&report, "webhook-secrets")["commands"];
    assert_eq!(*commands, json!(["tenon secrets set hook:token -n ci"]));
    assert_eq!(finding(&report, "missing-secret-keys")["details"], json!(["hook: other"]));
    assert_eq!(names(&report["works"]), ["push"]);
    assert!(!report.to_string().contains("hunter2"), "{report}");
}

#[test]
fn a_listener_needs_a_permission_for_the_tasks_of_another_namespace() {
    let tasks = ["ci", "shared"].map(|namespace| {
        let params =
            json!([{"name": "name", "value": "a"}, {"name": "namespace", "value": namespace}]);
        json!({"name": namespace, "taskRef": {"resolver": "cluster", "params": params}})
    });
    let template = json!({"spec": template_spec(&json!({"pipelineRef": {"name": "release"}}))});
    let report = json_for(&[
        &tekton("Pipeline", "release", &json!({"tasks": tasks})),
        &triggers("EventListener", "push", &json!({"triggers": [{"template": template}]})),
    ]);
    let expected = json!(["tenon listeners allow push -n ci --tasks-from shared"]);
    assert_eq!(finding(&report, "tasks-from")["commands"], expected);
}

#[test]
fn missing_triggers_bindings_and_templates_are_named() {
    let bindings = json!([
        {"ref": "github-push", "kind": "ClusterTriggerBinding"},
        {"ref": "known"},
        {"name": "inline", "value": "a"},
    ]);
    let listed = json!([{"bindings": bindings, "template": {"ref": "ci"}}, {"triggerRef": "tag"}]);
    let report = json_for(&[
        &triggers("TriggerBinding", "known", &json!({})),
        &triggers("EventListener", "push", &json!({"triggers": listed})),
    ]);
    let copy = |what| {
        format!("kubectl --context OLD get {what} -o yaml | kubectl --context tenon create -f -")
    };
    let expected =
        ["clustertriggerbinding github-push", "trigger tag -n ci", "triggertemplate ci -n ci"];
    assert_eq!(finding(&report, "missing-triggers")["commands"], json!(expected.map(copy)));
}

#[test]
fn a_claim_without_a_name_is_not_applied() {
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, spec: {}}";
    let files = [("claim.yaml", claim), ("rbac.yaml", ROLE_BINDING), ("task.yaml", TASK)];
    assert_eq!(json!(report_for_files(&files))["filesToApply"], json!(["task.yaml"]));
}

#[test]
fn a_later_task_with_several_claims_is_named_unless_coschedule_allows_them() {
    let both = json!([{"name": "source"}, {"name": "downloads"}]);
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"generateName": "ci-"},
        "spec": {
            "workspaces": [
                {"name": "source", "volumeClaimTemplate": {"spec": {}}},
                {"name": "downloads", "persistentVolumeClaim": {"claimName": "downloads"}},
            ],
            "pipelineSpec": {"workspaces": both, "tasks": [
                {"name": "fetch", "taskRef": {"name": "build"}},
                {"name": "compile", "runAfter": ["fetch"], "workspaces": both, "taskSpec": {
                    "workspaces": both, "steps": [{"image": "alpine", "script": "make"}],
                }},
            ]},
        },
    });
    let template = triggers("TriggerTemplate", "ci", &json!({"resourcetemplates": [run]}));
    let report = json_for(&[TASK, &template]);
    let details = finding(&report, "template-runs")["details"].to_string();
    assert!(details.contains("compile") && details.contains("coschedule"), "{report}");

    let flags = "{apiVersion: v1, kind: ConfigMap, data: {coschedule: disabled},
        metadata: {name: feature-flags, namespace: tekton-pipelines}}";
    let report = json_for(&[TASK, &template, flags]);
    assert_eq!(names(&report["works"]), ["build", "ci"]);
}

#[test]
fn restrictions_that_tenon_refuses_need_a_step() {
    let spec = json!({"podSelector": {}, "policyTypes": ["Egress"]});
    let policy = object("networking.k8s.io/v1", "NetworkPolicy", "no-egress", &spec);
    let report = json_for(&[TASK, &policy]);
    assert_eq!(report["notNeeded"], json!([]));
    let commands = &finding(&report, "network-policies")["commands"];
    assert_eq!(*commands, json!(["tenon hosts set --namespace ci HOST..."]));

    let quota = object("v1", "ResourceQuota", "scoped", &json!({"scopes": ["BestEffort"]}));
    let namespace = "{apiVersion: v1, kind: Namespace,
      metadata: {name: ci, labels: {pod-security.kubernetes.io/enforce: restricted}}}";
    let report = json_for(&[TASK, &quota, namespace]);
    assert_eq!(names(&finding(&report, "unenforced-restrictions")["objects"]), ["scoped", "ci"]);
    assert_eq!(names(&report["works"]), ["build"]);
}
