"""Simulates the page that `shoal dashboard` serves."""

from typing import Any

from aiohttp import ClientSession
from yarl import URL

FILES = {"index.html": b"<title>Shoal</title>", "assets/main-1a2b.js": b"go()"}


def complete_deploy_request(body: dict[str, Any]) -> tuple[dict[str, Any], dict[str, str]]:
    return {**body, "By": "me"}, {"X-Registry-Config": "secret"}


class Page:
    """Simulates a browser with the dashboard open. `path` may also be a full URL."""

    def __init__(self, address: str, session: ClientSession) -> None:
        self.address = URL(address)
        self.session = session

    def send_request(self, path: str, method: str = "GET", **options: Any) -> Any:
        return self.session.request(method, self.address.join(URL(path, encoded=True)), **options)

    async def log_in(self) -> None:
        """Exchange the ticket for a token, as the page does, because browsers do not send the URL fragment."""
        ticket = URL(self.address.fragment).query["ticket"]
        async with self.send_request("/dashboard/session", "POST", json={"ticket": ticket}) as response:
            assert (response.status, [*response.cookies]) == (200, []), await response.text()
            self.session.headers["Authorization"] = f"Bearer {(await response.json())['token']}"

    async def open_websocket(self, path: str) -> Any:
        async with self.send_request(f"/dashboard/ticket?for={path}", "POST") as response:
            ticket = (await response.json())["ticket"]
        return self.session.ws_connect(self.address.join(URL(f"{path}?ticket={ticket}")), headers={"Authorization": ""})


async def read_error(pending: Any) -> tuple[int, str]:
    async with pending as response:
        return response.status, (await response.json())["message"]
