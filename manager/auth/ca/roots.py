"""Generates, validates and cross-signs root certificates. Import this module lazily."""

from __future__ import annotations

import secrets
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from common.errors import InvalidArgument
from common.identity.certificate import ROOT_LIFETIME_SECONDS, ROOT_NAME_PREFIX
from common.identity.x509_utils import (
    ROOT_BACKDATE,
    certificate_builder,
    certificate_to_pem,
    is_ca,
    is_issued_by,
    load_certificate,
    load_private_key,
    private_key_to_pem,
    public_key,
    public_key_to_der,
    sign_certificate,
    subject_key_id,
)

ROOT_LIFETIME = timedelta(seconds=ROOT_LIFETIME_SECONDS)


def generate_root_certificate() -> tuple[str, str]:
    """Generate a root certificate and its key as PEM. Each root has a unique subject, so that roots cannot be confused."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"{ROOT_NAME_PREFIX}{secrets.token_hex(4)}")])
    builder = certificate_builder(name, key.public_key(), (now - ROOT_BACKDATE, now + ROOT_LIFETIME), path_length=1)
    return sign_certificate(builder, key), private_key_to_pem(key)


def validate_root_certificate(pem: str, key: str = "") -> str:
    """Validate a user-supplied root and return it as normalized PEM. Raises InvalidArgument if it is invalid or `key` does not match."""
    root = load_certificate(pem)
    if root.subject != root.issuer or not is_ca(root) or not is_issued_by(root, root):
        raise InvalidArgument("invalid CA certificate: it must be a self-signed root with CA:TRUE")
    if not root.not_valid_before_utc <= datetime.now(UTC) < root.not_valid_after_utc:
        raise InvalidArgument(
            f"invalid CA certificate: it is only valid from {root.not_valid_before_utc:%F %T} to {root.not_valid_after_utc:%F %T} UTC"
        )
    if key and public_key_to_der(load_private_key(key).public_key()) != public_key_to_der(public_key(root)):
        raise InvalidArgument("invalid CA key: it does not match the CA certificate")
    return certificate_to_pem(root)


def cross_sign(pem: str, signer: str, key: str) -> str:
    """Sign the root `pem` with the root `signer` and its `key`, so that peers that trust only `signer` can verify the chain."""
    root, issuer = load_certificate(pem), load_certificate(signer)
    validity = (root.not_valid_before_utc, min(root.not_valid_after_utc, issuer.not_valid_after_utc))
    builder = certificate_builder(
        root.subject, public_key(root), validity, issuer=issuer, key_id=subject_key_id(root), path_length=0
    )
    return sign_certificate(builder, load_private_key(key))
