"""Executes custom tasks for Tenon.

A custom task has a `taskRef` or `taskSpec` with your own `apiVersion` and `kind`. Implement
`Executor` to start, check, stop and clean up such tasks. `serve` connects the executor to a
cluster.
"""

from ._answers import Answer, Ended, Failed, Gone, NotReady, NotYet, Running, Succeeded
from ._cluster import Cluster
from ._serve import Refused, serve
from ._task import Decision, Executor, Task

__all__ = [
    "Answer",
    "Cluster",
    "Decision",
    "Ended",
    "Executor",
    "Failed",
    "Gone",
    "NotReady",
    "NotYet",
    "Refused",
    "Running",
    "Succeeded",
    "Task",
    "serve",
]
