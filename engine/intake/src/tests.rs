//! Tests of complete requests.

use tenon_engine::command::RunObject;
use tenon_tekton::duration::GoDuration;
use tenon_tekton::v1::PipelineRun;

use super::*;

const PIPELINE: &str = r#"
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: build}
spec:
  params: [{name: revision}, {name: kept, default: old}]
  tasks:
  - name: only
    taskSpec: {steps: [{name: s, image: busybox, script: "true"}]}
"#;

fn request(text: &str) -> RunRequest {
    RunRequest {
        inherited_directories: Vec::new(),
        repository: None,
        sources: vec![Source { name: "a.yaml".to_owned(), text: text.into() }],
        pipeline: None,
        task: None,
        run: None,
        params: Vec::new(),
        workspaces: Vec::new(),
        namespace: "team".to_owned(),
        timeout: None,
        parallel: None,
        cache: None,
        records_hosts: false,
        for_cluster: None,
        traceparent: None,
        tracestate: None,
        flags: FeatureFlags::default(),
        front: RequestOrigin::Api,
    }
}

fn prepared(request: &RunRequest) -> (Result<Vec<PreparedRun>>, Vec<RequestNotice>) {
    let mut remarks = Vec::new();
    let mut last = 0;
    let mut random = || {
        last += 1;
        last
    };
    let mut chance = RunSeed { now: Time(1_000_000_000_000), random: &mut random };
    let result = prepare(request, &mut chance, &mut |remark| remarks.push(remark));
    (result, remarks)
}

fn only(request: &RunRequest) -> PipelineRun {
    let (result, _) = prepared(request);
    match result.unwrap_or_else(|error| panic!("{error:?}")).remove(0).submission.run {
        RunObject::PipelineRun(run) => *run,
        RunObject::TaskRun(_) => panic!("a TaskRun"),
    }
}

#[test]
fn a_value_that_selects_no_task_is_reported() {
    let mut request = request(
        "apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: ci}
spec:
  params: [{name: enable, type: array, default: []}]
  tasks:
  - name: deploy
    when: [{input: deploy, operator: in, values: ['$(params.enable[*])']}]
    taskSpec: {steps: [{image: busybox}]}",
    );
    request.params = ["deploy", "depoly"].map(|value| ("enable".into(), value.into())).to_vec();
    let messages = find_unmatched_values(&request, &prepared(&request).0.unwrap()[0].submission);
    assert_eq!(messages.len(), 1);
    assert!(messages[0].ends_with(r#""depoly" selects no task; the choices are deploy"#));
}

#[test]
fn a_pipeline_becomes_a_run_with_the_options_of_the_request() {
    let mut request = request(PIPELINE);
    request.params = vec![("revision".to_owned(), "main".to_owned())];
    request.timeout = Some("90s".to_owned());
    let run = only(&request);
    assert!(run.metadata.name.starts_with("build-run-"), "{}", run.metadata.name);
    assert_eq!(run.metadata.namespace, "team");
    assert_eq!(run.spec.params[0].value.as_str(), Some("main"));
    assert_eq!(run.spec.timeouts.unwrap().pipeline, Some(GoDuration::parse("90s").unwrap()));
    let (_, remarks) = prepared(&request);
    assert!(
        matches!(&remarks[..], [RequestNotice::Note(note)] if note.contains("Pipeline \"build\""))
    );
}

#[test]
fn the_same_random_numbers_create_the_same_submission() {
    let request = request(PIPELINE);
    let (first, second) = (prepared(&request).0.unwrap(), prepared(&request).0.unwrap());
    assert_eq!(first[0].submission, second[0].submission);
}

#[test]
fn one_of_several_run_objects_can_be_selected() {
    let run = |name: &str| {
        format!(
            "---\napiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: {name}}}\n\
             spec: {{pipelineRef: {{name: build}}, params: [{{name: revision, value: x}}]}}\n"
        )
    };
    let mut request = request(&format!("{PIPELINE}{}{}", run("one"), run("two")));
    assert_eq!(prepared(&request).0.err().unwrap().code(), "invalid/several-runs");
    request.front = RequestOrigin::CommandLine;
    assert_eq!(prepared(&request).0.unwrap().len(), 2);
    request.run = Some(1);
    assert_eq!(only(&request).metadata.name, "two");
    request.run = Some(2);
    assert_eq!(prepared(&request).0.err().unwrap().code(), "invalid/choice");
}

#[test]
fn errors_have_stable_codes() {
    let with = |change: &dyn Fn(&mut RunRequest)| {
        let mut request = request(PIPELINE);
        change(&mut request);
        prepared(&request).0.err().unwrap().code()
    };
    assert_eq!(with(&|it| it.sources[0].text = "kind: [".into()), "invalid/manifest");
    assert_eq!(with(&|it| it.sources.clear()), "invalid/nothing-to-run");
    assert_eq!(with(&|it| it.pipeline = Some("bild".into())), "invalid/no-such-document");
    assert_eq!(with(&|it| it.timeout = Some("soon".into())), "invalid/timeout");
    let twice = [("revision".to_owned(), "a".to_owned()), ("revision".to_owned(), "b".to_owned())];
    assert_eq!(with(&|it| it.params = twice.to_vec()), "invalid/param");
    let workspace = ("w".to_owned(), "/etc".to_owned());
    assert_eq!(with(&|it| it.workspaces = vec![workspace.clone()]), "invalid/workspace");
}

#[test]
fn unused_params_and_workspaces_are_reported() {
    let mut request = request(
        r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: r}
spec:
  pipelineSpec:
    params: [{name: revision, default: main}]
    workspaces: [{name: source}]
    tasks:
    - name: only
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{name: s, image: busybox, script: "echo"}]
"#,
    );
    let pairs = |names: &[&str], value: &str| -> Vec<(String, String)> {
        names.iter().map(|name| ((*name).to_owned(), value.to_owned())).collect()
    };
    request.params = pairs(&["revision", "revisoin"], "x");
    request.workspaces = pairs(&["source", "srx"], "emptyDir");
    let (result, remarks) = prepared(&request);
    assert_eq!(result.map(|runs| runs.len()).map_err(|error| error.to_string()), Ok(1));
    let notes: Vec<String> = remarks
        .into_iter()
        .filter_map(|remark| match remark {
            RequestNotice::Note(note) => Some(note),
            RequestNotice::Warning(_) => None,
        })
        .collect();
    assert_eq!(
        notes,
        [
            "param revisoin: no such param is declared; did you mean \"revision\"?",
            "workspace srx: no such workspace is declared",
        ]
    );
}

