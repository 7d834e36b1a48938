#= cel-of-tasks-and-steps
#: {"args": ["--feature-flag", "enable-cel-in-whenexpression=true"],
#:  "status": "True",
#:  "reason": "Completed",
#:  "skipped": {"other": "When Expressions evaluated to false", "never": "When Expressions evaluated to false"},
#:  "tasks": {"first": {"steps": {"one": {"terminationReason": "Completed"},
#:                              "two": {"terminationReason": "Skipped", "exit": 0},
#:                              "three": {"terminationReason": "Completed"}}}},
#:  "log": ["^three$"], "nolog": ["^two$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: cel}
spec:
  params: [{name: branch, value: release-1.2}]
  pipelineSpec:
    params: [{name: branch}]
    tasks:
    - name: first
      when: [{cel: "'$(params.branch)'.matches('^release-[0-9.]+$') && !('$(params.branch)' in ['main'])"}]
      taskSpec:
        results: [{name: r}]
        steps:
        - {name: one, image: busybox, results: [{name: go}], script: 'printf yes > $(step.results.go.path); printf 3 > $(results.r.path)'}
        - {name: two, image: busybox, when: [{cel: "'$(steps.one.results.go)' == 'no'"}], script: 'echo two'}
        - {name: three, image: busybox, when: [{cel: "'$(steps.one.results.go)' == 'yes' && size('$(steps.one.results.go)') == 3"}], script: 'echo three'}
    - {name: other, when: [{cel: "'$(tasks.first.results.r)' == '4'"}], taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    finally:
    - {name: never, when: [{cel: "'$(tasks.first.status)' != 'Succeeded'"}], taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}}

