"""Lets a former replica node query the primary's history (worker/volumes/history.py) before it deletes its replica."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from http import HTTPStatus

import msgspec
from aiohttp import web

from common.api import http
from common.errors import Unavailable
from common.identity.tls import PeerIdentity
from common.model import VolumePlacement
from worker.peers.client import PeerClient
from worker.peers.server import PeerRoute
from worker.storage.replication.delivery import TRANSFER_ERRORS, describe_errors
from worker.volumes.history import VolumeHistory

HISTORY_PATH = "/shoal/v1/volume-histories/{name}"
_RESPONSE_TIMEOUT = 5.0  # seconds; a promotion of the same replica waits for the query


def create_history_route(find_history: Callable[[str], VolumeHistory]) -> PeerRoute:
    async def handle(request: web.Request, _: PeerIdentity) -> web.Response:
        return http.json_response(find_history(request.match_info["name"]))

    return PeerRoute("GET", HISTORY_PATH, handle)


async def fetch_primary_history(peers: PeerClient, placement: VolumePlacement) -> VolumeHistory:
    """Return the primary's history. Raises Unavailable."""
    problem = f"the replica is kept until node {placement.primary} confirms that it has the same data"
    address = placement.addresses.get(placement.primary)
    if not address:
        raise Unavailable(problem)

    path = HISTORY_PATH.format(name=placement.spec.name)
    try:
        async with (
            asyncio.timeout(_RESPONSE_TIMEOUT),
            peers.keep_open(),
            peers.request("GET", address, path) as response,
        ):
            body = await response.read()
    except TRANSFER_ERRORS as error:
        raise Unavailable(f"{problem}: {describe_errors(error)}") from None

    if response.status != HTTPStatus.OK:
        raise Unavailable(problem)
    return msgspec.json.decode(body, type=VolumeHistory)
