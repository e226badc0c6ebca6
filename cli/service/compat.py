"""Checks that the daemon supports the features that a service spec uses.

An older daemon silently ignores unknown fields. It would run a scheduled job immediately, or replace all tasks despite a canary.
"""

from __future__ import annotations

from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path

GATED_FIELDS = {  # spec field → (feature name in common/model/feature_gates.py, name shown to users)
    "Schedule": ("schedules", "schedules"),
    "Autoscale": ("autoscale", "autoscaling"),
    "Canary": ("canary", "canary updates"),
}


def check_daemon_features(client: DaemonClient, spec: dict[str, Any], before: dict[str, Any] | None = None) -> None:
    """Raise CliError if the daemon would ignore a feature that is set in `spec` but not in `before`."""
    new = [GATED_FIELDS[field] for field in GATED_FIELDS if spec.get(field) and not (before or {}).get(field)]
    node_id = client.get("/info")["Swarm"].get("NodeID") if new else ""
    if not node_id:
        return
    node = client.get(object_path("nodes", node_id))["Description"]
    for feature, label in new if node["Engine"].get("EngineVersion") else ():  # a new node has not reported yet
        if feature not in node.get("TaskFields", ()):
            raise CliError(
                f"manager {node['Hostname']} runs an older release that does not support {label}: upgrade it first"
            )
