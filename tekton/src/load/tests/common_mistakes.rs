//! Tests with common mistakes of users: objects of other tools, templates, text copied from web
//! pages, and fields in the wrong place.

use super::*;

const TASK: &str =
    "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec: {steps: [{image: a}]}\n";

fn help_texts(text: &str) -> Vec<String> {
    let found = load_text(text).diagnostics;
    found.into_iter().map(|found| found.help.unwrap_or_default()).collect()
}

#[test]
fn objects_of_other_tools_are_ignored_with_one_warning() {
    let others = "apiVersion: triggers.tekton.dev/v1beta1\nkind: TriggerBinding\n---\napiVersion: apps/v1\nkind: Deployment\nspec: {a: [}\n---\napiVersion: v1\nkind: Pod\n---\napiVersion: argoproj.io/v1\nkind: Task\n---\napiVersion: v1\nkind: Pod\n";
    let loaded = load_text(&format!("{others}---\n{TASK}"));
    assert_eq!(loaded.bundle.documents.len(), 1);
    let [remark] = &loaded.diagnostics[..] else { panic!("{:?}", loaded.diagnostics) };
    assert_eq!(
        remark.message,
        "ignored, because they do not belong to Tekton Pipelines: Deployment, 2 Pod, Task, TriggerBinding"
    );
    assert_eq!((remark.severity, remark.span.line), (Severity::Warning, 2));
    let workflow = help_texts("apiVersion: argoproj.io/v1alpha1\nkind: Workflow\n");
    assert!(workflow[0].contains("`tenon init`"), "{workflow:?}");
}

#[test]
fn misspelled_tekton_objects_are_errors() {
    for (head, help) in [
        ("tekton.dev/v1\nkind: Tsak", "did you mean `Task`?"),
        ("tekton.dev/v1\nkind: task", "did you mean `Task`?"),
        ("tekton.dev/v3\nkind: Task", "the apiVersions of a Task are"),
        ("tekton.dve/v1\nkind: Task", "the apiVersions of a Task are"),
        ("v1\nkind: Task", "the apiVersions of a Task are"),
        ("tekton/v1\nkind: Task", "the apiVersions of a Task are"),
        ("pipeline.tekton.dev/v1\nkind: Pipeline", "the apiVersions of a Pipeline are"),
        ("tekton.dev/v1beta1\nkind: ClusterTask", "Tekton no longer has ClusterTasks"),
        ("tekton.dev/v1alpha1\nkind: PipelineResource", "Tekton no longer has PipelineResources"),
    ] {
        let loaded = load_text(&format!("apiVersion: {head}\n"));
        assert!(loaded.has_errors(), "{head}");
        let found = loaded.diagnostics[0].help.clone().unwrap_or_default();
        assert!(found.starts_with(help), "{head}: {found}");
    }
}

#[test]
fn files_without_objects_are_detected() {
    for (text, holds) in [
        (TASK, true),
        ("", true),
        ("# nothing yet\n", true),
        ("owners:\n  - somebody\n", false),
        ("version: '3'\ntasks: {build: {cmds: [make]}}\n", false),
        ("apiVersion: v2\nname: chart\n", false),
        ("image: {{ .Values.image }}\n{{- if .x }}\n", false),
        ("kind: Task\nspec: {}\n", true),
        ("metadata: {name: t}\nspec: {steps: []}\n", true),
        ("apiVersion: tekton.dev/v1\nspec: [\n", true),
        ("kind: Deployment\napiVersion: apps/v1\nspec: {a: [}\n", true),
        ("- a\n- b\n", false),
        ("{\"name\": \"package\", \"version\": \"1\"}", false),
    ] {
        assert_eq!(holds_objects(text), holds, "{text}");
    }
}

#[test]
fn the_last_of_two_equal_keys_is_used() {
    let text = TASK.replace("image: a", "image: b, image: a");
    let loaded = load_text(&text);
    let [twice] = &loaded.diagnostics[..] else { panic!("{:?}", loaded.diagnostics) };
    assert_eq!(twice.severity, Severity::Warning);
    assert_eq!((twice.span.column, twice.related[0].span.column), (27, 17));
    let Object::Task(task) = &loaded.bundle.documents[0].object else { panic!("a Task") };
    assert_eq!(task.spec.steps[0].image, "a");
    let many: String = (0..40).map(|i| format!("  k{}: v{i}\n", i % 20)).collect();
    let map = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: m}}\ndata:\n{many}");
    let Object::ConfigMap(map) = object(&map) else { panic!("a ConfigMap") };
    assert_eq!((map.data.len(), map.data["k0"].as_str()), (20, "v20"));
}

