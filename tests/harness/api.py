"""Questions to a daemon by its API, for loops and preparations: a command line costs twenty times as much as its answer."""

import http.client
import json
import socket
from pathlib import Path
from typing import Any
from urllib.parse import urlencode


class UnixHttpConnection(http.client.HTTPConnection):
    """Over a UNIX socket."""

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
    """The answer's JSON, None without one; `filters` and the like may be objects. Raises OSError where the daemon does not answer, and
    AssertionError with what it says where it refuses."""
    status, said = request_raw(path, url, method=method, body=body, timeout=timeout, **query)
    assert status < 400, f"{method} {url} → {status} {said.decode(errors='replace')}"
    return json.loads(said) if said else None


def request_raw(
    path: Path, url: str, *, method: str = "GET", body: object = None, timeout: float = 120, **query: Any
) -> tuple[int, bytes]:
    """The status and the body, whatever they are; `body` is sent as JSON. Raises OSError where the daemon does not answer."""
    words = {name: value if isinstance(value, str) else json.dumps(value) for name, value in query.items()}
    sent: dict[str, Any] = (
        {} if body is None else {"body": json.dumps(body), "headers": {"Content-Type": "application/json"}}
    )
    connection = UnixHttpConnection(path, timeout)
    try:
        connection.request(method, f"{url}?{urlencode(words)}" if words else url, **sent)
        got = connection.getresponse()
        return got.status, got.read()
    except http.client.HTTPException as error:
        raise OSError(f"{method} {url}: {error!r}") from None
    finally:
        connection.close()
