"""Reads the body of a response as bytes, chunks or a stream of JSON documents."""

from __future__ import annotations

import codecs
import json
from collections.abc import Iterator
from http.client import HTTPException, HTTPResponse
from types import TracebackType
from typing import Any

from cli.api.connection import READ_SIZE, DaemonConnection
from cli.api.errors import ApiError, ConnectError
from common.reasons import ERROR_CODE_HEADER


class DaemonResponse:
    """Represents a response whose body is read on demand. Close it, or use it as a context manager."""

    def __init__(self, connection: DaemonConnection, response: HTTPResponse) -> None:
        self.connection = connection
        self.status = response.status
        self.reason = response.reason
        self.headers = {name.lower(): value for name, value in response.getheaders()}
        self._response = response

    def chunks(self) -> Iterator[bytes]:
        """Yield the body as it arrives. Raises ConnectError if it is truncated."""
        if self._response.length == 0:  # as for status 204, even if a proxy has declared chunks
            return
        try:
            while data := self._response.read1(READ_SIZE):
                yield data
        except HTTPException:
            raise ConnectError("the daemon closed the connection before the response was complete") from None
        if self._response.length:
            raise ConnectError(f"incomplete response from the daemon: {self._response.length} bytes missing")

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
            code = self.headers.get(ERROR_CODE_HEADER.lower(), "")
            return ApiError(self.status, str(body["message"]), response_body=body, code=code)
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
