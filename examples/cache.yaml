# A task that keeps its downloads for the next run. Run it twice:
#
#   tenon run -f examples/cache.yaml
apiVersion: tekton.dev/v1
kind: Pipeline
metadata:
  name: cache
spec:
  tasks:
    - name: build
      taskSpec:
        metadata:
          annotations:
            tenon.dev/cache-paths: /downloads
        steps:
          - name: download
            image: busybox
            script: |
              #!/bin/sh
              mkdir -p /downloads && cd /downloads
              if [ -e left-pad ]; then
                echo "left-pad was downloaded on $(cat left-pad)"
              else
                echo "downloading left-pad"
                date > left-pad
              fi
