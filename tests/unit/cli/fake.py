"""Provides a single-threaded fake daemon that serves canned responses on a UNIX socket."""

import json
import socket
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

NO_OTHER_SERVICES = {"Orphans": [], "Others": [], "Needed": []}


class FakeDaemon:
    """Serves `responses`, a map of "GET /path" (without the query) to raw response bytes, and records the requests in `requests`.

    Pings are not recorded.
    """

    def __init__(self, path: Path, answers: Mapping[str, bytes]) -> None:
        self.url = f"unix://{path}"
        self.requests: list[tuple[str, bytes]] = []
        self.responses = dict(answers)
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(str(path))
        self._listener.listen()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    @property
    def lines(self) -> list[str]:
        return [line for line, _ in self.requests]

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            with connection, connection.makefile("rb") as reader:
                self._handle_request(connection, reader)

    def _handle_request(self, connection: socket.socket, reader) -> None:  # type: ignore[no-untyped-def]
        line = reader.readline().decode().strip().removesuffix(" HTTP/1.1")
        headers = {}
        while header := reader.readline().strip():
            name, _, value = header.decode().partition(":")
            headers[name.lower()] = value.strip()
        body = (
            _read_chunked_body(reader)
            if "transfer-encoding" in headers
            else reader.read(int(headers.get("content-length", 0)))
        )
        if line.endswith("/selection"):  # it changes nothing, and precedes every command with files
            self.responses.setdefault(line, json_response(NO_OTHER_SERVICES))
        elif not line.endswith("/_ping"):
            self.requests.append((line, body))
        response = self.responses.get(line.partition("?")[0], error_response(404, "page not found"))
        with suppress(
            OSError
        ):  # the client already disconnected, as it does if it has no use for a prefetched response
            connection.sendall(response)
            connection.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join(5)


def _read_chunked_body(reader) -> bytes:  # type: ignore[no-untyped-def]
    body = b""
    while size := int(reader.readline(), 16):
        body += reader.read(size)
        reader.readline()
    reader.readline()
    return body


def json_response(value: object, status: str = "200 OK", headers: str = "") -> bytes:
    data = json.dumps(value).encode()
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(data)}\r\n{headers}\r\n".encode() + data


def error_response(status: int, message: str) -> bytes:
    return json_response({"message": message}, f"{status} Sorry")


def chunked_response(*pieces: bytes) -> bytes:
    body = b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces)
    return b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + body + b"0\r\n\r\n"


def frame(stream: int, payload: bytes) -> bytes:
    return bytes((stream, 0, 0, 0)) + len(payload).to_bytes(4, "big") + payload


@contextmanager
def fake_daemon(directory: Path, responses: Mapping[str, bytes]) -> Iterator[FakeDaemon]:
    daemon = FakeDaemon(directory / "fake.sock", responses)
    try:
        yield daemon
    finally:
        daemon.close()
