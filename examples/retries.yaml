# A task that fails twice before it succeeds, a step whose failure is ignored, and a task with a `when` condition.
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: retries
spec:
  params:
    - name: deploy
      value: "no"
  pipelineSpec:
    params:
      - name: deploy
    tasks:
      - name: flaky
        retries: 3
        params:
          - name: retries
            value: $(context.pipelineTask.retries)
        taskSpec:
          params:
            - name: retries
          steps:
            - name: attempt
              image: busybox
              script: |
                echo "retry $(context.task.retry-count) of at most $(params.retries)"
                test "$(context.task.retry-count)" -ge 2
      - name: tolerant
        runAfter: [flaky]
        taskSpec:
          steps:
            - name: fails
              image: busybox
              onError: continue
              script: exit 42
            - name: looks
              image: busybox
              script: echo "the step before ended with $(cat $(steps.step-fails.exitCode.path))"
      - name: deploy
        runAfter: [tolerant]
        when:
          - input: $(params.deploy)
            operator: in
            values: ["yes"]
        taskSpec:
          steps:
            - name: deploy
              image: busybox
              script: echo "deploying"