/// The objects that are stored in the namespace `team`: their kind, name and other fields.
struct Stored(Vec<(&'static str, &'static str, &'static str)>);

impl StoredObjects for Stored {
    fn get(&mut self, namespace: &str, kind: &str, name: &str) -> Option<Source> {
        let is_it = |it: &&(&str, &str, &str)| (it.0, it.1, "team") == (kind, name, namespace);
        let (_, _, rest) = self.0.iter().find(is_it)?;
        let version = if matches!(kind, "Task" | "Pipeline") { "tekton.dev/v1" } else { "v1" };
        let text =
            format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}}}, {rest}}}");
        Some(Source { name: format!("{kind} {name}"), text: text.into() })
    }

    fn names(&mut self, namespace: &str, kind: &str) -> Vec<String> {
        let known = self.0.iter().filter(|it| it.0 == kind && namespace == "team");
        known.map(|it| it.1.to_owned()).collect()
    }
}

fn with_stored(request: &RunRequest) -> (Result<Vec<PreparedRun>>, Vec<RequestNotice>) {
    let greet = "spec: {params: [{name: all, type: array}], steps: [{name: s, image: stored, \
                 env: [{name: A, valueFrom: {secretKeyRef: {name: $(params.stage)-token, key: a}}}]}]}";
    let mut stored = Stored(vec![
        ("Task", "greet", greet),
        ("Pipeline", "all", "spec: {tasks: [{name: a, taskRef: {name: greet}}]}"),
        ("ServiceAccount", "default", "secrets: [{name: login}]"),
        ("Secret", "login", "stringData: {a: b}"),
        ("Secret", "prod-token", "stringData: {a: b}"),
        ("Secret", "unused", "stringData: {a: b}"),
        ("ConfigMap", "settings", "data: {a: b}"),
    ]);
    let mut remarks = Vec::new();
    let mut chance = RunSeed { now: Time(1), random: &mut || 7 };
    let mut remark = |it| remarks.push(it);
    let answers = FetchedReferencesByKey::new();
    let result = prepare_with(request, &answers, Some(&mut stored), &mut chance, &mut remark);
    (result, remarks)
}

