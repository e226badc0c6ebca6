"""The certificates that a node lives by."""

from __future__ import annotations

from common.errors import InvalidArgument
from common.identity import Identity
from common.identity.certificate import Certificate, parse_pem_bundle
from common.textfiles import read_text


def collect_node_certificates(identity: Identity, server: Certificate | None) -> dict[str, Certificate]:
    """`node`: its own in the cluster; `ca`: the root, of several the one that ends first; `server`: that of --tls-cert."""
    found = {}
    if identity.certificate:
        found["node"] = Certificate.from_pem(identity.certificate)
    if identity.roots:
        found["ca"] = min(map(Certificate.from_der, parse_pem_bundle(identity.roots)), key=lambda one: one.not_after)
    if server is not None:
        found["server"] = server
    return found


def load_server_certificate(path: str) -> Certificate | None:
    """To be read once, as the server does. What is wrong with the file is the server's to say."""
    try:
        return Certificate.from_pem(read_text(path)) if path else None
    except (InvalidArgument, OSError, ValueError):
        return None