fn run(value: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: r\n  annotations: {{pipelinesascode.tekton.dev/on-event: push}}\nspec:\n  pipelineRef: {{name: p}}\n  params:\n  - name: rev\n    value: {value}\n"
    )
}

#[test]
fn placeholders_without_a_value_stay_and_are_reported() {
    for (value, shown, column) in [
        ("{{ revision }}", "{{ revision }}", 12),
        ("{{repo_owner}}/{{ repo_name }}-x", "{{repo_owner}}/{{ repo_name }}-x", 12),
        ("{{ headers['X-Event'] }}", "{{ headers['X-Event'] }}", 12),
        ("'at {{ revision }}'", "at {{ revision }}", 16),
        ("a{{ revision }}", "a{{ revision }}", 13),
        ("'{{ my_param }}'", "{{ my_param }}", 13),
    ] {
        let loaded = load_text(&run(value));
        assert!(!loaded.has_errors(), "{value}: {:?}", loaded.diagnostics);
        let Object::PipelineRun(run) = &loaded.bundle.documents[0].object else { panic!("a run") };
        assert_eq!(run.spec.params[0].value.as_str(), Some(shown));
        let open = &loaded.diagnostics[0];
        assert!(open.message.contains(" placeholder "), "{}", open.message);
        assert_eq!((open.span.line, open.span.column), (10, column), "{value}");
        assert!(open.help.as_deref().unwrap_or_default().contains(" with -p "), "{open:?}");
    }
    let plain = run("{{ revision }}").replace("pipelinesascode", "other");
    let help = &help_texts(&plain)[0];
    assert_eq!(help, "set the param with -p rev=…");
}

#[test]
fn placeholder_values_cannot_change_the_document_structure() {
    let source = Source { name: "a.yaml".to_owned(), text: run("{{ revision }}").into() };
    let hostile = "x\"\nkind: Secret # {{ revision }}";
    let value = |name: &str| (name == "revision").then(|| hostile.to_owned());
    let loaded = load_filled(&[source], &FeatureFlags::default(), &value);
    assert!(loaded.diagnostics.is_empty(), "{:?}", loaded.diagnostics);
    let Object::PipelineRun(run) = &loaded.bundle.documents[0].object else { panic!("a run") };
    assert_eq!(run.spec.params[0].value.as_str(), Some(hostile));
}

#[test]
fn templates_in_scripts_stay_unchanged() {
    let script = "docker inspect -f '{{.Id}}' a; echo \"{{ revision }} {{ if }}\"";
    let text = format!(
        "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n  steps:\n  - image: a\n    script: |\n      {script}\n"
    );
    let Object::Task(task) = object(&text) else { panic!("a Task") };
    assert_eq!(task.spec.steps[0].script, format!("{script}\n"));
    assert!(load_text(&text).diagnostics.is_empty());
}

#[test]
fn helm_templates_are_detected() {
    for text in [
        TASK.replace("image: a", "image: {{ .Values.image }}"),
        TASK.replace("spec:", "{{- if .Values.x }}\nspec:"),
        TASK.replace(
            "metadata: {name: t}",
            "metadata:\n  labels:\n    {{- include \"x\" . | nindent 4 }}",
        ),
    ] {
        let loaded = load_text(&text);
        assert!(loaded.has_errors(), "{text}");
        let help = loaded.diagnostics[0].help.clone().unwrap_or_default();
        assert!(help.contains("helm template"), "{text}{:?}", loaded.diagnostics);
    }
}

#[test]
fn lookalike_characters_are_reported_at_their_position() {
    for (text, line, column, name) in [
        (TASK.replace("apiVersion: ", "apiVersion:\u{a0}"), 1, 12, "U+00A0"),
        (TASK.replace("kind: ", "kind:\u{202f}"), 2, 6, "U+202F"),
        (TASK.replace("spec: {", "spec:\n\u{a0}\u{a0}{"), 5, 1, "U+00A0"),
        (TASK.replace("kind: Task", "kind: Task\u{a0}"), 2, 11, "U+00A0"),
        (TASK.replace("{name: t}", "\n  name:\u{a0}t"), 4, 8, "U+00A0"),
        (TASK.replace("{name: t}", "\n  name: \u{201c}t: x\u{201d}"), 4, 9, "U+201C"),
        (format!("```yaml\n{TASK}```\n"), 1, 1, "```"),
    ] {
        let found = &load_text(&text).diagnostics[0];
        assert_eq!((found.span.line, found.span.column), (line, column), "{text}{found:?}");
        let help = found.help.clone().unwrap_or_default();
        assert!(help.contains(name), "{text}{help}");
    }
}

