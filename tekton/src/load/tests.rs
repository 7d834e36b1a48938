//! Tests of the loader with small documents: error messages and positions, YAML 1.1, limits,
//! default values and lookups.

use super::*;
use crate::duration::GoDuration;
use crate::v1::ParamValue;

mod any_text;
mod common_mistakes;
mod v1beta1;

fn load_text(text: &str) -> LoadResult {
    let source = Source { name: "a.yaml".to_owned(), text: text.into() };
    load(&[source], &FeatureFlags::default())
}

/// Loads a YAML text that contains exactly one valid object, and returns this object.
fn object(text: &str) -> Object {
    let loaded = load_text(text);
    let errors = loaded.diagnostics.iter().filter(|d| d.severity == Severity::Error);
    let shown: Vec<String> = errors.map(|d| d.render(false)).collect();
    assert!(shown.is_empty(), "{}", shown.join("\n"));
    loaded.bundle.documents[0].object.clone()
}

fn task(spec: &str) -> String {
    format!("apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n{spec}")
}

/// Loads a YAML text, and returns all errors and warnings in the format `line:column message`.
fn found(text: &str) -> Vec<String> {
    let loaded = load_text(text);
    let show = |d: &Diagnostic| format!("{}:{} {}", d.span.line, d.span.column, d.message);
    loaded.diagnostics.iter().map(show).collect()
}

