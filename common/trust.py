"""Which certificates are good for other people's servers: those that Docker and curl take.

Python has refused some since 3.13, among them most private CAs that people make by `openssl req -x509`, for want of extensions that
nobody else asks for; and before 3.13 it wanted each chain to end at a root, even where its issuer is trusted.
"""

from __future__ import annotations

import ssl
from functools import cache
from pathlib import Path


def create_client_context(authorities: Path | str | None = None) -> ssl.SSLContext:
    """For a client. It trusts the CAs in the file `authorities`, or those of the system. Raises OSError, ssl.SSLError."""
    made = ssl.create_default_context(cafile=authorities or None)
    made.verify_flags = made.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return made


@cache
def system_client_context() -> ssl.SSLContext:
    """The one that trusts the system's CAs, read once."""
    return create_client_context()
