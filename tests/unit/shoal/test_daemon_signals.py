"""Tests how the daemons handle signals while they shut down."""

import subprocess
import sys

# asyncio closes the loop's wakeup socket before it removes the signal handlers. This sends a signal between those steps.
PROGRAM = """
import asyncio, signal
from asyncio.selector_events import BaseSelectorEventLoop
from shoal.daemon import _run_until_signal

close_sockets = BaseSelectorEventLoop.close

def close_and_signal(loop):
    close_sockets(loop)
    signal.raise_signal(signal.SIGTERM)
    print("signaled")

async def work():
    signal.raise_signal(signal.SIGTERM)
    await asyncio.Event().wait()

BaseSelectorEventLoop.close = close_and_signal
asyncio.run(_run_until_signal(work()))
"""


def test_repeated_signal_logs_no_traceback_while_the_loop_closes() -> None:
    result = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
    assert result.stdout == "signaled\n"
    assert result.stderr == ""
