"""Waits for changes to a stack through the managers' watch stream."""

from __future__ import annotations

from contextlib import suppress

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.response import DaemonResponse

_WATCH_PATH = "/shoal/v1/cluster/watch"
_READ_SIZE = 1 << 20
_MIN_TIMEOUT = 0.001  # seconds; a timeout of zero would make the socket non-blocking


class StackWatch:
    """Signals that a stack may have changed. The stream's content is ignored, because the caller fetches what it needs.

    The first wait opens the stream, so a deployment that changes nothing does not pay for it.
    """

    def __init__(self, client: DaemonClient, stack: str) -> None:
        self._client = client
        self._stack = stack
        self._stream: DaemonResponse | None = None

    def wait_for_change(self, timeout: float) -> None:
        """Wait for a change or for `timeout` seconds. If the stream fails, wait for the full time, and reopen it on the next call."""
        deadline = self._client.clock.monotonic() + timeout
        with suppress(CliError, OSError):
            if self._stream is None:
                self._stream = self._client.stream("GET", _WATCH_PATH, query={"stack": self._stack})
                return  # the stack may have changed before the stream was open
            if _wait_for_data(self._stream, timeout):
                return
        self.close()
        self._client.clock.sleep(max(deadline - self._client.clock.monotonic(), 0))

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
            self._stream = None


def _wait_for_data(stream: DaemonResponse, timeout: float) -> bool:
    """Discard the data that arrives next, or wait for `timeout` seconds. Return False if the stream has ended."""
    sock = stream.connection.sock
    sock.settimeout(max(timeout, _MIN_TIMEOUT))
    try:
        return bool(sock.recv(_READ_SIZE))
    except TimeoutError:
        return True
