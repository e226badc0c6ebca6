"""Finds the override file that a stack's first deploy from another machine would apply, although nothing names it."""

from __future__ import annotations

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.sources import find_supplied
from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.guard.other_files import advise_files
from cli.stack.deployed.stack import DeployedStack
from common.compose.import_choice import IMPORT_PROJECT


def check_override_file(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """An import from Compose is exempt, because it is compared with the running containers. So is a file that applied before `down`."""
    project = checkout.project
    base, *overrides = checkout.compose_files
    if not overrides or project.files_source or project.import_choice == IMPORT_PROJECT:
        return []
    if not (stack.is_remote or project.is_followed) or stack.revision or stack.is_on_development_node:
        return []

    former = project.compose.variables.stored.former.values()
    applied = {name for entry in former for name in entry.get("OverrideFiles", ())}
    names = [file.name for file in overrides if file.name not in applied and find_supplied(checkout, file)]
    if not names:
        return []

    reason = f"The first deploy of stack {project.name} would apply {names[0]}, which often holds development settings."
    if project.is_followed:
        remedy = f"To leave it out, run `shoal env set -p {project.name} COMPOSE_FILE={base.name}`."
    else:
        remedy = f"Choose the files to leave it out. {advise_files(checkout, [base.name])}"
    return [Finding(f"{reason}\n{remedy}", Severity.STOP, remedy=remedy)]
