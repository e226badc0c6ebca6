"""The boundary under the store: a durable, ordered log of entries that every replica applies alike.

A Log knows nothing of what its entries mean; the Machine knows nothing of disks, terms and members. Raft, memory and
foreign engines stand behind this Protocol and pass one conformance suite (tests/conformance/test_log.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from common.errors import ShoalError, Unavailable


class Machine(Protocol):
    """The deterministic state machine that a log drives: same snapshot and entries, same state, on every replica."""

    def apply(self, index: int, data: bytes) -> ShoalError | None:
        """Take in the committed entry at `index`. Returns why it changed nothing, None where it took effect."""

    def snapshot(self) -> Callable[[], bytes]:
        """Capture the present state at once; the returned function encodes it and may run in another thread."""

    def restore(self, index: int, data: bytes) -> None:
        """Become the state that `snapshot` captured after the entry at `index`."""


class Log(Protocol):
    def run(self, machine: Machine) -> AbstractAsyncContextManager[None]:
        """Replay what is durable into `machine`, then follow, as long as the context is open. A fault of the log
        (a disk that fails, a corrupt file) cancels the body and is raised from the context."""

    async def propose(self, data: bytes, *, leading: bool = False) -> int:
        """Commit one entry durably; return its index once this replica's machine has applied it.

        Raises what `apply` returned, and Unavailable where no quorum took the entry; it may then still commit later.
        With `leading`, the entry is taken only by this replica as the leader that it is at the moment of the call, and
        is never passed on to another: a leader that was replaced meanwhile gets Unavailable.
        """

    async def barrier(self) -> None:
        """Return once this replica has applied all that was committed anywhere before the call. Raises Unavailable."""

    def is_leader(self) -> bool: ...

    def term(self) -> int:
        """A number that this leadership has alone; 0 where this replica does not lead."""

    async def confirm_leadership(self) -> int:
        """The term in which this replica surely led at some moment after the call, as a quorum says. Raises Unavailable."""

    async def wait_for_leadership(self, wanted: bool) -> None:
        """Return once `is_leader()` is `wanted`, never without having given way to the event loop's other work."""


async def wait_for_condition(turned: asyncio.Event, holds: Callable[[], bool]) -> None:
    """What `Log.leadership` promises: return once `turned` is set and `holds`. A lease is over before its timer has said so;
    a loop that asks again and again would keep the timer from its turn for ever, did this not give way."""
    while True:
        await asyncio.sleep(0)
        await turned.wait()
        if holds():
            return


def not_leader_error() -> Unavailable:
    """What a change fails with that only a leader may make."""
    return Unavailable(
        "this manager is not the leader any more, so it did not make the change: the new leader makes it"
    )