#[test]
fn a_run_uses_the_stored_objects_of_its_namespace() {
    let run = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\n\
               spec: {taskRef: {name: greet}}\n";
    let mut asked = request(run);
    asked.params = vec![("all".to_owned(), "one".to_owned())];
    asked.workspaces = vec![("w".to_owned(), "configmap:settings".to_owned())];
    let (prepared, remarks) = with_stored(&asked);
    let prepared = prepared.unwrap().remove(0);
    assert!(!remarks.iter().any(|it| matches!(it, RequestNotice::Warning(_))), "{remarks:?}");
    assert_eq!(prepared.submission.tasks["greet"].spec.steps[0].image, "stored");
    let RunObject::TaskRun(run) = &prepared.submission.run else { panic!("no TaskRun") };
    assert!(matches!(run.spec.params[0].value, tenon_tekton::v1::ParamValue::Array(_)));
    let secrets: Vec<&String> = prepared.materials.secrets.keys().collect();
    assert_eq!(secrets, ["login", "prod-token"]);
    assert!(prepared.materials.config_maps.contains_key("settings"));

    // A document of the request takes precedence over a stored object.
    let own = "---\napiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: greet}\n\
               spec: {steps: [{name: s, image: own}]}\n";
    asked.sources.push(Source { name: "b.yaml".to_owned(), text: own.into() });
    let prepared = with_stored(&asked).0.unwrap().remove(0);
    assert_eq!(prepared.submission.tasks["greet"].spec.steps[0].image, "own");
    assert_eq!(prepared.materials.secrets.len(), 1);
}

#[test]
fn many_names_with_variables_are_not_compared_with_many_stored_objects() {
    let secrets: Vec<String> = (0..200).map(|n| format!("{{name: '$(params.a)-{n}'}}")).collect();
    let text = format!(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: r}}\n\
         spec: {{taskRef: {{name: a}}, podTemplate: {{imagePullSecrets: [{}]}}}}\n",
        secrets.join(", ")
    );
    let mut stored = Stored(vec![("Secret", "login", "stringData: {a: b}"); 10_000]);
    let mut chance = RunSeed { now: Time(1), random: &mut || 7 };
    let (asked, answers) = (request(&text), FetchedReferencesByKey::new());
    let result = prepare_with(&asked, &answers, Some(&mut stored), &mut chance, &mut drop);
    assert_eq!(result.err().map(|error| error.code()), Some(codes::TOO_LARGE_EXPANSION));
}

#[test]
fn the_searches_for_all_levels_of_references_share_a_limit() {
    use serde_json::json;
    let reference = |level: usize| {
        let name = json!({"name": "name", "value": format!("p{level}")});
        json!({"resolver": "cluster", "params": [name]})
    };
    let link = |level: usize| {
        let spec = json!({"tasks": [{"name": "next", "pipelineRef": reference(level + 1)}]});
        ("Pipeline", &*format!("p{level}").leak(), &*format!("spec: {spec}").leak())
    };
    let prepare_with_copies = |copies: usize| {
        // Each search expands this task, in addition to the next level.
        let step = json!({"image": "i", "args": vec!["$(params.text)"; copies]});
        let tasks = json!([
            {"name": "large", "taskSpec": {"steps": [step]}},
            {"name": "chain", "pipelineRef": reference(0)},
        ]);
        let params = json!([{"name": "text", "default": "x".repeat(100_000)}]);
        let run = json!({
            "apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "r"},
            "spec": {"pipelineSpec": {"params": params, "tasks": tasks}},
        });
        let mut asked = request(&run.to_string());
        asked.flags.enable_api_fields = tenon_tekton::flags::ApiFields::Alpha;
        let mut stored = Stored((0..14).map(link).collect());
        let answers = FetchedReferencesByKey::new();
        let mut chance = RunSeed { now: Time(1), random: &mut || 7 };
        prepare_with(&asked, &answers, Some(&mut stored), &mut chance, &mut drop)
    };
    assert_eq!(prepare_with_copies(1).unwrap()[0].submission.pipelines.len(), 14);
    let error = prepare_with_copies(150).err().unwrap();
    assert_eq!(error.code(), codes::TOO_LARGE_EXPANSION);
    assert!(error.to_string().contains("million operations"), "{error}");
}

