"""Creates TLS client contexts for external servers. They accept the same certificates as Docker and curl.

Since 3.13, Python requires certificate extensions that other clients do not, so it rejects most private CAs made with `openssl req
-x509`. Before 3.13, Python required every chain to reach a root even if an intermediate was trusted.
"""

from __future__ import annotations

import ssl
from functools import cache
from pathlib import Path


def create_tls_client_context(ca_file: Path | str | None = None) -> ssl.SSLContext:
    """Create a client context that trusts the CAs in the file `ca_file`, or the system's. Raises OSError or ssl.SSLError."""
    context = ssl.create_default_context(cafile=ca_file or None)
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def create_extended_tls_client_context(extra_roots: str) -> ssl.SSLContext:
    """Create a client context that trusts the system's CAs and those in the PEM text `extra_roots`, which may be empty."""
    context = create_tls_client_context()
    if extra_roots:
        context.load_verify_locations(cadata=extra_roots.encode("ascii", "ignore").decode())  # comments may be UTF-8
    return context


@cache
def system_tls_client_context() -> ssl.SSLContext:
    return create_tls_client_context()
