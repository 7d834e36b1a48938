# Installs, builds and tests a Node.js package. Downloaded packages stay in the workspace `cache` for the next run.
#
#   cd examples/node && tenon run
apiVersion: tekton.dev/v1
kind: Pipeline
metadata:
  name: slug
spec:
  workspaces:
    - name: source
    - name: cache
  tasks:
    - name: test
      workspaces:
        - name: source
        - name: cache
      taskSpec:
        workspaces:
          - name: source
          - name: cache
        stepTemplate:
          image: node:24
          workingDir: $(workspaces.source.path)
          env:
            - {name: npm_config_cache, value: $(workspaces.cache.path)/npm}
        steps:
          - name: install
            script: npm ci --prefer-offline --no-audit
          - name: build
            script: npm run build
          - name: test
            script: npm test
