"""Finds the secrets and configs that a deploy would replace with a checkout's uncommitted files.

Such a file cannot replace what another directory deployed, and a blank one cannot replace any secret. A config is code, like a compose
file, unless it is kept out of Git.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.files import VersionedFile
from cli.stack.checkout.origin import is_from_other_directory, list_own_directories
from cli.stack.checkout.secret_files import list_secret_files
from cli.stack.checkout.sources import Source, read_deployed_sources, read_former_edits
from cli.stack.checkout.value_files import CONTENT
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.composefile.normalize import normalize_project

if TYPE_CHECKING:
    from common.responses.plans import Step


def check_local_secrets(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    project = checkout.project
    files = list_secret_files(project)
    if project.is_followed or not files:
        return []

    replaced = _find_replaced_contents(checkout, stack)
    lines = []
    for key, path in files.items():
        file = checkout.files.at(path)
        is_secret = key.startswith("secrets.")
        is_blank = is_secret and _is_blank(file) and _replaces_content(checkout, stack, key)
        if not (is_blank or key in replaced) or file.is_committed:
            continue
        if is_blank:
            lines.append(f"The blank file {file.name} would replace {key}.")
        elif is_secret or file.is_absent_from_commit:
            lines.append(f"The uncommitted file {file.name} would replace {key}, which another checkout deployed.")
    if not lines:
        return []

    remedy = "Copy the deployed content into this checkout."
    return [Finding("\n".join([*lines, remedy]), Severity.STOP, remedy=remedy)]


def _is_blank(file: VersionedFile) -> bool:
    """A CI job writes such a file from a secret that does not exist."""
    content = file.read()
    return content is not None and not content.strip()


def _replaces_content(checkout: Checkout, stack: DeployedStack, key: str) -> bool:
    """Return whether the secret is deployed with other content, or was before `shoal down`."""
    former = read_deployed_sources(checkout.project.compose.variables.stored.former)
    return key in _find_changed_contents(stack) or key in _find_changed_former_contents(checkout, former)


def _find_replaced_contents(checkout: Checkout, stack: DeployedStack) -> set[str]:
    """Return the secrets and configs that another directory deployed with other content, also before `shoal down`."""
    if is_from_other_directory(stack.summary, checkout.project.files.directory):
        return _find_changed_contents(stack)

    replaced = _find_contents_of_other_directories(checkout, stack)
    if replaced:
        replaced &= _find_changed_contents(stack)

    return replaced | _find_changed_former_contents(checkout, read_former_edits(checkout))


def _find_changed_former_contents(checkout: Checkout, former: Mapping[str, Sequence[Source]]) -> set[str]:
    return {
        read.setting.owner
        for read in (checkout.reads.find_all() if former else ())
        for source in former.get(read.setting.owner, ())
        if source.kind == read.kind == CONTENT
        and read.supplier
        and read.supplier.current.get(CONTENT) != source.digests.get(CONTENT)
    }


def _find_contents_of_other_directories(checkout: Checkout, stack: DeployedStack) -> set[str]:
    """Return the secrets and configs of the services that this directory's partial deploys have left out."""
    project = checkout.project
    own = list_own_directories(stack.summary, project.files.directory)
    keys = {key for key, directory in stack.summary.get("Directories", {}).items() if directory not in own}
    if not keys:
        return set()

    from common.compose.used_resources import find_used_resources  # most deploys do not get here

    services = [service for key, service in normalize_project(project.compose)["services"].items() if key in keys]
    used = {
        f"{section}.{name}" for section in ("secrets", "configs") for name in find_used_resources(services, section)
    }
    return {key for key, path in list_secret_files(project).items() if key in used and checkout.files.at(path).exists}


def _find_changed_contents(stack: DeployedStack) -> set[str]:
    return {step.get("Key", "") for step in stack.planned_steps if _changes_content(step)}


def _changes_content(step: Step) -> bool:
    return any(field["Name"] == "content" for field in step.get("Fields") or ())
