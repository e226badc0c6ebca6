"""Reports the log servers to which nodes cannot forward the output of running tasks."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import Service, Task, TaskState
from common.protocol.checkup import WARNING
from manager.findings.finding import Finding, Kind
from manager.state.tasks.silent_tasks import is_on_silent_node
from manager.state.tasks.slots import should_task_run
from manager.store.base import StoreView

_REMEDY = "check the server and its address; the nodes keep retrying, and buffer the lines until their logs rotate"


def log_server_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    """Yield one finding for each server. It is the subject, so that the services that share it have one finding."""
    reasons: dict[str, str] = {}
    for task in view.find(Task, "service", service.id):
        error = task.status.log_server_error
        if error and _is_running(view, task):
            reasons.setdefault(error.server, error.reason)

    for server, reason in reasons.items():
        yield Finding(Kind.LOG_SERVER, WARNING, server, f"log server {server} is unreachable: {reason}", _REMEDY)


def _is_running(view: StoreView, task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and should_task_run(task) and not is_on_silent_node(view, task)
