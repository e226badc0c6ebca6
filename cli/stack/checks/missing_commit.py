"""Reports a checkout that is behind the stack."""

from __future__ import annotations

from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.repository import describe_missing_commit
from cli.stack.checkout.user import deploying_user
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack


def check_missing_commit(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """Users can amend or leave the commits that they deployed themselves."""
    project = checkout.project
    if project.is_followed or _is_own_deploy(checkout, stack):
        return []
    warning = describe_missing_commit(project, checkout.commit, stack.summary.get("Source"))
    if not warning:
        return []
    if orphans := stack.removed_orphans:
        warning += f" This deploy removes {', '.join(orphans)}, which that commit may have added."
    return [Finding(escape_control_chars(warning), Severity.STOP)]


def _is_own_deploy(checkout: Checkout, stack: DeployedStack) -> bool:
    origin = stack.summary.get("Origin") or {}
    author = stack.summary.get("By") or ""
    user = deploying_user()
    if checkout.identity.matches(origin.get("Checkout", "")):
        return author.rpartition("@")[0] == user.rpartition("@")[0]  # the hostname may have changed
    return origin.get("Directory") == checkout.project.files.directory and author == user
