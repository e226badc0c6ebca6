"""Warns about the old tasks that a deploy has had to kill, which may have lost their work."""

from __future__ import annotations

from collections.abc import Mapping

from cli.escape import echo, escape_control_chars
from cli.service.health import Service


def warn_about_killed_tasks(services: Mapping[str, Service]) -> None:
    """`services` are keyed by their names in the compose file."""
    for key, service in sorted(services.items()):
        for task in (service.get("Progress") or {}).get("Killed", ()):
            grace = f"stop_grace_period ({task['GraceSeconds']:g}s)"
            if task["Displaced"]:
                cause = f"before the end of its {grace}, because another task of its replica is finishing too"
            else:
                cause = f"because it did not exit within its {grace}: raise that for {key}, or make it handle its stop signal"
            echo(escape_control_chars(f"WARNING: killed task {task['Name']} {cause}"), err=True)
