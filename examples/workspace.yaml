# Tasks that share files through a workspace. One task also reads a ConfigMap from a second workspace.
# To keep the files, bind a directory of your own:  tenon run -f examples/workspace.yaml -w source=$PWD/out
apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
data:
  title: |
    A report
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: workspace
spec:
  workspaces:
    - name: source
      volumeClaimTemplate:
        spec:
          accessModes: [ReadWriteOnce]
          resources:
            requests:
              storage: 10Mi
    - name: settings
      configMap:
        name: settings
  pipelineSpec:
    workspaces:
      - name: source
      - name: settings
    tasks:
      - name: write
        workspaces:
          - name: source
          - name: settings
        taskSpec:
          workspaces:
            - name: source
            - name: settings
              readOnly: true
          steps:
            - name: write
              image: busybox
              script: |
                cat $(workspaces.settings.path)/title > $(workspaces.source.path)/report.txt
                echo "written on $(date +%A)" >> $(workspaces.source.path)/report.txt
      - name: read
        runAfter: [write]
        workspaces:
          - name: source
        taskSpec:
          workspaces:
            - name: source
          steps:
            - name: show
              image: busybox
              workingDir: $(workspaces.source.path)
              script: cat report.txt
