"""Stops the deploy after `shoal down` if it leaves out a compose file with routes, replicas or backup schedules.

No revision remains to compare with, as guard/other_files.py does, so the earlier files are read from this checkout.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.guard.other_files import advise_files
from cli.stack.deployed.stack import DeployedStack
from common.composefile.load import load_compose
from common.composefile.normalize import normalize_project
from common.errors import InvalidArgument

_NO_PATHS = re.compile("(?!)")  # a command that forgets a file often lacks its required variables too


def check_dropped_files(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    if stack.revision or stack.is_on_development_node:
        return []

    project = checkout.project
    read = {file.name for file in (*checkout.compose_files, *checkout.included_files)}
    for deploy in stack.require_selection().get("OwnDeploys", ()):
        files = [name for name in deploy["Files"] if checkout.files.named(name).exists]
        dropped = [name for name in files if name not in read]
        services = {*deploy["Services"]}.intersection(project.only or project.compose["services"])
        if dropped and services and (lost := _list_lost_protections(checkout, files, services)):
            remedy = escape_control_chars(advise_files(checkout, files))
            reason = escape_control_chars(f"Without {', '.join(dropped)}, the stack would lose {', '.join(lost)}.")
            return [Finding(f"{reason}\n{remedy}", Severity.STOP, remedy=remedy)]
    return []


def _list_lost_protections(checkout: Checkout, files: Sequence[str], services: Collection[str]) -> list[str]:
    from cli.stack.checks.guard.protections import list_lost_protections  # most deploys do not get here

    compose = checkout.project.compose
    try:
        loaded = load_compose(
            [checkout.files.named(name).path for name in files],
            compose.variables,
            compose_mode=True,
            directory=compose.directory,
            name=compose.name,
            reader=compose.reader,
            needed_paths=_NO_PATHS,
        )
        former = normalize_project(loaded)
    except InvalidArgument:  # the files have changed since, and cannot be deployed together
        return []

    selected = {key: service for key, service in former["services"].items() if key in services}
    return list_lost_protections({**former, "services": selected}, compose)
