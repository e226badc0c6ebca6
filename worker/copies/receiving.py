"""What the home of a volume asks of a node with a copy, on the peer port. Only the node that the managers name as the home may."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress

import msgspec
from aiohttp import web

from common import http
from common.errors import Conflict, Forbidden, InvalidArgument
from common.identity.tls import Peer
from common.model import VolumeHome
from common.watched import watch
from worker.copies.entries import KEY
from worker.copies.shelf import Commit, Shelf
from worker.engine.container.signals import Signal
from worker.sharing.server import PeerRoute

PATH = "/shoal/v1/copies/"
_VOLUME = PATH + "{name}"
_RUN = _VOLUME + "/{run:[0-9a-f]{16}}"
_COMMIT = 1 << 20  # bytes
_TOLD = 2.0  # seconds in which the managers tell this node what the home knows already


class State(msgspec.Struct):
    """`id`: of the state that a copy is in; "" where it is not complete."""

    id: str


class Receiver:
    """`home`: of the volume with this name whose copies are to be here; None where there is none. `told` fires when that may differ."""

    def __init__(
        self, shelf: Shelf, home: Callable[[str], VolumeHome | None], told: Signal[None], changed: Callable[[], None]
    ) -> None:
        self._told = told
        self._shelf = shelf
        self._home = home
        self._changed = changed

    def routes(self) -> Sequence[PeerRoute]:
        return (
            PeerRoute("GET", _VOLUME, self._state),
            PeerRoute("POST", f"{_VOLUME}/list", self._list),
            PeerRoute("PUT", _RUN + "/{number:[1-9][0-9]{0,8}}", self._part),
            PeerRoute("POST", _RUN, self._commit),
        )

    def _admit(self, request: web.Request, peer: Peer) -> str:
        """The volume's name. Raises Forbidden."""
        name = request.match_info["name"]
        check_home(name, self._home(name), peer.node_id)
        if request.transport is not None and (connection := request.transport.get_extra_info("socket")) is not None:
            watch(connection)  # a home that loses its power within a request would keep the copy locked for hours
        return name

    async def _state(self, request: web.Request, peer: Peer) -> web.Response:
        """The first question of each run."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_TOLD):
                while (home := self._home(request.match_info["name"])) is None or home.node_id != peer.node_id:
                    await self._told.future()
        name = self._admit(request, peer)
        async with self._shelf.locks[name]:
            kept = await self._shelf.opened(name)
        return http.answer(State(kept.id if kept else ""))

    async def _list(self, request: web.Request, peer: Peer) -> web.StreamResponse:
        name, key = self._admit(request, peer), await request.read()
        if len(key) != KEY:
            raise InvalidArgument(f"a key of {KEY} bytes is needed")
        async with self._shelf.locks[name]:
            return await http.stream(request, self._shelf.listed(name, key), "application/octet-stream", whole=True)

    async def _part(self, request: web.Request, peer: Peer) -> web.Response:
        name, run, number = self._admit(request, peer), request.match_info["run"], int(request.match_info["number"])
        if request.content_length is None:
            raise InvalidArgument("the length of the body is missing")
        async with self._shelf.locks[name]:
            await self._shelf.add(name, run, number, request.content_length, _chunks(request))
        return http.empty()

    async def _commit(self, request: web.Request, peer: Peer) -> web.Response:
        name, body = self._admit(request, peer), await http.large_body(request, _COMMIT)
        try:
            commit = msgspec.json.decode(body, type=Commit)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"the end of a copy cannot be read: {error}") from None
        async with self._shelf.locks[name]:
            home = self._home(name)
            if home is None or home.number != commit.kept.number:
                raise Conflict(f"volume {name} has another home by now", ("volume", name))
            await self._shelf.commit(name, request.match_info["run"], commit)
        self._changed()
        return http.empty()


def check_home(name: str, home: VolumeHome | None, node_id: str) -> None:
    """Raises Forbidden."""
    if home is None or home.node_id != node_id:
        raise Forbidden(
            f"node {node_id} cannot send a copy of volume {name} here: managers have not named it as the volume's home",
            ("node", node_id),
        )


async def _chunks(request: web.Request) -> AsyncIterator[bytes]:
    async for chunk in request.content.iter_any():
        yield chunk
