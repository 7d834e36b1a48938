#= finally-task-fails
#: {"status": "False",
#:  "reason": "Failed",
#:  "message": "^Tasks Completed: 2 \\(Failed: 1, Cancelled 0\\), Skipped: 0$"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ff}
spec:
  pipelineSpec:
    tasks: [{name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: f, taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}}]

#= finally-aggregate-status-completed
#: {"status": "True",
#:  "reason": "Completed",
#:  "message": "^Tasks Completed: 2 \\(Failed: 0, Cancelled 0\\), Skipped: 1$",
#:  "skipped": {"b": "When Expressions evaluated to false"},
#:  "log": ["^agg=Completed$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fa}
spec:
  pipelineSpec:
    tasks: [{name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}, {name: b, when: [{input: a, operator: in, values: [b]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: f, params: [{name: x, value: $(tasks.status)}], taskSpec: {params: [{name: x}], steps: [{name: s, image: busybox, script: 'echo agg=$(params.x)'}]}}]

#= finally-aggregate-status-succeeded
#: {"status": "True",
#:  "reason": "Succeeded",
#:  "message": "^Tasks Completed: 2 \\(Failed: 0, Cancelled 0\\), Skipped: 0$",
#:  "log": ["^agg=Succeeded Succeeded$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fas}
spec:
  pipelineSpec:
    tasks: [{name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: f, params: [{name: x, value: $(tasks.status)}, {name: w, value: $(tasks.a.reason)}], taskSpec: {params: [{name: x},{name: w}], steps: [{name: s, image: busybox, script: 'echo agg=$(params.x) $(params.w)'}]}}]

#= finally-in-unsubstituted-reason-of-a-skipped-task
#: {"status": "True",
#:  "log": ["^st=None$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fus}
spec:
  pipelineSpec:
    tasks: [{name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}, {name: b, when: [{input: a, operator: in, values: [b]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: f, params: [{name: x, value: "$(tasks.b.status)"}], taskSpec: {params: [{name: x}], steps: [{name: s, image: busybox, script: 'echo st=$(params.x)'}]}}]

#= finally-timeout
#: {"status": "False",
#:  "tasks": {"fin": {"status": "False", "reason": "TaskRunCancelled"}}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fto}
spec:
  timeouts: {pipeline: 60s, tasks: 50s, finally: 1s}
  pipelineSpec:
    tasks: [{name: dag, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: fin, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 30'}]}}]

#= tasks-timeout-passes-while-finally-runs
#: {"status": "True",
#:  "reason": "Succeeded"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: tpf}
spec:
  timeouts: {pipeline: 80s, tasks: 10s, finally: 60s}
  pipelineSpec:
    tasks: [{name: dag, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: fin, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 11'}]}}]

#= finally-timeout-message
#: {"status": "False",
#:  "reason": "Failed",
#:  "message": "^Tasks Completed: 2 \\(Failed: 1, Cancelled 0\\), Skipped: 0$",
#:  "tasks": {"fin": {"status": "False", "reason": "TaskRunCancelled"}}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fto}
spec:
  timeouts: {pipeline: 60s, tasks: 50s, finally: 1s}
  pipelineSpec:
    tasks: [{name: dag, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: fin, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 30'}]}}]

#= created-cancelled-run-finally
#: {"exit": 130,
#:  "status": "False",
#:  "reason": "Cancelled",
#:  "message": "^PipelineRun \"ccf\" was cancelled$",
#:  "skipped": {"a": "PipelineRun was gracefully cancelled"},
#:  "taskNames": ["f"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ccf}
spec:
  status: CancelledRunFinally
  pipelineSpec: {tasks: [{name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}], finally: [{name: f, taskSpec: {steps: [{name: s, image: busybox, script: 'echo fin'}]}}]}

#= created-stopped-run-finally
#: {"exit": 130,
#:  "status": "False",
#:  "reason": "Cancelled",
#:  "message": "^PipelineRun \"csf\" was cancelled$",
#:  "skipped": {"a": "PipelineRun was gracefully stopped"},
#:  "taskNames": ["f"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: csf}
spec:
  status: StoppedRunFinally
  pipelineSpec: {tasks: [{name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}], finally: [{name: f, taskSpec: {steps: [{name: s, image: busybox, script: 'echo fin'}]}}]}

#= dag-uses-task-status
#: {"exit": 4,
#:  "stderr": "pipeline tasks can not refer to execution status of any other pipeline task or aggregate status of tasks"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: dus}
spec:
  pipelineSpec:
    tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}, {name: u, runAfter: [t], params: [{name: p, value: $(tasks.t.status)}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}]

#= task-and-finally-same-name
#: {"exit": 4,
#:  "stderr": "expected exactly one, got both: spec.pipelineSpec.finally\\[0\\].name"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: tfs}
spec:
  pipelineSpec:
    tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]

#= propagated-status-in-embedded-finally
#: {"status": "True",
#:  "log": ["^got=\\$\\(tasks.t.status\\)$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: psf}
spec:
  pipelineSpec:
    tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: u, taskSpec: {steps: [{name: s, image: busybox, command: [echo], args: ["got=$(tasks.t.status)"]}]}}]

#= finally-when-in-skipped-list
#: {"status": "True",
#:  "reason": "Completed",
#:  "message": "^Tasks Completed: 2 \\(Failed: 0, Cancelled 0\\), Skipped: 1$",
#:  "skipped": {"f": "When Expressions evaluated to false"},
#:  "taskNames": ["a", "g"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fws}
spec:
  pipelineSpec:
    tasks: [{name: a, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally: [{name: f, when: [{input: $(tasks.status), operator: in, values: [Failed]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}, {name: g, when: [{input: $(tasks.a.status), operator: in, values: [Succeeded]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo g'}]}}]
