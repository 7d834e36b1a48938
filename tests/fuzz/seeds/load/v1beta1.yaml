apiVersion: tekton.dev/v1beta1
kind: PipelineRun
metadata: {generateName: r-}
spec:
  timeout: 1h
  serviceAccountName: bob
  podTemplate: {volumes: [{name: v, emptyDir: {}}]}
  taskRunSpecs: [{pipelineTaskName: a, taskServiceAccountName: eve, stepOverrides: [{name: s, resources: {}}]}]
  pipelineSpec:
    resources: []
    tasks:
    - name: a
      taskRef: {name: t, bundle: x}
      when: [{input: a, operator: in, values: [a]}]
      matrix: {params: [{name: p, value: [1, 2]}]}
    finally:
    - {name: f, taskSpec: {apiVersion: x/v1, kind: Y, spec: {any: [thing, 1.5, null]}}}
