"""The harm that no accepted difference from Compose can excuse, whatever the manual says."""

import re

from tests.comparison.command import split_service_name
from tests.comparison.history import NodeHistory, Token
from tests.comparison.mismatches import Check


def is_inexcusable(check: Check, node: NodeHistory) -> bool:
    """Return whether a mismatch shows that this step lost data that Compose keeps, or stopped a service without naming it."""
    if check.aspect == "intact data":
        return not check.shoal
    if check.aspect == "stored data":
        return not check.shoal and not _is_deleted_on_request(check.token, node)
    if check.aspect == "state":
        return _has_stopped(check, node) and not _is_named_in_output(check.service, node)
    return False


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
    service = check.service
    if service in node.before.services - node.now.services:
        return True
    return service in node.docker_now.running and service in node.before.running.keys() - node.now.running.keys()


def _is_named_in_output(service: str, node: NodeHistory) -> bool:
    _, key = split_service_name(service)
    words = re.findall(r"[\w-]+", node.result.output)
    return service in words or key in words
