#= finally-guarded-by-results-and-status
#: {"status": "False",
#:  "reason": "Failed",
#:  "skipped": {"t3": "PipelineRun was stopping", "t4": "PipelineRun was stopping", "f3": "Results were missing", "f4": "Results were missing", "g4": "Results were missing", "g5b": "When Expressions evaluated to false", "g5d": "When Expressions evaluated to false"},
#:  "taskNames": ["f1", "f2", "f5", "g5a", "g5c", "t1", "t2", "t5"],
#:  "log": ["^Failed/Succeeded/None/Failed/\\[.*\\]$", "^got=Hello$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: f1}
spec:
  pipelineSpec:
    tasks:
    - {name: t1, taskSpec: {results: [{name: result}], steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    - {name: t2, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: t3, when: [{input: banana, operator: in, values: [apple]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: t4, when: [{input: foo, operator: notin, values: [foo]}], taskSpec: {results: [{name: result}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: t5, taskSpec: {results: [{name: result}], steps: [{name: s, image: busybox, script: 'printf Hello > $(results.result.path)'}]}}
    finally:
    - {name: f1, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - name: f2
      params: [{name: a, value: $(tasks.t1.status)}, {name: b, value: $(tasks.t2.status)}, {name: c, value: $(tasks.t3.status)}, {name: d, value: $(tasks.status)}, {name: e, value: "[$(tasks.t3.reason)]"}]
      taskSpec: {params: [{name: a},{name: b},{name: c},{name: d},{name: e}], steps: [{name: s, image: busybox, script: 'echo $(params.a)/$(params.b)/$(params.c)/$(params.d)/$(params.e)'}]}
    - {name: f3, params: [{name: r, value: $(tasks.t1.results.result)}], taskSpec: {params: [{name: r}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: f4, params: [{name: r, value: $(tasks.t4.results.result)}], taskSpec: {params: [{name: r}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: f5, params: [{name: r, value: $(tasks.t5.results.result)}], taskSpec: {params: [{name: r}], steps: [{name: s, image: busybox, script: 'echo got=$(params.r)'}]}}
    - {name: g4, when: [{input: $(tasks.t4.results.result), operator: in, values: [aResult]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: g5a, when: [{input: $(tasks.t5.results.result), operator: in, values: [Hello]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: g5b, when: [{input: $(tasks.t5.results.result), operator: notin, values: [Hello]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: g5c, when: [{input: $(tasks.t5.status), operator: in, values: [Succeeded]}, {input: $(tasks.status), operator: in, values: [Failed]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: g5d, when: [{input: $(tasks.t5.status), operator: in, values: [Failed]}, {input: $(tasks.status), operator: notin, values: [Failed]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= finally-results-in-pipeline-results
#: {"status": "True",
#:  "results": {"a": "2", "b": "1-2-x"}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fr}
spec:
  pipelineSpec:
    results: [{name: a, value: $(finally.f.results.r)}, {name: b, value: "$(tasks.t.results.r)-$(finally.f.results.r)-x"}]
    tasks: [{name: t, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'printf 1 > $(results.r.path)'}]}}]
    finally: [{name: f, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'printf 2 > $(results.r.path)'}]}}]

#= when-by-array-result
#: {"status": "True",
#:  "skipped": {"b": "When Expressions evaluated to false"},
#:  "taskNames": ["a", "c", "t"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: war}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: r, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["a","b"]'' > $(results.r.path)'}]}}
    - {name: a, when: [{input: b, operator: in, values: ["$(tasks.t.results.r[*])"]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo a'}]}}
    - {name: b, when: [{input: c, operator: in, values: ["$(tasks.t.results.r[*])"]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo b'}]}}
    - {name: c, when: [{input: "$(tasks.t.results.r[0])", operator: notin, values: ["b"]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo c'}]}}

#= results-whole-references
#: {"status": "True",
#:  "results": {"o": {"x": "1", "y": "2"}, "a": ["a", "b"], "lit": ["1", "z", "b"], "olit": {"k": "1"}},
#:  "log": ["^got a b 12$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: wh}
spec:
  pipelineSpec:
    results:
    - {name: o, value: "$(tasks.t.results.o[*])", type: object}
    - {name: a, value: "$(tasks.t.results.a[*])", type: array}
    - {name: lit, value: ["$(tasks.t.results.o.x)", z, "$(tasks.t.results.a[1])"]}
    - {name: olit, value: {k: "$(tasks.t.results.o.x)"}}
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}, {name: o, type: object, properties: {x: {}}}], steps: [{name: s, image: busybox, script: 'printf ''["a","b"]'' > $(results.a.path); printf ''{"x":"1","y":"2"}'' > $(results.o.path)'}]}}
    - {name: u, params: [{name: o, value: "$(tasks.t.results.o[*])"}, {name: a, value: "$(tasks.t.results.a[*])"}], taskSpec: {params: [{name: a, type: array}, {name: o, type: object, properties: {x: {}, "y": {}}}], steps: [{name: s, image: busybox, command: [echo, "got", "$(params.a[*])", "$(params.o.x)$(params.o.y)"]}]}}

#= object-key-that-the-param-does-not-declare
#: {"status": "False",
#:  "reason": "CreateRunFailed",
#:  "message": "non-existent variable in \"\\$\\(params.o.y\\)\""}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: okd}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: o, type: object, properties: {x: {}}}], steps: [{name: s, image: busybox, script: 'printf ''{"x":"1","y":"2"}'' > $(results.o.path)'}]}}
    - {name: u, params: [{name: o, value: "$(tasks.t.results.o[*])"}], taskSpec: {params: [{name: o, type: object, properties: {x: {}}}], steps: [{name: s, image: busybox, command: [echo, "$(params.o.y)"]}]}}

#= missing-result-pipeline-result
#: {"status": "False",
#:  "reason": "CouldntGetPipelineResult",
#:  "message": "^Failed to get PipelineResult from TaskRun Results for PipelineRun mrp: invalid pipelineresults \\[x\\], the referenced results don't exist$",
#:  "results": {"w": "1"}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: mrp}
spec:
  pipelineSpec:
    results: [{name: x, value: "$(tasks.t.results.r)"}, {name: w, value: "$(tasks.t.results.q)"}]
    tasks: [{name: t, taskSpec: {results: [{name: r}, {name: q}], steps: [{name: s, image: busybox, script: 'printf 1 > $(results.q.path)'}]}}]

#= propagated-results
#: {"status": "True",
#:  "log": ["^S p q K$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pre}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: s}, {name: a, type: array}, {name: o, type: object, properties: {k: {}}}], steps: [{name: s, image: busybox, script: 'printf S > $(results.s.path); printf ''["p","q"]'' > $(results.a.path); printf ''{"k":"K"}'' > $(results.o.path)'}]}}
    - {name: u, runAfter: [t], taskSpec: {steps: [{name: s, image: busybox, command: [echo], args: ["$(tasks.t.results.s)", "$(tasks.t.results.a[*])", "$(tasks.t.results.o.k)"]}]}}

#= missing-result-consumer-ignores-errors
#: {"status": "True",
#:  "reason": "Completed",
#:  "skipped": {"task2": "Results were missing"}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: mrc}
spec:
  pipelineSpec:
    tasks:
    - {name: task1, taskSpec: {results: [{name: result1}], steps: [{name: f, onError: continue, image: busybox, script: "exit 1; echo -n 123 > $(results.result1.path)"}]}}
    - {name: task2, onError: continue, params: [{name: p, value: $(tasks.task1.results.result1)}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo $(params.p)'}]}}

#= missing-result-when-step-error-is-ignored
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "^Tasks Completed: 1 \\(Failed: 0, Cancelled 0\\), Skipped: 0, Failed Validation: 1 \\(task \"task1\" completed successfully but did not emit the result \"result2\", which is referenced by task \"task2\"\\)$",
#:  "taskNames": ["task1"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: mrs}
spec:
  pipelineSpec:
    tasks:
    - {name: task1, taskSpec: {results: [{name: result1}, {name: result2}], steps: [{name: f, onError: continue, image: busybox, script: "printf 123 > $(results.result1.path); exit 1"}]}}
    - {name: task2, runAfter: [task1], params: [{name: p, value: $(tasks.task1.results.result1)}, {name: q, value: $(tasks.task1.results.result2)}], taskSpec: {params: [{name: p}, {name: q}], steps: [{name: s, image: busybox, script: 'exit 0'}]}}

#= missing-result-of-ignored-failure
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "^Tasks Completed: 1 \\(Failed: 1 \\(Ignored: 1\\), Cancelled 0\\), Skipped: 0, Failed Validation: 1 \\(Invalid task result reference: Could not find result with name r for pipeline task a\\)$"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: mri}
spec:
  pipelineSpec:
    tasks:
    - {name: a, onError: continue, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    - {name: b, params: [{name: p, value: $(tasks.a.results.r)}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}

#= missing-result-of-ignored-failure-consumer-continues
#: {"status": "True",
#:  "reason": "Completed",
#:  "message": "^Tasks Completed: 2 \\(Failed: 1 \\(Ignored: 1\\), Cancelled 0\\), Skipped: 1$",
#:  "skipped": {"b": "Results were missing"}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: mric}
spec:
  pipelineSpec:
    tasks:
    - {name: a, onError: continue, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    - {name: o, runAfter: [a], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: b, onError: continue, params: [{name: p, value: $(tasks.a.results.r)}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}

#= array-result-index-out-of-bounds
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "^\\[User error\\] PipelineRun default/(mob|aro) can't be Run; couldn't resolve all references: array Result Index 1 for Task g Result r is out of bound of size 1$"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: aro}
spec:
  pipelineSpec:
    tasks:
    - {name: g, taskSpec: {results: [{name: r, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["k1"]'' > $(results.r.path)'}]}}
    - {name: m, params: [{name: p, value: "$(tasks.g.results.r[1])"}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo $(params.p)'}]}}

#= stepaction-results-as-task-results
#: {"status": "True",
#:  "results": {"inl": "inlined", "act": "step-action"}}
apiVersion: tekton.dev/v1beta1
kind: StepAction
metadata: {name: sa}
spec:
  results: [{name: result1, type: string}]
  image: busybox
  script: printf step-action > $(step.results.result1.path)
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: sar}
spec:
  taskSpec:
    results: [{name: inl, value: $(steps.step1.results.result1)}, {name: act, value: $(steps.step2.results.result1)}]
    steps:
    - {name: step1, image: busybox, results: [{name: result1}], script: "printf inlined > $(step.results.result1.path)"}
    - {name: step2, ref: {name: sa}}

#= stepaction-params-of-step-results
#: {"status": "True",
#:  "log": ["^S q p q K$"]}
apiVersion: tekton.dev/v1beta1
kind: StepAction
metadata: {name: sa}
spec:
  params: [{name: s}, {name: a, type: array}, {name: o, type: object, properties: {k: {}}}]
  image: busybox
  command: [echo]
  args: ["$(params.s)", "$(params.a[1])", "$(params.a[*])", "$(params.o.k)"]
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: ssr}
spec:
  taskSpec:
    steps:
    - name: one
      image: busybox
      results: [{name: s}, {name: a, type: array}, {name: o, type: object, properties: {k: {type: string}}}]
      script: |
        printf S > $(step.results.s.path); printf '["p","q"]' > $(step.results.a.path); printf '{"k":"K"}' > $(step.results.o.path)
    - {name: two, ref: {name: sa}, params: [{name: s, value: $(steps.one.results.s)}, {name: a, value: "$(steps.one.results.a[*])"}, {name: o, value: "$(steps.one.results.o[*])"}]}

#= step-when-step-result
#: {"status": "True",
#:  "tasks": {"sw2": {"steps": {"b1": {"exit": 0, "terminationReason": "Completed"}, "b2": {"exit": 0, "terminationReason": "Skipped"}}}},
#:  "log": ["^ran1$"],
#:  "nolog": ["^ran2$"]}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: sw2}
spec:
  taskSpec:
    steps:
    - {name: foo, image: busybox, results: [{name: r}], script: "printf bar > $(step.results.r.path)"}
    - {name: b1, image: busybox, script: echo ran1, when: [{input: $(steps.foo.results.r), operator: in, values: [bar]}]}
    - {name: b2, image: busybox, script: echo ran2, when: [{input: $(steps.foo.results.r), operator: notin, values: [bar]}]}

#= task-results-of-failed-step
#: {"status": "False",
#:  "reason": "StepFailed",
#:  "message": "^\"step-two\" exited with code 1: Error$",
#:  "results": {"a": "A", "b": "B"}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: trf}
spec:
  taskSpec:
    results: [{name: a}, {name: b}]
    steps: [{name: one, image: busybox, script: "printf A > $(results.a.path)"}, {name: two, image: busybox, script: "printf B > $(results.b.path); exit 1"}, {name: three, image: busybox, script: echo}]

#= result-json-array-declared-string
#: {"status": "True",
#:  "results": {"a": "[\"x\",\"w\"]", "o": "{\"a\":\"b\"}", "e": ""}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: rjs}
spec:
  taskSpec: {results: [{name: a}, {name: o}, {name: e}], steps: [{name: s, image: busybox, script: 'printf ''["x","w"]'' > $(results.a.path); printf ''{"a":"b"}'' > $(results.o.path); printf '''' > $(results.e.path)'}]}

#= result-array-of-mixed
#: {"status": "False",
#:  "reason": "TaskRunValidationFailed",
#:  "message": "Provided results don't match declared results; may be invalid JSON or missing result declaration:  \"a\": task result is expected to be \"array\" type but was initialized to a different type \"string\""}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: ram}
spec:
  taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["x",1]'' > $(results.a.path)'}]}

#= result-array-empty
#: {"status": "True",
#:  "results": {"a": []}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: rae}
spec:
  taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''[]'' > $(results.a.path)'}]}

#= result-object-missing-keys
#: {"status": "False",
#:  "reason": "TaskRunValidationFailed",
#:  "message": "missing keys for these results which are required in TaskResult's properties map\\[a:\\[l\\]\\]$"}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: rom}
spec:
  taskSpec: {results: [{name: a, type: object, properties: {k: {type: string}, l: {type: string}}}], steps: [{name: s, image: busybox, script: 'printf ''{"k":"v"}'' > $(results.a.path)'}]}

#= step-result-types
#: {"status": "True",
#:  "results": {"a": ["x", "w"], "o": {"k": "v"}}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: srt}
spec:
  taskSpec:
    results: [{name: a, type: array, value: "$(steps.s.results.a)"}, {name: o, type: object, properties: {k: {type: string}}, value: "$(steps.s.results.o)"}]
    steps: [{name: s, image: busybox, results: [{name: a, type: array}, {name: o, type: object, properties: {k: {type: string}}}], script: "printf '[\"x\",\"w\"]' > $(step.results.a.path); printf '{\"k\":\"v\"}' > $(step.results.o.path)"}]

#= subpath-by-result
#: {"status": "True",
#:  "log": ["^inside$", "^sbr$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: sbr}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - {name: a, workspaces: [{name: w}], taskSpec: {workspaces: [{name: w}], results: [{name: d}], steps: [{name: s, image: busybox, script: 'mkdir $(workspaces.w.path)/dir; echo inside > $(workspaces.w.path)/dir/f; printf dir > $(results.d.path)'}]}}
    - {name: b, params: [{name: d, value: $(tasks.a.results.d)}], workspaces: [{name: w, subPath: $(tasks.a.results.d)}], taskSpec: {params: [{name: d}], workspaces: [{name: w}], steps: [{name: s, image: busybox, script: 'cat $(workspaces.w.path)/f'}]}}
    - {name: c, runAfter: [b], workspaces: [{name: w, subPath: $(context.pipelineRun.name)}], taskSpec: {workspaces: [{name: w}], steps: [{name: s, image: busybox, script: 'echo z > $(workspaces.w.path)/g'}]}}
    - {name: d, runAfter: [c], workspaces: [{name: w}], taskSpec: {workspaces: [{name: w}], steps: [{name: s, image: busybox, script: 'ls $(workspaces.w.path)'}]}}

#= binding-by-result
#: {"status": "True",
#:  "log": ["^from-one$"]}
apiVersion: v1
kind: ConfigMap
metadata: {name: cm-one}
data: {k: from-one}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: bbr}
spec:
  workspaces: [{name: w, configMap: {name: "cm-$(tasks.a.results.d)"}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - {name: a, taskSpec: {results: [{name: d}], steps: [{name: s, image: busybox, script: 'printf one > $(results.d.path)'}]}}
    - {name: b, runAfter: [a], workspaces: [{name: w}], taskSpec: {workspaces: [{name: w}], steps: [{name: s, image: busybox, script: 'cat $(workspaces.w.path)/k; echo'}]}}

#= result-from-a-path-with-newlines
#: {"status": "True",
#:  "results": {"r": "a\nb\n"}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: rpn}
spec:
  taskSpec: {results: [{name: r}], steps: [{name: a, image: busybox, script: "printf 'a\\nb\\n' > $(results.r.path)"}]}

#= same-result-by-two-steps
#: {"status": "True",
#:  "results": {"r": "12"}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: sr2}
spec:
  taskSpec: {results: [{name: r}], steps: [{name: a, image: busybox, script: "printf 1 > $(results.r.path)"}, {name: b, image: busybox, script: "printf 2 >> $(results.r.path)"}]}

#= pipeline-results-of-failed-run
#: {"status": "False",
#:  "reason": "Failed",
#:  "results": {"a": "1"}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: prf}
spec:
  pipelineSpec:
    results: [{name: a, value: $(tasks.ok.results.r)}, {name: b, value: $(tasks.bad.results.r)}, {name: c, value: $(tasks.skip.results.r)}]
    tasks:
    - {name: ok, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'printf 1 > $(results.r.path)'}]}}
    - {name: bad, runAfter: [ok], taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'exit 1'}]}}
    - {name: skip, runAfter: [bad], taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'echo'}]}}

#= pipeline-result-array-index-and-key-out-of-range
#: {"status": "False",
#:  "reason": "CouldntGetPipelineResult",
#:  "message": "invalid pipelineresults \\[a b\\], the referenced results don't exist",
#:  "results": {"c": "p"}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pra}
spec:
  pipelineSpec:
    results: [{name: a, value: "$(tasks.t.results.a[4])"}, {name: b, value: $(tasks.t.results.o.nokey)}, {name: c, value: "$(tasks.t.results.a[0])"}]
    tasks: [{name: t, taskSpec: {results: [{name: a, type: array}, {name: o, type: object, properties: {k: {type: string}}}], steps: [{name: s, image: busybox, script: 'printf ''["p","q"]'' > $(results.a.path); printf ''{"k":"K"}'' > $(results.o.path)'}]}}]

#= object-result-missing-key-consumer
#: {"status": "True"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: orm}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: o, type: object, properties: {k: {type: string}}}], steps: [{name: s, image: busybox, script: 'printf ''{"k":"K"}'' > $(results.o.path)'}]}}
    - {name: u, params: [{name: p, value: "$(tasks.t.results.o.nokey)"}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, command: [echo], args: ["p=$(params.p)"]}]}}

#= array-result-into-string-param
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "^\\[User error\\] Validation failed for pipelinerun ars with error invalid input params for task : param types don't match the user-specified type: \\[p\\]$",
#:  "taskNames": ["t"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ars}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["p","q"]'' > $(results.a.path)'}]}}
    - {name: u, params: [{name: p, value: "$(tasks.t.results.a[*])"}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}

#= string-result-into-array-param
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "^\\[User error\\] Validation failed for pipelinerun sra with error invalid input params for task arr: param types don't match the user-specified type: \\[p\\]$",
#:  "taskNames": ["t"]}
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: arr}
spec:
  params: [{name: p, type: array}]
  steps: [{name: s, image: busybox, script: 'echo'}]
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: sra}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: s}], steps: [{name: s, image: busybox, script: 'printf x > $(results.s.path)'}]}}
    - {name: u, params: [{name: p, value: "$(tasks.t.results.s)"}], taskRef: {name: arr}}

#= object-result-into-object-param-missing-keys
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "^\\[User error\\] Validation failed for pipelinerun orm with error invalid input params for task : missing keys for these params which are required in ParamSpec's properties map\\[p:\\[l\\]\\]$",
#:  "taskNames": ["t"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: orm}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: o, type: object, properties: {k: {type: string}}}], steps: [{name: s, image: busybox, script: 'printf ''{"k":"x"}'' > $(results.o.path)'}]}}
    - {name: u, params: [{name: p, value: "$(tasks.t.results.o[*])"}], taskSpec: {params: [{name: p, type: object, properties: {k: {type: string}, l: {type: string}}}], steps: [{name: s, image: busybox, script: 'echo $(params.p.k)'}]}}

#= array-result-into-string-param-of-finally
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "taskNames": ["t"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: arf}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["p","q"]'' > $(results.a.path)'}]}}
    finally:
    - {name: u, params: [{name: p, value: "$(tasks.t.results.a[*])"}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: v, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= out-of-bounds-in-finally
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "couldn't resolve all references: .*array Result Index 7 for Task t Result a is out of bound of size 2",
#:  "taskNames": ["t"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: obf}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["p","q"]'' > $(results.a.path)'}]}}
    finally:
    - {name: u, params: [{name: p, value: "$(tasks.t.results.a[7])"}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: v, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= out-of-bounds-with-false-when
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "couldn't resolve all references: .*array Result Index 7 for Task t Result a is out of bound of size 2",
#:  "taskNames": ["t"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: obw}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["p","q"]'' > $(results.a.path)'}]}}
    - {name: u, when: [{input: a, operator: in, values: [b]}], params: [{name: p, value: "$(tasks.t.results.a[7])"}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}

#= array-result-by-brackets-less-into-array-param
#: {"status": "True",
#:  "log": ["^p q$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: abl}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["p","q"]'' > $(results.a.path)'}]}}
    - {name: u, params: [{name: p, value: "$(tasks.t.results.a)"}], taskSpec: {params: [{name: p, type: array}], steps: [{image: busybox, command: [echo, "$(params.p[*])"]}]}}

#= when-on-missing-result
#: {"status": "True",
#:  "reason": "Completed",
#:  "skipped": {"b": "When Expressions evaluated to false"}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: wmr}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: b, when: [{input: $(tasks.t.results.r), operator: in, values: [x]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= when-false-before-missing-result
#: {"status": "True",
#:  "reason": "Completed",
#:  "skipped": {"b": "When Expressions evaluated to false"}}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: wfm}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: b, when: [{input: a, operator: in, values: [x]}], params: [{name: p, value: $(tasks.t.results.r)}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}

#= results-of-cancelled
#: {"status": "False",
#:  "tasks": {"t": {"retries": 1}},
#:  "log": ["^r=1$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fnr}
spec:
  pipelineSpec:
    tasks: [{name: t, retries: 1, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'printf $(context.task.retry-count) > $(results.r.path); exit 1'}]}}]
    finally: [{name: f, params: [{name: p, value: $(tasks.t.results.r)}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo r=$(params.p)'}]}}]

#= finally-consumes-finally-result
#: {"exit": 4}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: fcf}
spec:
  pipelineSpec:
    tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}]
    finally:
    - {name: f, taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: g, params: [{name: p, value: $(finally.f.results.r)}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}

#= result-types-in-when
#: {"status": "True",
#:  "skipped": {"v": "When Expressions evaluated to false"},
#:  "taskNames": ["t", "u"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: rtw}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}, {name: o, type: object, properties: {k: {type: string}}}], steps: [{name: s, image: busybox, script: 'printf ''["p","q"]'' > $(results.a.path); printf ''{"k":"K"}'' > $(results.o.path)'}]}}
    - {name: u, when: [{input: $(tasks.t.results.o.k), operator: in, values: [K]}, {input: q, operator: in, values: ["$(tasks.t.results.a[*])", zz]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo u'}]}}
    - {name: v, when: [{input: p, operator: notin, values: ["$(tasks.t.results.a[*])"]}], taskSpec: {steps: [{name: s, image: busybox, script: 'echo v'}]}}

#= step-results-into-pipeline
#: {"status": "True",
#:  "results": {"o": "v"},
#:  "log": ["^v$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: sri}
spec:
  pipelineSpec:
    results: [{name: o, value: $(tasks.t.results.r)}]
    tasks:
    - {name: t, taskSpec: {results: [{name: r, value: $(steps.s.results.x)}], steps: [{name: s, image: busybox, results: [{name: x}], script: "printf v > $(step.results.x.path)"}, {name: s2, image: busybox, script: "cat /tekton/steps/step-s/results/x; echo"}]}}

#= taskrun-params-and-results-types
#: {"status": "True",
#:  "log": ["^3 1.5 true null$"]}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: tpr}
spec:
  params: [{name: num, value: 3}, {name: f, value: 1.5}, {name: b, value: true}, {name: nl, value: "null"}]
  taskSpec: {params: [{name: num}, {name: f}, {name: b}, {name: nl}], steps: [{name: s, image: busybox, script: 'echo $(params.num) $(params.f) $(params.b) $(params.nl)'}]}

#= propagated-result-of-failed-ignored
#: {"status": "True",
#:  "log": ["^got=A$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pfi}
spec:
  pipelineSpec:
    tasks:
    - {name: t, onError: continue, taskSpec: {results: [{name: a}], steps: [{name: s, image: busybox, script: 'printf A > $(results.a.path); exit 1'}]}}
    - {name: u, taskSpec: {steps: [{name: s, image: busybox, script: 'echo got=$(tasks.t.results.a)'}]}}

#= propagated-result-in-finally
#: {"status": "True",
#:  "log": ["^got=A$"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pif}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a}], steps: [{name: s, image: busybox, script: 'printf A > $(results.a.path)'}]}}
    finally:
    - {name: u, taskSpec: {steps: [{name: s, image: busybox, script: 'echo got=$(tasks.t.results.a)'}]}}

#= propagated-missing-result
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "task \"t\" completed successfully but did not emit the result \"a\", which is referenced by task \"u\"",
#:  "taskNames": ["t"]}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pmr}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: u, taskSpec: {steps: [{name: s, image: busybox, script: 'echo got=$(tasks.t.results.a)'}]}}

#= task-description-and-results-unused
#: {"status": "True",
#:  "results": {}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: tdr}
spec:
  taskSpec: {description: d, displayName: D, results: [{name: never, description: q}], steps: [{name: s, image: busybox, script: 'echo'}]}

#= array-index-out-of-bounds-taskrun
#: {"exit": 4,
#:  "status": "False",
#:  "reason": "TaskRunValidationFailed",
#:  "message": "non-existent param references:\\[\\$\\(params.a\\[2\\]\\)\\]$"}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: aob}
spec:
  params: [{name: a, value: [x1, x2]}]
  taskSpec: {params: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'echo $(params.a[2])'}]}

#= embedded-script-on-result-of-when-skipped-task
#: {"exit": 4,
#:  "status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "Result reference error: Internal result ref \"a\" has zero-length TaskRuns",
#:  "taskNames": []}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: esw}
spec:
  pipelineSpec:
    tasks:
    - {name: a, when: [{input: a, operator: in, values: [b]}], taskSpec: {results: [{name: r}], steps: [{name: s, image: busybox, script: 'echo'}]}}
    - {name: m, taskSpec: {steps: [{name: s, image: busybox, script: 'echo x=$(tasks.a.results.r)'}]}}
    - {name: z1, taskSpec: {steps: [{name: s, image: busybox, script: 'echo'}]}}

#= out-of-bounds-while-another-fails
#: {"status": "False",
#:  "reason": "PipelineValidationFailed",
#:  "message": "array Result Index 7 for Task t Result a is out of bound of size 1"}
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: obx}
spec:
  pipelineSpec:
    tasks:
    - {name: t, taskSpec: {results: [{name: a, type: array}], steps: [{name: s, image: busybox, script: 'printf ''["p"]'' > $(results.a.path)'}]}}
    - {name: x1, taskSpec: {steps: [{name: s, image: busybox, script: 'sleep 5; exit 1'}]}}
    - {name: u, runAfter: [x1], params: [{name: p, value: "$(tasks.t.results.a[7])"}], taskSpec: {params: [{name: p}], steps: [{name: s, image: busybox, script: 'echo'}]}}
