"""Records which services the profiles of the last deploy enabled, for commands that name a stack instead of its files.

A deploy that names services enables no profile for later commands: `up restore` asks for one run.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Deployment, Stack


def record_enabled_services(before: Stack, revised: Stack, deployment: Deployment, *, is_from_files: bool) -> Stack:
    """`deployment` has the whole project, even if it selects only some services."""
    deployed = revised.current_revision.project.get("services", {}).keys()
    declared = deployment.project.get("services", {}).keys()
    previous = set(before.enabled_services or ())
    of_other_project = previous.intersection(deployment.other_services)
    names_services = not set(deployment.only).issubset(deployment.dependencies)

    if not is_from_files:
        if before.enabled_services is None:
            return revised
        enabled = previous | (deployed - before.current_revision.project.get("services", {}).keys())
    elif names_services:
        enabled = of_other_project.union(previous & declared, deployment.always_enabled)
    else:
        enabled = of_other_project.union(declared)
    return replace(revised, enabled_services=sorted(enabled & deployed))
