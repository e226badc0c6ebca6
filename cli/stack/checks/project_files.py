"""Reports what sending the project's paths would replace or leave out."""

from __future__ import annotations

from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack


def check_project_files(_checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    plan = stack.path_plan
    if plan is None:
        return []
    return [
        *(Finding(escape_control_chars(text), Severity.NOTE) for text in (*plan.notes, *plan.warnings)),
        *(Finding(escape_control_chars(text), Severity.NOTE, is_repeat=True) for text in plan.reported_notes),
    ]
