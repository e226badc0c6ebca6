"""Finds the secrets and configs that a deploy would replace with another checkout's uncommitted files."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.origin import is_from_other_directory
from cli.stack.checkout.secret_files import list_secret_files
from cli.stack.checkout.sources import read_former_edits
from cli.stack.checkout.value_files import CONTENT
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack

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
        is_edited_config = key.startswith("configs.") and file.is_tracked  # it is code, like a compose file
        if key in replaced and not is_edited_config and not file.is_committed:
            lines.append(f"The uncommitted file {file.name} would replace {key}, which another checkout deployed.")
    if not lines:
        return []

    remedy = "Copy the deployed content from that checkout."
    return [Finding("\n".join([*lines, remedy]), Severity.STOP, remedy=remedy)]


def _find_replaced_contents(checkout: Checkout, stack: DeployedStack) -> set[str]:
    """Return the secrets and configs that another directory deployed with other content, also before `shoal down`."""
    if is_from_other_directory(stack.summary, checkout.project.files.directory):
        return {step.get("Key", "") for step in stack.planned_steps if _changes_content(step)}

    former = read_former_edits(checkout)
    return {
        read.setting.owner
        for read in (checkout.reads.find_all() if former else ())
        for source in former.get(read.setting.owner, ())
        if source.kind == read.kind == CONTENT
        and read.supplier
        and read.supplier.current.get(CONTENT) != source.digests.get(CONTENT)
    }


def _changes_content(step: Step) -> bool:
    return any(field["Name"] == "content" for field in step.get("Fields") or ())
