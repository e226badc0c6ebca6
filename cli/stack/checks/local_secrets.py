"""Finds the secrets and configs that a deploy would replace with another checkout's uncommitted files."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.origin import is_from_other_directory
from cli.stack.checkout.secret_files import list_secret_files
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack

if TYPE_CHECKING:
    from common.responses.plans import Step


def check_local_secrets(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    project = checkout.project
    files = list_secret_files(project)
    if project.is_followed or not files:
        return []
    if not is_from_other_directory(stack.summary, project.files.directory):
        return []

    updated = {step.get("Key") for step in stack.planned_steps if _changes_content(step)}
    findings = []
    for key, path in files.items():
        file = checkout.files.at(path)
        if key in updated and not file.is_committed:
            text = f"The uncommitted file {file.name} would replace {key}, which another checkout deployed."
            findings.append(Finding(text, Severity.STOP))
    return findings


def _changes_content(step: Step) -> bool:
    return any(field["Name"] == "content" for field in step.get("Fields") or ())
