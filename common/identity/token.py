"""Parses and builds Swarm join tokens: `SWMTKN-1-<SHA-256 of the root certificate>-<secret>`, in 50 and 25 base-36 digits."""

from __future__ import annotations

import ssl

import msgspec

from common.errors import InvalidArgument
from common.identity.certificate import certificate_digest, parse_pem_bundle
from common.ids import base36

_PREFIX, _VERSION = "SWMTKN", "1"
_DIGEST_LENGTH, _SECRET_LENGTH = 50, 25  # digits
_DIGITS = frozenset("0123456789abcdefghijklmnopqrstuvwxyz")


class JoinToken(msgspec.Struct, frozen=True):
    """Holds a parsed join token. `digest` is the SHA-256 of the root certificate's DER."""

    digest: bytes
    secret: str

    @classmethod
    def parse(cls, text: str) -> JoinToken:
        parts = text.strip().split("-")
        if (
            len(parts) != 4
            or parts[:2] != [_PREFIX, _VERSION]
            or list(map(len, parts[2:])) != [_DIGEST_LENGTH, _SECRET_LENGTH]
        ):
            raise _invalid_token_error()
        number = int(parts[2], 36) if _DIGITS.issuperset(parts[2] + parts[3]) else 1 << 256
        if number >> 256:
            raise _invalid_token_error()
        return cls(number.to_bytes(32), parts[3])

    def __str__(self) -> str:
        return f"{_PREFIX}-{_VERSION}-{base36(int.from_bytes(self.digest), _DIGEST_LENGTH)}-{self.secret}"

    def find_pinned_root(self, roots: str) -> str:
        """Return the certificate in `roots` (PEM) that this token pins. Raises InvalidArgument if there is none."""
        for der in parse_pem_bundle(roots):
            if certificate_digest(der) == self.digest:
                return ssl.DER_cert_to_PEM_cert(der)
        raise InvalidArgument(
            "remote CA does not match fingerprint: the join token was issued for a different root certificate. Run "
            "`shoal swarm join-token` on a manager of the cluster you want to join"
        )


def make_join_token(root: str, secret: str) -> str:
    """Build the join token that pins the root certificate (PEM)."""
    return str(JoinToken(certificate_digest(parse_pem_bundle(root)[0]), secret))


def _invalid_token_error() -> InvalidArgument:
    return InvalidArgument(
        "invalid join token: expected SWMTKN-1-…-…; run `shoal swarm join-token` on a manager to get the full token"
    )
