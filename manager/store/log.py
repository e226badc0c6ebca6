"""Defines the interface below the store: a durable, ordered log that every replica applies identically.

A `ConsensusLog` does not interpret its entries, and a `ReplicatedStateMachine` is unaware of disks, terms and members. The Raft, etcd
and in-memory backends implement the log and pass one conformance suite (tests/conformance/test_log.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from common.errors import ShoalError, Unavailable


class ReplicatedStateMachine(Protocol):
    """A deterministic state machine: the same snapshot and entries produce the same state on every replica."""

    def apply(self, index: int, data: bytes) -> ShoalError | None:
        """Apply the committed entry at `index`. Return the error if it was rejected, or None if it took effect."""

    def snapshot(self) -> Callable[[], bytes]:
        """Capture the current state immediately. The returned function encodes it and may run in another thread."""

    def restore(self, index: int, data: bytes) -> None:
        """Replace the state with a snapshot taken after the entry at `index`."""


class ConsensusLog(Protocol):
    def run(self, machine: ReplicatedStateMachine) -> AbstractAsyncContextManager[None]:
        """Replay the durable log into `machine`, then apply new entries while the context is open.

        A log failure, such as a disk error or a corrupt file, cancels the body and is raised from the context.
        """

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        """Commit one entry durably, and return its index once the local state machine has applied it.

        Raises the error that `apply` returned. Raises Unavailable if no quorum accepted the entry, which may still commit later.

        With `leading`, the entry is accepted only within this replica's current leadership term and is never forwarded, so a
        deposed leader gets Unavailable.
        """

    async def barrier(self) -> None:
        """Wait until this replica has applied everything committed anywhere before the call. Raises Unavailable."""

    async def check_available(self, timeout: float) -> None:
        """Act like `barrier`, and also check that the backend accepts entries, without committing one.

        Waits up to `timeout` seconds for an election. Raises the backend's error, such as Unavailable or NoSpace.
        """

    def is_leader(self) -> bool: ...

    def term(self) -> int:
        """Return a number unique to the current leadership term, or 0 if this replica is not the leader."""

    async def confirm_leadership(self) -> int:
        """Confirm with a quorum that this replica was the leader at some point after the call, and return the term. Raises Unavailable."""

    async def wait_for_leadership(self, wanted: bool) -> None:
        """Wait until `is_leader()` equals `wanted`. Always yields to the event loop at least once."""


async def wait_for_condition(event: asyncio.Event, condition: Callable[[], bool]) -> None:
    """Wait until `event` is set and `condition()` is true, yielding to the event loop at least once.

    A lease can expire before its timer has updated `event`. Without the yield, a caller's retry loop would starve that timer.
    """
    while True:
        await asyncio.sleep(0)
        await event.wait()
        if condition():
            return


def not_leader_error() -> Unavailable:
    return Unavailable("the change was not committed because this manager is no longer the leader")
