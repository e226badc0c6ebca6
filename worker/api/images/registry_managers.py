"""Connects the registry to a manager, on this node or another."""

from __future__ import annotations

import asyncio

import msgspec

from common.errors import Unavailable
from common.identity.client import RequestTimeout
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership

LEADER_WAIT_TIMEOUT = 6.0  # seconds; long enough for a leader election
_RETRY_DELAY = 0.25  # seconds
_REQUEST_TIMEOUTS = RequestTimeout(4, 1.5), RequestTimeout(15, 5)


class RetryingManagerClient:
    def __init__(self, manager: LocalManagerClient, membership: NodeMembership) -> None:
        self._manager = manager
        self._membership = membership

    @property
    def node_id(self) -> str:
        return self._membership.node_id

    async def call(self, path: str, body: msgspec.Struct) -> bytes:
        """Call any manager, retrying through a leader election so that pushes do not fail. All registry calls are idempotent."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + LEADER_WAIT_TIMEOUT
        while True:
            try:
                if not self._membership.managers():  # a clone of another node must not record anything
                    raise Unavailable(self._membership.error or "no known managers")
                return await self._manager.call_any("POST", path, body, *_REQUEST_TIMEOUTS)
            except Unavailable:
                if clock() >= deadline:
                    raise
            await asyncio.sleep(_RETRY_DELAY)
