"""Overlaps the requests with which a deploy or a plan starts, none of which depends on another."""

from __future__ import annotations

from contextlib import AbstractContextManager, suppress

from cli.api.errors import CliError
from cli.api.urls import stack_api_path, with_query
from cli.compose.find import ProjectLoader
from cli.stack.checkout.variables import stored_values_path
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.platform_request import platforms_target
from common.errors import InvalidArgument


def prefetch_deploy_state(node: DeployTargetNode, loader: ProjectLoader) -> AbstractContextManager[None]:
    """Predict the requests from the uninterpolated files, because the stored variables arrive in the same round trip."""
    stack = loader.find_name()
    stack_path = stack_api_path(stack)
    targets = [stored_values_path(stack), with_query(stack_path, {"summary": 1}), "/info"]
    with suppress(CliError, InvalidArgument):  # loading the project reports it
        compose = loader.read_uninterpolated()
        if any(service.get("build") for service in compose["services"].values()):
            targets += [stack_path, platforms_target(stack, compose)]
        targets += node.prepare_path_requests(stack, compose)
    return node.client.prefetch(targets)
