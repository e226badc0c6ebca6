"""Tunes Python's garbage collector so that a growing cluster state does not trigger full collections.

Reference counting frees nearly everything, and short-lived cycles are collected as usual. Long-lived cycles, such as closed
sessions, wait for a periodic full collection, which uses at most 0.1% of the time.
"""

from __future__ import annotations

import asyncio
import gc
import time

# the last threshold disables automatic full collections
GC_THRESHOLDS = (
    10_000,
    20,
    1 << 30,
)
MIN_FULL_GC_INTERVAL = 60.0  # seconds
FULL_GC_INTERVAL_FACTOR = 1000  # the interval as a multiple of the last collection's duration


async def run_periodic_gc() -> None:
    """Freeze the existing objects, then run periodic full collections until cancelled."""
    thresholds = gc.get_threshold()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    duration = 0.0
    try:
        while True:
            await asyncio.sleep(max(MIN_FULL_GC_INTERVAL, FULL_GC_INTERVAL_FACTOR * duration))
            start = time.process_time()
            gc.collect()
            duration = time.process_time() - start
    finally:
        gc.set_threshold(*thresholds)