#[test]
fn a_stored_pipeline_runs_only_in_its_namespace() {
    let mut asked = request("");
    asked.pipeline = Some("all".to_owned());
    let prepared = with_stored(&asked).0.unwrap().remove(0);
    assert_eq!(prepared.submission.run.metadata().name[..8], *"all-run-");
    assert!(prepared.submission.tasks.contains_key("greet"));
    asked.namespace = "other".to_owned();
    assert_eq!(with_stored(&asked).0.err().unwrap().code(), "invalid/no-such-document");

    let run = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r, namespace: other}\n\
               spec: {taskRef: {name: greet}}\n";
    let (prepared, remarks) = with_stored(&request(run));
    let prepared = prepared.unwrap().remove(0);
    assert!(prepared.submission.tasks.is_empty() && prepared.materials.is_empty());
    assert!(matches!(&remarks[..], [RequestNotice::Warning(it)] if it.code == "reference/missing"));
}

#[test]
fn an_annotation_or_an_option_selects_the_kubernetes_cluster() {
    let labelled = |label: &str| {
        format!(
            "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: r, labels: {{{label}}}}}\n\
             spec: {{params: [{{name: revision, value: x}}], pipelineRef: {{name: build}}}}\n---{PIPELINE}"
        )
    };
    let delegated = |label: &str, for_cluster: Option<bool>| {
        let request = RunRequest { for_cluster, ..request(&labelled(label)) };
        let submission = prepared(&request).0.unwrap().remove(0).submission;
        assert_eq!(submission.run.is_for_cluster(), submission.delegated);
        submission.delegated
    };
    assert!(!delegated("", None) && delegated("", Some(true)));
    assert!(delegated("tenon.dev/backend: cluster", None));
    assert!(!delegated("tenon.dev/backend: cluster", Some(false)));
    let mut request = RunRequest { for_cluster: Some(true), ..request(PIPELINE) };
    request.params = vec![("revision".to_owned(), "main".to_owned())];
    request.workspaces = vec![("w".to_owned(), sent("abc"))];
    let submission = prepared(&request).0.unwrap().remove(0).submission;
    let whole = submission.as_one_object().unwrap();
    assert!(whole.contains("directory.tenon.dev") && !whole.contains("abc"), "{whole}");
}

#[test]
fn kubernetes_chooses_the_settings_that_a_run_does_not_contain() {
    let settings = |metadata: &str, spec: &str| {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: r, {metadata}}}\n\
             spec: {{taskSpec: {{steps: [{{image: x, script: ls}}]}}, {spec}}}"
        );
        let namespace = "default".to_owned();
        let request = RunRequest { for_cluster: Some(true), namespace, ..request(&text) };
        let submission = prepared(&request).0.unwrap().remove(0).submission;
        let run: serde_json::Value =
            serde_json::from_str(&submission.as_one_object().unwrap()).unwrap();
        ["/metadata/namespace", "/spec/serviceAccountName", "/spec/timeout"].map(|path| {
            run.pointer(path).and_then(|value| value.as_str()).unwrap_or("-").to_owned()
        })
    };
    assert_eq!(settings("", ""), ["-", "-", "-"]);
    let written = settings("namespace: default", "serviceAccountName: default, timeout: 1h");
    assert_eq!(written, ["default", "default", "1h0m0s"]);
}

#[test]
fn on_kubernetes_a_step_creates_the_clean_copy() {
    let task = "apiVersion: tekton.dev/v1\nkind: Task\n\
        metadata: {name: t, annotations: {tenon.dev/clean-copy: w}}\n\
        spec: {workspaces: [{name: w}], steps: [{image: x, script: ls $(workspaces.w.path)}]}";
    let mut request = RunRequest { for_cluster: Some(true), ..request(task) };
    request.workspaces = vec![("w".to_owned(), sent("abc"))];
    let submission = prepared(&request).0.unwrap().remove(0).submission;
    assert!(crate::clean_copies(&submission).contains("w"));
    let spec = &submission.tasks["t"].spec;
    assert_eq!(spec.steps[0].args[0], spec.workspaces[0].mount_path);
    assert_eq!(spec.steps[1].script, "ls /workspace/w");
    assert_eq!(spec.step_template.as_ref().unwrap().volume_mounts[0].mount_path, "/workspace/w");
}

