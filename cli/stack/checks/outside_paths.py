"""Finds the paths outside the repository, such as ~/.aws, whose files a deploy would upload for the first time."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from cli.compose.find import ComposeProject
from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.fs.local_git import find_work_tree
from common.project_paths import display_path

if TYPE_CHECKING:
    from common.projectfiles.generation import FileDelivery, SentPath


def check_outside_paths(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """A followed commit is exempt, because cli/follow/boundary.py rejects such paths."""
    project = checkout.project
    if project.is_followed or stack.path_plan is None:
        return []
    boundary = _find_boundary(project)
    uploaded = _list_uploaded_paths(stack.path_plan.deliveries)
    new = (each for each in stack.path_plan.sent_paths if each.path in uploaded and not _is_accepted(project, each))
    outside = [each for each in new if _is_outside(each, boundary)]
    if not outside:
        return []

    lines = [
        f"This would upload paths from outside {boundary} for the first time:",
        *sorted(f"  {display_path(each.path)} ({os.path.realpath(each.location)})" for each in outside),
        _advise(project),
    ]
    text = "\n".join(map(escape_control_chars, lines))
    return [Finding(text, Severity.STOP, needs_flag=True)]


def describe_checked_paths(project: ComposeProject, stack: DeployedStack) -> dict[str, bool]:
    """Return the record (manager/stacks/paths/checked_paths.py) for a deploy that has passed the check."""
    if stack.path_plan is None:
        return {}
    if project.is_followed:
        return {each.path: False for each in stack.path_plan.sent_paths}

    boundary = _find_boundary(project)
    uploaded = _list_uploaded_paths(stack.path_plan.deliveries)
    checked = {}
    for each in stack.path_plan.sent_paths:
        if not _is_outside(each, boundary):
            checked[each.path] = False
        elif each.path in uploaded or _is_accepted(project, each):
            checked[each.path] = True
    return checked


def _is_accepted(project: ComposeProject, sent: SentPath) -> bool:
    """If a path has files but no record, a release before 0.8.0 has uploaded them."""
    return project.compose.variables.stored.checked_paths.get(sent.path, sent.has_deployed_files)


def _is_outside(sent: SentPath, boundary: Path) -> bool:
    return not Path(sent.location).resolve().is_relative_to(boundary)


def _find_boundary(project: ComposeProject) -> Path:
    """A repository of dotfiles in the home directory is not the project's."""
    directory = Path(project.compose.directory).resolve()
    root = find_work_tree(directory)
    if root is None or root == Path(os.path.expanduser("~")).resolve():
        return directory
    return root


def _list_uploaded_paths(deliveries: Iterable[FileDelivery]) -> set[str]:
    return {delivery.path for delivery in deliveries if delivery.needs_upload and _has_content(delivery)}


def _has_content(delivery: FileDelivery) -> bool:
    from common.projectfiles.listing import DIRECTORY  # most deploys send no paths

    return any(entry.kind != DIRECTORY and entry.size for entry in delivery.listing.values())


def _advise(project: ComposeProject) -> str:
    sentences = [
        "The cluster stores them unencrypted, and the stack's deploy users can read them. Pass keys as secrets instead."
    ]
    if project.keeps_deployed_files:  # `compose run` records no revision, so its --yes holds only once
        command = f"shoal compose create --yes {' '.join(project.only)}"
        sentences.append(f"To accept them for one-off commands, run `{command}` once.")
    return " ".join(sentences)
