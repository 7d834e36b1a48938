#= long-task-names
#: {"status": "True"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pipeline-run}
spec:
  pipelineSpec:
    tasks:
    - {name: task2-0123456789-0123456789-0123456789-0123456789-0123456789, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= long-run-and-task-names
#: {"status": "True",
#:  "log": ["^name=pipeline-run-0123456789-012345607ad8c7aac5873cdfabe472a68996b5c$", "^name=pipeline-run-0123456789-0123456789-0123456789-0123456789-task3$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pipeline-run-0123456789-0123456789-0123456789-0123456789}
spec:
  pipelineSpec:
    tasks:
    - {name: task2-0123456789-0123456789-0123456789-0123456789-0123456789, taskSpec: {steps: [{name: s, image: busybox, script: 'echo name=$(context.taskRun.name)'}]}}
    - {name: task3, taskSpec: {steps: [{name: s, image: busybox, script: 'echo name=$(context.taskRun.name)'}]}}

#= long-matrix-names
#: {"status": "True"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pipeline-run-0123456789-0123456789-0123456789-0123456789}
spec:
  pipelineSpec:
    tasks:
    - {name: mytask, matrix: {params: [{name: p, value: [a, b]}]}, taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo name=$(context.taskRun.name)'}]}}
    - {name: task2-0123456789-0123456789-0123456789-0123456789-0123456789, matrix: {params: [{name: p, value: [a, b]}]}, taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo name=$(context.taskRun.name)'}]}}

#= v1beta1-pipelinerun-fields
#: {"status": "True",
#:  "log": ["^a=task$", "^b=pod$"]}
apiVersion: v1
kind: ServiceAccount
metadata: {name: sa1}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: sa2}
---
apiVersion: tekton.dev/v1beta1
kind: PipelineRun
metadata: {name: vb}
spec:
  serviceAccountName: sa1
  timeout: 30m
  podTemplate: {env: [{name: FROM_POD, value: pod}]}
  taskRunSpecs: [{pipelineTaskName: t, taskServiceAccountName: sa2, taskPodTemplate: {env: [{name: FROM_POD, value: task}]}}]
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo a=$FROM_POD'}]}}
    - {name: u, taskSpec: {steps: [{name: s, image: busybox, script: 'echo b=$FROM_POD'}]}}

#= v1beta1-taskrun-overrides
#: {"status": "True",
#:  "results": {"r": "1"}}
apiVersion: tekton.dev/v1beta1
kind: TaskRun
metadata: {name: vbt}
spec:
  stepOverrides: [{name: s, resources: {limits: {memory: 64Mi}}}]
  taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'printf 1 > $(results.r.path)'}]}

#= taskref-with-api-version-only
#: {"exit": 6,
#:  "status": "False",
#:  "reason": "PipelineRunTimeout",
#:  "taskNames": []}
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: tk}
spec:
  steps: [{name: s, image: busybox, script: 'echo hi'}]
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: tav}
spec:
  timeouts: {pipeline: 3s}
  pipelineSpec: {tasks: [{name: t, taskRef: {name: tk, apiVersion: tekton.dev/v1}}]}

#= taskrun-taskref-with-api-version-and-kind
#: {"status": "True",
#:  "log": ["^hi$"]}
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: tk}
spec:
  steps: [{name: s, image: busybox, script: 'echo hi'}]
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: tak}
spec:
  taskRef: {name: tk, apiVersion: tekton.dev/v1, kind: Task}

#= pipelineref-with-api-version
#: {"status": "True",
#:  "log": ["^hi$"]}
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: pl}
spec:
  tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo hi'}]}}]
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pav}
spec:
  pipelineRef: {name: pl, apiVersion: tekton.dev/v1}
