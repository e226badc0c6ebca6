"""Uses each application as its visitors do, from outside the cluster. A page is text that names the release and all notes."""

import asyncio
import json
import xmlrpc.client
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from urllib.parse import urlencode, urlsplit
from uuid import uuid4
from xml.parsers.expat import ExpatError

import aiohttp

REQUEST_TIMEOUT = 30  # seconds
HELD_REQUEST_TIMEOUT = 60  # seconds; as long as a route holds a request
REQUEST_ERRORS = (OSError, HTTPException, aiohttp.ClientError)


class Visitor:
    """Sends requests to the node at `address()`. Methods raise one of REQUEST_ERRORS."""

    def __init__(self, address: Callable[[], str], hostname: str, port: int) -> None:
        self._address = address
        self._hostname = hostname
        self._port = port

    def set_up(self) -> None:
        self.read_page()

    def add_note(self, note: str) -> None:
        self._request("/", urlencode({"note": note}))

    def queue_note(self, note: str) -> None:
        """Submit a note that has to appear after `resume_queue`. An application without a queue stores it immediately."""
        self.add_note(note)

    def resume_queue(self) -> None:
        pass

    def read_page(self) -> str:
        return self._request("/")

    def close(self) -> None:
        pass

    def _request(self, path: str, body: str | None = None, timeout: float = REQUEST_TIMEOUT) -> str:
        headers = {"Host": self._hostname, "Content-Type": "application/x-www-form-urlencoded"}
        with closing(HTTPConnection(self._address(), self._port, timeout=timeout)) as connection:
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status != 200:
            raise HTTPException(f"{path}: status {response.status}: {text[-300:]}")
        return text


class CeleryVisitor(Visitor):
    def queue_note(self, note: str) -> None:
        self._request("/defer", urlencode({"note": note}))

    def resume_queue(self) -> None:
        self._request("/resume", "")


class PhpVisitor(Visitor):
    def request_work(self) -> None:
        """Send a request that takes a while, and that no proxy retries. The paths differ, since one broken URL is no outage."""
        self._request(f"/orders/{uuid4()}", "work=1", timeout=HELD_REQUEST_TIMEOUT)


class WordPressVisitor(Visitor):
    """Uploads each note as a file, which needs both its row and the uploads volume to be read again."""

    def set_up(self) -> None:
        form = dict.fromkeys(("weblog_title", "user_name", "admin_password", "admin_password2"), "test")
        self._request("/wp-admin/install.php?step=2", urlencode({**form, "admin_email": "test@example.com"}))

    def add_note(self, note: str) -> None:
        upload = {"name": f"{note}.txt", "type": "text/plain", "bits": note.encode()}
        response = self._request("/xmlrpc.php", xmlrpc.client.dumps((1, "test", "test", upload), "wp.uploadFile"))
        try:
            xmlrpc.client.loads(response)
        except (xmlrpc.client.Error, ExpatError) as error:  # the status is 200 even without a database
            raise HTTPException(f"the upload failed: {error}") from error

    def read_page(self) -> str:
        uploads = json.loads(self._request("/?rest_route=/wp/v2/media&per_page=100&_fields=source_url"))
        paths = [urlsplit(upload["source_url"]).path for upload in uploads]
        return " ".join(map(self._request, ["/release", *paths]))


class WebSocketVisitor(Visitor):
    """Like a browser, it keeps its connection until that is closed, however long it has been silent."""

    def __init__(self, address: Callable[[], str], hostname: str, port: int) -> None:
        super().__init__(address, hostname, port)
        self._loop = asyncio.new_event_loop()
        self._session: aiohttp.ClientSession | None = None
        self._socket: aiohttp.ClientWebSocketResponse | None = None
        self._url = ""

    def add_note(self, note: str) -> None:
        self._loop.run_until_complete(self._exchange(note))

    def read_page(self) -> str:
        return self._loop.run_until_complete(self._exchange(""))

    def close(self) -> None:
        self._loop.run_until_complete(self._disconnect())
        self._loop.close()

    async def _exchange(self, message: str) -> str:
        url = f"http://{self._address()}:{self._port}/"
        if self._socket is None or url != self._url:
            await self._disconnect()
            self._url = url
            self._session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(REQUEST_TIMEOUT))
            self._socket = await self._session.ws_connect(url, headers={"Host": self._hostname})
        try:
            await self._socket.send_str(message)
            return await self._socket.receive_str(timeout=REQUEST_TIMEOUT)
        except (ConnectionError, aiohttp.WSMessageTypeError) as error:
            await self._disconnect()
            raise ConnectionResetError(str(error)) from error

    async def _disconnect(self) -> None:
        if self._socket is not None:
            await self._socket.close()
            self._socket = None
        if self._session:
            await self._session.close()
