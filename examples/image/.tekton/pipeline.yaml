# Tests a program, builds its image with Buildah, pushes the image, and runs it by its digest.
#
#   cd examples/image
#   tenon run --backend containers --allow-user-namespaces \
#     -p image=registry.example.com/team/size --secret registry:config.json=@$HOME/.docker/config.json
apiVersion: tekton.dev/v1
kind: Pipeline
metadata:
  name: size
spec:
  params:
    - name: image
      description: The name under which the image is pushed, without a tag
    - name: mirror
      description: The registry from which Buildah pulls the images of Docker Hub
      default: docker.io
  workspaces:
    - name: source
  results:
    - name: image
      value: $(tasks.build.results.image)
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
        steps:
          - name: test
            image: python:3.13-slim
            workingDir: $(workspaces.source.path)
            script: |
              pip install --requirement requirements.txt
              python -m unittest discover --start-directory tests

    - name: build
      runAfter: [test]
      workspaces:
        - name: source
      taskSpec:
        metadata:
          annotations:
            # Base images and layers are kept for the next run. The second path tells Buildah which layers the registry has.
            tenon.dev/cache-paths: /workspace/storage, /var/lib/containers/cache
        workspaces:
          - name: source
        results:
          - name: image
            description: The name of the pushed image, with its digest
        volumes:
          - name: login
            secret: {secretName: registry}
        steps:
          - name: build-and-push
            image: quay.io/buildah/stable:v1
            workingDir: $(workspaces.source.path)
            # With --allow-user-namespaces, these privileges only apply inside the task's own user namespace.
            securityContext: {privileged: true}
            volumeMounts:
              - {name: login, mountPath: /login}
            env:
              - {name: IMAGE, value: $(params.image)}
              - {name: MIRROR, value: $(params.mirror)}
              - {name: REGISTRY_AUTH_FILE, value: /login/config.json}
            script: |
              printf '[[registry]]\nprefix = "docker.io"\nlocation = "%s"\n' "$MIRROR" \
                > /etc/containers/registries.conf.d/mirror.conf
              buildah --root /workspace/storage --storage-driver overlay build --layers --pull=newer --tag "$IMAGE" \
                --secret "id=certificates,src=${SSL_CERT_FILE:-/dev/null}" .
              buildah --root /workspace/storage --storage-driver overlay push --digestfile /tmp/digest "$IMAGE"
              printf '%s@%s' "$IMAGE" "$(cat /tmp/digest)" > "$(results.image.path)"

    - name: try
      params:
        - {name: built, value: $(tasks.build.results.image)}
      taskSpec:
        params:
          - name: built
        steps:
          - name: run
            image: $(params.built)
            script: |
              size=$(python /app/size.py 1500000)
              echo "user: $(id -un), owner of the packages: $(stat -c %U /app/packages), result: $size"
