"""Defines the trust store interface and its result type.

In every store, a certificate is named CERT_NAME_PREFIX plus its fingerprint. This makes adding idempotent, and lets removal find
all certificates that Shoal added, even those of a CA that no longer exists.
"""

from __future__ import annotations

import hashlib
from base64 import b64decode
from typing import NamedTuple, Protocol

CERT_NAME_PREFIX = "shoal-web-"
ADDED, ALREADY_PRESENT, REMOVED, NOT_PRESENT = "added", "was there already", "removed", "had none"


class TrustStoreResult(NamedTuple):
    """Describes the outcome for one store: a `status` on success, otherwise an `error` that includes the next step."""

    store: str
    path: str
    status: str = ""
    error: str = ""


class TrustStore(Protocol):
    """Holds trusted CA certificates. Both methods are idempotent, and return user-correctable errors instead of raising them."""

    def add(self, pem: str) -> TrustStoreResult: ...

    def remove(self) -> TrustStoreResult:
        """Remove every certificate that `add` has ever installed."""
        ...


def certificate_name(pem: str) -> str:
    """Return the name under which a PEM certificate is stored. Raises ValueError."""
    _, begin, rest = pem.partition("-----BEGIN CERTIFICATE-----")
    body, end, _ = rest.partition("-----END CERTIFICATE-----")
    if not begin or not end:
        raise ValueError("not a PEM certificate")
    return f"{CERT_NAME_PREFIX}{hashlib.sha256(b64decode(body)).hexdigest()[:16]}"
