"""Runs an external HTTP client that sends sequential requests, each on a new connection and without retries."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.harness.daemon import Daemon

_CLIENT_SCRIPT = """
import collections, json, sys, threading, urllib.request
stopped, responses = threading.Event(), collections.Counter()
threading.Thread(target=lambda: (sys.stdin.read(), stopped.set()), daemon=True).start()
fetch = urllib.request.build_opener(urllib.request.ProxyHandler({})).open
while not stopped.is_set():
    try:
        responses[fetch(sys.argv[1], timeout=5).read().decode().strip()] += 1
    except OSError as error:
        responses[f"failed: {error!r}"] += 1
print(json.dumps(responses))
"""


class RequestResults:
    """Counts responses by body in `responses`, which is set after the client stops. Failures are counted as "failed: …"."""

    responses: dict[str, int]

    @property
    def failures(self) -> dict[str, int]:
        return {text: count for text, count in self.responses.items() if text.startswith("failed")}


@contextmanager
def continuous_requests(daemon: Daemon, port: int) -> Iterator[RequestResults]:
    """Fetch / repeatedly from outside the daemon's host for the duration of the block."""
    url = f"http://{daemon.address}:{port}/"
    command = ["nsenter", f"--net=/run/netns/{daemon.outside}", "--", sys.executable, "-c", _CLIENT_SCRIPT, url]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    results = RequestResults()
    try:
        yield results
        output, _ = process.communicate(timeout=30)
        counts: Any = json.loads(output)
        results.responses = counts
    finally:
        process.kill()
        process.wait()
