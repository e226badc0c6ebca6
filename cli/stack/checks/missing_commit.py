"""Reports a checkout that is behind the stack."""

from __future__ import annotations

from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.repository import describe_missing_commit
from cli.stack.checkout.user import deploying_user
from cli.stack.checks.finding import Finding
from cli.stack.deployed.stack import DeployedStack


def check_missing_commit(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """Users can amend or leave the commits that they deployed themselves."""
    project = checkout.project
    origin = stack.summary.get("Origin") or {}
    is_own_deploy = origin.get("Directory") == project.files.directory and stack.summary.get("By") == deploying_user()
    if is_own_deploy or project.is_followed:
        return []
    warning = describe_missing_commit(project, checkout.commit, stack.summary.get("Source"))
    return [Finding(escape_control_chars(warning))] if warning else []
