"""Builds mutual TLS contexts from a node's identity and identifies peers by their certificates.

Client certificates are optional on a manager's server, because joining nodes have none yet. Authorization is separate
(manager/auth/ca/authorizer.py).
"""

from __future__ import annotations

import os
import ssl
from typing import TYPE_CHECKING

import msgspec

from common.errors import Unavailable
from common.identity.identity import NodeIdentity

if TYPE_CHECKING:
    from aiohttp import web

SERVER_NAME = "shoal-manager"  # in every manager certificate; clients verify it instead of the address
LOCKED_ROLE = "locked"  # a locked manager's node acts as a worker and cannot change its role
ROLES_BY_OU = {f"shoal-{role}": role for role in ("manager", "worker", LOCKED_ROLE)}  # by certificate OU


class PeerIdentity(msgspec.Struct, frozen=True):
    """Identifies a node by its verified certificate."""

    node_id: str
    role: str
    cluster_id: str
    not_before: float = 0.0  # backdated, in Unix seconds


class NodeTlsContexts:
    """Holds the TLS contexts of one identity. `reload` affects only new connections."""

    def __init__(self, identity: NodeIdentity) -> None:
        """Build the contexts. Raises Unavailable if the certificate, key and roots do not match."""
        self.server = _empty_server_context()
        self.server.sni_callback = self._select_context
        self._current_server: ssl.SSLContext | None = None
        self._nodes: ssl.SSLContext | None = None
        self._set_identity(identity)

    @property
    def client(self) -> ssl.SSLContext:
        """Return the context for connecting to managers with server_hostname=SERVER_NAME. Do not cache it across connections."""
        return self._client

    @property
    def node_client_context(self) -> ssl.SSLContext:
        """Return the context for connecting to any cluster node, regardless of its role."""
        if self._nodes is None:
            self._nodes = _client_context(self._identity)
            self._nodes.check_hostname = False
        return self._nodes

    def reload(self, identity: NodeIdentity) -> None:
        if _tls_material(identity) != _tls_material(self._identity):
            self._set_identity(identity)

    def _set_identity(self, identity: NodeIdentity) -> None:
        self._client = _client_context(identity)
        self._identity, self._current_server, self._nodes = identity, None, None

    def _select_context(self, connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        """Switch the handshake to the current context. The listener's own context is empty, since roots cannot be removed from it."""
        if self._current_server is None:
            self._current_server = _server_context(self._identity)
        connection.context = self._current_server


def _tls_material(identity: NodeIdentity) -> tuple[str, str, str]:
    """Return the parts of an identity that the contexts depend on."""
    return identity.keys.tls if identity.keys else "", identity.certificate, identity.roots


def _server_context(identity: NodeIdentity) -> ssl.SSLContext:
    context = _empty_server_context()
    _load_identity(context, identity)
    return context


def _empty_server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = ssl.CERT_OPTIONAL
    context.num_tickets = 0  # a resumed session would skip certificate verification
    return context


def _client_context(identity: NodeIdentity) -> ssl.SSLContext:
    context = _empty_client_context()
    _load_identity(context, identity)
    return context


def _empty_client_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    return context


def pinned_roots_tls_context(roots: str) -> ssl.SSLContext:
    """Create a client context that has no certificate and trusts only `roots` (PEM)."""
    context = _empty_client_context()
    context.load_verify_locations(cadata=roots)
    return context


def _load_identity(context: ssl.SSLContext, identity: NodeIdentity) -> None:
    if identity.keys is None or not identity.certificate:
        raise Unavailable("this node has no certificate: it has not joined a cluster, or it is locked")
    try:
        load_tls_material(context, identity.keys.tls + identity.certificate, identity.roots)
    except (ssl.SSLError, OSError) as error:
        raise Unavailable(f"failed to load this node's certificate and key: {error}") from None


def load_tls_material(context: ssl.SSLContext, key_and_cert: str, roots: str | None) -> None:
    """Load a PEM key and certificate and the trusted `roots` into a context. Raises SSLError or OSError."""
    # The ssl module reads keys only from files, so a memfd keeps the key off the disk.
    fd = os.memfd_create("identity", os.MFD_CLOEXEC)
    try:
        with os.fdopen(fd, "w", encoding="ascii", closefd=False) as file:
            file.write(key_and_cert)
        context.load_cert_chain(f"/proc/self/fd/{fd}")
        if roots is not None:
            context.load_verify_locations(cadata=roots)
    finally:
        os.close(fd)


def peer_from_request(request: web.Request) -> PeerIdentity | None:
    """Return the node that sent `request`, or None if it presented no node certificate.

    The result is also None once the connection has closed, so call this before any await and use `request[PEER]` afterward.
    """
    if request.transport is None or request.transport.is_closing():
        return None
    connection = request.transport.get_extra_info("ssl_object")
    certificate = connection.getpeercert() if connection else None
    return peer_from_certificate(certificate) if certificate else None


def peer_from_certificate(certificate: ssl._PeerCertRetDictType) -> PeerIdentity | None:
    """Return the node that a certificate identifies, or None if it is not a node certificate."""
    subject = dict(pair for part in certificate["subject"] for pair in part)  # type: ignore[misc]
    node_id, cluster_id = subject.get("commonName"), subject.get("organizationName")
    role = ROLES_BY_OU.get(subject.get("organizationalUnitName", ""))
    if not (node_id and cluster_id and role):
        return None
    return PeerIdentity(node_id, role, cluster_id, float(ssl.cert_time_to_seconds(str(certificate["notBefore"]))))