#= cel-without-an-answer
#: {"args": ["--feature-flag", "enable-cel-in-whenexpression=true"],
#:  "status": "False",
#:  "reason": "CELEvaluationFailed",
#:  "message": "^\\[User error\\] Error evaluating CEL cel: type conversion error",
#:  "exit": 4,
#:  "taskNames": []}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: cel}
spec:
  pipelineSpec:
    tasks:
    - {name: a, when: [{cel: "int('x') > 1"}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= cel-needs-its-flag
#: {"exit": 4,
#:  "stderr": "feature flag enable-cel-in-whenexpression should be set to true to use CEL"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: cel}
spec:
  pipelineSpec:
    tasks:
    - {name: a, when: [{cel: "'a' == 'a'"}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= artifacts-go-from-step-to-step-and-from-task-to-task
#: {"args": ["--feature-flag", "enable-artifacts=true"],
#:  "status": "True",
#:  "tasks": {"build": {"fields": {
#:    "/status/artifacts": {"inputs": [{"name": "source", "values": [{"uri": "pkg:git"}]}],
#:                          "outputs": [{"name": "image", "buildOutput": true, "values": [{"uri": "pkg:oci", "digest": {"sha256": "abc"}}]}]},
#:    "/status/steps/1/inputs": [{"name": "source", "values": [{"uri": "pkg:git"}]}]}}},
#:  "log": ["^step=\\[\\{\"uri\":\"pkg:git\"\\}\\]$", "^task=\\[\\{\"digest\":\\{\"sha256\":\"abc\"\\},\"uri\":\"pkg:oci\"\\}\\]$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: art}
spec:
  pipelineSpec:
    tasks:
    - name: build
      taskSpec:
        steps:
        - name: out
          image: busybox
          script: |
            echo '{"outputs": [{"name": "image", "buildOutput": true, "values": [{"uri": "pkg:oci", "digest": {"sha256": "abc"}}]}]}' > $(artifacts.path)
        - name: in
          image: busybox
          script: |
            echo '{"inputs": [{"name": "source", "values": [{"uri": "pkg:git"}]}]}' > $(step.artifacts.path)
        - {name: show, image: busybox, script: "echo 'step=$(steps.in.inputs.source)'"}
    - {name: use, runAfter: [build], taskSpec: {steps: [{name: s, image: busybox, script: "echo 'task=$(tasks.build.outputs.image)'"}]}}

#= large-results
#: {"args": ["--feature-flag", "results-from=sidecar-logs", "--feature-flag", "max-result-size=9000"],
#:  "status": "False",
#:  "tasks": {"fits": {"status": "True"},
#:            "too-large": {"status": "False", "reason": "TaskRunResultLargerThanAllowedLimit",
#:                          "message": "bytes results size exceeds configured limit of 9000 bytes$"}},
#:  "log": ["^16000$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: big}
spec:
  pipelineSpec:
    tasks:
    - name: fits
      taskSpec:
        results: [{name: a}, {name: b}]
        steps: [{name: s, image: busybox, script: 'printf %08000d 0 > $(results.a.path); printf %08000d 0 > $(results.b.path)'}]
    - {name: count, taskSpec: {steps: [{name: s, image: busybox, script: "printf %s '$(tasks.fits.results.a)$(tasks.fits.results.b)' | wc -c | tr -d ' '"}]}}
    - {name: too-large, runAfter: [count], taskSpec: {results: [{name: a}], steps: [{name: s, image: busybox, script: 'printf %09000d 0 > $(results.a.path)'}]}}

#= defaults-of-a-cluster
#: {"args": ["--feature-flag", "default-task-run-workspace-binding=emptyDir: {}", "--feature-flag", "default-service-account=builder",
#:           "--feature-flag", "default-pod-template=env: [{name: A, value: a}, {name: B, value: b}]", "--feature-flag", "default-forbidden-env=B"],
#:  "status": "True",
#:  "fields": {"/spec/serviceAccountName": "builder"},
#:  "log": ["^a,$"]}
apiVersion: v1
kind: ServiceAccount
metadata: {name: builder}
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: defaults}
spec:
  taskSpec:
    workspaces: [{name: w}]
    steps: [{name: s, image: busybox, script: 'touch $(workspaces.w.path)/x; echo "$A,$B"'}]

#= pipelines-in-pipelines
#: {"args": ["--feature-flag", "enable-api-fields=alpha"],
#:  "status": "True",
#:  "message": "^Tasks Completed: 2 ",
#:  "fields": {"/status/childReferences/0/kind": "PipelineRun", "/status/childReferences/0/name": "pip-inner"},
#:  "taskNames": ["after", "inner-by-name-work", "inner-write"],
#:  "log": ["^from inner$", "^by name$"]}
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: named}
spec:
  params: [{name: text}]
  tasks: [{name: work, params: [{name: text, value: $(params.text)}], taskSpec: {params: [{name: text}], steps: [{name: s, image: busybox, script: 'echo $(params.text)'}]}}]
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pip}
spec:
  workspaces: [{name: shared, volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}]
  pipelineSpec:
    workspaces: [{name: shared}]
    tasks:
    - name: inner
      workspaces: [{name: w, workspace: shared}]
      pipelineSpec:
        workspaces: [{name: w}]
        tasks:
        - {name: write, workspaces: [{name: w}], taskSpec: {workspaces: [{name: w}], steps: [{name: s, image: busybox, script: 'echo from inner > $(workspaces.w.path)/f'}]}}
        - {name: by-name, pipelineRef: {name: named}, params: [{name: text, value: by name}]}
    - {name: after, runAfter: [inner], workspaces: [{name: w, workspace: shared}], taskSpec: {workspaces: [{name: w}], steps: [{name: s, image: busybox, script: 'cat $(workspaces.w.path)/f'}]}}

#= hermetic-steps-have-no-network
#: {"backends": ["docker"],
#:  "args": ["--feature-flag", "enable-api-fields=alpha"],
#:  "status": "True",
#:  "log": ["^1 lo:$"]}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: hermetic, annotations: {experimental.tekton.dev/execution-mode: hermetic}}
spec:
  taskSpec:
    steps: [{name: s, image: busybox, script: 'echo "$TEKTON_HERMETIC" $(tail -n +3 /proc/net/dev | cut -d: -f1 | tr -d " "):'}]
