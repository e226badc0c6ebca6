"""Calls a daemon's API directly, for polling and setup. Running a CLI costs twenty times as much as the request."""

import http.client
import json
import socket
from pathlib import Path
from typing import Any
from urllib.parse import urlencode


class UnixHttpConnection(http.client.HTTPConnection):
    """Speaks HTTP over a UNIX socket."""

    def __init__(self, path: Path, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


def request_json(
    path: Path, url: str, *, method: str = "GET", body: object = None, timeout: float = 120, **query: Any
) -> Any:
    """Send a request and return the decoded JSON, or None for an empty body. Query values that are not strings are JSON-encoded.

    Raises OSError if the daemon does not respond, and AssertionError with its message on an error status.
    """
    status, content = request_raw(path, url, method=method, body=body, timeout=timeout, **query)
    assert status < 400, f"{method} {url} → {status} {content.decode(errors='replace')}"
    return json.loads(content) if content else None


def request_raw(
    path: Path, url: str, *, method: str = "GET", body: object = None, timeout: float = 120, **query: Any
) -> tuple[int, bytes]:
    """Send a request with `body` as JSON and return the status and raw body. Raises OSError if the daemon does not respond."""
    params = {name: value if isinstance(value, str) else json.dumps(value) for name, value in query.items()}
    options: dict[str, Any] = (
        {} if body is None else {"body": json.dumps(body), "headers": {"Content-Type": "application/json"}}
    )
    connection = UnixHttpConnection(path, timeout)
    try:
        connection.request(method, f"{url}?{urlencode(params)}" if params else url, **options)
        response = connection.getresponse()
        return response.status, response.read()
    except http.client.HTTPException as error:
        raise OSError(f"{method} {url}: {error!r}") from None
    finally:
        connection.close()
