#: {"status": "False",
#:  "reason": "Failed",
#:  "exit": 5,
#:  "tasks": {"t": {"status": "False", "reason": "TaskRunTimeout", "retries": 1,
#:                  "fields": {"/status/retriesStatus/0/conditions/0/reason": "TaskRunTimeout"}}}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: tar}
spec:
  pipelineSpec:
    tasks: [{name: t, retries: 1, timeout: 1s, taskSpec: {steps: [{name: s, image: busybox, script: sleep 600}]}}]