#[test]
fn diagnostics_do_not_multiply_the_input() {
    use serde_json::json;
    let (long, names) = ("x".repeat(10_000), || (0..500).map(|number| format!("k{number}")));
    let data: BTreeMap<String, &str> = names().map(|name| (name, "!")).collect();
    let script: Vec<String> = names().map(|name| format!("$(result.r.{name})")).collect();
    let spec =
        json!({"results": [{"name": "r"}], "steps": [{"image": "a", "script": script.join(" ")}]});
    for object in [
        json!({"apiVersion": long, "kind": "TaskList", "items": vec![json!({}); 500]}),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": long}, "binaryData": data}),
        json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "a"}, "spec": spec}),
    ] {
        let request = request(&object.to_string());
        assert!(check(&request.sources, &request.flags).diagnostics.len() <= 100);
    }
}

#[test]
fn an_error_counts_for_each_field_that_it_names() {
    let task = |number: usize| {
        let spec = serde_json::json!({
            "params": [{"name": "a", "type": "array"}],
            "stepTemplate": {"image": "a", "args": vec!["x$(params.a)"; 40]},
            "steps": vec![serde_json::json!({}); 40],
        });
        format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t{number}}}\nspec: {spec}"
        )
    };
    let request = request(&(0..5).map(task).collect::<Vec<_>>().join("\n---\n"));
    let found = check(&request.sources, &request.flags).diagnostics;
    assert!(found.iter().all(|found| found.path.len() < 17_000));
    assert!(found.iter().any(|found| found.message.contains("the rest was not checked")));
}

#[test]
fn the_names_of_selected_matrix_combinations_have_a_limit() {
    let include = vec![serde_json::json!({"name": "n".repeat(1_000)}); 10];
    let matrix = serde_json::json!({"params": [{"name": "a", "value": ["x"]}], "include": include});
    let mut request = request(&format!(
        "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\n\
         spec: {{tasks: [{{name: t, matrix: {matrix}, taskSpec: {{steps: [{{image: a}}]}}}}]}}"
    ));
    request.task = Some("t".to_owned());
    request.params = vec![("a".to_owned(), "x".to_owned())];
    let spec = only(&request).spec.pipeline_spec.unwrap();
    assert_eq!(spec.tasks[0].matrix.as_ref().unwrap().include[0].name.len(), 1_024);
}

#[test]
fn many_runs_cannot_copy_large_objects() {
    let run = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {generateName: r-}\nspec: {taskRef: {name: a}}\n---\n";
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata:\n  a: ";
    let text = format!("{}{map}{}\n", run.repeat(200), "x".repeat(500_000));
    assert_eq!(
        prepared(&request(&text)).0.err().map(|error| error.code()),
        Some(codes::INVALID_SEVERAL_RUNS)
    );
}

#[test]
fn a_run_in_an_export_is_not_executed_again() {
    let export = |status: &str| {
        request(&format!(
            "{PIPELINE}---\napiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: old}}\n\
             spec: {{pipelineRef: {{name: build}}}}\nstatus: {status}\n"
        ))
    };
    for status in [
        "{completionTime: 2026-01-01T00:01:00Z}",
        "{startTime: '2026-01-01T00:00:00Z'}",
        "{conditions: [{type: Succeeded, status: 'False'}]}",
    ] {
        let mut request = export(status);
        assert_eq!(prepared(&request).0.err().unwrap().code(), codes::INVALID_RUN_EXECUTED);
        request.pipeline = Some("build".to_owned());
        assert_ne!(only(&request).metadata.name, "old");
    }
    assert_eq!(only(&export("{startTime: null}")).metadata.name, "old");
}