#[test]
fn decoding_errors_have_the_same_text_as_in_go_and_a_position() {
    for (spec, expected) in [
        ("  stepz: []\n", r#"5:3 json: unknown field "stepz""#),
        (
            "  steps:\n  - image: [a]\n",
            "6:12 json: cannot unmarshal array into Go struct field Step.spec.steps.image of type string",
        ),
        (
            "  steps: nothing\n",
            "5:10 json: cannot unmarshal string into Go struct field TaskSpec.spec.steps of type []v1.Step",
        ),
        (
            "  params:\n  - {name: true}\n",
            "6:12 json: cannot unmarshal bool into Go struct field ParamSpec.spec.params.name of type string",
        ),
        (
            "  steps:\n  - {image: a, timeout: 5x}\n",
            r#"6:25 time: unknown unit "x" in duration "5x""#,
        ),
        (
            "  steps:\n  - computeResources: {limits: {cpu: lots}}\n",
            "6:38 quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
        ),
        (
            "  workspaces: {name: a}\n",
            "5:15 json: cannot unmarshal object into Go struct field TaskSpec.spec.workspaces of type []v1.WorkspaceDeclaration",
        ),
        (
            "  sidecars:\n  - ports: [{containerPort: 1.5}]\n",
            "6:29 json: cannot unmarshal number 1.5 into Go struct field ContainerPort.spec.sidecars.ports.containerPort of type int32",
        ),
        (
            "  stepTemplate: true\n",
            "5:17 json: cannot unmarshal bool into Go struct field TaskSpec.spec.stepTemplate of type v1.StepTemplate",
        ),
    ] {
        assert_eq!(found(&task(spec)), [expected], "{spec}");
    }
}

#[test]
fn params_that_need_quotes_are_reported() {
    let told = |spec: &str| -> Vec<String> {
        let quoted = |d: &Diagnostic| d.help.as_ref().is_some_and(|it| it.contains("in quotes"));
        let show = |d: &Diagnostic| format!("{} {}", d.span.column, d.severity.as_str());
        let loaded = load_text(&task(spec));
        loaded.diagnostics.iter().filter(|d| quoted(d)).map(show).collect()
    };
    for (spec, expected) in [
        ("  params: [{name: p, default: no}]\n", &["31 warning"][..]),
        ("  params: [{name: p, default: [a, y]}]\n", &["35 warning"]),
        ("  params: [{name: p, default: {a: 1}}]\n", &["35 warning"]),
        ("  params: [{name: p, enum: [on]}]\n", &["29 error"]),
        ("  params: [{name: p, default: true}, {name: q, default: 5}]\n", &[]),
        ("  params: [{name: p, default: 3.10}]\n", &["31 warning"]),
        ("  params: [{name: p, default: 0755}]\n", &["31 warning"]),
        (
            "  params: [{name: p, default: 1_000}, {name: q, default: 1e3}]\n",
            &["31 warning", "58 warning"],
        ),
        (
            "  params: [{name: p, default: 3.12}, {name: q, default: -7}, {name: r, default: '3.10'}]\n",
            &[],
        ),
        ("  params: [{name: p, default: [a, 'y']}]\n", &[]),
        ("  steps: nothing\n", &[]),
    ] {
        assert_eq!(told(spec), expected, "{spec}");
    }
}

#[test]
fn the_error_that_tekton_reports_comes_first() {
    // Go reads the keys in sorted order, and stops immediately at an invalid duration or quantity.
    let text = task("  steps:\n  - zzz: 1\n    image: 5\n    timeout: soon\n");
    let messages = found(&text);
    assert_eq!(
        messages,
        [
            r#"8:14 time: invalid duration "soon""#,
            r#"6:5 json: unknown field "zzz""#,
            "7:12 json: cannot unmarshal number into Go struct field Step.spec.steps.image of type string",
        ]
    );
    let text = task("  zzz: 1\n  steps:\n  - image: 5\n");
    assert!(found(&text)[0].starts_with("7:12 json: cannot unmarshal number"));
}

#[test]
fn unknown_fields_get_a_suggestion() {
    for (spec, help) in [
        ("  step: []\n", "did you mean `steps`?"),
        ("  steps: [{resources: {}}]\n", "in tekton.dev/v1 this is `computeResources`"),
    ] {
        let loaded = load_text(&task(spec));
        assert_eq!(loaded.diagnostics[0].help.as_deref(), Some(help));
        assert!(loaded.bundle.documents.is_empty());
    }
    let loaded = load_text(&task("  foo: 1\n"));
    assert_eq!(loaded.diagnostics[0].help, None);
}

#[test]
fn values_are_accepted_if_go_accepts_them() {
    let Object::Task(task) = object(&task(
        "  steps:\n  - image: busybox\n    volumeMounts: [{name: v, mountPath: /x}]\n    args: null\n  params:\n  - {name: a, default: 3}\n  - {name: b, default: yes}\n  - {name: c, default: 1.50}\n  - {name: d, default: [1, x]}\n  - {name: e, default: {k: v}}\n  - {name: f, default: [x, null]}\n  - {name: g, default: 2024-01-02}\n",
    )) else {
        panic!("not a Task");
    };
    assert_eq!(task.spec.steps[0].image, "busybox");
    assert_eq!(task.spec.steps[0].volume_mounts[0].mount_path, "/x");
    let defaults: Vec<(&str, Option<ParamValue>)> = task
        .spec
        .params
        .iter()
        .map(|param| (param.r#type.as_str(), param.default.clone()))
        .collect();
    let array = |items: &[&str]| ParamValue::Array(items.iter().map(|i| (*i).to_owned()).collect());
    let key = ("k".to_owned(), "v".to_owned());
    assert_eq!(
        defaults,
        [
            ("string", Some("3".into())),
            ("string", Some("true".into())),
            ("string", Some("1.5".into())),
            ("string", Some(r#"[1,"x"]"#.into())),
            ("object", Some(ParamValue::Object([key].into()))),
            ("array", Some(array(&["x", ""]))),
            ("string", Some("2024-01-02".into())),
        ]
    );
}

#[test]
fn ports_can_be_numbers_or_names() {
    let Object::Task(task) = object(&task(
        "  steps: [{image: a, computeResources: {limits: {cpu: 1.5, memory: 64Mi}}}]\n  sidecars:\n  - {image: b, readinessProbe: {httpGet: {port: 80}, tcpSocket: {port: web}}}\n",
    )) else {
        panic!("not a Task");
    };
    let limits = &task.spec.steps[0].compute_resources.limits;
    assert_eq!(limits["cpu"].0, "1.5");
    let probe = task.spec.sidecars[0].readiness_probe.as_ref();
    let probe = serde_json::to_value(probe).expect("probes are JSON");
    assert_eq!(probe, serde_json::json!({"httpGet": {"port": 80}, "tcpSocket": {"port": "web"}}));
}

#[test]
fn block_scalars_keep_a_missing_line_break_at_the_end() {
    let text = task("  steps:\n  - image: a\n    script: |\n      x");
    for (end, expected) in
        [("", "x"), ("\n", "x\n"), ("\n\n", "x\n"), ("\n   ", "x\n"), ("\n      y", "x\ny")]
    {
        let Object::Task(task) = object(&format!("{text}{end}")) else { panic!("not a Task") };
        assert_eq!(task.spec.steps[0].script, expected, "{end:?}");
    }
}

#[test]
fn yaml_errors_have_a_position() {
    for (text, expected) in [
        ("a: *b\n", "1:4 while parsing node, found unknown anchor"),
        ("a: &a [*a]\n", "1:8 this alias is inside the value that it refers to"),
        ("? [a]\n: 1\n", "1:3 a key must be a string"),
        ("a: .nan\n", "1:4 json: unsupported value: NaN"),
        ("a: !!int x\n", "1:10 cannot decode !!str `x` as a !!int"),
        ("<<: 5\n", "1:5 map merge requires map or sequence of maps as the value"),
        ("- a\n", "1:1 a document must be a mapping with `apiVersion`, `kind` and `metadata`"),
        ("kind: Task\n", "1:1 the document has no `apiVersion`"),
        ("apiVersion: v1\nkind: Secrets\n", r#"2:7 no matches for kind "Secrets" in version "v1""#),
        (
            "apiVersion: tekton.dev/v2\nkind: Task\n",
            r#"1:13 no matches for kind "Task" in version "tekton.dev/v2""#,
        ),
    ] {
        assert_eq!(found(text), [expected], "{text}");
    }
    let tab = load_text("a:\n\tb: 1\n");
    assert!(tab.diagnostics[0].help.as_deref().is_some_and(|help| help.contains("tabs")));
}

#[test]
fn documents_after_an_invalid_one_are_loaded() {
    let text = format!(
        "---\n# nothing\n---\n{}---\na: \"open\nb: [\n---\n{}",
        task("  steps: []\n"),
        task("  foo: 1\n")
    );
    let loaded = load_text(&text);
    assert_eq!(loaded.bundle.documents.len(), 1);
    assert_eq!(loaded.bundle.documents[0].index, 1);
    assert!(loaded.diagnostics.len() >= 2);
    let last = loaded.diagnostics.last().map(|d| d.message.as_str());
    assert_eq!(last, Some(r#"json: unknown field "foo""#));
}

#[test]
fn texts_beyond_the_limits_are_rejected_quickly() {
    let laughs: String = (1..30)
        .map(|i| format!("a{i}: &a{i} [{}]\n", vec![format!("*a{}", i - 1); 9].join(",")))
        .collect();
    for text in [
        "[".repeat(10_000),
        "{a: ".repeat(10_000),
        "- ".repeat(10_000),
        "? ".repeat(10_000),
        (0..3000).map(|i| format!("{}a:\n", " ".repeat(i))).collect(),
        format!("a0: &a0 [x]\n{laughs}"),
        "x".repeat(MAX_BYTES + 1),
        format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), "*a,".repeat(1000)),
    ] {
        let loaded = load_text(&text);
        assert_eq!(loaded.diagnostics.len(), 1);
        assert_eq!(loaded.diagnostics[0].code, "yaml/limit");
        assert!(loaded.diagnostics[0].span.line > 0);
    }
}

#[test]
fn documents_with_the_maximum_depth_do_not_overflow_the_stack() {
    // Each level of a nested Pipeline has three levels of YAML.
    let mut text = "{taskRef: {name: a}}".to_owned();
    for _ in 0..19 {
        text = format!("{{name: a, pipelineSpec: {{tasks: [{text}]}}}}");
    }
    let text = format!(
        "{{apiVersion: tekton.dev/v1, kind: Pipeline, metadata: {{name: p}}, spec: {{tasks: [{text}]}}}}"
    );
    assert!(load_text(&text).diagnostics.is_empty());
}

#[test]
fn merge_keys_and_aliases_are_expanded() {
    let Object::ConfigMap(map) = object(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: &m\n  name: a\n  labels: {x: &x z}\ndata:\n  <<: {a: from, b: *x}\n  a: own\n  on: *x\n",
    ) else {
        panic!("not a ConfigMap");
    };
    assert_eq!(map.metadata.name, "a");
    let data: Vec<(&str, &str)> = map.data.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
    assert_eq!(data, [("a", "own"), ("b", "z"), ("true", "z")]);
}

#[test]
fn json_byte_order_marks_and_windows_line_endings_are_accepted() {
    let json = "{\n\t\"apiVersion\": \"v1\",\n\t\"kind\": \"Secret\",\n\t\"metadata\": {\"name\": \"a\\/\\ud83d\\ude00\"}\n}\n";
    assert_eq!(object(json).metadata().map(|m| m.name.as_str()), Some("a/😀"));
    let loaded = load_text("\u{feff}apiVersion: v1\r\nkind: Secret\r\nmetadata:\r\n  nam: a\r\n");
    let found = &loaded.diagnostics[0];
    assert_eq!(found.severity, Severity::Warning);
    assert_eq!((found.span.line, found.span.column), (4, 3));
    assert_eq!(loaded.bundle.documents.len(), 1);
    assert!(!loaded.has_errors());

    let found = Source::from_bytes("a.yaml", b"a: 1\nb: \xe4").expect_err("not UTF-8");
    assert_eq!((found.span.line, found.span.column), (2, 4));
    assert!(found.render(false).starts_with("a.yaml:2:4: error: the text is not valid UTF-8"));
}

#[test]
fn runs_get_the_default_values_of_tekton() {
    let Object::TaskRun(run) = object(
        "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r, annotations: {chains.tekton.dev/signed: 'true', a: b}}\nspec:\n  taskRef: {name: t}\nstatus: {whatever: 1}\n",
    ) else {
        panic!("not a TaskRun");
    };
    assert_eq!(run.spec.timeout, Some(GoDuration::from_secs(3600)));
    assert_eq!(run.spec.service_account_name, "default");
    assert_eq!(run.spec.task_ref.as_ref().map(|r| r.kind.as_str()), Some("Task"));
    assert_eq!(run.metadata.labels["app.kubernetes.io/managed-by"], "tekton-pipelines");
    assert_eq!(run.metadata.annotations.keys().collect::<Vec<_>>(), ["a"]);
    assert_eq!(run.status, None);

    let Object::PipelineRun(run) = object(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {generateName: r-}\nspec:\n  pipelineRef: {resolver: git}\n  timeouts: {tasks: 5m}\n",
    ) else {
        panic!("not a PipelineRun");
    };
    let timeouts = run.spec.timeouts.unwrap_or_default();
    assert_eq!(timeouts.pipeline, Some(GoDuration::from_secs(3600)));
    assert_eq!(timeouts.tasks, Some(GoDuration::from_secs(300)));
    assert_eq!(run.spec.task_run_template.service_account_name, "default");
}

#[test]
fn documents_are_unique_and_found_by_kind_and_name() {
    let text = format!("{}---\n{}", task("  steps: []\n"), task("  steps: []\n"));
    let loaded = load_text(&text);
    assert_eq!(loaded.bundle.documents.len(), 1);
    let found = loaded.bundle.find("Task", "t").map(Document::name);
    assert_eq!(found, Some("t"));
    assert!(loaded.bundle.find("Pipeline", "t").is_none());
    assert_eq!(loaded.bundle.of_kind("Task").count(), 1);
    let duplicate = &loaded.diagnostics[0];
    assert_eq!(duplicate.message, r#"Task "t" is defined twice with the same content"#);
    assert_eq!((duplicate.span.line, duplicate.related[0].span.line), (9, 3));
    assert!(!loaded.has_errors());
}

#[test]
fn lists_are_split_into_their_items() {
    let loaded = load_text(
        "apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: Secret, metadata: {name: a}}\n- {apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n",
    );
    assert!(loaded.diagnostics.is_empty());
    assert_eq!(loaded.bundle.documents.len(), 2);
    // The items of a typed list inherit its kind and apiVersion.
    let loaded = load_text(
        "apiVersion: tekton.dev/v1\nkind: TaskList\nmetadata: {resourceVersion: '1'}\nitems:\n- metadata: {name: a}\n  spec: {steps: [{image: a}]}\n- metadata: {name: b}\n  spec: {stepz: []}\n",
    );
    assert!(loaded.bundle.find("Task", "a").is_some());
    let [finding] = &loaded.diagnostics[..] else { panic!("{:?}", loaded.diagnostics) };
    assert_eq!((finding.span.line, finding.span.column), (8, 10));
}

#[test]
fn positions_are_found_by_field_path() {
    let loaded = load_text(&task(
        "  params:\n  - name: url\n    type: string\n  steps:\n  - name: one\n    image: a\n  - name: two\n    script: |\n      echo\n",
    ));
    let document = &loaded.bundle.documents[0];
    for (path, line, column) in [
        ("spec.steps[0].image", 10, 12),
        ("spec.steps[1].script", 13, 7),
        ("spec.steps[1].Image", 11, 5),
        ("spec.steps[7].image", 8, 3),
        ("spec.steps", 8, 3),
        ("spec.params[url].type", 7, 11),
        ("spec.params[nope]", 5, 3),
        ("spec.volumes[0]", 4, 1),
        ("metadata.name", 3, 18),
        ("", 1, 1),
        ("nothing.of.this", 1, 1),
    ] {
        let span = document.locate(path);
        assert_eq!((span.line, span.column), (line, column), "{path}");
    }
}

#[test]
fn diagnostics_show_the_source_line_in_80_columns() {
    let shown = load_text(&task("  stepz: [] # é\n")).diagnostics[0].render(false);
    assert_eq!(
        shown,
        "a.yaml:5:3: error: json: unknown field \"stepz\"\n5 |   stepz: [] # é\n  |   ^^^^^\n  help: did you mean `steps`?"
    );
    for before in [0, 30, 500, 5000] {
        let pad = "é".repeat(before);
        let text = task(&format!("  {{description: \"{pad}\", foo: 1, displayName: \"{pad}\"}}\n"));
        let shown = load_text(&text).diagnostics[0].render(false);
        let lines: Vec<&str> = shown.lines().skip(1).collect();
        assert!(lines.iter().all(|line| line.chars().count() <= 80), "{shown}");
        let caret = lines[1].chars().position(|c| c == '^').expect("there is a caret");
        let marked: String = lines[0].chars().skip(caret).take(3).collect();
        assert_eq!(marked, "foo", "{shown}");
    }
    let control = load_text("a: \u{1b}[31m\n").diagnostics[0].render(false);
    assert!(!control.contains('\u{1b}'), "{control:?}");
    let colored = load_text(&task("  foo: 1\n")).diagnostics[0].render(true);
    assert!(colored.contains("\x1b[1;31merror\x1b[0m"));
}

#[test]
fn diagnostics_never_quote_a_secret() {
    for finding in [
        "stringData: {password: *hunter2-anchor}",
        "stringData:\n  password: \"hunter2-unclosed",
        "stringData:\n  password: hunter2-colon: x: y",
        "stringData: [hunter2-wrong-type]",
        "stringData: {password: {nested: hunter2-deep}}",
        "data: {password: !!int hunter2-tag}",
        "data: {password: hunter2-not-base64}",
        "datta: {password: hunter2-unknown-field}",
        "stringData:\n  password: |\n    fine\n   hunter2-badly-indented",
        "stringData: {a: hunter2-twice, a: hunter2-again}",
        "stringData: {password: %hunter2-directive}",
        "stringData: {password: `hunter2-backtick}",
        "stringData: {password: !hunter2<tag x}",
        "stringData:\n\tpassword: hunter2-tab",
    ] {
        for kind_first in [true, false] {
            let (kind, finding) = ("kind: Secret\n", format!("{finding}\n"));
            let middle = "apiVersion: v1\nmetadata: {name: s}\n";
            let text = match kind_first {
                true => format!("{kind}{middle}{finding}"),
                false => format!("{middle}{finding}{kind}"),
            };
            let source = Source { name: "s.yaml".to_owned(), text: text.as_str().into() };
            for found in load(&[source], &FeatureFlags::default()).diagnostics {
                let shown = format!("{}{}", found.render(false), found.message);
                assert!(!shown.contains("hunter2"), "{text}\n{shown}");
            }
        }
    }
    let mut bytes = b"stringData: {password: hunter2-".to_vec();
    bytes.extend(b"\xe4}\nkind: Secret\n");
    let found = Source::from_bytes("s.yaml", &bytes).unwrap_err();
    assert!(!found.render(false).contains("hunter2"), "{}", found.render(false));
}

#[test]
fn short_items_cannot_become_a_huge_object() {
    let steps = "{},".repeat(100_000);
    let text = format!(
        "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec: {{steps: [{steps}]}}"
    );
    let source = Source { name: "task.yaml".to_owned(), text: text.into() };
    let loaded = load(&[source], &FeatureFlags::default());
    let codes: Vec<&str> = loaded.diagnostics.iter().map(|found| found.code).collect();
    assert_eq!(codes, ["too-large/expansion"]);
    assert!(loaded.bundle.documents.is_empty());
}
