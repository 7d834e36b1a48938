apiVersion: tekton.dev/v1
kind: Task
metadata: {name: t, labels: &l {a: "b"}}
spec:
  params:
  - {name: a, type: array, default: [x, "y"]}
  - name: o
    properties: {k: {type: string}}
    default: {k: v}
  steps:
  - name: one
    image: busybox
    timeout: 1m30s
    computeResources: {limits: {cpu: 0.5, memory: 64Mi}}
    env: [{name: E, value: "1"}]
    script: |
      #!/bin/sh
      echo $(params.a[*])
  sidecars:
  - {name: s, image: x, readinessProbe: {httpGet: {port: 80}}}
  results: [{name: r, description: >-
    folded text
    }]
