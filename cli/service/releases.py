"""A daemon of an earlier release leaves out the fields of a service that it does not know, and goes on: it would run a job with a schedule
at once, and replace all tasks in spite of a canary. So it is asked before."""

from __future__ import annotations

from typing import Any

from cli.api.client import Client
from cli.api.errors import CliError
from cli.api.urls import object_path

GATED_FIELDS = {  # by the spec's fields: what nodes say that know it (common/model/beyond.py), and what users call it
    "Schedule": ("schedules", "schedules"),
    "Autoscale": ("autoscale", "services that follow the load"),
    "Canary": ("canary", "updates with a canary"),
}


def check_daemon_features(client: Client, spec: dict[str, Any], before: dict[str, Any] | None = None) -> None:
    """Raises CliError where the daemon would leave out some of what is new in `spec`."""
    new = [GATED_FIELDS[field] for field in GATED_FIELDS if spec.get(field) and not (before or {}).get(field)]
    node_id = client.get("/info")["Swarm"].get("NodeID") if new else ""
    if not node_id:
        return
    node = client.get(object_path("nodes", node_id))["Description"]
    for known, what in new if node["Engine"].get("EngineVersion") else ():  # else it has only just come
        if known not in node.get("TaskFields", ()):
            raise CliError(
                f"manager {node['Hostname']} is of an earlier release, which knows no {what}: upgrade it first"
            )
