"""Warns about bind mounts of this machine's files if the daemon cannot see them. A deploy never copies such files."""

from __future__ import annotations

import os

from cli.compose.find import ComposeProject
from cli.stack.node import DeployTargetNode
from common.composefile.bind_mounts import project_bind_sources


def find_client_mount_notes(node: DeployTargetNode, project: ComposeProject) -> list[str]:
    """Return a warning for each path of the project that a selected service would mount from a node instead."""
    compose = project.compose
    sources = [
        (name, source)
        for name in project.only or compose["services"]
        for source in dict.fromkeys(project_bind_sources(name, compose))
    ]
    if not sources or node.sees_project_files(compose):
        return []
    return [_describe_mount(name, source, compose.resolve_path(source)) for name, source in sources]


def _describe_mount(service: str, source: str, path: str) -> str:
    if os.path.isfile(path):
        advice = "Use `configs:` or `secrets:` to send the file"
    else:
        advice = "Use a named volume for data, and `configs:` or COPY in the image for files"
    return (
        f"WARNING: service {service} mounts {source}, but the daemon cannot see this machine's files. The task gets {path} "
        f"on its node instead, which is empty or missing unless you copied it there. {advice}."
    )
