# Builds and tests a Rust crate. Downloaded and compiled crates stay in the workspace `cache` for the next run.
#
#   cd examples/rust && tenon run
apiVersion: tekton.dev/v1
kind: Pipeline
metadata:
  name: releases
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
          image: rust:1
          workingDir: $(workspaces.source.path)
          env:
            - {name: CARGO_HOME, value: $(workspaces.cache.path)/cargo}
            - {name: CARGO_TARGET_DIR, value: $(workspaces.cache.path)/target}
        steps:
          - name: build
            script: cargo build --locked
          - name: test
            script: cargo test --locked
