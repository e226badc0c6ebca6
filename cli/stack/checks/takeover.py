"""Stops a command that would replace, stop or remove the services that another repository has deployed under the same stack name.

It also stops if Git cannot read the checkout, because neither this check nor the one for an older commit can then pass.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING

from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.composefile.load import sanitize_project_name
from common.fs.local_git import find_work_tree

if TYPE_CHECKING:
    from common.responses.stacks import ForeignDeployJson, SelectionJson


def check_takeover(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """A followed commit is exempt, because `stack follow` has named both the stack and the repository."""
    project = checkout.project
    if project.is_followed:
        return []
    services = [*(project.only or project.compose["services"]), *stack.removed_orphans]
    selection = stack.require_selection()
    directory = project.files.directory
    harms = describe_takeovers(selection, project.name, directory, services, "replace", checkout.git_failure)
    return [Finding(harm, Severity.STOP, needs_flag=True) for harm in harms]


def describe_takeovers(
    selection: SelectionJson, stack: str, directory: str, services: Collection[str], verb: str, git_failure: str
) -> list[str]:
    """Return the harm if a command in the project `directory` would `verb` those `services`."""
    unchecked = {*selection.get("DeployedFromGit", ())}.intersection(services)
    if git_failure and unchecked:
        return [_describe_unchecked(stack, unchecked, verb, git_failure)]

    affected: dict[str, set[str]] = {}
    for deploy in selection.get("ForeignDeploys", ()):
        keys = {*deploy["Services"]}.intersection(services)
        if keys and (not deploy["IsSameRepository"] or _is_namesake(deploy, stack, directory)):
            affected.setdefault(_describe_origin(deploy), set()).update(keys)
    if not affected:
        return []

    parts = (f"{', '.join(sorted(keys))}, deployed from {origin}" for origin, keys in affected.items())
    text = (
        f"Stack {stack} belongs to another project. This would {verb} {', and '.join(parts)}. "
        "Use -p to give this project its own name."
    )
    return [escape_control_chars(text)]


def _describe_unchecked(stack: str, services: Collection[str], verb: str, git_failure: str) -> str:
    text = (
        f"Stack {stack} may come from another repository or a newer commit, and this would {verb} "
        f"{', '.join(sorted(services))}. Git cannot read this checkout to compare it: {git_failure.rstrip('.')}. "
        "Try again when `git status` works here."
    )
    return escape_control_chars(text)


def _is_namesake(deploy: ForeignDeployJson, stack: str, directory: str) -> bool:
    """Return whether two directories of one repository share a stack only because they have the same name.

    If the other one has lost its compose files, the project has moved.
    """
    own = Path(directory).resolve()
    root = find_work_tree(own)
    if root is None:
        return False
    other = root / deploy["Path"]
    is_named_alike = other.name == own.name and sanitize_project_name(own.name) == stack
    return is_named_alike and any((other / name).is_file() for name in deploy["Files"])


def _describe_origin(deploy: ForeignDeployJson) -> str:
    if deploy["Path"] == ".":
        return deploy["Repository"]
    return f"{deploy['Path']} in {deploy['Repository']}"
