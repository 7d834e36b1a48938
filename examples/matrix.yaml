# A matrix runs one task for each combination of params, and for two additional ones. The next task collects their results.
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: matrix
spec:
  pipelineSpec:
    tasks:
      - name: build
        displayName: build $(params.os)/$(params.arch)
        matrix:
          params:
            - name: os
              value: [linux, darwin]
            - name: arch
              value: [amd64, arm64]
          include:
            - name: static
              params:
                - name: os
                  value: linux
                - name: arch
                  value: amd64
                - name: flags
                  value: -static
        taskSpec:
          params:
            - name: os
            - name: arch
            - name: flags
              default: ""
          results:
            - name: artifact
          steps:
            - name: compile
              image: busybox
              script: |
                echo "compiling for $(params.os)/$(params.arch) with flags [$(params.flags)]"
                printf 'app-%s-%s' "$(params.os)" "$(params.arch)" > $(results.artifact.path)
      - name: collect
        params:
          - name: artifacts
            value: $(tasks.build.results.artifact[*])
        taskSpec:
          params:
            - name: artifacts
              type: array
          steps:
            - name: list
              image: busybox
              args: ["$(params.artifacts[*])"]
              script: |
                echo "$# artifacts"
                printf '%s\n' "$@"