#[test]
fn the_correct_place_of_a_misplaced_field_is_suggested() {
    for (kind, spec, help) in [
        ("PipelineRun", "{description: x}", "`description` belongs in `spec.pipelineSpec`"),
        ("TaskRun", "{steps: []}", "`steps` belongs in `spec.taskSpec`"),
        ("Task", "{script: x}", "`script` belongs in `spec.steps[]`"),
        ("Task", "{name: x}", "`name` belongs in `metadata`"),
        (
            "Pipeline",
            "{tasks: [{name: a, taskSpec: {runAfter: [b]}}]}",
            "`runAfter` belongs in `spec.tasks[]`",
        ),
        ("Pipeline", "{steps: []}", "`steps` belongs in `spec.tasks[].taskSpec`"),
        ("Task", "{nonsense: x}", ""),
    ] {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: {kind}\nmetadata: {{name: t}}\nspec: {spec}\n"
        );
        assert_eq!(help_texts(&text), [help], "{text}");
    }
}

#[test]
fn field_names_are_case_sensitive_if_the_schema_defines_them() {
    for (text, help) in [
        (task("  Steps: [{image: a}]\n"), "use `steps`"),
        (task("  steps: [{Image: a}]\n"), "use `image`"),
        (task("  steps: [{image: a, volumemounts: []}]\n"), "use `volumeMounts`"),
        (TASK.replace("name: t", "Name: t"), "use `name`"),
        (TASK.replace("kind:", "Kind:"), "did you mean `kind` instead of `Kind`?"),
        (TASK.replace("/v1", "/v1beta1").replace("steps:", "Resources: {}, steps:"), ""),
    ] {
        let loaded = load_text(&text);
        assert!(loaded.has_errors(), "{text}");
        assert!(loaded.diagnostics[0].help.as_deref().unwrap_or_default().starts_with(help));
    }
    // The CustomResourceDefinitions have no schema for these parts, and Go ignores upper and lower
    // case.
    let Object::TaskRun(run) = object(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\nspec: {taskSpec: {Steps: [{IMAGE: a, volumemounts: [{name: v, mountpath: /x}]}]}}\n",
    ) else {
        panic!("a TaskRun");
    };
    let spec = run.spec.task_spec.unwrap_or_default();
    assert_eq!(spec.steps[0].volume_mounts[0].mount_path, "/x");
}

#[test]
fn plain_text_in_secret_data_is_reported_without_the_value() {
    let text = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\ndata:\n  ok: b2s=\n  password: plain-text!\n  token: also plain\n  word: test\n";
    let loaded = load_text(text);
    let places = loaded.diagnostics.iter().map(|found| (found.span.line, found.severity.as_str()));
    assert_eq!(places.collect::<Vec<_>>(), [(6, "error"), (7, "error"), (8, "warning")]);
    let shown = loaded.diagnostics[0].render(false);
    assert!(shown.contains("data.password") && shown.contains("stringData"), "{shown}");
    assert!(!shown.contains("plain-text"), "{shown}");
}

#[test]
fn binary_data_can_contain_any_bytes() {
    let config_map = |value: &str| {
        load_text(&format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: a}}\nbinaryData: {{icon: {value}}}\n"
        ))
    };
    assert_eq!(config_map("AP8K").diagnostics, []);
    let shown = config_map("plain!").diagnostics[0].render(false);
    assert!(shown.contains("use data for") && !shown.contains("stringData"), "{shown}");
}

#[test]
fn tekton_fields_are_suggested_for_fields_of_other_systems() {
    for (kind, spec, help) in [
        ("Task", "{steps: [{image: a, run: make}]}", "`script`"),
        ("Task", "{steps: [{image: a, commands: [make]}]}", "`script`"),
        ("Task", "{steps: [{uses: actions/checkout@v4}]}", "no actions"),
        ("Task", "{steps: [{image: a, environment: {A: b}}]}", "`env`"),
        ("Task", "{steps: [{image: a, working-directory: /x}]}", "`workingDir`"),
        ("Task", "{steps: [{image: a, continue-on-error: true}]}", "`onError: continue`"),
        ("Task", "{services: [{image: a}]}", "`sidecars`"),
        ("Task", "{params: [{name: a, value: b}]}", "`default`"),
        ("Pipeline", "{tasks: [{name: a, needs: [b]}]}", "`runAfter: [TASK]`"),
        ("Pipeline", "{tasks: [{name: a, depends_on: [b]}]}", "`runAfter: [TASK]`"),
        ("Pipeline", "{tasks: [{name: a, if: b}]}", "`when`"),
        ("Pipeline", "{stages: []}", "`tasks`"),
        ("PipelineRun", "{arguments: []}", "`params`"),
    ] {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: {kind}\nmetadata: {{name: t}}\nspec: {spec}\n"
        );
        assert!(help_texts(&text)[0].contains(help), "{text}{:?}", help_texts(&text));
    }
}

