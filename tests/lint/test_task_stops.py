"""Checks that a task's desired state becomes SHUTDOWN or REMOVE only in the functions that require a reason."""

import ast
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("common", "manager", "shoal", "worker")
LIVE_STATES = ("TaskState.PENDING", "TaskState.READY", "TaskState.RUNNING", "TaskState.COMPLETE")


def _may_stop_task(node: ast.AST) -> bool:
    if not isinstance(node, ast.keyword) or node.arg != "desired_state":
        return False
    return ast.unparse(node.value) not in LIVE_STATES


def _find_desired_state_writers(path: Path) -> Iterator[str]:
    """Yield each function that passes a `desired_state` argument other than one of LIVE_STATES."""
    source = path.read_text()
    if "desired_state=" not in source:
        return
    functions = (ast.FunctionDef, ast.AsyncFunctionDef)
    for function in (node for node in ast.walk(ast.parse(source)) if isinstance(node, functions)):
        if any(map(_may_stop_task, ast.walk(function))):
            yield f"{path.relative_to(ROOT)}: {function.name}"


def test_only_one_function_stops_tasks() -> None:
    paths = (path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    writers = {writer for path in paths for writer in _find_desired_state_writers(path)}
    assert writers == {
        "manager/state/tasks/slots.py: _stop_task",
        # These create or start a task.
        "manager/state/tasks/slots.py: new_task",
        "manager/loops/services/restart.py: _inherit_restart_history",
        "manager/loops/services/restart.py: _start_when_due",
        # This changes only the worker's copy.
        "worker/agent/volumes/task_volumes.py: set_desired",
    }, "call shut_down_task or remove_task, which record the reason"
