"""Defines the transport between Raft members. Messages may be lost, duplicated or reordered, and sending never blocks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Protocol

from common.errors import Unavailable
from manager.store.raft.core import InstallSnapshot, Message, RaftMemberConfig


class RaftTransport(Protocol):
    def run(
        self, incarnation: str, deliver: Callable[[Message], None], lost: Callable[[str], None]
    ) -> AbstractAsyncContextManager[None]:
        """Exchange messages while the context is open.

        `deliver` receives the messages addressed to this member and `incarnation`. `lost` receives the ID of a peer whose
        connection broke.
        """

    def update_members(self, config: RaftMemberConfig) -> None:
        """Set the current members and their addresses."""

    def send(self, message: Message) -> None:
        """Send `message` to `message.to` or drop it, without blocking."""

    async def send_snapshot(self, message: InstallSnapshot, data: Iterator[bytes]) -> None:
        """Send `message`, then the snapshot's `data`. Iterating over `data` may block. Raises Unavailable if delivery fails."""


class NullRaftTransport:
    """A transport for a single-member group, which has no peers."""

    def run(
        self, incarnation: str, deliver: Callable[[Message], None], lost: Callable[[str], None]
    ) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    def update_members(self, config: RaftMemberConfig) -> None:
        pass

    def send(self, message: Message) -> None:
        pass

    async def send_snapshot(self, message: InstallSnapshot, data: Iterator[bytes]) -> None:
        raise Unavailable(f"manager {message.to} is unreachable: this manager is not listening on the network")