#[test]
fn help_texts_explain_how_to_write_a_wrong_value() {
    for (kind, spec, help) in [
        ("Task", "{steps: {build: {image: a}}}", "`- name: NAME`"),
        ("Task", "{steps: {name: build, image: a}}", "add `- `"),
        ("Task", "{params: {who: world}}", "`- {name: NAME, default: VALUE}`"),
        ("Task", "{params: [who]}", "`{name: …}`"),
        ("Task", "{steps: [{image: a, env: {A: b}}]}", "`- {name: NAME, value: VALUE}`"),
        ("Task", "{steps: [{image: a, env: [A=b]}]}", "`{name: NAME, value: VALUE}`"),
        ("Task", "{steps: [{image: a, command: ls -l}]}", "`[ls, -l]`"),
        ("Task", "{steps: [{image: a, args: -l}]}", "brackets"),
        ("Task", "{steps: [{image: a, script: [ls, make]}]}", "`script: |`"),
        ("Pipeline", "{tasks: [{name: a, taskRef: b}]}", "`{name: …}`"),
        ("Pipeline", "{tasks: [{name: a, retries: '3'}]}", "remove the quotes"),
        (
            "Pipeline",
            "{tasks: [{name: a, retries: $(params.n)}]}",
            "variables are only allowed in strings",
        ),
        ("Pipeline", "{tasks: [{name: a, workspaces: {a: b}}]}", "workspace: NAME"),
    ] {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: {kind}\nmetadata: {{name: t}}\nspec: {spec}\n"
        );
        assert!(help_texts(&text)[0].contains(help), "{text}{:?}", help_texts(&text));
    }
}

#[test]
fn the_missing_kind_or_version_is_suggested() {
    for (text, help) in [
        ("kind: Task\nspec: {steps: []}\n", "add `apiVersion: tekton.dev/v1`"),
        ("kind: StepAction\n", "add `apiVersion: tekton.dev/v1beta1`"),
        ("apiVersion: tekton.dev/v1\nspec: {tasks: []}\n", "add `kind: Pipeline`"),
        ("steps: [{image: a, script: ls}]\n", "`steps` belongs in the `spec` of a Task"),
    ] {
        assert!(help_texts(text)[0].starts_with(help), "{text}{:?}", help_texts(text));
    }
}

/// Checks that YAML syntax errors are reported at the right position, and with a help text.
#[test]
fn syntax_errors_have_a_position_and_a_help_text() {
    let head = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec:\n  steps:\n";
    for (steps, line, column, help) in [
        ("  - name:s\n    image: a\n", 6, 9, "write `: `"),
        ("  - name: s\n    image:a\n", 7, 10, "write `: `"),
        ("  - name: s\n    image a\n", 7, 5, "write `: ` after"),
        ("  -name: s\n   image: a\n", 6, 3, "write `- `"),
        ("  - name: s\n    script: echo a: b\n", 7, 19, "put the text in quotes"),
        ("  - name: s\n    image: a\n     script: ls\n", 8, 12, "the same column"),
        ("  - name: s\n    image: a\n   script: ls\n", 8, 4, "no line above starts in this column"),
        ("  - name: s\n    script: |\n    echo hi\n", 8, 5, "by the same amount"),
        ("  - name: s\n    script: |\n      echo a\n     echo b\n", 9, 6, "by the same amount"),
        ("  - name: s\n    script: \"echo hi\n  - name: b\n", 7, 13, "add the same quote"),
        ("  - name: s\n    script: \"echo hi\n  - name: \"b\"\n", 7, 13, "add the same quote"),
        ("  - name: s\n    script: \"echo\" hi\n", 7, 20, "all of it in quotes"),
        ("  - name: s\n    script: \"a \\d\"\n", 7, 13, "use single quotes"),
        ("  - name: s\n    args: [a, b\n    script: ls\n", 7, 11, "close a list with ]"),
        ("  - name: s\n    script: [ -f x ] && ls\n", 7, 22, "as a list or mapping"),
        ("  - name: s\n    image: @a/b\n", 7, 12, "cannot start with this character"),
        ("  - name: s\n    args: [*.txt]\n", 7, 12, "put it in quotes"),
        ("  - name: s\n    args: [- a]\n", 7, 12, "separate the items with commas"),
        ("  - name: s\n    image: {a\n    script: ls\n", 7, 12, "clos"),
        (
            "  - name: s\n<<<<<<< HEAD\n    image: a\n=======\n",
            7,
            1,
            "keep one of the two versions",
        ),
        ("  - name: s\n  foo\n", 7, 3, "each line must be"),
    ] {
        let text = format!("{head}{steps}");
        let found = &load_text(&text).diagnostics[0];
        assert_eq!((found.span.line, found.span.column), (line, column), "{steps}{found:?}");
        let told = found.help.clone().unwrap_or_default();
        assert!(told.contains(help), "{steps}{found:?}");
    }
    let text = format!("a: &x {{image: b}}\n---\n{head}  - *x\n");
    let told = help_texts(&text);
    assert!(told.iter().any(|help| help.contains("until the next `---`")), "{told:?}");
}

