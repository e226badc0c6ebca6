"""Parses HTTP responses and reads their bodies as bytes, chunks or a stream of JSON documents."""

from __future__ import annotations

import codecs
import json
from collections.abc import Iterator
from types import TracebackType
from typing import Any

from cli.api.connection import DaemonConnection
from cli.api.errors import ApiError, ConnectError


class DaemonResponse:
    """Represents a response whose body is read on demand. Close it, or use it as a context manager."""

    def __init__(self, connection: DaemonConnection, method: str = "GET") -> None:
        """Read the status line and headers. Raises ConnectError if they are not HTTP."""
        self.connection = connection
        self._method = method
        self.status, self.reason = _parse_status_line(connection.read_status_line())
        self.headers = _read_headers(connection)

    def chunks(self) -> Iterator[bytes]:
        if self._method == "HEAD" or self.status in (101, 204, 304):
            return iter(())
        if "chunked" in self.headers.get("transfer-encoding", "").lower():
            return _read_chunked(self.connection)
        if "content-length" in self.headers:
            return _read_fixed_length(self.connection, int(self.headers["content-length"]))
        return iter(self.connection.read_some, b"")

    def read(self) -> bytes:
        return b"".join(self.chunks())

    def json(self) -> Any:
        data = self.read()
        try:
            return json.loads(data) if data.strip() else None
        except ValueError:
            raise ApiError(self.status, f"response is not valid JSON: {data[:200]!r}") from None

    def iter_json(self) -> Iterator[Any]:
        """Yield each JSON document of a streamed body as soon as it is complete."""

        decoder, text = codecs.getincrementaldecoder("utf-8")("replace"), ""
        scan = json.JSONDecoder().raw_decode
        for chunk in self.chunks():
            text = (text + decoder.decode(chunk)).lstrip()
            while text:
                try:
                    document, end = scan(text)
                except ValueError:
                    break
                text = text[end:].lstrip()
                yield document

    def raise_for_status(self) -> None:
        if self.status >= 400:
            try:
                raise self._read_error()
            finally:
                self.close()

    def _read_error(self) -> ApiError:
        data = self.read()
        try:
            body = json.loads(data)
            return ApiError(self.status, str(body["message"]), response_body=body)
        except (ValueError, KeyError, TypeError):
            return ApiError(self.status, data.decode(errors="replace").strip() or f"{self.status} {self.reason}")

    def close(self) -> None:
        self.connection.close()

    def __enter__(self) -> DaemonResponse:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def _parse_status_line(line: bytes) -> tuple[int, str]:
    version, _, rest = line.decode("latin-1").partition(" ")
    code, _, reason = rest.partition(" ")
    if not version.startswith("HTTP/1.") or not code.isdigit():
        raise ConnectError(
            f"invalid HTTP response from the daemon: {line[:60]!r}. Does the daemon require TLS (--tlsverify)?"
        )
    return int(code), reason


def _read_headers(connection: DaemonConnection) -> dict[str, str]:
    headers = {}
    while line := connection.read_line():
        name, _, value = line.decode("latin-1").partition(":")
        headers[name.strip().lower()] = value.strip()
    return headers


def _read_fixed_length(connection: DaemonConnection, length: int) -> Iterator[bytes]:
    while length:
        data = connection.read_some(min(length, 256 * 1024))
        if not data:
            raise ConnectError(f"incomplete response from the daemon: {length} bytes missing")
        length -= len(data)
        yield data


def _read_chunked(connection: DaemonConnection) -> Iterator[bytes]:
    while size := int(connection.read_line().split(b";")[0], 16):
        yield from _read_fixed_length(connection, size)
        connection.read_line()
    while connection.read_line():
        pass
