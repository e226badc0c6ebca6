"""Relays a client's connections to a server over a simulated link, and counts its bytes and requests."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from threading import Lock, Thread

from cli.api.connect import connect_unix_socket

Connector = Callable[[], AbstractContextManager[socket.socket]]
_PACKET_SIZE = 1 << 14


class Link:
    """Delays all data by half of `round_trip` seconds, and limits the total upload to `rate` bytes per second, if set.

    `sequential_requests` is the longest chain of connections in which each one started after a response to the one before.
    """

    def __init__(self, path: Path, connect: Connector, round_trip: float, rate: float) -> None:
        self.url = f"unix://{path}"
        self._connect = connect
        self._delay = round_trip / 2
        self._rate = rate
        self._lock = Lock()
        self._uplink_free_at = 0.0
        self.reset_counters()

    def reset_counters(self) -> None:
        self.sent_bytes = 0
        self.sequential_requests = 0
        self.requests: list[str] = []  # method and path

    def serve(self, listener: socket.socket) -> None:
        with suppress(OSError):  # the listener is shut down
            while True:
                client, _ = listener.accept()
                Thread(target=self._relay, args=(client, self.sequential_requests + 1), daemon=True).start()

    def _relay(self, client: socket.socket, position: int) -> None:
        with client, self._connect() as server:
            head = client.recv(_PACKET_SIZE, socket.MSG_PEEK).decode(errors="replace")
            self.requests.append(head.partition(" HTTP/")[0].partition("?")[0])
            upload = Thread(target=self._forward, args=(client, server, None), daemon=True)
            upload.start()
            self._forward(server, client, position)
            upload.join()

    def _forward(self, source: socket.socket, destination: socket.socket, response_to: int | None) -> None:
        in_flight = SimpleQueue[tuple[float, bytes]]()
        delivery = Thread(target=self._deliver, args=(in_flight, destination, response_to), daemon=True)
        delivery.start()
        with suppress(OSError):
            while data := source.recv(_PACKET_SIZE):
                if response_to is None:
                    self._occupy_uplink(len(data))
                in_flight.put((time.monotonic() + self._delay, data))
        in_flight.put((time.monotonic() + self._delay, b""))
        delivery.join()

    def _occupy_uplink(self, size: int) -> None:
        with self._lock:
            self.sent_bytes += size
            duration = size / self._rate if self._rate else 0
            self._uplink_free_at = max(self._uplink_free_at, time.monotonic()) + duration
        _sleep_until(self._uplink_free_at)

    def _deliver(
        self, in_flight: SimpleQueue[tuple[float, bytes]], destination: socket.socket, response_to: int | None
    ) -> None:
        with suppress(OSError):
            while True:
                arrives_at, data = in_flight.get()
                _sleep_until(arrives_at)
                if not data:
                    destination.shutdown(socket.SHUT_WR)
                    return
                with self._lock:
                    self.sequential_requests = max(self.sequential_requests, response_to or 0)
                destination.sendall(data)


@contextmanager
def link_to(target: str | Connector, path: Path, *, round_trip: float = 0, rate: float = 0) -> Iterator[Link]:
    """Serve a link at `path`. `target` is a unix:// URL, or opens a connection."""
    connect = partial(connect_unix_socket, target.removeprefix("unix://")) if isinstance(target, str) else target
    link = Link(path, connect, round_trip, rate)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        server = Thread(target=link.serve, args=(listener,))
        server.start()
        try:
            yield link
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            server.join()
            path.unlink()


def _sleep_until(deadline: float) -> None:
    time.sleep(max(0, deadline - time.monotonic()))