#[test]
fn settings_among_the_files_of_a_run_get_a_warning_unless_the_request_has_them() {
    let settings = "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: feature-flags}, \
                    data: {disable-creds-init: 'true'}}";
    let mut asked = request(&format!("{PIPELINE}{settings}"));
    asked.params = vec![("revision".to_owned(), "main".to_owned())];
    let count_warnings = |asked: &RunRequest| {
        let is_warning = |notice: &&RequestNotice| matches!(notice, RequestNotice::Warning(_));
        prepared(asked).1.iter().filter(is_warning).count()
    };
    assert_eq!(count_warnings(&asked), 1);
    asked.flags.disable_creds_init = true;
    assert_eq!(count_warnings(&asked), 0);
}

#[test]
fn a_connection_to_kubernetes_is_a_secret_that_delegated_runs_do_not_get() {
    let connection = r#"stringData: {connection:
        '{"host": "api.test", "port": 6443, "ca": "", "namespace": "shop", "token": "the-token"}'}"#;
    let mut stored = Stored(vec![
        ("Secret", "deployer.kubernetes-access", connection),
        ("Secret", "other.kubernetes-access", connection),
    ]);
    let mut asked = request(
        "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: r}, spec: \
         {serviceAccountName: deployer, taskSpec: {steps: [{name: s, image: busybox}]}}}",
    );
    let mut prepare = |asked: &RunRequest| {
        let mut chance = RunSeed { now: Time(1), random: &mut || 7 };
        let answers = FetchedReferencesByKey::new();
        prepare_with(asked, &answers, Some(&mut stored), &mut chance, &mut drop).unwrap().remove(0)
    };

    let PreparedRun { submission, materials } = prepare(&asked);
    assert_eq!(Vec::from_iter(materials.secrets.keys()), ["deployer.kubernetes-access"]);
    assert_eq!(
        submission.service_accounts["deployer"].secrets[0].name,
        "deployer.kubernetes-access"
    );
    assert_eq!(materials.values_to_mask(), ["the-token"]);
    assert!(materials.all().secrets_json.is_empty());

    asked.for_cluster = Some(true);
    assert!(prepare(&asked).materials.secrets.is_empty());
}

const GPU_TASK: &str = "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: train}, \
    spec: {steps: [{image: cuda, computeResources: {limits: {nvidia.com/gpu: 1}}}]}}";

fn task_run(metadata: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {{name: r, {metadata}}}, spec: {{{spec}}}}}"
    )
}

/// Returns the code of the first error, or an empty text if the runs can start.
fn error_code(result: Result<Vec<PreparedRun>>) -> &'static str {
    match result {
        Ok(_) => "",
        Err(Error::Documents(found)) => found[0].code,
        Err(error) => error.code(),
    }
}

#[test]
fn an_unsupported_field_only_refuses_the_runs_that_use_it_on_agents() {
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, \
                 spec: {volumeName: datasets}}";
    let inline = "taskSpec: {steps: [{image: a}]}";
    let bound =
        format!("{inline}, workspaces: [{{name: w, persistentVolumeClaim: {{claimName: data}}}}]");
    for (spec, for_cluster, code) in [
        ("taskRef: {name: train}", false, codes::UNSUPPORTED_FIELD),
        ("taskRef: {name: train}", true, ""),
        (&bound, false, codes::UNSUPPORTED_FIELD),
        (inline, false, ""),
    ] {
        let mut asked = request(&[GPU_TASK, claim, &task_run("", spec)].join("\n---\n"));
        asked.for_cluster = Some(for_cluster);
        assert_eq!(error_code(prepared(&asked).0), code, "{spec}");
    }
}

#[test]
fn validation_accepts_the_unsupported_fields_of_runs_for_kubernetes() {
    for (metadata, errors) in [("", 1), ("labels: {tenon.dev/backend: cluster}", 0)] {
        let asked =
            request(&[GPU_TASK, &task_run(metadata, "taskRef: {name: train}")].join("\n---\n"));
        assert_eq!(find_unsupported(&check(&asked.sources, &asked.flags).bundle).len(), errors);
    }
}

