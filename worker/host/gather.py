"""Runs independent coroutines concurrently. If one fails, the others are canceled and awaited, and the first error is raised."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable
from typing import Any, TypeVar

A = TypeVar("A")
B = TypeVar("B")


async def gather_pair(coro_a: Coroutine[Any, Any, A], coro_b: Coroutine[Any, Any, B]) -> tuple[A, B]:
    try:
        async with asyncio.TaskGroup() as group:
            first, second = group.create_task(coro_a), group.create_task(coro_b)
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return first.result(), second.result()


async def gather_all(coros: Iterable[Coroutine[Any, Any, A]]) -> list[A]:
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(coro) for coro in coros]
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return [task.result() for task in tasks]
