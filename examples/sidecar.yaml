# A task with a server as its sidecar. The steps start when the readiness probe succeeds, and reach the server on
# localhost. The sidecar stops after the last step.
apiVersion: tekton.dev/v1
kind: TaskRun
metadata:
  name: sidecar
spec:
  taskSpec:
    volumes:
      - name: site
        emptyDir: {}
    sidecars:
      - name: server
        image: busybox
        volumeMounts:
          - name: site
            mountPath: /site
        script: |
          echo "served by the sidecar" > /site/index.html
          exec busybox httpd -f -p 8080 -h /site
        readinessProbe:
          tcpSocket:
            port: 8080
          periodSeconds: 1
    steps:
      - name: fetch
        image: busybox
        script: wget -q -O - http://localhost:8080/
