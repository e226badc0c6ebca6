"""Overlaps the requests with which a deploy or a plan starts, none of which depends on another."""

from __future__ import annotations

from contextlib import AbstractContextManager, suppress

from cli.api.urls import with_query
from cli.compose.find import ComposeProject
from cli.stack.backup_notes import list_backup_requests
from cli.stack.node import DeployTargetNode
from cli.stack.request import stack_api_path
from common.compose.errors import ComposeError


def prefetch_deploy_state(node: DeployTargetNode, project: ComposeProject) -> AbstractContextManager[None]:
    stack_path = stack_api_path(project.name)
    targets = [with_query(stack_path, {"summary": 1}), "/info"]
    if any(service.get("build") for service in project.compose["services"].values()):
        targets.append(stack_path)
    with suppress(ComposeError):  # the deploy reports it
        targets += node.prepare_path_requests(project.name, project.compose)
    targets += list_backup_requests(project.name, project.compose["volumes"])
    return node.client.prefetch(targets)
