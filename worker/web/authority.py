"""Certificates for names that no authority of the internet knows: those that end in `localhost` or `internal`.

This node has an authority of its own for them, made when it is first needed. Who trusts it trusts it for such names alone: its
certificate says so (RFC 5280, 4.2.1.10).
"""

from __future__ import annotations

import os
from datetime import UTC, datetime, timedelta
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from common.durable import ensure_private_dir, write_file
from common.identity.building import (
    BACKDATE,
    PrivateKey,
    certificate_builder,
    certificate_to_pem,
    is_issued_by,
    load_certificate,
    load_chain_and_key,
    private_key_to_pem,
    sign_certificate,
)
from common.webaddresses import PRIVATE_TLDS
from worker.node import host

_CA_FILE = "authority.pem"
_CA_LIFETIME = timedelta(days=3650)
_LEAF_LIFETIME, _RENEW_BEFORE = (
    timedelta(days=397),
    timedelta(days=30),
)  # of a name's certificate, and when it is made anew


class Issuer(NamedTuple):
    certificate: x509.Certificate
    key: PrivateKey


class LocalCA:
    """`folder` is on disk, for root alone."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / _CA_FILE

    @property
    def certificate(self) -> str:
        """PEM. Raises OSError where the disk takes none."""
        return certificate_to_pem(self._issuer.certificate)

    def issue(self, name: str) -> bytes:
        """PEM: a certificate for the name, and its key."""
        return _create_leaf(name, self._issuer)

    def is_current(self, pem: bytes) -> bool:
        """Whether it is of this authority, and good for a while."""
        found = load_certificate(pem.decode())
        return (
            is_issued_by(found, self._issuer.certificate)
            and found.not_valid_after_utc > datetime.now(UTC) + _RENEW_BEFORE
        )

    @cached_property
    def _issuer(self) -> Issuer:
        if not self._path.exists():
            ensure_private_dir(self._path.parent)
            write_file(self._path, _create_root())
        chain, key = load_chain_and_key(self._path.read_text())
        return Issuer(chain[0], key)


def make_placeholder_certificate(name: str) -> bytes:
    """Signed by nobody: for a name whose certificate is on its way."""
    return _create_leaf(name, None)


def _subject_name(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name[:64])])


def _validity_period(length: timedelta) -> tuple[datetime, datetime]:
    now = datetime.now(UTC)
    return now - BACKDATE, now + length


def _create_root() -> bytes:
    """Its name is its own, so that browsers keep several apart."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = _subject_name(f"Shoal on {host.hostname()} {os.urandom(3).hex()}"[-64:])
    only = x509.NameConstraints([x509.DNSName(name) for name in PRIVATE_TLDS], None)
    built = certificate_builder(subject, key.public_key(), _validity_period(_CA_LIFETIME), path_length=0).add_extension(
        only, critical=True
    )
    return f"{sign_certificate(built, key)}{private_key_to_pem(key)}".encode()


def _create_leaf(name: str, issuer: Issuer | None) -> bytes:
    key = ec.generate_private_key(ec.SECP256R1())
    by = issuer.certificate if issuer else None
    built = (
        certificate_builder(_subject_name(name), key.public_key(), _validity_period(_LEAF_LIFETIME), issuer=by)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
    )
    return f"{sign_certificate(built, issuer.key if issuer else key)}{private_key_to_pem(key)}".encode()