/// Loads a PipelineRun from `.tekton/` with these fields in its step, its Task, its task and its
/// `spec`. Returns the severity of the last problem.
fn severity_in_tekton_directory([step, task_spec, task, spec]: [&str; 4]) -> Option<Severity> {
    let text = format!(
        "{{apiVersion: tekton.dev/v1, kind: PipelineRun, metadata: {{name: r}}, spec: {{pipelineSpec: \
         {{tasks: [{{name: t, taskSpec: {{steps: [{{image: a, {step}}}], {task_spec}}}, {task}}}]}}, {spec}}}}}"
    );
    let source = Source { name: ".tekton/run.yaml".to_owned(), text: text.into() };
    let loaded = load(&[source], &FeatureFlags::default());
    assert!(loaded.diagnostics.iter().all(|found| found.code == codes::DECODE_UNKNOWN_FIELD));
    assert_eq!(loaded.has_errors(), loaded.bundle.documents.is_empty());
    let last = loaded.diagnostics.last().map(|found| found.severity);
    if loaded.has_errors() { Some(Severity::Error) } else { last }
}

#[test]
fn in_the_tekton_directory_a_field_is_an_error_if_its_loss_changes_what_runs() {
    let script = "script: make";
    for fields in [
        ["scripts: make", "", "", ""],
        ["execute: make", "", "", ""],
        ["", "run: make", "", ""],
        ["command: [sh, -c], arguments: [make]", "", "", ""],
        ["script: make, on_error: continue", "", "", ""],
        [script, "runAfter: [build]", "", ""],
        [script, "", "run-after: [build]", ""],
        [script, "", "needs: [build]", ""],
        [script, "", "conditions: [{conditionRef: main}]", ""],
        [script, "", "", "finally: [{name: report}]"],
        [script, "", "", "Params: []"],
    ] {
        assert_eq!(severity_in_tekton_directory(fields), Some(Severity::Error), "{fields:?}");
    }
}

#[test]
fn in_the_tekton_directory_other_unknown_fields_are_warnings() {
    let script = "script: make";
    for fields in [
        ["script: make, colour: red", "", "", ""],
        ["script: make, comment: slow, shell: bash, x-env: []", "", "", ""],
        ["args: [--check], restartPolicy: Never", "", "", ""],
        ["description: runs the entrypoint, resources: {}, tty: true", "", "", ""],
        [script, "resources: {}", "owner: web", ""],
        [script, "", "params: [{name: p, value: a, type: string, default: b}]", ""],
        [script, "", "", "serviceAccountName: ci, podTemplate: {}"],
        [script, "", "", "taskRunTemplate: {podTemplate: {hostPID: true, nodeName: a}}"],
    ] {
        assert_eq!(severity_in_tekton_directory(fields), Some(Severity::Warning), "{fields:?}");
    }
}

#[test]
fn many_warnings_do_not_hide_an_error() {
    let notes = |count: usize| (0..count).map(|n| format!("a{n}: b")).collect::<Vec<_>>().join(",");
    let severity = |step, count| severity_in_tekton_directory([step, "", "", &notes(count)]);
    assert_eq!(severity("script: make", 200), Some(Severity::Warning));
    assert_eq!(severity("scripts: make", 200), Some(Severity::Error));
    assert_eq!(severity("script: make", 600), Some(Severity::Error));
}
