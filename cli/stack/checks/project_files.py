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
    texts = {
        Severity.NOTE: plan.notes,
        Severity.REMINDER: plan.reported_notes,
        Severity.WARNING: plan.warnings,
        Severity.STOP: plan.blockers,
    }
    return [Finding(escape_control_chars(text), level, in_plan=True) for level in texts for text in texts[level]]
