"""Finds the paths outside the repository, such as ~/.aws, whose files a deploy would upload for the first time."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from cli.compose.find import ComposeProject
from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.fs.local_git import find_work_tree
from common.project_paths import display_path
from common.strict import advise_strict

if TYPE_CHECKING:
    from common.projectfiles.generation import FileDelivery


def check_outside_paths(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """A followed commit is exempt, because cli/follow/boundary.py rejects such paths."""
    project = checkout.project
    if project.is_followed or stack.path_plan is None:
        return []
    boundary = _find_boundary(project)
    uploads = filter(_is_first_upload, stack.path_plan.deliveries)
    outside = [each for each in uploads if not Path(each.location).resolve().is_relative_to(boundary)]
    if not outside:
        return []

    lines = [
        f"This would upload paths from outside {boundary} for the first time:",
        *sorted(f"  {display_path(each.path)} ({os.path.realpath(each.location)})" for each in outside),
        _advise(project, stack),
    ]
    text = "\n".join(map(escape_control_chars, lines))
    return [Finding(text, Severity.STOP if stack.is_strict else Severity.WARNING)]


def _find_boundary(project: ComposeProject) -> Path:
    """A repository of dotfiles in the home directory is not the project's."""
    directory = Path(project.compose.directory).resolve()
    root = find_work_tree(directory)
    if root is None or root == Path(os.path.expanduser("~")).resolve():
        return directory
    return root


def _is_first_upload(delivery: FileDelivery) -> bool:
    from common.projectfiles.listing import DIRECTORY  # most deploys send no paths

    has_content = any(entry.kind != DIRECTORY and entry.size for entry in delivery.listing.values())
    return delivery.is_first_content and delivery.needs_upload and has_content


def _advise(project: ComposeProject, stack: DeployedStack) -> str:
    sentences = [
        "The cluster stores them unencrypted, and the stack's deploy users can read them. Pass keys as secrets instead."
    ]
    if project.keeps_deployed_files:  # `compose run` has no --yes, and records no revision
        command = f"shoal compose create --yes {' '.join(project.only)}"
        sentences.append(f"To accept them for one-off commands, run `{command}` once.")
    if not (stack.is_strict or project.compose.preview_group):
        sentences.append(advise_strict(stack.name, "stop such an upload"))
    return " ".join(sentences)
