"""Tests that a ticket is redeemed once, also if the leader is unavailable, and that the store is bounded."""

from __future__ import annotations

from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from common.auth.tickets import MAX_TICKETS_PER_HOLDER, TICKETS_PATH, AuthTicketStore
from common.errors import Unavailable
from manager.api.access.tickets import AuthTicketsApi


class FlakyLeader:
    """Fails to respond to the first request, which it executes if `receives_first` is set."""

    def __init__(self, receives_first: bool) -> None:
        self.is_reachable = True
        self._receives_first = receives_first
        self._store = AuthTicketStore()

    async def call_leader(self, method: str, path: str, body: bytes, timeout: float) -> bytes:
        if method == "DELETE" and self.is_reachable:
            return self._store.redeem(path)
        if method == "PUT" and self._receives_first:
            self._store.add(path, body)
        raise Unavailable("timed out")


@pytest.mark.parametrize("receives_first", [False, True], ids=["election", "lost response"])
async def test_ticket_issued_without_the_leader_is_valid_once(receives_first: bool) -> None:
    leader: Any = FlakyLeader(receives_first)
    app = web.Application()
    app.add_routes(AuthTicketsApi(leader).routes())
    path = TICKETS_PATH.format(key="a")
    async with TestClient(TestServer(app)) as client:
        await client.put(path, data=b"ann")
        assert await (await client.delete(path)).read() == b"ann"
        assert await (await client.delete(path)).read() == b""
        leader.is_reachable = False
        assert await (await client.delete(path)).read() == b""


async def test_holder_with_too_many_tickets_loses_only_their_oldest() -> None:
    store = AuthTicketStore()
    store.add("other", b"bob")
    for number in range(MAX_TICKETS_PER_HOLDER + 1):
        store.add(str(number), b"ann")
    assert [store.redeem(key) for key in ("0", "1", "other")] == [b"", b"ann", b"bob"]
