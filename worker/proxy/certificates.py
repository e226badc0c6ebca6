"""Selects the certificate that the proxy presents for each hostname."""

from __future__ import annotations

import os
import ssl
from collections.abc import Mapping
from functools import lru_cache

import structlog

from common.errors import InvalidArgument
from common.identity.x509_utils import certificate_to_pem, load_chain_and_key, private_key_to_pem
from common.model import Certificate, WebRoute
from common.web.service_routes import is_private_hostname
from worker.proxy.local_ca import LocalCA, make_placeholder_certificate
from worker.proxy.plan import ProxyInputs

log = structlog.get_logger()


def select_certificates(
    names: Mapping[str, WebRoute], inputs: ProxyInputs, current: Mapping[str, bytes], ca: LocalCA
) -> dict[str, bytes]:
    """Return the PEM chain and key for each hostname.

    `current` holds the current certificates. Each is kept until a better one is available, because managers may be unreachable
    after a restart.
    """
    by_name = {name: certificate for certificate in inputs.certificates.values() for name in certificate.names}
    selected = {}
    for name, route in names.items():
        selected[name] = (
            _to_pem(inputs.certificates.get(route.certificate))
            or _to_pem(by_name.get(name))
            or _to_pem(by_name.get(f"*.{name.partition('.')[2]}"))
            or _fallback_certificate(name, current.get(name, b""), ca)
        )
    return selected


def _to_pem(certificate: Certificate | None) -> bytes:
    return normalize_pem(f"{certificate.chain}\n{certificate.key}") if certificate else b""


def _fallback_certificate(name: str, current: bytes, ca: LocalCA) -> bytes:
    if not is_private_hostname(name):
        return current or make_placeholder_certificate(name)
    return current if current and ca.is_current(current) else ca.issue(name)


@lru_cache(maxsize=4096)
def normalize_pem(pem: str) -> bytes:
    """Return only the chain and key, without blank lines. Return b"" if they are invalid, mismatched or too weak."""
    try:
        chain, key = load_chain_and_key(pem)
    except InvalidArgument:
        return b""
    normalized = "".join((*map(certificate_to_pem, chain), private_key_to_pem(key))).encode()
    return normalized if _is_accepted_by_openssl(normalized) else b""


def _is_accepted_by_openssl(pem: bytes) -> bool:
    """Check the certificate, because a single bad one, such as a short key, makes HAProxy reject the whole configuration."""
    with open(os.memfd_create("certificate"), "wb") as file:
        file.write(pem)
        file.flush()
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(f"/proc/self/fd/{file.fileno()}")
        except ssl.SSLError as error:
            log.warning("ignoring certificate rejected by OpenSSL", error=str(error))
            return False
    return True
