apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: {{ repo_name }}-x
  annotations: {pipelinesascode.tekton.dev/on-event: "[push]"}
spec:
  {{- if .Values.x }}
  params: [{name: a, value: 3.10}, {name: b, value: {{ revision }}}]
  params: []
  pipelineRef: {name: "{{ body.a }}", resolver: git}
---
apiVersion: apps/v1
kind: Deployment
spec: {{ toYaml .x | nindent 2 }}
