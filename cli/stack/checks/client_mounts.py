"""Warns about project paths that a deploy leaves as bind mounts, although the user may expect more."""

from __future__ import annotations

from cli.compose.find import ComposeProject
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.composefile.bind_mounts import project_bind_sources
from common.composefile.project_paths import PATHS_KEY, find_project_paths
from common.project_paths import display_path


def check_bind_mounts(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    if stack.sent_project is None or stack.receives_paths:
        return []
    return [Finding(note, Severity.NOTE) for note in _list_notes(stack, checkout.project)]


def _list_notes(stack: DeployedStack, project: ComposeProject) -> list[str]:
    if not project.compose.compose_mode:
        return _describe_invisible_paths(stack, project)
    if not project.compose.extension:
        return []
    paths = find_project_paths(project.compose)
    notes = paths.describe_unused_moves()
    for path, settings in paths.settings.items():
        if options := sorted(settings.keys() - {"content"}):
            notes.append(
                f"ignoring {', '.join(options)} of {PATHS_KEY}.{display_path(path)}: the daemon sees this directory, so it is "
                "a bind mount, not a volume"
            )
    return notes


def _describe_invisible_paths(stack: DeployedStack, project: ComposeProject) -> list[str]:
    """Warn that `stack deploy`, as in Docker Swarm, mounts the nodes' paths instead of this machine's."""
    compose = project.compose
    sources = [
        (name, source)
        for name in project.only or compose["services"]
        for source in dict.fromkeys(project_bind_sources(name, compose))
    ]
    if not sources or stack.sees_project_files:
        return []
    return [
        f"WARNING: service {service} mounts {source}, but the daemon cannot see this machine's files. The task gets "
        f"{compose.resolve_path(source)} on its node instead, which is empty or missing unless you copied it there. "
        "Deploy with `shoal up` to send it."
        for service, source in sources
    ]
