"""Authenticates API clients and enforces their roles over TCP.

The UNIX socket and certificates signed by --tls-ca have full access. Cluster users present a certificate from the cluster CA or a
token.
"""

from __future__ import annotations

import asyncio
import pwd
import re
import socket
import ssl
import struct
from collections.abc import Iterable
from typing import NamedTuple

from aiohttp import web

from common.api.http import Handler, client_address
from common.api.response_masking import mask_for_viewer
from common.auth import caller, route_policy, tickets
from common.auth.caller import Caller
from common.auth.value_redaction import ValueReader
from common.errors import Forbidden, Unauthorized
from common.identity.tls import ROLES_BY_OU
from common.protocol.users_api import USER_OU
from worker.api.domain.visit import find_domain_visit
from worker.api.http import route_name
from worker.api.transport.tls import ApiTls
from worker.membership.authenticator import AuthenticatedUser, UserAuthenticator

METRICS_OU = "shoal-metrics"  # certificate OU that may only read metrics
_METRICS_PATH = re.compile(r"(/v[0-9.]+)?/metrics")
_USER_OU = f"shoal-{USER_OU}"


@web.middleware
async def authenticate_unix_peer(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Identify the caller by the UNIX socket's peer credentials."""
    caller.set_caller(await _local_caller(request))
    return await handler(request)


class ApiAuthenticator:
    """Provides the authentication middleware for an API that is also served over TCP."""

    def __init__(self, users: UserAuthenticator, tls: ApiTls, read_values: ValueReader) -> None:
        self._read_values = read_values
        self._users = users
        self._tls = tls

    @web.middleware
    async def authenticate(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Authenticate and authorize the request. Raises Unauthorized, Forbidden and Unavailable."""
        connection = request.get_extra_info("ssl_object")
        if connection is None:
            if request.secure:  # never treat a closed TLS connection as a local one
                raise Unauthorized("the connection closed before its client was identified")
            return await authenticate_unix_peer(request, handler)
        credential = await self._authenticate_user(request, connection)
        if credential is None:
            subject = connection.getpeercert()["subject"]
            caller.set_caller(
                Caller(", ".join(sorted(_subject_values(subject, "commonName"))), address=client_address(request))
            )
            if METRICS_OU in _subject_values(subject, "organizationalUnitName") and not _is_metrics_request(request):
                raise Forbidden(
                    f"client certificate with OU={METRICS_OU} only allows GET /metrics: use another certificate"
                )
            return await handler(request)
        identity = credential.as_caller(client_address(request))
        caller.set_caller(identity)
        authorize_route(request, identity)
        if key := tickets.write_ticket_key(request):
            await self._users.redeem_write_ticket(key, at_domain=find_domain_visit(request) is not None)
        with self._users.track_connection(credential, request):
            if identity.role == caller.VIEW:
                return await mask_for_viewer(request, handler, self._read_values)
            return await handler(request)

    async def _authenticate_user(self, request: web.Request, connection: ssl.SSLObject) -> AuthenticatedUser | None:
        """Return the cluster user's credential, or None for a certificate signed by --tls-ca. Raises Unauthorized and Unavailable."""
        if certificate := connection.getpeercert():
            units = _subject_values(certificate["subject"], "organizationalUnitName")  # type: ignore[arg-type]
            if _USER_OU in units:
                names = _subject_values(certificate["subject"], "commonName")  # type: ignore[arg-type]
                return await self._users.authenticate_certificate(
                    connection.getpeercert(binary_form=True) or b"", names
                )
            # Reject node certificates first, because --tls-ca may include the cluster's root CA.
            if units.isdisjoint(ROLES_BY_OU) and self._tls.is_signed_by_tls_ca(connection):
                return None
            raise Unauthorized(
                "client certificate was issued by the cluster CA but is not a user certificate: create one with `shoal user create`"
            )
        at_domain = find_domain_visit(request) is not None
        if token := tickets.bearer_token(request):
            return await self._users.authenticate_token(token, at_domain=at_domain)
        if ticket := tickets.ticket_key_from_request(request):
            return await self._users.redeem_ticket(ticket, at_domain=at_domain)
        raise Unauthorized(
            "a client certificate or token is required: create one with `shoal user create` on a manager, and pass a token in SHOAL_TOKEN"
        )


def authorize_route(request: web.Request, identity: Caller) -> None:
    """Raise Forbidden if the caller's role is not allowed to use the request's route."""
    method, _, path = route_name(request).partition(" ")
    if path:
        route_policy.check_route_access(identity, method, path)


class PeerCredentials(NamedTuple):
    pid: int
    uid: int
    gid: int


def read_peer_credentials(connection: socket.socket) -> PeerCredentials:
    return PeerCredentials(*struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)))


async def _local_caller(request: web.Request) -> Caller:
    connection = request.get_extra_info("socket")
    if connection is None or connection.family != socket.AF_UNIX:
        return Caller(address=client_address(request))
    uid = read_peer_credentials(connection).uid
    return Caller(_user_name_cache.get(uid) or await asyncio.to_thread(_look_up_user_name, uid))


_user_name_cache: dict[int, str] = {}


def _look_up_user_name(uid: int) -> str:
    """Look up and cache a user name. Blocking, since the user database may be remote."""
    try:
        _user_name_cache[uid] = pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
    return _user_name_cache[uid]


def _subject_values(subject: Iterable[Iterable[tuple[str, str]]], field: str) -> set[str]:
    return {value for names in subject for name, value in names if name == field}


def _is_metrics_request(request: web.Request) -> bool:
    return request.method == "GET" and _METRICS_PATH.fullmatch(request.path) is not None
