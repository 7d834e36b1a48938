"""Creates the Tekton documents of the scenarios."""

IMAGE = "localhost/busybox:1"
WORKSPACES = [{"name": "w"}]
CLAIM_TEMPLATE = [{"name": "w", "volumeClaimTemplate": {"spec": {}}}]
# No agent has this label, so the tasks of a run with this template never start.
NO_AGENT = {"podTemplate": {"nodeSelector": {"zone": "none"}}}


def params(**values):
    return [{"name": name, "value": value} for name, value in values.items()]


def numbers(count):
    return [str(number) for number in range(count)]


def shared_claim(name):
    return [{"name": "w", "persistentVolumeClaim": {"claimName": name}}]


def step(script, **fields):
    return {"name": "s", "image": IMAGE, "imagePullPolicy": "Never", "script": script, **fields}


def task(name, script="true", annotations=None, spec=None, **fields):
    """Returns a pipeline task. If it has a workspace, its step runs there."""
    task_spec = {"metadata": {"annotations": annotations or {}}, "steps": [step(script)]}
    if "workspaces" in fields:
        task_spec["workspaces"] = WORKSPACES
        task_spec["steps"] = [step(script, workingDir="$(workspaces.w.path)")]
    if "$(results.r.path)" in script:
        task_spec["results"] = [{"name": "r"}]
    return {"name": name, "taskSpec": task_spec | (spec or {}), **fields}


def custom_task(name, kind, **fields):
    return {"name": name, "taskRef": {"apiVersion": "tenon.dev/v1", "kind": kind}, **fields}


def run_task(name, pipeline_name, **fields):
    reference = {"apiVersion": "tenon.dev/v1", "kind": "Run", "name": pipeline_name}
    return {"name": name, "taskRef": reference, **fields}


def gate(**fields):
    return custom_task("gate", "Approval", **fields)


def document(kind, name, spec, annotations=None):
    metadata = {"name": name, "annotations": annotations or {}}
    return {"apiVersion": "tekton.dev/v1", "kind": kind, "metadata": metadata, "spec": spec}


def pipeline(name, *tasks, **fields):
    return document("Pipeline", name, {"tasks": tasks, **fields})


def pipeline_run(name, *tasks, annotations=None, final=(), **fields):
    spec = {"tasks": tasks, "finally": final}
    if "workspaces" in fields:
        spec["workspaces"] = WORKSPACES
    return document("PipelineRun", name, {"pipelineSpec": spec, **fields}, annotations)
