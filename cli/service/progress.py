"""Renders a progress bar for each task slot of a service."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from cli.api.client import DaemonClient
from cli.escape import escape_control_chars
from cli.show.units import ellipsize

Task = dict[str, Any]
MAX_PROGRESS_BARS = 20  # larger services show only the total
_BAR_WIDTH = 50
_STATES = "new pending assigned accepted preparing ready starting running"
LIVE_STATES = {state: number for number, state in enumerate(_STATES.split(), 1)}  # non-terminal states, by rank


def current_tasks(client: DaemonClient, service_id: str) -> list[Task]:
    """Return one up-to-date task per slot or node: the one that should be running, or else the newest."""
    tasks = client.get("/tasks", filters={"service": [service_id], "_up-to-date": ["true"]})
    tasks.sort(key=lambda task: (task["DesiredState"] in LIVE_STATES, task["CreatedAt"]))
    slots: dict[Any, Task] = {task.get("Slot", task.get("NodeID")): task for task in tasks}
    return [slots[slot] for slot in sorted(slots)]


def format_task_progress_bars(tasks: Sequence[Task], desired: int) -> list[str]:
    texts = [*map(_format_task_bar, tasks[:desired]), *[""] * (desired - len(tasks))]
    return [f"{number}/{desired}: {text}" for number, text in enumerate(texts, 1)]


def _format_task_bar(task: Task) -> str:
    state, error = task["Status"]["State"], task["Status"].get("Err")
    if error:
        return ellipsize(escape_control_chars(error.replace("\n", " ")), 75)
    filled = _BAR_WIDTH * LIVE_STATES.get(state, len(LIVE_STATES)) // len(LIVE_STATES)
    bar = "=" * filled + (">" if filled < _BAR_WIDTH else "")
    return f"{state:<9} [{bar:<{_BAR_WIDTH}}]"
