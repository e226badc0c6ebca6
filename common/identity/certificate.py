"""Reads the names, public key and validity period of an X.509 certificate.

It parses DER directly (RFC 5280, 4.1), so that daemons need not load a cryptography library. It verifies nothing: the input must
be the node's own certificate or already verified by TLS.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
from collections.abc import Iterator
from datetime import datetime

import msgspec

from common.errors import InvalidArgument

BACKDATE_SECONDS = 3600.0  # notBefore precedes the time of issue, to allow for clock skew
ROOT_LIFETIME_SECONDS = 20 * 365 * 86400.0
ROOT_NAME_PREFIX = "shoal-ca-"  # of the roots that Shoal generates
ROOT_BACKDATE_SECONDS = 3650 * 86400.0  # a root is not renewed, so it must survive the correction of a wrong clock
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----(.+?)-----END CERTIFICATE-----", re.DOTALL)
_VERSION_TAG, _UTC_TIME, _BMP_STRING = 0xA0, 0x17, 0x1E
_COMMON_NAME, _ORGANIZATION = b"\x55\x04\x03", b"\x55\x04\x0a"


class Certificate(msgspec.Struct, frozen=True):
    """Holds the names and public key (SubjectPublicKeyInfo) as DER, and the validity period in Unix seconds."""

    der: bytes
    issuer: bytes
    subject: bytes
    public_key: bytes
    not_before: float
    not_after: float

    def is_valid_at(self, now: float) -> bool:
        return self.not_before <= now < self.not_after

    @classmethod
    def from_der(cls, der: bytes) -> Certificate:
        try:
            _, outer, _ = next(_der_elements(der))
            _, inner, _ = next(_der_elements(outer))
            parts = list(_der_elements(inner))
            if parts[0][0] == _VERSION_TAG:
                del parts[0]
            start, end = (_parse_time(tag, value) for tag, value, _ in _der_elements(parts[3][1]))
            return cls(der, parts[2][2], parts[4][2], parts[5][2], start, end)
        except (IndexError, ValueError, StopIteration):
            raise InvalidArgument("invalid certificate: malformed X.509 data") from None

    @classmethod
    def from_pem(cls, text: str) -> Certificate:
        """Parse the first certificate in PEM text. Raises InvalidArgument."""
        return cls.from_der(next(iter(parse_pem_bundle(text))))


def format_x509_name(name: bytes) -> str:
    """Format a DER Name as `organization (common name)`, or as whichever of the two it has."""
    try:
        _, sequence, _ = next(_der_elements(name))
        pairs = [[*_der_elements(pair)] for _, part, _ in _der_elements(sequence) for _, pair, _ in _der_elements(part)]
        attributes = {kind: _decode_string(tag, value) for (_, kind, _), (tag, value, _) in pairs}
    except (IndexError, ValueError, StopIteration):
        return ""
    organization, common = attributes.get(_ORGANIZATION, ""), attributes.get(_COMMON_NAME, "")
    return f"{organization} ({common})" if organization and common else organization or common


def _decode_string(tag: int, value: bytes) -> str:
    return value.decode("utf-16-be" if tag == _BMP_STRING else "utf-8", errors="replace")


def parse_pem_bundle(text: str) -> list[bytes]:
    """Return the DER of each certificate in PEM text. Raises InvalidArgument if there is none or one is malformed."""
    try:
        certificates = [base64.b64decode("".join(body.split()), validate=True) for body in _PEM.findall(text)]
    except binascii.Error:
        raise InvalidArgument("invalid certificate: malformed PEM data") from None
    if not certificates:
        raise InvalidArgument("invalid certificate: no BEGIN CERTIFICATE block found")
    return certificates


def first_to_expire(bundle: str) -> Certificate:
    """Return the certificate in PEM text that expires first, ignoring any that has a successor with the same subject.

    Raises InvalidArgument.
    """
    certificates = sorted(map(Certificate.from_der, parse_pem_bundle(bundle)), key=lambda item: item.not_after)
    newest_by_subject = {item.subject: item for item in certificates}
    return min(newest_by_subject.values(), key=lambda item: item.not_after)


def certificate_digest(der: bytes) -> bytes:
    """Return the SHA-256 of a certificate's DER, which join tokens use to pin the root."""
    return hashlib.sha256(der).digest()


def _der_elements(data: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the tag, content and full encoding of each DER element. Raises ValueError or IndexError."""
    offset = 0
    while offset < len(data):
        size, start = data[offset + 1], offset + 2
        if size & 0x80:
            count = size & 0x7F
            size, start = int.from_bytes(data[start : start + count]), start + count
        if start + size > len(data):
            raise ValueError("truncated DER element")
        yield data[offset], data[start : start + size], data[offset : start + size]
        offset = start + size


def _parse_time(tag: int, value: bytes) -> float:
    """Parse a UTCTime (YYMMDDhhmmssZ, 1950 to 2049) or a GeneralizedTime (YYYYMMDDhhmmssZ) to Unix seconds."""
    text = value.decode("ascii")
    if tag == _UTC_TIME:
        text = ("19" if text >= "50" else "20") + text
    if len(text) != len("YYYYMMDDhhmmssZ") or text[-1] != "Z":
        raise ValueError("invalid time")
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()
