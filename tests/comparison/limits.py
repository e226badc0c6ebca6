"""The harm that no accepted difference from Compose can excuse, whatever the manual says."""

import re

from tests.comparison.command import split_service_name
from tests.comparison.coverage import is_inactive
from tests.comparison.history import NodeHistory, Token
from tests.comparison.mismatches import Check


def is_inexcusable(check: Check, node: NodeHistory) -> bool:
    """Return whether this step broke a promise, lost data that Compose keeps, or stopped a service that it had to keep."""
    if check.is_promise:
        return True
    if check.aspect == "intact data":
        return not check.shoal
    if check.aspect == "stored data":
        return not check.shoal and not _is_deleted_on_request(check.token, node)
    if check.aspect == "state" and is_forbidden_stop(check.service, node):
        return True
    if check.aspect == "state":
        return _has_stopped(check, node) and not is_named_in_output(check.service, node)
    return False


def is_forbidden_stop(service: str, node: NodeHistory) -> bool:
    """Return whether this step stopped a service that Compose keeps running, and that is neither orphaned nor inactive."""
    return node.has_stopped(service) and not node.is_orphan(service) and not is_inactive(service, node.command)


def _is_deleted_on_request(name: str, node: NodeHistory) -> bool:
    """Return whether -v has applied to an enabled service that mounts the token's volume."""
    token = node.tokens[name]
    if is_reset_without_files(token, node):
        return True
    if token.is_anonymous:
        return token.is_discarded
    return "-v" in node.command.flags and token.source in node.command.volumes


def is_reset_without_files(token: Token, node: NodeHistory) -> bool:
    """`-p STACK down -v` enables every service of the stack, and covers the volumes of their earlier mounts too."""
    command = node.command
    is_reset = command.verb == "down" and "-v" in command.flags and command.ignores_files and not command.named
    return is_reset and (
        command.is_in_project(token.service) or node.before.volume_owners.get(token.source) == command.project
    )


def _has_stopped(check: Check, node: NodeHistory) -> bool:
    return check.service in node.before.services - node.now.services or node.has_stopped(check.service)


def is_named_in_output(service: str, node: NodeHistory) -> bool:
    _, key = split_service_name(service)
    words = re.findall(r"[\w-]+", node.result.output)
    return service in words or key in words
