"""Starting a container with its streams attached, and waiting for its end: what `run` and `start -a` have in common."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]

from cli.api.client import Client
from cli.api.errors import EXIT_DAEMON, EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND, ApiError, ConnectError
from cli.api.urls import object_path
from cli.terminal.attached import AttachOptions, run_attached

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType, TracebackType

    from cli.api.connection import Connection
    from cli.api.response import Response

_FORWARDED_SIGNALS = (
    "HUP",
    "INT",
    "QUIT",
    "TERM",
    "USR1",
    "USR2",
    "CONT",
    "ALRM",
)  # signals that the container gets instead of us


class ContainerAttachment:
    """One container by id, with what of it is attached."""

    def __init__(
        self, client: Client, container: str, streams: AttachOptions, *, outputs: tuple[bool, bool] = (True, True)
    ) -> None:
        self._client = client
        self._id = container
        self._streams = streams
        self._outputs = outputs

    def connect(self, *, logs: bool = False) -> Connection:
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

    def run(self, *, removed: bool = False, proxy: bool = True) -> int:
        """Attach, start, and return the exit code; 0 where the user detached. `removed`: wait until it is gone, too."""
        with (
            self.connect() as connection,
            self.register_wait("removed" if removed else "next-exit") as ended,
            SignalForwarder(self._send_signal, proxy and not self._streams.tty),
        ):
            start_container_by_id(self._client, self._id)
            return self._stream_until_exit(connection, ended)

    def attach_to_running(self, *, proxy: bool = True) -> int:
        """Attach to one that runs; as `run` otherwise."""
        with (
            self.register_wait("not-running") as ended,
            self.connect() as connection,
            SignalForwarder(self._send_signal, proxy and not self._streams.tty),
        ):
            return self._stream_until_exit(connection, ended)

    def register_wait(self, condition: str) -> Response:
        """The answer that comes when the container ends; its head is here already, so nothing can be missed."""
        return self._client.stream("POST", object_path("containers", self._id, "wait"), query={"condition": condition})

    def _stream_until_exit(self, connection: Connection, ended: Response) -> int:
        detached = run_attached(connection, self._streams, self._resize)
        if detached and self._is_running():
            return 0
        return read_exit_code(ended)

    def _is_running(self) -> bool:
        try:
            return bool(self._client.get(object_path("containers", self._id, "json"))["State"]["Running"])
        except ApiError:
            return False

    def _resize(self, rows: int, columns: int) -> None:
        self._client.post(object_path("containers", self._id, "resize"), h=rows, w=columns)

    def _send_signal(self, name: str) -> None:
        self._client.post(object_path("containers", self._id, "kill"), signal=name)


def start_container_by_id(client: Client, container: str) -> None:
    """Start it. Raises ApiError with the exit code that shells expect for a command that is not there."""
    try:
        client.post(object_path("containers", container, "start"))
    except ApiError as error:
        raise ApiError(error.status, error.reason, _start_failure_exit_code(error.reason.lower())) from None


def read_exit_code(ended: Response) -> int:
    """The code in the answer of a wait, once it comes."""
    found = ended.json() or {}
    problem = (found.get("Error") or {}).get("Message")
    if problem:
        raise ApiError(500, problem, EXIT_DAEMON)
    return int(found.get("StatusCode", EXIT_DAEMON))


def _start_failure_exit_code(reason: str) -> int:
    if any(text in reason for text in ("executable file not found", "no such file or directory", "cannot find")):
        return EXIT_NOT_FOUND
    if "permission denied" in reason or "is a directory" in reason:
        return EXIT_NOT_EXECUTABLE
    return EXIT_DAEMON


class SignalForwarder:
    """Within the block `send("TERM")` and the like are called instead of dying; a container that is gone is no error. Where the signal
    does not get there, it is ours.

    By the C half of the module `signal`: its other half takes long to load.
    """

    def __init__(self, send: Callable[[str], object], wanted: bool = True) -> None:
        self._send = send
        self._signal_names: dict[int, str] = {
            getattr(_signal, f"SIG{name}"): name for name in _FORWARDED_SIGNALS if wanted
        }

    def __enter__(self) -> None:
        self._previous_handlers = [(number, _signal.signal(number, self._forward)) for number in self._signal_names]

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for number, handler in self._previous_handlers:
            _signal.signal(number, handler)

    def _forward(self, number: int, _: FrameType | None) -> None:
        try:
            self._send(self._signal_names[number])
        except (ApiError, ConnectError) as error:
            if getattr(error, "status", 0) not in (404, 409):
                _signal.signal(number, _signal.SIG_DFL)
                _signal.raise_signal(number)
