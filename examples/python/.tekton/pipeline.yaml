# Tests a Python module against a PostgreSQL server, which runs beside the steps as a sidecar.
#
#   cd examples/python && tenon run
apiVersion: tekton.dev/v1
kind: Pipeline
metadata:
  name: inventory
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
            tenon.dev/cache-paths: ~/.cache/pip
        workspaces:
          - name: source
        sidecars:
          - name: database
            image: postgres:17
            env:
              - {name: POSTGRES_DB, value: inventory}
              - {name: POSTGRES_PASSWORD, value: only-for-tests}
            readinessProbe:
              exec:
                command: [pg_isready, --host, localhost, --username, postgres]
              periodSeconds: 1
              timeoutSeconds: 5
        stepTemplate:
          image: python:3.13
          workingDir: $(workspaces.source.path)
          env:
            # Each step is a new container, but all steps of a task share /workspace.
            - {name: PYTHONPATH, value: /workspace/packages}
        steps:
          - name: install
            script: pip install --target /workspace/packages --requirement requirements.txt
          - name: test
            env:
              - {name: DATABASE_URL, value: "postgresql://postgres:only-for-tests@localhost/inventory"}
            script: python -m unittest discover --start-directory tests
