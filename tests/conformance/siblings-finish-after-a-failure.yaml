#: {"status": "False",
#:  "reason": "Failed",
#:  "message": "Tasks Completed: 2 \\(Failed: 1, Cancelled 0\\), Skipped: 1",
#:  "skipped": {"next": "PipelineRun was stopping"},
#:  "tasks": {"slow": {"status": "True"}},
#:  "log": ["^finished$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: sib}
spec:
  pipelineSpec:
    tasks:
    - {name: bad, taskSpec: {steps: [{name: s, image: busybox, script: exit 1}]}}
    - {name: slow, taskSpec: {steps: [{name: s, image: busybox, script: "sleep 6; echo finished"}]}}
    - {name: next, runAfter: [slow], when: [{input: a, operator: in, values: [b]}], taskSpec: {steps: [{name: s, image: busybox, script: echo}]}}
