"""Does what the customers of projects/saas do during a release."""

import json
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from threading import Event
from uuid import uuid4

from tests.apps.visitors import HELD_REQUEST_TIMEOUT
from tests.harness.netns import run_in_netns

HOSTNAME = "saas.internal"
_UPLOAD_SIZE = 100_000  # bytes
_CHUNK = b"x" * 100
_CHUNK_INTERVAL = 1  # seconds
_LAST_CHUNKS = 25  # they take longer than twice the default stop grace period
_WEBSOCKET_HEADERS = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
}


class Customers:
    """Sends requests to the node at `address`, from the network namespace `netns`."""

    def __init__(self, address: str, netns: Path) -> None:
        self._address = address
        self._netns = netns

    def read_records(self) -> dict:
        return json.loads(self.request("GET", "/"))

    def queue_short_job(self) -> None:
        self.request("POST", f"/short/{uuid4()}")

    def request(self, method: str, path: str) -> str:
        with closing(self._connect()) as connection:
            connection.request(method, path, headers={"Host": HOSTNAME})
            return _read_response(connection)

    @contextmanager
    def upload_slowly(self) -> Iterator[None]:
        """Send a little of an upload each second during the block and for a while after it. The upload must be accepted."""
        is_over = Event()

        def generate_chunks() -> Iterator[bytes]:
            remaining = _UPLOAD_SIZE
            while not is_over.wait(_CHUNK_INTERVAL):
                yield _CHUNK
                remaining -= len(_CHUNK)
            for _ in range(_LAST_CHUNKS):
                time.sleep(_CHUNK_INTERVAL)
                yield _CHUNK
                remaining -= len(_CHUNK)
            yield b"x" * remaining

        with closing(self._connect()) as connection, ThreadPoolExecutor(1) as pool:
            connection.putrequest("POST", "/upload", skip_host=True)
            connection.putheader("Host", HOSTNAME)
            connection.putheader("Content-Length", str(_UPLOAD_SIZE))
            connection.endheaders()
            sending = pool.submit(connection.send, generate_chunks())
            try:
                yield
            finally:
                is_over.set()
            sending.result()
            assert _read_response(connection) == str(_UPLOAD_SIZE)

    @contextmanager
    def keep_websocket_open(self) -> Iterator[None]:
        with closing(self._connect()) as connection:
            connection.request("GET", "/echo", headers={"Host": HOSTNAME, **_WEBSOCKET_HEADERS})
            assert connection.getresponse().status == 101
            yield

    def _connect(self) -> HTTPConnection:
        connection = HTTPConnection(self._address)
        connection.sock = run_in_netns(self._netns, socket.socket)
        connection.sock.settimeout(HELD_REQUEST_TIMEOUT)
        connection.sock.connect((self._address, 80))
        return connection


def _read_response(connection: HTTPConnection) -> str:
    response = connection.getresponse()
    text = response.read().decode()
    if response.status != 200:
        raise HTTPException(f"status {response.status}: {text[-300:]}")
    return text
