"""Runs blocking work that must not outlive its caller."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

T = TypeVar("T")


async def run_in_thread_shielded(work: Callable[..., T], *arguments: Any) -> T:
    """Run `work` in a thread. Wait for it even if canceled, so the caller cannot close a descriptor that it still uses."""
    return await await_shielded(asyncio.get_running_loop().run_in_executor(None, work, *arguments))


async def await_shielded(work: Awaitable[T]) -> T:
    """Await `work`, and defer a cancellation until it has finished."""
    future = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        await asyncio.wait([future])
        raise
