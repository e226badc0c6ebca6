"""Tests named locks."""

import asyncio
import gc

from worker.host.locks import KeyedLocks


async def test_same_name_is_serialized_and_different_names_run_concurrently() -> None:
    locks = KeyedLocks()
    order: list[str] = []

    async def hold_lock(name: str, label: str) -> None:
        async with locks[name]:
            order.append(f"{label} in")
            await asyncio.sleep(0)
            order.append(f"{label} out")

    await asyncio.gather(hold_lock("a", "first"), hold_lock("a", "second"), hold_lock("b", "other"))
    assert order.index("first out") < order.index("second in")
    assert order.index("other in") < order.index("first out")


async def test_unused_locks_are_garbage_collected() -> None:
    locks = KeyedLocks()
    async with locks["a"]:
        assert locks["a"].locked()
    gc.collect()
    assert len(locks._locks) == 0
