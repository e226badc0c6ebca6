"""Slows a manager's periodic checks down while its node is the whole cluster, in which nothing can fail over."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from common.aio.timeouts import IDLE_POLL_INTERVAL, aligned_delay, sleep_aligned
from common.model import Node
from manager.store.base import Store


def is_sole_node(store: Store) -> bool:
    """A follower does not count, because its view may still lack its own node."""
    if not store.is_leader():
        return False
    view = store.view()
    return view.count(Node) == 1 and all(node.spec.role == "manager" for node in view.all(Node))


async def sleep_between_checks(store: Store, seconds: float) -> None:
    """Sleep for `seconds` in a cluster, and until the next idle poll on a sole node."""
    if is_sole_node(store):
        await sleep_aligned(IDLE_POLL_INTERVAL)
    else:
        await asyncio.sleep(seconds)


async def sleep_until_check_or_join(store: Store, seconds: float) -> None:
    """Act like `sleep_between_checks`, but return as soon as a second node joins. This costs a sole node a wakeup per commit."""
    if not is_sole_node(store):
        await asyncio.sleep(seconds)
        return

    with suppress(TimeoutError):
        async with asyncio.timeout(aligned_delay(IDLE_POLL_INTERVAL)):
            async for _ in store.watch():
                if not is_sole_node(store):
                    return
