"""Joins a manager to the Raft group. It contacts any manager, is redirected to the leader, and retries until it is a voter."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Sequence

import aiohttp
import msgspec
import structlog
from aiohttp import web

from common.api import http
from common.errors import Forbidden
from common.identity.client import ManagerClient, RequestTimeout, request_body_kwargs
from common.net.error_messages import describe_request_error
from manager.store.raft.log import RaftLog

RAFT_JOIN_PATH = "/shoal/v1/raft/join"
MISDIRECTED = 421  # HTTP status of a redirect to the leader
RETRY_DELAY = 0.5  # seconds between rounds of join requests
JOIN_TIMEOUTS = RequestTimeout(None, connect=2.0)  # no overall timeout: catching up can take long

log = structlog.get_logger()


class RaftJoinRequest(msgspec.Struct, frozen=True):
    """Carries the joining manager's address and incarnation (see `RaftLog.incarnation`)."""

    address: str
    incarnation: str = msgspec.field(default="", name="birth")


class RaftJoinResponse(msgspec.Struct, frozen=True):
    """Reports the result of a join. `leader` is the host:port to retry at, and `message` explains a failure."""

    leader: str = ""
    message: str = ""


def raft_join_route(
    raft: RaftLog, identify: Callable[[web.Request], str | None], learn_address: Callable[[str, str], None]
) -> web.RouteDef:
    """Return the join route. `identify` returns the calling manager's ID from its certificate.

    `learn_address` receives the caller's ID and address, so that managers that have all moved can elect a leader.
    """

    async def join(request: web.Request) -> web.Response:
        id, body = identify(request), await http.read_json(request, RaftJoinRequest)
        if id is None:
            raise Forbidden("joining the Raft group requires a manager certificate")
        learn_address(id, body.address)
        if raft.is_leader():
            await raft.add(id, body.address, body.incarnation)
            return http.json_response(RaftJoinResponse())
        leader = next((member.address for member in raft.members() if member.leader), "")
        return http.json_response(
            RaftJoinResponse(leader, "this manager is not the leader: send the request to the leader"), MISDIRECTED
        )

    return web.post(RAFT_JOIN_PATH, join)


async def join_raft_group(
    raft: RaftLog,
    address: str,
    managers: Callable[[], Sequence[str]],
    context: Callable[[], ssl.SSLContext | None],
) -> None:
    """Send join requests to `managers` (host:port) until `raft` is a voter registered at `address`. Does nothing if it already is."""
    joining = asyncio.ensure_future(raft.wait_until_joined(address))
    try:
        async with ManagerClient(context) as client:
            while not joining.done():
                await _try_managers(client, RaftJoinRequest(address, raft.incarnation), list(managers()), joining)
        await joining
    finally:
        joining.cancel()


async def _try_managers(
    client: ManagerClient, body: RaftJoinRequest, managers: list[str], joining: asyncio.Future[None]
) -> None:
    """Try each manager in turn, following redirects first. Return once joined, or after the retry delay."""
    tried = set()
    while managers and not joining.done():
        manager = managers.pop(0)
        if manager in tried or manager == body.address:
            continue
        tried.add(manager)
        attempt = asyncio.ensure_future(_request_join(client, body, manager))
        await asyncio.wait((attempt, joining), return_when=asyncio.FIRST_COMPLETED)
        attempt.cancel()
        await asyncio.wait((attempt,))
        if not attempt.cancelled() and (leader := attempt.result()):
            managers.insert(0, leader)
    await asyncio.wait((joining,), timeout=RETRY_DELAY)


async def _request_join(client: ManagerClient, body: RaftJoinRequest, manager: str) -> str:
    """Send one join request. Return the leader's address if redirected, and "" otherwise."""
    try:
        async with client.request(
            "POST", manager, RAFT_JOIN_PATH, JOIN_TIMEOUTS, **request_body_kwargs(body)
        ) as response:
            result = msgspec.json.decode(await response.read(), type=RaftJoinResponse)
    except (aiohttp.ClientError, OSError, msgspec.MsgspecError) as error:
        log.info("failed to send raft join request", manager=manager, reason=describe_request_error(error))
        return ""
    if response.status not in (200, MISDIRECTED):
        log.warning("raft join request was rejected", manager=manager, reason=result.message)
    return result.leader
