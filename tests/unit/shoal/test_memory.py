"""Tests that the daemon returns freed memory to the operating system, and does not load libraries that it does not need."""

import subprocess
import sys
from pathlib import Path

import pytest

REPO = Path(__file__).resolve().parents[3]
BURST = """
import asyncio
from pathlib import Path
from shoal import memory

def anonymous_rss():
    return int(Path("/proc/self/status").read_text().partition("RssAnon:")[2].split()[0])

async def main():
    pieces = [bytes(50_000) for _ in range(1000)]
    kept, pieces[:] = pieces[::100], []  # keep scattered blocks to fragment the heap
    before = anonymous_rss()
    memory._TRIM_INTERVAL = 0.0
    trimmer = asyncio.create_task(memory.trim_heap_periodically())
    while before - anonymous_rss() < 30_000:  # KiB
        await asyncio.sleep(0.001)
    trimmer.cancel()
    assert len(kept) == 10

memory.limit_malloc_arenas()
asyncio.run(main())
"""


def test_memory_is_released_after_an_allocation_burst() -> None:
    subprocess.run([sys.executable, "-c", BURST], cwd=REPO, check=True, timeout=300)


@pytest.mark.parametrize("module", ["worker.daemon", "manager.daemon"])
def test_daemon_starts_without_libraries_that_few_nodes_need(module: str) -> None:
    program = f"import sys, shoal.daemon, {module}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, cwd=REPO).split()

    assert not {"common.web.dns_provider_packages", "sqlite3", "statistics", "yaml", "zoneinfo"} & {*loaded}
