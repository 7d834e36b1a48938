#: {"status": "True",
#:  "reason": "Succeeded",
#:  "fields": {"/status/sidecars/0/terminated/exitCode": 3},
#:  "log": ["^is told to end$"]}
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: sna}
spec:
  taskSpec:
    volumes: [{name: v, emptyDir: {}}]
    sidecars:
    - name: side
      image: busybox
      volumeMounts: [{name: v, mountPath: /v}]
      livenessProbe: {exec: {command: [test, "!", -e, /v/broken]}, periodSeconds: 1, failureThreshold: 2}
      script: |
        trap 'echo is told to end; touch /v/ended; exit 3' TERM
        while :; do sleep 0.1; done
    steps:
    - name: s
      image: busybox
      volumeMounts: [{name: v, mountPath: /v}]
      # The sidecar says that it ends before it has ended: one that still runs after the last step is stopped.
      script: touch /v/broken; while ! test -e /v/ended; do sleep 0.1; done; sleep 3
