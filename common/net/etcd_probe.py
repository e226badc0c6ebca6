"""Tests whether this host can read from etcd, without changing anything.

`cluster create` also runs this file on hosts that have no Shoal yet, so it uses only the standard library of Python 3.8.
"""

from __future__ import annotations

import base64
import http.client
import json
import os
import ssl
from contextlib import closing

_REQUEST_TIMEOUT = 4.0  # seconds for each member


def probe_etcd(urls: list[str], prefix: str, ca: str, cert: str, key: str) -> tuple[str, bool]:
    """Return why no member responds, or "", and whether a cluster uses the prefix. The certificates are PEM text. Blocking."""
    try:
        context = _create_tls_context(ca, cert, key) if ca else None
    except (OSError, ValueError) as error:
        return f"invalid certificate or key: {error}", False

    failures = []
    for url in urls:
        try:
            return "", _has_keys(url.partition("://")[2], prefix, context)
        except (OSError, ValueError, http.client.HTTPException) as error:
            failures.append(f"{url}: {error}")
    return "; ".join(failures), False


def _create_tls_context(ca: str, cert: str, key: str) -> ssl.SSLContext:
    """Create a context that accepts the same certificates as common/net/tls_trust.py."""
    partial_chain = 0x80000  # ssl.VERIFY_X509_PARTIAL_CHAIN, which needs Python 3.10
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= partial_chain
    context.load_verify_locations(cadata=ca)
    if cert:
        with open(os.memfd_create("etcd-client"), "wb", buffering=0) as file:
            file.write(f"{cert}\n{key}".encode())
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")
    return context


def _has_keys(address: str, prefix: str, context: ssl.SSLContext | None) -> bool:
    if context is None:
        connection = http.client.HTTPConnection(address, timeout=_REQUEST_TIMEOUT)
    else:
        connection = http.client.HTTPSConnection(address, timeout=_REQUEST_TIMEOUT, context=context)

    # manager/store/etcd/keys.py defines this range.
    start, end = (base64.b64encode(f"{prefix}{suffix}".encode()).decode() for suffix in ":;")
    with closing(connection):
        connection.request("POST", "/v3/kv/range", json.dumps({"key": start, "range_end": end, "count_only": True}))
        response = connection.getresponse()
        text = response.read(4096).decode(errors="replace")
    if response.status != 200 or '"header"' not in text:
        raise ValueError(f"unexpected response with status {response.status}: {text[:200].strip()}")
    return int(json.loads(text).get("count", 0)) > 0
