"""Formats the details that identify the task of a log line, as Swarm does."""

from __future__ import annotations

from urllib.parse import quote


def format_task_details(node_id: str, service_id: str = "", task_id: str = "", task_name: str = "") -> str:
    """Return comma-separated key=value pairs. Only removed tasks need `task_name`, because clients cannot look them up."""
    values = {"node.id": node_id, "service.id": service_id, "task.id": task_id}
    if task_name:
        values["task.name"] = task_name
    return ",".join(f"com.docker.swarm.{name}={quote(value)}" for name, value in values.items())
