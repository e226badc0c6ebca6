"""Node → manager: asking for a certificate. The answers' side is manager/api/ca.py.

A joining node trusts the root whose digest its token tells, and nothing before that. Each function raises what the manager
answered, and Unavailable where it cannot be reached or is not trusted.
"""

from __future__ import annotations

import ssl
import time

import msgspec

from common.errors import Unavailable
from common.identity.certificate import Certificate
from common.identity.client import ManagerClient
from common.identity.csr import generate_key_and_csr, make_csr
from common.identity.identity import Identity
from common.identity.tls import Tls, pinned_context
from common.identity.token import JoinToken
from common.model.beyond import LEGACY_FEATURES

ROOTS_PATH, JOIN_PATH, RENEW_PATH, RENEW_EXPIRED_PATH, LOCKED_CERTIFICATE_PATH = (
    f"/shoal/v1/ca/{name}" for name in ("roots", "join", "renew", "revive", "stand-in")
)


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True):
    """`knows`: see NodeDescription.task_fields."""

    token: str
    csr: str  # PEM; only its key counts
    hostname: str = ""
    availability: str = "active"
    knows: tuple[str, ...] = LEGACY_FEATURES


class RenewRequest(msgspec.Struct, frozen=True, kw_only=True):
    """`expired`: of a node that was off for so long; then `csr` is by the same key."""

    csr: str
    expired: str = ""


class CertificateResponse(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A certificate (with its intermediates) and what belongs to it.

    To managers alone go `cluster_key`, `other_keys` that it had or will have, and `unlock_key`, by which managers are locked (or none are).
    """

    node_id: str
    cluster_id: str
    role: str
    certificate: str
    roots: str
    managers: list[str] = []
    cluster_key: bytes = b""
    other_keys: list[bytes] = []
    unlock_key: str | None = None


async def fetch_root(address: str, token: str) -> str:
    """The root (PEM) that `token` tells of, from the manager at `address` (host:port), whoever that is.

    Raises InvalidArgument where the token is none, or the manager's root is another one.
    """
    known = JoinToken.parse(token)
    anybody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anybody.check_hostname, anybody.verify_mode = False, ssl.CERT_NONE
    return known.find_pinned_root(
        (await call_manager_once("GET", address, ROOTS_PATH, anybody)).decode("ascii", "replace")
    )


async def request_join(address: str, root: str, request: JoinRequest) -> CertificateResponse:
    """Join by the manager at `address`, which must prove itself by `root`."""
    return _decode_response(await call_manager_once("POST", address, JOIN_PATH, pinned_context(root), request))


async def request_renewal(address: str, context: ssl.SSLContext, csr: str) -> CertificateResponse:
    """A new certificate, for the node whose certificate `context` holds (Tls.client)."""
    return _decode_response(await call_manager_once("POST", address, RENEW_PATH, context, RenewRequest(csr=csr)))


async def request_expired_renewal(address: str, roots: str, expired: str, key: str) -> CertificateResponse:
    """A new certificate for the key of one that is over, which no handshake takes any more."""
    request = RenewRequest(csr=make_csr(key), expired=expired)
    return _decode_response(
        await call_manager_once("POST", address, RENEW_EXPIRED_PATH, pinned_context(roots), request)
    )


async def renew_node_certificate(address: str, identity: Identity) -> tuple[CertificateResponse, str]:
    """A new certificate and its key, by the way that `identity` still has: host:port, or unix:///path of the own manager.

    The own manager asks for no certificate, so a manager whose certificate ended while it was off comes back by itself.
    """
    assert identity.keys is not None
    if address.startswith("unix://"):
        key, csr = generate_key_and_csr()
        return _decode_response(await call_manager_once("POST", address, RENEW_PATH, body=RenewRequest(csr=csr))), key
    if Certificate.from_pem(identity.certificate).not_after <= time.time():
        return await request_expired_renewal(
            address, identity.roots, identity.certificate, identity.keys.tls
        ), identity.keys.tls
    key, csr = generate_key_and_csr()
    return await request_renewal(address, Tls(identity).client, csr), key


async def request_locked_certificate(socket: str) -> tuple[str, str]:
    """A certificate for the time in which this node's keys are locked, and its key, by the own manager at unix:///path."""
    key, csr = generate_key_and_csr()
    answer = await call_manager_once("POST", socket, LOCKED_CERTIFICATE_PATH, body=RenewRequest(csr=csr))
    return _decode_response(answer).certificate, key


def _decode_response(data: bytes) -> CertificateResponse:
    try:
        return msgspec.json.decode(data, type=CertificateResponse)
    except msgspec.DecodeError as error:
        raise Unavailable(f"the manager's answer cannot be read: {error}") from None


async def call_manager_once(
    method: str, address: str, path: str, context: ssl.SSLContext | None = None, body: msgspec.Struct | None = None
) -> bytes:
    """One request to the manager at `address` on a connection of its own: the answer's body."""
    async with ManagerClient(lambda: context) as client:
        return await client.call(method, address, path, body)
