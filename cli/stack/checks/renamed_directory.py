"""Stops a deploy that would start an empty stack because the project's directory, which names the stack, was renamed."""

from __future__ import annotations

import os

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.directory_record import list_paths_named_by_directory, read_former_directories
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.project_paths import display_path
from common.projectfiles.layout import nearest_ancestor


def check_renamed_directory(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    project = checkout.project
    if stack.sent_project is None or not stack.receives_paths:
        return []
    writable = list_paths_named_by_directory(project)
    if not writable or stack.list_path_volumes(project.name):
        return []

    directory = project.compose.directory
    for name, former in read_former_directories(directory).items():
        if os.path.exists(former) and not os.path.samefile(former, directory):
            continue
        volumes = stack.list_path_volumes(name)
        if paths := sorted(display_path(path) for path in writable if nearest_ancestor(path, volumes)):
            text = (
                f"stack {project.name} would start without the data of {', '.join(paths)}, which is in stack {name} "
                f"because this directory was {former}. To keep the data, add `name: {name}` at the top level. "
                f"To start a second stack without it, pass `-p {project.name}` once"
            )
            return [Finding(text, Severity.ERROR)]
    return []
