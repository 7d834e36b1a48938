# A first example. Run it with: tenon run -f examples/hello.yaml
# It shows a param, two steps that share files, a result that the next task uses, and a `finally` task that always runs.
# To change the greeting, add `-p name=you`.
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: hello
spec:
  params:
    - name: name
      value: world
  pipelineSpec:
    params:
      - name: name
        type: string
    results:
      - name: greeting
        value: $(tasks.greet.results.greeting)
    tasks:
      - name: greet
        params:
          - name: name
            value: $(params.name)
        taskSpec:
          params:
            - name: name
          results:
            - name: greeting
          steps:
            - name: compose
              image: busybox
              script: |
                echo "composing a greeting for $(params.name)"
                printf 'Hello, %s!' "$(params.name)" > /workspace/greeting
            - name: publish
              image: busybox
              script: |
                cat /workspace/greeting > $(results.greeting.path)
                echo "published $(wc -c < /workspace/greeting) bytes"
      - name: shout
        params:
          - name: greeting
            value: $(tasks.greet.results.greeting)
        taskSpec:
          params:
            - name: greeting
          steps:
            - name: shout
              image: busybox
              script: echo "$(params.greeting)" | tr a-z A-Z
    finally:
      - name: goodbye
        params:
          - name: how
            value: $(tasks.status)
        taskSpec:
          params:
            - name: how
          steps:
            - name: say
              image: busybox
              script: echo "all done ($(params.how))"
