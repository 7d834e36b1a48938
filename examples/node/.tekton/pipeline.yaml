# Installs, builds and tests a Node.js package. Downloaded packages are kept for the next run.
#
#   cd examples/node && tenon run
apiVersion: tekton.dev/v1
kind: Pipeline
metadata:
  name: slug
spec:
  workspaces:
    - name: source
  tasks:
    - name: test
      workspaces:
        - name: source
      taskSpec:
        metadata:
          annotations:
            tenon.dev/clean-copy: source
            tenon.dev/cache-paths: ~/.npm
        workspaces:
          - name: source
        stepTemplate:
          image: node:26
          workingDir: $(workspaces.source.path)
        steps:
          - name: install
            script: npm ci --prefer-offline --no-audit
          - name: build
            script: npm run build
          - name: test
            script: npm test
