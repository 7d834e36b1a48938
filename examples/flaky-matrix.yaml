# A matrix with a retry: the tests for arm64 fail the first time. To see the events, add `-o json`.
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: flaky-matrix
spec:
  pipelineSpec:
    tasks:
      - name: test
        retries: 1
        matrix:
          params:
            - name: arch
              value: [amd64, arm64]
        taskSpec:
          params:
            - name: arch
          steps:
            - name: unit
              image: busybox
              script: |
                echo "testing on $(params.arch)"
                test "$(params.arch)/$(context.task.retry-count)" != arm64/0
