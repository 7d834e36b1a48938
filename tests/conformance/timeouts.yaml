#= step-timeout-three-steps
#: {"status": "False",
#:  "reason": "StepFailed",
#:  "message": "^\"step-timeout\" exited because the step exceeded the specified timeout limit$",
#:  "tasks": {"st3": {"steps": {"no-timeout": {"exit": 0, "reason": "Completed"}, "timeout": {"exit": 1, "terminationReason": "TimeoutExceeded"}, "canceled": {"exit": 1, "terminationReason": "Skipped"}}}}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: st3}
spec:
  taskSpec:
    steps:
    - {name: no-timeout, image: busybox, script: "sleep 0.2", timeout: 60s}
    - {name: timeout, image: busybox, script: sleep 5, timeout: 1ms}
    - {name: canceled, image: busybox, script: sleep 1}

#= taskrun-timeout-steps
#: {"exit": 6,
#:  "status": "False",
#:  "reason": "TaskRunTimeout",
#:  "message": "^TaskRun \"tts\" failed to finish within \"1s\"$",
#:  "tasks": {"tts": {"steps": {"s": {"exit": 1, "reason": "TaskRunTimeout", "terminationReason": "TaskRunTimeout"}, "r": {"exit": 1, "reason": "TaskRunTimeout", "terminationReason": "TaskRunTimeout"}}}}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: tts}
spec:
  timeout: 1s
  taskSpec: {steps: [{name: s, image: busybox, script: sleep 30}, {name: r, image: busybox, script: echo}]}

#= pipelinetask-timeout
#: {"status": "False",
#:  "reason": "Failed",
#:  "message": "^Tasks Completed: 2 \\(Failed: 1, Cancelled 0\\), Skipped: 0$",
#:  "tasks": {"a": {"status": "True"}, "b": {"status": "False", "reason": "TaskRunTimeout", "message": "TaskRun \"ptt-b\" failed to finish within \"1s\""}}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ptt}
spec:
  pipelineSpec:
    tasks:
    - {name: a, timeout: 0s, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: b, timeout: 1s, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 30'}]}}

#= tasks-timeout-message
#: {"exit": 6,
#:  "status": "False",
#:  "reason": "PipelineRunTimeout",
#:  "skipped": {"later": "PipelineRun was stopping"},
#:  "tasks": {"dag": {"status": "False", "reason": "TaskRunCancelled", "message": "TaskRun \"ttm-dag\" was cancelled. TaskRun cancelled as the PipelineRun it belongs to has timed out."}, "fin": {"status": "True"}},
#:  "log": ["^Failed Failed TaskRunCancelled$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ttm}
spec:
  timeouts: {pipeline: 60s, tasks: 1s, finally: 20s}
  pipelineSpec:
    tasks: [{name: dag, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 30'}]}}, {name: later, runAfter: [dag], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: fin, params: [{name: p, value: $(tasks.dag.status)}, {name: q, value: $(tasks.status)}, {name: r, value: $(tasks.dag.reason)}], taskSpec: {params: [{name: p}, {name: q}, {name: r}], steps: [{name: s, image: busybox, script: 'echo $(params.p) $(params.q) $(params.r)'}]}}]

#= pipeline-timeout-with-completed
#: {"exit": 6,
#:  "status": "False",
#:  "reason": "PipelineRunTimeout",
#:  "message": "^PipelineRun \"ptc\" failed to finish within \"10s\"$",
#:  "skipped": {},
#:  "tasks": {"fast": {"status": "True"}, "slow": {"reason": "TaskRunCancelled"}}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ptc}
spec:
  timeouts: {pipeline: 10s}
  pipelineSpec:
    tasks: [{name: fast, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}, {name: slow, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 30'}]}}, {name: after, runAfter: [slow], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]

#= created-cancelled
#: {"exit": 130,
#:  "status": "False",
#:  "reason": "Cancelled",
#:  "message": "^PipelineRun \"cc\" was cancelled$",
#:  "taskNames": []}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: cc}
spec:
  status: Cancelled
  pipelineSpec: {tasks: [{name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}], finally: [{name: f, taskSpec: {steps: [{name: s, image: busybox, script: 'echo fin'}]}}]}

#= taskrun-created-cancelled
#: {"exit": 130,
#:  "status": "False",
#:  "reason": "TaskRunCancelled",
#:  "message": "^TaskRun \"tcc\" was cancelled. because I say so$"}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: tcc}
spec:
  status: TaskRunCancelled
  statusMessage: "because I say so"
  taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}

#= custom-task-times-out
#: {"exit": 6,
#:  "status": "False",
#:  "reason": "PipelineRunTimeout"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ctt}
spec:
  timeouts: {pipeline: 2s}
  pipelineSpec:
    tasks: [{name: c, taskRef: {apiVersion: example.dev/v0, kind: Example}}]

#= custom-task-own-timeout
#: {"exit": 4,
#:  "status": "False",
#:  "reason": "Failed"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: cto}
spec:
  pipelineSpec:
    tasks: [{name: c, timeout: 1s, taskRef: {apiVersion: example.dev/v0, kind: Example}}]

#= timeouts-sum
#: {"exit": 4,
#:  "stderr": "invalid value: 40s \\+ 40s should be <= pipeline duration: spec.timeouts.finally, spec.timeouts.tasks"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: tsu}
spec:
  timeouts: {pipeline: 1m, tasks: 40s, finally: 40s}
  pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]}

#= taskrunspecs-timeout-and-compute
#: {"status": "False",
#:  "tasks": {"t": {"reason": "TaskRunTimeout", "message": "\"1s\""}}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: tsc}
spec:
  taskRunSpecs: [{pipelineTaskName: t, timeout: 1s, computeResources: {limits: {memory: 64Mi}}}]
  pipelineSpec: {tasks: [{name: t, timeout: 50s, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 30'}]}}]}

#= zero-pipeline-timeout
#: {"status": "True"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: zpt}
spec:
  timeouts: {pipeline: "0"}
  pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]}
