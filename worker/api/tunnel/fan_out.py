"""Sends a query to many nodes concurrently, and names those that could not be queried."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TypeVar

import msgspec

from common.errors import ShoalError, Unavailable
from common.net.error_messages import describe_request_error
from common.net.tunnel_api import LOCATE_PATH, NodeLocation
from common.responses.nodes import NodeFailureJson
from worker.membership.manager_api import LocalManagerClient

MAX_CONCURRENT_NODES = 32  # per query

T = TypeVar("T")


async def list_nodes(manager: LocalManagerClient) -> list[NodeLocation]:
    """Return all nodes of the cluster, including this one. Raises Unavailable without a local manager."""
    manager.require_local_manager()
    return msgspec.json.decode(await manager.call("GET", LOCATE_PATH), type=list[NodeLocation])


async def query_nodes(
    nodes: Sequence[NodeLocation], query: Callable[[NodeLocation], Awaitable[T]], timeout: float
) -> list[tuple[NodeLocation, T | ShoalError]]:
    """Return each node's result or error. `timeout` is in seconds, and applies to each node."""
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_NODES)

    async def query_node(node: NodeLocation) -> tuple[NodeLocation, T | ShoalError]:
        try:
            async with semaphore, asyncio.timeout(timeout):
                return node, await query(node)
        except ShoalError as error:
            return node, error
        except OSError as error:
            return node, Unavailable(describe_request_error(error))

    return await asyncio.gather(*map(query_node, nodes))


def list_failures(results: Iterable[tuple[NodeLocation, object]]) -> list[NodeFailureJson]:
    """Return the `Unreachable` list of a response, for the results of `query_nodes`."""
    failures: list[NodeFailureJson] = [
        {"ID": node.node_id, "Node": node.host, "Reason": _describe_failure(node, result)}
        for node, result in results
        if isinstance(result, ShoalError)
    ]
    return sorted(failures, key=lambda failure: failure["Node"])


def _describe_failure(node: NodeLocation, error: ShoalError) -> str:
    """Return the error without the node's name, which the caller shows next to it."""
    reason = error.message.removeprefix(f"node {node.host}: ")
    return reason.replace(f"node {node.host} ", "it ", 1)
