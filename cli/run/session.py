"""Attaches to a container and waits for it to exit, for `run`, `start -a` and `attach`."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterable
from types import FrameType, TracebackType

from cli.api.client import DaemonClient
from cli.api.connection import DaemonConnection
from cli.api.errors import EXIT_DAEMON, EXIT_INTERRUPTED, EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND, ApiError, ConnectError
from cli.api.response import DaemonResponse
from cli.api.urls import object_path
from cli.terminal.attached import AttachOptions, relay_until_exit_or_detach

_START_TIMEOUT, _START_POLL_INTERVAL = 10.0, 0.02  # seconds
# forwarded to the container instead of handled here
_FORWARDED_SIGNALS = (
    "HUP",
    "INT",
    "QUIT",
    "TERM",
    "USR1",
    "USR2",
    "CONT",
    "ALRM",
)
# SIGHUP means that the user's session was lost, which a one-off command outlives.
_ONE_OFF_SIGNALS = tuple(name for name in _FORWARDED_SIGNALS if name != "HUP")


class ContainerAttachment:
    """Connects this process's standard streams to one container."""

    def __init__(
        self, client: DaemonClient, container: str, streams: AttachOptions, *, outputs: tuple[bool, bool] = (True, True)
    ) -> None:
        self._client = client
        self._id = container
        self._streams = streams
        self._outputs = outputs

    def connect(self, *, logs: bool = False) -> DaemonConnection:
        stdout, stderr = self._outputs
        return self._client.hijack(
            object_path("containers", self._id, "attach"),
            stream=True,
            stdin=self._streams.stdin,
            stdout=stdout,
            stderr=stderr,
            logs=logs or None,
            detachKeys=self._streams.keys or None,
        )

    def attach_and_start(self, *, auto_remove: bool = False, proxy: bool = True) -> int:
        """Attach, start the container and return its exit code, or 0 on detach. With `auto_remove`, also wait for its removal."""
        with (
            self.connect() as connection,
            self.start_wait_request("removed" if auto_remove else "next-exit") as wait,
            SignalForwarder(self._send_signal, proxy and not self._streams.tty),
        ):
            start_container_by_id(self._client, self._id)
            return self._stream_until_exit(connection, wait)

    def attach_to_running(self, *, proxy: bool = True) -> int:
        """Attach to a running container and return its exit code, or 0 if the user detached."""
        with (
            self.start_wait_request("not-running") as wait,
            self.connect() as connection,
            SignalForwarder(self._send_signal, proxy and not self._streams.tty),
        ):
            return self._stream_until_exit(connection, wait)

    def attach_and_claim(self) -> int | None:
        """Attach to a one-off command's container and let its node start it. Return its exit code, or None if it did not start."""
        with (
            self.connect() as connection,
            self._client.stream("POST", object_path("containers", self._id, "claim")) as claim,
            SignalForwarder(self._send_signal, not self._streams.tty, _ONE_OFF_SIGNALS),
        ):
            if relay_until_exit_or_detach(connection, self._streams, self._resize_once_running) and self._is_running():
                return EXIT_INTERRUPTED
            state = self._client.get(object_path("containers", self._id, "json"))["State"]
            return None if state["Status"] == "created" else read_exit_code(claim)

    def _resize_once_running(self, rows: int, columns: int) -> None:
        deadline = time.monotonic() + _START_TIMEOUT
        while time.monotonic() < deadline:
            state = self._client.get(object_path("containers", self._id, "json"))["State"]
            if state["Status"] != "created" or state["Error"]:
                break
            time.sleep(_START_POLL_INTERVAL)
        self._resize(rows, columns)

    def start_wait_request(self, condition: str) -> DaemonResponse:
        """Register a wait with the daemon, so that the exit cannot be missed. The response body arrives on exit."""
        return self._client.stream("POST", object_path("containers", self._id, "wait"), query={"condition": condition})

    def _stream_until_exit(self, connection: DaemonConnection, wait: DaemonResponse) -> int:
        detached = relay_until_exit_or_detach(connection, self._streams, self._resize)
        if detached and self._is_running():
            return 0
        return read_exit_code(wait)

    def _is_running(self) -> bool:
        try:
            return bool(self._client.get(object_path("containers", self._id, "json"))["State"]["Running"])
        except ApiError:
            return False

    def _resize(self, rows: int, columns: int) -> None:
        self._client.post(object_path("containers", self._id, "resize"), h=rows, w=columns)

    def _send_signal(self, name: str) -> None:
        self._client.post(object_path("containers", self._id, "kill"), signal=name)


def start_container_by_id(client: DaemonClient, container: str) -> None:
    """Start a container. Raises ApiError, with exit code 127 if its command is missing or 126 if it is not executable."""
    try:
        client.post(object_path("containers", container, "start"))
    except ApiError as error:
        raise ApiError(error.status, error.reason, start_failure_exit_code(error.reason.lower())) from None


def read_exit_code(response: DaemonResponse) -> int:
    """Block until the response of a wait request arrives, and return its exit code."""
    result = response.json() or {}
    error = (result.get("Error") or {}).get("Message")
    if error:
        raise ApiError(500, error, EXIT_DAEMON)
    return int(result.get("StatusCode", EXIT_DAEMON))


def start_failure_exit_code(reason: str) -> int:
    if any(text in reason for text in ("executable file not found", "no such file or directory", "cannot find")):
        return EXIT_NOT_FOUND
    if "permission denied" in reason or "is a directory" in reason:
        return EXIT_NOT_EXECUTABLE
    return EXIT_DAEMON


class SignalForwarder:
    """Forwards signals for the duration of the block, by calling `send` with a signal name such as "TERM".

    If the container has stopped or was removed, the signal is ignored. If forwarding fails for another reason, the signal is raised in
    this process.
    """

    def __init__(
        self, send: Callable[[str], object], enabled: bool = True, names: Iterable[str] = _FORWARDED_SIGNALS
    ) -> None:
        self._send = send
        self._signal_names: dict[int, str] = {
            getattr(signal, f"SIG{name}"): name for name in names if enabled and hasattr(signal, f"SIG{name}")
        }

    def __enter__(self) -> None:
        self._previous_handlers = [(signum, signal.signal(signum, self._forward)) for signum in self._signal_names]

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for signum, handler in self._previous_handlers:
            signal.signal(signum, handler)

    def _forward(self, signum: int, _: FrameType | None) -> None:
        try:
            self._send(self._signal_names[signum])
        except (ApiError, ConnectError) as error:
            if getattr(error, "status", 0) not in (404, 409):
                signal.signal(signum, signal.SIG_DFL)
                signal.raise_signal(signum)
