"""Reports a deploy from other files than the last one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.origin import is_from_other_directory
from cli.stack.checkout.repository import has_commit
from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.guard.check import check_settings
from cli.stack.checks.other_origin import find_other_files
from cli.stack.checks.split_variables import check_split_variables
from cli.stack.deployed.stack import DeployedStack

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson


def check_origin(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    project = checkout.project
    may_be_unrelated = project.is_named_after_directory and not project.remove_orphans
    services = (project.only or project.compose["services"]) if may_be_unrelated else ()
    findings = find_other_files(stack.summary, project.name, project.files, services, "replaces")
    if not findings or _is_other_clone(checkout, stack.summary):
        return []

    specific = (*check_settings(checkout, stack), *check_split_variables(checkout, stack))
    if any(finding.severity is Severity.STOP for finding in specific):
        return []
    return findings


def _is_other_clone(checkout: Checkout, deployed: StackSummaryJson) -> bool:
    """Return whether the last deploy read the same compose files in another checkout of this repository."""
    project = checkout.project
    origin = deployed.get("Origin")
    if not origin or not is_from_other_directory(deployed, project.files.directory):
        return False
    if deployed_id := deployed.get("ProjectIDs", {}).get(origin.get("Directory", "")):
        return bool(deployed_id == checkout.command_files["Project"].get("ID"))

    # Followed repositories and versions before 0.4.0 record no ID.
    source = deployed.get("Source")
    has_same_files = {*origin.get("Files", ()), ".env"} == {*project.files.names, ".env"}
    return bool(source and has_same_files and has_commit(project.compose.directory, source["Commit"]))
