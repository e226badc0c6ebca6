"""Provides a minimal Docker Engine API client for any daemon, over one keep-alive connection to a UNIX socket."""

from __future__ import annotations

import json
import time
import urllib.parse
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.harness.api import UnixHttpConnection


class ApiClient:
    """Raises RuntimeError with the response if a request fails. Pass an empty `version` for a manager's own socket."""

    def __init__(self, path: Path, version: str = "1.41", *, timeout: float = 300) -> None:
        self._connection = UnixHttpConnection(path, timeout)
        self._prefix = f"/v{version}" if version else ""

    def get(self, path: str, **filters: list[str]) -> Any:
        if filters:
            path += ("&" if "?" in path else "?") + urllib.parse.urlencode({"filters": json.dumps(filters)})
        return self._json("GET", path)

    def post(self, path: str, body: Any = None) -> Any:
        return self._json("POST", path, body)

    def delete(self, path: str) -> None:
        self._json("DELETE", path)

    def ping(self) -> None:
        self._request("GET", "/_ping", None, "application/json")

    def load_image(self, archive: Path) -> None:
        self._request("POST", "/images/load?quiet=1", archive.read_bytes(), "application/x-tar")

    def build(self, context: bytes) -> None:
        """Build a tar context through the classic endpoint."""
        told = self._request("POST", "/build?q=1", context, "application/x-tar")
        if b'"error"' in told:
            raise RuntimeError(f"POST /build: {told[-300:]!r}")

    def _json(self, method: str, path: str, body: Any = None) -> Any:
        data = self._request(method, path, None if body is None else json.dumps(body).encode(), "application/json")
        return json.loads(data) if data else None

    def _request(self, method: str, path: str, body: bytes | None, kind: str) -> bytes:
        self._connection.request(method, self._prefix + path, body, {"Content-Type": kind})
        response = self._connection.getresponse()
        data = response.read()
        if response.status >= 400:
            raise RuntimeError(f"{method} {path}: {response.status} {data[:300]!r}")
        return data

    def close(self) -> None:
        self._connection.close()


def poll_until(condition: Callable[[], bool], seconds: float = 300) -> float:
    """Poll until `condition()` is true, and return the start time of the last poll. Each pause is three times a poll's duration."""
    deadline = time.monotonic() + seconds
    while True:
        started_at = time.monotonic()
        if condition():
            return started_at
        if started_at > deadline:
            raise TimeoutError(f"timed out after {seconds}s")
        time.sleep(max(0.02, 3 * (time.monotonic() - started_at)))
