"""Tests that the ruleset monitor reports changes in a real network namespace."""

import subprocess
import sys

from tests.harness.daemon import REPO

SCENARIO = """
import asyncio, subprocess
from worker.network.kernel.nft_monitor import RulesetMonitor

async def main():
    changed = asyncio.Event()
    monitor = RulesetMonitor(changed)
    many_chains = "table inet a {%s}" % "".join(f"chain c{n} {{}};" for n in range(200))  # overflows the socket
    for script in (many_chains, "flush ruleset", "add table inet b"):
        monitor.arm()
        await monitor.wait(0)
        assert not changed.is_set()
        subprocess.run(["nft", "-f", "-"], input=script + "\\n", text=True, check=True)
        await monitor.wait(60)
        assert changed.is_set()
    monitor.close()

asyncio.run(main())
"""


def test_every_change_after_arming_is_reported() -> None:
    subprocess.run(["unshare", "--net", sys.executable, "-c", SCENARIO], cwd=REPO, check=True)
