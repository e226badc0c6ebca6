"""Requests node certificates from a manager. The server side is manager/api/cluster/ca.py.

A joining node trusts only the root certificate whose digest is in its token. Each function raises the manager's error, or
Unavailable if the manager is unreachable or untrusted.
"""

from __future__ import annotations

import ssl
import time
from contextlib import suppress

import msgspec

from common.errors import InvalidArgument, Unavailable
from common.identity.certificate import Certificate
from common.identity.client import ManagerClient
from common.identity.csr import generate_key_and_csr, make_csr
from common.identity.identity import NodeIdentity
from common.identity.tls import NodeTlsContexts, pinned_roots_tls_context
from common.identity.token import JoinToken
from common.net.store_api import StoreLocation

ROOTS_PATH, JOIN_PATH, RENEW_PATH, RENEW_EXPIRED_PATH, LOCKED_CERTIFICATE_PATH = (
    f"/shoal/v1/ca/{name}" for name in ("roots", "join", "renew", "revive", "stand-in")
)


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests a first certificate. `version` is that of Shoal, and `features` is as in NodeDescription.

    With `wants_store_check`, a node that would become a manager on etcd gets a StoreCheckResponse instead, and does not join yet.
    """

    token: str
    csr: str  # PEM; only its public key is used
    hostname: str = ""
    availability: str = "active"
    features: tuple[str, ...] = msgspec.field(name="knows", default=("domainname", "users"))
    wants_store_check: bool = False
    version: str = ""  # not sent up to 0.8.0
    encryption_error: str = ""  # why the node cannot encrypt overlay traffic


class StoreCheckResponse(msgspec.Struct, frozen=True):
    store_to_check: StoreLocation


class StoreCheckRequired(Exception):
    """Signals that the node must check its access to `location`, and then repeat its join request."""

    def __init__(self, location: StoreLocation) -> None:
        super().__init__(f"cluster state is stored in {location}")
        self.location = location


class RenewCertificateRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests a new certificate. A node whose certificate has expired sends it in `expired`, with a `csr` for the same key."""

    csr: str
    expired: str = ""


class CertificateResponse(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Holds an issued certificate with its intermediates, and the cluster data that the node needs.

    Only managers receive `cluster_key`, `other_keys` (previous and upcoming keys) and `unlock_key` (None without autolock).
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
    backup_id: str = ""  # this and the next two fields are as in Cluster
    is_rehearsal: bool = False
    blocks_outbound: bool = False
    overlay_subnets: dict[str, str] = {}  # network names by subnet, only in the response to a join
    is_encrypted: bool = False  # whether all overlay networks are; only in the response to a join


async def fetch_root_certificate(address: str, token: str) -> str:
    """Fetch the root certificate that `token` pins from the unverified manager at `address`, and return it as PEM.

    Raises InvalidArgument if the token is malformed or no root matches it.
    """
    join_token = JoinToken.parse(token)
    insecure = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    insecure.check_hostname, insecure.verify_mode = False, ssl.CERT_NONE
    return join_token.find_pinned_root(
        (await call_manager_once("GET", address, ROOTS_PATH, insecure)).decode("ascii", "replace")
    )


async def request_join(address: str, root: str, request: JoinRequest) -> CertificateResponse:
    """Join through the manager at `address`, whose certificate must chain to `root`. Raises StoreCheckRequired."""
    response = await call_manager_once("POST", address, JOIN_PATH, pinned_roots_tls_context(root), request)
    with suppress(msgspec.DecodeError):
        raise StoreCheckRequired(msgspec.json.decode(response, type=StoreCheckResponse).store_to_check)
    return _decode_response(response)


async def request_certificate_renewal(address: str, context: ssl.SSLContext, csr: str) -> CertificateResponse:
    """Request a new certificate, authenticating with the current one in `context` (NodeTlsContexts.client)."""
    return _decode_response(
        await call_manager_once("POST", address, RENEW_PATH, context, RenewCertificateRequest(csr=csr))
    )


async def renew_expired_certificate(address: str, roots: str, expired: str, key: str) -> CertificateResponse:
    """Request a new certificate for the key of one that has expired or is not valid yet, which TLS handshakes reject."""
    request = RenewCertificateRequest(csr=make_csr(key), expired=expired)
    return _decode_response(
        await call_manager_once("POST", address, RENEW_EXPIRED_PATH, pinned_roots_tls_context(roots), request)
    )


async def renew_node_certificate(address: str, identity: NodeIdentity) -> tuple[CertificateResponse, str]:
    """Return a new certificate and its key, using whichever method is still available to `identity`.

    `address` is host:port, or unix:///path for the local manager. The local manager requires no client certificate, so a manager
    whose certificate expired while it was down recovers automatically.
    """
    assert identity.keys is not None
    if address.startswith("unix://"):
        key, csr = generate_key_and_csr()
        return _decode_response(
            await call_manager_once("POST", address, RENEW_PATH, body=RenewCertificateRequest(csr=csr))
        ), key
    if not Certificate.from_pem(identity.certificate).is_valid_at(time.time()):
        with suppress(InvalidArgument):  # it is valid by the manager's clock
            key = identity.keys.tls
            return await renew_expired_certificate(address, identity.roots, identity.certificate, key), key
    key, csr = generate_key_and_csr()
    return await request_certificate_renewal(address, NodeTlsContexts(identity).client, csr), key


async def request_stand_in_certificate(socket: str) -> tuple[str, str]:
    """Request from the local manager a certificate and key for use while this node's keys are locked."""
    key, csr = generate_key_and_csr()
    response = await call_manager_once("POST", socket, LOCKED_CERTIFICATE_PATH, body=RenewCertificateRequest(csr=csr))
    return _decode_response(response).certificate, key


def _decode_response(data: bytes) -> CertificateResponse:
    try:
        return msgspec.json.decode(data, type=CertificateResponse)
    except msgspec.DecodeError as error:
        raise Unavailable(f"invalid response from the manager: {error}") from None


async def call_manager_once(
    method: str, address: str, path: str, context: ssl.SSLContext | None = None, body: msgspec.Struct | None = None
) -> bytes:
    """Send one request to a manager on a new connection and return the response body."""
    async with ManagerClient(lambda: context) as client:
        return await client.call(method, address, path, body)
