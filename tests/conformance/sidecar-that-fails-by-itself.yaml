#: {"status": "True",
#:  "reason": "Succeeded",
#:  "fields": {"/status/sidecars/0/terminated/exitCode": 3}}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: sff}
spec:
  taskSpec:
    sidecars: [{name: side, image: busybox, script: exit 3}]
    steps: [{name: s, image: busybox, script: sleep 5}]
