#= failure-ignored-all
#: {"status": "True",
#:  "reason": "Succeeded",
#:  "message": "^Tasks Completed: 4 \\(Failed: 2 \\(Ignored: 2\\), Cancelled 0\\), Skipped: 0$",
#:  "tasks": {"a": {"status": "False", "reason": "FailureIgnored"}},
#:  "log": ["^Failed FailureIgnored Failed$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fia}
spec:
  pipelineSpec:
    tasks:
    - {name: a, onError: continue, taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    - {name: b, onError: continue, taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    - {name: c, runAfter: [a, b], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    finally: [{name: f, params: [{name: a, value: $(tasks.a.status)}, {name: b, value: $(tasks.a.reason)}, {name: s, value: $(tasks.status)}], taskSpec: {params: [{name: a},{name: b},{name: s}], steps: [{name: s, image: busybox, script: 'echo $(params.a) $(params.b) $(params.s)'}]}}]

#= failure-ignored-and-real
#: {"status": "False",
#:  "reason": "Failed",
#:  "message": "^Tasks Completed: 2 \\(Failed: 2 \\(Ignored: 1\\), Cancelled 0\\), Skipped: 1$"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fir}
spec:
  pipelineSpec:
    tasks:
    - {name: a, onError: continue, taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    - {name: b, taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    - {name: c, runAfter: [a, b], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= retries-in-taskrun-status
#: {"status": "False",
#:  "reason": "StepFailed",
#:  "message": "\"step-s\" exited with code 1",
#:  "tasks": {"rt": {"retries": 2}}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: rt}
spec:
  retries: 2
  taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}

#= command-not-found
#: {"status": "False",
#:  "reason": "StepFailed",
#:  "tasks": {"cnf": {"steps": {"s": {"reason": "Error"}, "t": {"exit": 1, "terminationReason": "Skipped"}}}}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: cnf}
spec:
  taskSpec: {steps: [{name: s, image: busybox, command: [/no/such/thing]}, {name: t, image: busybox, script: echo}]}

#= oom
#: {"backends": ["docker"],
#:  "status": "False",
#:  "reason": "StepOOM",
#:  "message": "\"step-s\" exited with code 137: OOMKilled",
#:  "tasks": {"oom": {"steps": {"s": {"reason": "OOMKilled"}}}}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: oom}
spec:
  taskSpec: {steps: [{name: s, image: python, computeResources: {limits: {memory: 32Mi}}, command: [python3, -c], args: ["x = bytearray(400*1024*1024); print(len(x))"]}, {name: t, image: busybox, script: echo}]}

#= sidecar-fails
#: {"status": "True",
#:  "reason": "Succeeded"}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: scf}
spec:
  taskSpec: {sidecars: [{name: sc, image: busybox, script: exit 3}], steps: [{name: s, image: busybox, script: "sleep 2"}]}

#= step-and-sidecar-fail
#: {"status": "False",
#:  "reason": "SidecarFailed",
#:  "message": "\"sidecar-sc\" exited with code 3: Error",
#:  "tasks": {"ssf": {"steps": {"s": {"exit": 4, "reason": "Error"}}}}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: ssf}
spec:
  taskSpec: {sidecars: [{name: sc, image: busybox, script: exit 3}], steps: [{name: s, image: busybox, script: "sleep 5; exit 4"}]}

#= image-not-found
#: {"backends": ["docker"],
#:  "status": "False",
#:  "reason": "TaskRunImagePullFailed",
#:  "message": "the step \"s\" in TaskRun \"inf\" failed to pull the image"}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: inf}
spec:
  timeout: 20s
  taskSpec: {steps: [{name: s, image: does.not.exist.invalid/nope:1, script: echo}]}

#= exit-code-of-signals
#: {"status": "False",
#:  "reason": "StepFailed",
#:  "tasks": {"ecs": {"steps": {"a": {"exit": 255, "reason": "Error"}}}}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: ecs}
spec:
  taskSpec: {steps: [{name: a, image: busybox, script: "kill -9 $$"}]}

#= retries-message
#: {"status": "False",
#:  "tasks": {"t": {"status": "False", "reason": "TaskRunTimeout", "retries": 1, "message": "TaskRun \"rm-t\" failed to finish within \"1s\""}}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: rm}
spec:
  pipelineSpec: {tasks: [{name: t, retries: 1, timeout: 1s, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 20'}]}}]}

#= onerror-continue-with-missing-command
#: {"status": "False",
#:  "reason": "StepFailed"}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: ocm}
spec:
  taskSpec: {steps: [{name: a, onError: continue, image: busybox, command: [/nope]}, {name: b, image: busybox, script: echo ran}]}

#= exit-code-path
#: {"status": "True",
#:  "log": ["^11 12$"]}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: ecp}
spec:
  taskSpec: {steps: [{name: a, onError: continue, image: busybox, script: exit 11}, {image: busybox, onError: continue, script: exit 12}, {name: c, image: busybox, script: "echo $(cat $(steps.step-a.exitCode.path)) $(cat $(steps.step-unnamed-1.exitCode.path))"}]}

#= three-levels-dag-with-mixed-failure
#: {"status": "False",
#:  "reason": "Failed",
#:  "message": "^Tasks Completed: 3 \\(Failed: 1, Cancelled 0\\), Skipped: 2$",
#:  "skipped": {"d": "PipelineRun was stopping", "e": "PipelineRun was stopping"},
#:  "taskNames": ["a", "b", "c"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: tlm}
spec:
  pipelineSpec:
    tasks:
    - {name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: b, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 5; exit 1'}]}}
    - {name: c, runAfter: [a], taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 10'}]}}
    - {name: d, runAfter: [c], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: e, runAfter: [b], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= wrong-type-while-another-fails
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "param types don't match the user-specified type: \\[p\\]"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: wtx}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["p"]'' > $(results.a.path)'}]}}
    - {name: x1, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 5; exit 1'}]}}
    - {name: u, runAfter: [x1], params: [{name: p, value: "$(tasks.t.results.a[*])"}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}
