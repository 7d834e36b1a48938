//! Tests the validation of the annotations for inputs and cached directories.

#[test]
fn validation_reports_invalid_lists_and_tasks_that_cannot_be_cached() {
    let text = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: p
  annotations:
    tenon.dev/cache-paths: $HOME/.npm
spec:
  taskRunSpecs:
  - pipelineTaskName: valid
    metadata: {annotations: {tenon.dev/inputs: $(context.taskRun.name)}}
  pipelineSpec:
    tasks:
    - name: braces
      taskSpec:
        metadata: {annotations: {tenon.dev/inputs: "*.{js,ts}"}}
        steps: [{name: s, image: busybox}]
    - name: secret
      taskSpec:
        metadata: {annotations: {tenon.dev/inputs: src}}
        steps: [{name: s, image: busybox, envFrom: [{secretRef: {name: token}}]}]
    - name: clone
      taskSpec:
        metadata: {annotations: {tenon.dev/inputs: src}}
        steps: [{name: s, ref: {resolver: native, params: [{name: name, value: git-clone}]}}]
    - name: valid
      taskSpec:
        metadata:
          annotations:
            tenon.dev/cache-paths: $(workspaces.source.path)/target, $(params.more[*])
        steps: [{name: s, image: busybox}]
"#;
    let source = tenon_tekton::load::Source { name: "a".to_owned(), text: text.into() };
    let loaded = tenon_tekton::load::load(&[source], &Default::default());
    let found = tenon_engine::task_cache::check(&loaded.bundle.documents);
    let told: Vec<(u32, &str)> = found.iter().map(|it| (it.span.line, it.code)).collect();
    let (invalid, unknown) = ("cache/annotation", "cache/unknown-content");
    let expected = [(6, invalid), (10, invalid), (15, invalid), (18, unknown), (23, invalid)];
    assert_eq!(told, expected, "{found:?}");
}

#[test]
fn validation_warns_about_an_unclosed_bracket_in_the_inputs() {
    let warnings = |inputs: &str| {
        let text = format!(
            "apiVersion: tekton.dev/v1
kind: Task
metadata: {{name: t, annotations: {{tenon.dev/inputs: '{inputs}'}}}}
spec: {{steps: [{{name: s, image: busybox}}]}}"
        );
        let source = tenon_tekton::load::Source { name: "a".to_owned(), text: text.into() };
        let loaded = tenon_tekton::load::load(&[source], &Default::default());
        let found = tenon_engine::task_cache::check(&loaded.bundle.documents);
        found.into_iter().map(|warning| warning.message).collect::<Vec<_>>()
    };
    for inputs in ["docs, src/[a", "src/[a,b].rs", "[a"] {
        let found = warnings(inputs);
        assert!(found.len() == 1 && found[0].contains("no closing bracket"), "{inputs}: {found:?}");
    }
    assert_eq!(warnings(r"app/[id], src/\[a, $(params.more[*])"), [""; 0]);
}
