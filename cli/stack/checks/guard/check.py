"""Compares a deploy's changes with the sources of the deployed settings."""

from __future__ import annotations

from collections.abc import Sequence

from cli.compose.find import ComposeProject
from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.settings import Setting
from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.edits import find_lost_edits
from cli.stack.checks.guard.last_deploy import LastDeploy
from cli.stack.checks.guard.lost_values import find_lost_values
from cli.stack.checks.guard.other_files import find_added_file_changes, find_lost_protections, find_unread_file_changes
from cli.stack.checks.guard.stored_values import find_overridden_stored_values, find_replaced_stored_values
from cli.stack.checks.guard.unrecorded_edits import find_unrecorded_edits
from cli.stack.checks.guard.variables import find_lost_environment, find_lost_interpolations
from cli.stack.deployed.stack import DeployedStack
from common.composefile.normalize import normalize_project

# If several causes explain a change, the first one that stops the deploy is reported.
_CHECKS = (
    find_added_file_changes,
    find_unread_file_changes,
    find_lost_protections,
    find_overridden_stored_values,
    find_lost_interpolations,
    find_lost_environment,
    find_replaced_stored_values,
    find_lost_edits,
    find_unrecorded_edits,
    find_lost_values,
)


def check_settings(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    last = LastDeploy(checkout, stack)
    found = [change for check in _CHECKS for change in check(checkout, last) if _takes_effect(checkout, stack, change)]
    found.sort(key=lambda change: change.cause.severity is Severity.NOTE)

    changes: dict[tuple[Setting, str], UnintendedChange] = {}
    for change in found:
        changes.setdefault((change.setting, change.variable), change)
    return _describe_by_cause([*changes.values()])


def _describe_by_cause(changes: Sequence[UnintendedChange]) -> list[Finding]:
    by_cause: dict[Cause, list[UnintendedChange]] = {}
    for change in changes:
        by_cause.setdefault(change.cause, []).append(change)
    return [_describe_changes(cause, caused) for cause, caused in by_cause.items()]


def _takes_effect(checkout: Checkout, stack: DeployedStack, change: UnintendedChange) -> bool:
    project = checkout.project
    service = change.setting.service
    if service in stack.other_services:
        return False
    if not service:
        section, _, name = change.setting.owner.partition(".")
        if not name:
            return True
        if name not in project.compose.sections.get(section, ()):
            return False  # its services are reported
        return change.cause.affects_stack or _is_used_by_selection(project, section, name)
    if service in project.inactive:
        return False
    if service in stack.kept_services and not change.cause.affects_stack:
        return False
    return not project.only or service in project.only or change.cause.affects_stack


def _is_used_by_selection(project: ComposeProject, section: str, name: str) -> bool:
    from common.compose.used_resources import find_used_resources  # most deploys do not get here

    services = normalize_project(project.compose)["services"]
    selected = (services[key] for key in project.only or services)
    return name in find_used_resources(selected, section)


def _describe_changes(cause: Cause, changes: Sequence[UnintendedChange]) -> Finding:
    variables = sorted({change.variable for change in changes if change.variable})
    settings = {change.setting for change in changes}
    outermost = (setting for setting in settings if not setting.key or Setting(setting.owner) not in settings)
    lines = [
        f"{cause.reason} {', '.join(variables)}".rstrip(),
        *sorted(f"  {setting}" for setting in outermost),
        cause.remedy,
    ]
    text = "\n".join(map(escape_control_chars, lines))
    return Finding(text, cause.severity, remedy=cause.remedy)
