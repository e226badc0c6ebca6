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
    names: Mapping[str, WebRoute], needs: ProxyInputs, there: Mapping[str, bytes], authority: LocalCA
) -> dict[str, bytes]:
    """Return the PEM chain and key for each hostname.

    `there` holds the current certificates. Each is kept until a better one is available, because managers may be unreachable
    after a restart.
    """
    known = {name: one for one in needs.certificates.values() for name in one.names}
    found = {}
    for name, address in names.items():
        found[name] = (
            _to_pem(needs.certificates.get(address.certificate))
            or _to_pem(known.get(name))
            or _to_pem(known.get(f"*.{name.partition('.')[2]}"))
            or _fallback_certificate(name, there.get(name, b""), authority)
        )
    return found


def _to_pem(one: Certificate | None) -> bytes:
    return normalize_pem(f"{one.chain}\n{one.key}") if one else b""


def _fallback_certificate(name: str, there: bytes, authority: LocalCA) -> bytes:
    if not is_private_hostname(name):
        return there or make_placeholder_certificate(name)
    return there if there and authority.is_current(there) else authority.issue(name)


@lru_cache(maxsize=4096)
def normalize_pem(pem: str) -> bytes:
    """Return only the chain and key, without blank lines. Return b"" if they are invalid, mismatched or too weak."""
    try:
        chain, key = load_chain_and_key(pem)
    except InvalidArgument:
        return b""
    made = "".join((*map(certificate_to_pem, chain), private_key_to_pem(key))).encode()
    return made if _is_accepted_by_openssl(made) else b""


def _is_accepted_by_openssl(pem: bytes) -> bool:
    """Return whether OpenSSL accepts the certificate.

    One bad certificate, such as a short key, makes HAProxy reject the whole configuration.
    """
    with open(os.memfd_create("certificate"), "wb") as file:
        file.write(pem)
        file.flush()
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(f"/proc/self/fd/{file.fileno()}")
        except ssl.SSLError as error:
            log.warning("a certificate is not shown at web addresses", error=str(error))
            return False
    return True
