# Builds and tests a Rust crate. Downloaded and compiled dependencies are kept for the next run.
#
#   cd examples/rust && tenon run
apiVersion: tekton.dev/v1
kind: Pipeline
metadata:
  name: releases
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
            tenon.dev/cache-paths: /usr/local/cargo/registry
            tenon.dev/build-cache-paths: target
        workspaces:
          - name: source
        stepTemplate:
          image: rust:1
          workingDir: $(workspaces.source.path)
        steps:
          - name: build
            script: cargo build --locked
          - name: test
            script: cargo test --locked
          # In the cache, the crate's own output could hide a mistake of a later commit.
          - name: clean
            script: cargo clean --package releases
