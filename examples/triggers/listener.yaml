# Starts a run for each push to the main branch. Try it without a cluster:
#   tenon listeners try -f listener.yaml --payload push.json -H 'X-GitHub-Event: push' --run
apiVersion: triggers.tekton.dev/v1beta1
kind: EventListener
metadata:
  name: github
spec:
  triggers:
    - name: main
      interceptors:
        - ref: {name: github}
          params:
            - {name: secretRef, value: {secretName: webhook, secretKey: token}}
            - {name: eventTypes, value: [push]}
        - ref: {name: cel}
          params:
            - {name: filter, value: "body.ref == 'refs/heads/main'"}
            - name: overlays
              value: [{key: short_commit, expression: body.after.truncate(7)}]
      bindings:
        - {name: commit, value: $(extensions.short_commit)}
      template:
        ref: build
---
apiVersion: triggers.tekton.dev/v1beta1
kind: TriggerTemplate
metadata:
  name: build
spec:
  params:
    - name: commit
  resourcetemplates:
    - apiVersion: tekton.dev/v1
      kind: TaskRun
      metadata:
        generateName: build-
      spec:
        params:
          - {name: commit, value: $(tt.params.commit)}
        taskSpec:
          params:
            - name: commit
          steps:
            - name: build
              image: busybox
              env:
                - {name: COMMIT, value: $(params.commit)}
              script: echo "building $COMMIT"
