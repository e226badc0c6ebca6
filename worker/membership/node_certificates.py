"""Collects the certificates that this node depends on, so that their expiry can be monitored."""

from __future__ import annotations

from common.errors import InvalidArgument
from common.fs.textfiles import read_text
from common.identity import NodeIdentity
from common.identity.certificate import Certificate, first_to_expire, parse_pem_bundle


def collect_node_certificates(identity: NodeIdentity, server: Certificate | None) -> dict[str, Certificate]:
    """Return the `node` certificate, the `ca` root that expires first, and the `server` certificate from --tls-cert, if present."""
    certs = {}
    if identity.certificate:
        certs["node"] = Certificate.from_pem(identity.certificate)
    if identity.roots:
        certs["ca"] = min(map(Certificate.from_der, parse_pem_bundle(identity.roots)), key=lambda root: root.not_after)
    if server is not None:
        certs["server"] = server
    return certs


def load_ca_certificate(path: str) -> Certificate | None:
    """Read the CA in a file that expires first. Errors yield None, because the file's user reports them."""
    try:
        return first_to_expire(read_text(path)) if path else None
    except (InvalidArgument, OSError, ValueError):
        return None


def load_server_certificate(path: str) -> Certificate | None:
    """Read a server's certificate. Call this once at startup, as the server does. Errors yield None, because the server reports them."""
    try:
        return Certificate.from_pem(read_text(path)) if path else None
    except (InvalidArgument, OSError, ValueError):
        return None
