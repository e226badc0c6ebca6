"""Parses the secrets that routes refer to, so that HAProxy reads only well-formed files."""

from __future__ import annotations

import re
import ssl
from functools import lru_cache

from common.fs.textfiles import decode_unicode

_PEM_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


def parse_htpasswd(data: bytes) -> list[bytes]:
    """Return the NAME:HASH entries of an htpasswd file, without comments and surrounding whitespace."""
    lines = (line.strip() for line in _to_utf8(data).splitlines())
    entries = (line.split(b":")[:2] for line in lines if not line.startswith(b"#"))  # a third field is a comment
    return [b":".join(entry) for entry in entries if len(entry) == 2 and all(entry)]


@lru_cache(maxsize=256)
def normalize_ca_bundle(data: bytes) -> bytes:
    """Return only the certificates of a PEM file, or b"" if there are none or OpenSSL rejects one."""
    blocks = (
        b"\n".join(filter(None, map(bytes.strip, block.splitlines())))
        for block in _PEM_CERTIFICATE.findall(_to_utf8(data))
    )
    bundle = b"".join(block + b"\n" for block in dict.fromkeys(blocks))
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_verify_locations(cadata=bundle.decode())
    except (ssl.SSLError, ValueError):
        return b""
    return bundle


def _to_utf8(data: bytes) -> bytes:
    """Never raises, because the secret is already in use. Bytes that are not UTF-8 are kept: a client sends them as they are."""
    try:
        return decode_unicode(data, "surrogateescape").encode(errors="surrogateescape")
    except UnicodeDecodeError:  # the handler cannot represent damaged UTF-16
        return decode_unicode(data, "replace").encode()
