"""Reports the services that a deploy would remove only because its checkout does not show them."""

from __future__ import annotations

from collections.abc import Collection

from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding
from cli.stack.checks.missing_commit import find_services_of_missing_commits
from cli.stack.checks.removal import describe_removal
from cli.stack.deployed.stack import DeployedStack
from cli.stack.deployed.unread_files import describe_declaring_files
from common.compose.service_names import cluster_service_name


def check_removed_services(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    if not stack.removable_services:
        return []
    declarations = stack.unread_declarations
    newer = find_services_of_missing_commits(checkout, stack)
    if not declarations and not newer:
        return []

    removed = stack.removed_services
    declared = removed.intersection(declarations)
    files = describe_declaring_files(declarations, declared, checkout.project.files.directory)
    unknown = (removed & newer) - declared
    return [
        *_describe(checkout, stack, declared, files),
        *_describe(checkout, stack, unknown, "which a commit that this checkout lacks may have added"),
    ]


def _describe(checkout: Checkout, stack: DeployedStack, keys: Collection[str], reason: str) -> list[Finding]:
    if not checkout.project.is_followed:
        return describe_removal(stack.name, keys, reason, is_strict=stack.is_strict)
    names = " ".join(cluster_service_name(stack.name, key) for key in sorted(keys))
    remedy = f"run `shoal service rm {names}`"
    return describe_removal(stack.name, keys, reason, is_strict=stack.is_strict, remedy=remedy)
