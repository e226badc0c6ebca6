"""TLS between nodes by their certificates: contexts for both sides, and who the other side is.

A manager's server asks each client for a certificate and takes none as well: joining is for those who have none yet. What a
peer may do is its own matter (manager/ca/guard.py).
"""

from __future__ import annotations

import os
import ssl
from typing import TYPE_CHECKING

import msgspec

from common.errors import Unavailable
from common.identity.identity import Identity

if TYPE_CHECKING:
    from aiohttp import web

SERVER_NAME = "shoal-manager"  # what managers' certificates are for: clients check it in place of an address
LOCKED_ROLE = "locked"  # the role of a manager's node while its keys are locked: a worker that becomes nothing else
ROLES_BY_OU = {
    f"shoal-{role}": role for role in ("manager", "worker", LOCKED_ROLE)
}  # by what a node's certificate says as its OU


class Peer(msgspec.Struct, frozen=True):
    """What a verified certificate says of its node."""

    node_id: str
    role: str
    cluster_id: str
    begin: float = 0.0  # Unix seconds, of the certificate: somewhat before it was issued


class Tls:
    """The contexts of one identity. `reload` changes them for new connections; those that are open stay."""

    def __init__(self, identity: Identity) -> None:
        """Raises Unavailable where the identity's certificate, key and roots do not go together."""
        self.server = _empty_server_context()
        self.server.sni_callback = self._select_context
        self._current_server: ssl.SSLContext | None = None
        self._nodes: ssl.SSLContext | None = None
        self._set_identity(identity)

    @property
    def client(self) -> ssl.SSLContext:
        """For connections to managers, with server_hostname=SERVER_NAME. Ask for it anew for each connection."""
        return self._client

    @property
    def nodes(self) -> ssl.SSLContext:
        """For connections to any node of the cluster, whatever its role."""
        if self._nodes is None:
            self._nodes = _client_context(self._identity)
            self._nodes.check_hostname = False
        return self._nodes

    def reload(self, identity: Identity) -> None:
        if _tls_material(identity) != _tls_material(self._identity):
            self._set_identity(identity)

    def _set_identity(self, identity: Identity) -> None:
        self._client = _client_context(identity)
        self._identity, self._current_server, self._nodes = identity, None, None

    def _select_context(self, connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        """A context cannot forget a root: so a server keeps an empty one, and each handshake goes on with the present one."""
        if self._current_server is None:
            self._current_server = _server_context(self._identity)
        connection.context = self._current_server


def _tls_material(identity: Identity) -> tuple[str, str, str]:
    """All that a context is made of."""
    return identity.keys.tls if identity.keys else "", identity.certificate, identity.roots


def _server_context(identity: Identity) -> ssl.SSLContext:
    context = _empty_server_context()
    _load_identity(context, identity)
    return context


def _empty_server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = ssl.CERT_OPTIONAL
    context.num_tickets = 0  # a resumed session would not have its certificate verified again
    return context


def _client_context(identity: Identity) -> ssl.SSLContext:
    context = _empty_client_context()
    _load_identity(context, identity)
    return context


def _empty_client_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    return context


def pinned_context(roots: str) -> ssl.SSLContext:
    """A client's context without a certificate of its own, which trusts only `roots` (PEM)."""
    context = _empty_client_context()
    context.load_verify_locations(cadata=roots)
    return context


def _load_identity(context: ssl.SSLContext, identity: Identity) -> None:
    if identity.keys is None or not identity.certificate:
        raise Unavailable("this node has no certificate: it is in no cluster with others, or it is locked")
    try:
        load_tls_material(context, identity.keys.tls + identity.certificate, identity.roots)
    except (ssl.SSLError, OSError) as error:
        raise Unavailable(f"this node's certificate and key cannot be used: {error}") from None


def load_tls_material(context: ssl.SSLContext, own: str, roots: str) -> None:
    """`own`: a key and its certificate, in one PEM text like `roots`. Raises SSLError, OSError."""
    # The standard library reads a key only from a file; this one is never on a disk.
    fd = os.memfd_create("identity", os.MFD_CLOEXEC)
    try:
        with os.fdopen(fd, "w", encoding="ascii", closefd=False) as file:
            file.write(own)
        context.load_cert_chain(f"/proc/self/fd/{fd}")
        context.load_verify_locations(cadata=roots)
    finally:
        os.close(fd)


def peer_from_request(request: web.Request) -> Peer | None:
    """Who sent `request`, by the certificate that was verified in its connection's handshake; None without one.

    None, too, where the connection has ended since: ask before anything is awaited. Later on `request[PEER]` tells.
    """
    if request.transport is None or request.transport.is_closing():
        return None
    connection = request.transport.get_extra_info("ssl_object")
    certificate = connection.getpeercert() if connection else None
    return peer_from_certificate(certificate) if certificate else None


def peer_from_certificate(certificate: ssl._PeerCertRetDictType) -> Peer | None:
    """None where it is not a node's certificate."""
    subject = dict(pair for part in certificate["subject"] for pair in part)  # type: ignore[misc]
    node_id, cluster_id = subject.get("commonName"), subject.get("organizationName")
    role = ROLES_BY_OU.get(subject.get("organizationalUnitName", ""))
    if not (node_id and cluster_id and role):
        return None
    return Peer(node_id, role, cluster_id, float(ssl.cert_time_to_seconds(str(certificate["notBefore"]))))
