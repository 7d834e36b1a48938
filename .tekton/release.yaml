# Builds and publishes a release of Tenon when a version tag is pushed. deploy/release/README.md describes the setup.
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: release
  annotations:
    pipelinesascode.tekton.dev/on-event: "[push]"
    pipelinesascode.tekton.dev/on-target-branch: "[refs/tags/v*]"
    # Two runs at the same time could replace each other's files, or move the image tag `latest` to the older version.
    tenon.dev/concurrency-key: tenon-release
spec:
  params:
    - {name: url, value: "{{ repo_url }}"}
    - {name: commit, value: "{{ revision }}"}
    - {name: tag, value: "{{ git_tag }}"}
  timeouts: {pipeline: 4h}
  taskRunSpecs:
    - pipelineTaskName: build
      podTemplate:
        nodeSelector: {kubernetes.io/arch: $(params.architecture)}
  pipelineSpec:
    params:
      - {name: url, description: The Git repository to build.}
      - {name: commit, description: The commit to build.}
      - {name: tag, description: The version tag. It must match the version in Cargo.toml.}
      - name: architectures
        description: The architectures to build. Each of them needs an agent.
        type: array
        default: [amd64, arm64]
      - name: github-api
        description: The address of GitHub's REST API.
        default: https://api.github.com
      - name: image
        description: The name of the image, without a tag. If it is empty, the name is ghcr.io/OWNER/REPOSITORY.
        default: ""
      - name: registry-tls-verify
        description: Whether the registry must use HTTPS with a valid certificate.
        default: "true"
      - name: prebuilt-url
        description: For tests, the URL of a directory with the programs tenon and xtask. If it is set, nothing is compiled.
        default: ""

    # The tasks exchange files through the draft. A shared workspace could be on only one agent at a time.
    tasks:
      - name: draft
        taskSpec:
          results:
            - {name: state, description: 'The state of the release, "draft" or "published".'}
          steps:
            - &clone
              name: clone
              ref: {resolver: native, params: [{name: name, value: git-clone}]}
              params:
                - {name: url, value: $(params.url)}
                - {name: revision, value: $(params.commit)}
                - {name: path, value: source}
            - name: create
              image: &python docker.io/library/python:3.13-bookworm
              workingDir: /workspace/source
              env:
                - &api {name: GITHUB_API, value: $(params.github-api)}
                - &token {name: GITHUB_TOKEN, valueFrom: {secretKeyRef: {name: tenon-release, key: github-token}}}
              command: [deploy/release/release.py, draft, $(params.tag), $(results.state.path)]

      - name: build
        timeout: 3h
        when: &is-draft [{input: $(tasks.draft.results.state), operator: in, values: [draft]}]
        matrix:
          params: [{name: architecture, value: "$(params.architectures[*])"}]
        taskSpec:
          params: [{name: architecture}]
          steps:
            - *clone
            # The C library of this image determines the oldest system on which the release runs.
            - name: package
              image: docker.io/library/rust:1.100-bookworm
              workingDir: /workspace/source
              env: [{name: PREBUILT_URL, value: $(params.prebuilt-url)}]
              script: |
                #!/bin/sh
                set -eu
                if [ -z "$PREBUILT_URL" ]; then
                  exec cargo xtask package --yes --to /workspace/packages
                fi
                for program in tenon xtask; do
                  curl --fail --silent --show-error --output "/workspace/$program" "$PREBUILT_URL/$program"
                done
                chmod +x /workspace/xtask
                XTASK_REPOSITORY=$PWD /workspace/xtask package --yes --to /workspace/packages --binary /workspace/tenon
            - name: image
              image: *python
              workingDir: /workspace/source
              command: [deploy/release/release.py, image, /workspace/packages, $(params.architecture)]
            - name: upload
              image: *python
              workingDir: /workspace/source
              env: [*api, *token]
              command: [deploy/release/release.py, upload, /workspace/packages]

      - name: publish
        runAfter: [build]
        when: *is-draft
        taskSpec:
          steps:
            - *clone
            - name: assemble
              image: *python
              workingDir: /workspace/source
              env:
                - *api
                - *token
                - {name: REGISTRY_USERNAME, valueFrom: {secretKeyRef: {name: tenon-release, key: registry-username}}}
                - {name: REGISTRY_PASSWORD, valueFrom: {secretKeyRef: {name: tenon-release, key: registry-password}}}
              command: [deploy/release/release.py, assemble, /workspace, $(params.image)]
              args: ["$(params.architectures[*])"]
            - name: push-image
              image: quay.io/skopeo/stable:v1
              workingDir: /workspace
              env: [{name: TLS_VERIFY, value: $(params.registry-tls-verify)}]
              script: |
                #!/bin/sh
                set -eu
                # The previous step writes no names if the release is already published.
                [ -e image-names ] || exit 0
                while read -r name; do
                  echo "pushing $name"
                  skopeo copy --quiet --all --retry-times 4 --authfile auth.json \
                    --dest-tls-verify="$TLS_VERIFY" oci:image "docker://$name"
                done < image-names
            - name: release
              image: *python
              workingDir: /workspace/source
              env: [*api, *token]
              command: [deploy/release/release.py, publish]