#[test]
fn stored_and_fetched_tasks_are_checked_like_files() {
    let mut chance = RunSeed { now: Time(1), random: &mut || 7 };
    let gpu = "spec: {steps: [{image: cuda, computeResources: {limits: {nvidia.com/gpu: 1}}}]}";
    let mut stored = Stored(vec![("Task", "train", gpu)]);
    let mut answers = FetchedReferencesByKey::new();
    let asked = request(&task_run("", "taskRef: {name: train}"));
    let result = prepare_with(&asked, &answers, Some(&mut stored), &mut chance, &mut drop);
    assert_eq!(error_code(result), codes::UNSUPPORTED_FIELD);

    let remote = "taskRef: {resolver: http, params: [{name: url, value: 'https://a.test/t'}]}";
    let asked = request(&task_run("", remote));
    let reference = prepared(&asked).0.unwrap()[0].submission.unresolved().remove(0);
    let misspelt = "{apiVersion: tekton.dev/v1, kind: Task, spec: {steps: [{image: a}]}, \
                    metadata: {name: t, annotations: {tenon.dev/allowed-host: none}}}";
    for (text, cause) in [(GPU_TASK, "nvidia.com/gpu"), (misspelt, "tenon.dev/allowed-hosts?")] {
        let empty = FetchedReference::nothing(&reference, String::new(), Time(1));
        answers.insert(reference.key(), FetchedReference { text: Ok(text.to_owned()), ..empty });
        let runs = prepare_with(&asked, &answers, None, &mut chance, &mut drop).unwrap();
        let error = runs[0].submission.resolved[&reference.key()].error.clone().unwrap();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn an_unsupported_setting_only_refuses_runs_on_agents() {
    let mut asked = request(&task_run("", "taskSpec: {steps: [{image: a}]}"));
    for setting in [
        ("enforce-nonfalsifiability", "spire"),
        ("coschedule", "isolate-pipelinerun"),
        ("default-pod-template", "securityContext: {sysctls: [{name: a, value: '1'}]}"),
        ("default-container-resource-requirements", "default: {limits: {nvidia.com/gpu: '1'}}"),
    ] {
        asked.flags = flags::parse(RequestOrigin::Api, [setting]).unwrap();
        for (for_cluster, code) in [(false, codes::INVALID_FEATURE_FLAG), (true, "")] {
            asked.for_cluster = Some(for_cluster);
            assert_eq!(error_code(prepared(&asked).0), code, "{setting:?}");
        }
    }
}

#[test]
fn a_flag_requires_known_hosts_in_the_ssh_secrets_of_the_used_accounts() {
    for (keys, account, code) in [
        ("ssh-privatekey: made-up", "ci", codes::INVALID_KNOWN_HOSTS),
        ("ssh-privatekey: made-up", "default", ""),
        ("ssh-privatekey: made-up, known_hosts: made-up", "ci", ""),
    ] {
        let secret = format!(
            "{{apiVersion: v1, kind: Secret, type: kubernetes.io/ssh-auth, metadata: {{name: git}}, \
             stringData: {{{keys}}}}}"
        );
        let listed =
            "{apiVersion: v1, kind: ServiceAccount, metadata: {name: ci}, secrets: [{name: git}]}";
        let run = task_run(
            "",
            &format!("serviceAccountName: {account}, taskSpec: {{steps: [{{image: a}}]}}"),
        );
        let mut asked = request(&[&secret, listed, &run].join("\n---\n"));
        assert_eq!(error_code(prepared(&asked).0), "");
        let flag = ("require-git-ssh-secret-known-hosts", "true");
        asked.flags = flags::parse(RequestOrigin::Api, [flag]).unwrap();
        assert_eq!(error_code(prepared(&asked).0), code, "{keys} {account}");
    }
}

#[test]
fn a_run_with_artifacts_or_test_reports_is_not_sent_to_kubernetes() {
    for (annotations, default, is_refused) in [
        ("tenon.dev/artifacts: dist", "''", true),
        ("tenon.dev/test-reports: junit.xml", "''", true),
        ("", "dist", true),
        ("", "''", false),
    ] {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t, annotations: {{{annotations}}}}}\n\
             spec: {{params: [{{name: tenon-artifacts, default: {default}}}], steps: [{{image: x, script: ls}}]}}\n\
             ---\napiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: r}}\n\
             spec: {{pipelineSpec: {{tasks: [{{name: a, taskRef: {{name: t}}}}]}}}}"
        );
        let request = RunRequest { for_cluster: Some(true), ..request(&text) };
        let error = prepared(&request).0.err().map(|error| error.to_string());
        let expected = is_refused.then_some(true);
        assert_eq!(error.map(|text| text.contains("cannot read artifacts")), expected, "{text}");
    }
}
