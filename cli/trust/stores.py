"""What a store of trusted certificates is, and what was done with one.

A certificate is called by its fingerprint behind PREFIX, in every store. So one that is added again is the same one, and all that
came from here are found when they are to go, also those of an authority that nobody has any more.
"""

from __future__ import annotations

import hashlib
from base64 import b64decode
from typing import NamedTuple, Protocol

CERT_NAME_PREFIX = "shoal-web-"
ADDED, ALREADY_PRESENT, REMOVED, NOT_PRESENT = "added", "was there already", "removed", "had none"


class TrustResult(NamedTuple):
    """`trouble`: why nothing could be done, with the next step; "" where all is as wanted."""

    store: str
    place: str
    done: str = ""
    trouble: str = ""


class TrustStore(Protocol):
    """Both are idempotent, and raise nothing for what a user can put right."""

    def add(self, pem: str) -> TrustResult: ...

    def remove(self) -> TrustResult:
        """Take away all that `add` ever brought here."""
        ...


def certificate_name(pem: str) -> str:
    """Raises ValueError."""
    _, begin, rest = pem.partition("-----BEGIN CERTIFICATE-----")
    body, end, _ = rest.partition("-----END CERTIFICATE-----")
    if not begin or not end:
        raise ValueError("this is no certificate in PEM")
    return f"{CERT_NAME_PREFIX}{hashlib.sha256(b64decode(body)).hexdigest()[:16]}"
