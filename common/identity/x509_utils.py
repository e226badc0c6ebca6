"""Builds, signs and loads X.509 certificates for CAs and nodes, using `cryptography`."""

from __future__ import annotations

import re
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from common.errors import InvalidArgument
from common.identity.certificate import BACKDATE_SECONDS, ROOT_BACKDATE_SECONDS

BACKDATE = timedelta(seconds=BACKDATE_SECONDS)
ROOT_BACKDATE = timedelta(seconds=ROOT_BACKDATE_SECONDS)
_PRIVATE_KEY_PEM = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE KEY-----\n?", re.DOTALL)
_DER, _PEM = serialization.Encoding.DER, serialization.Encoding.PEM
PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey | ed25519.Ed25519PublicKey


def certificate_builder(
    subject: x509.Name,
    public: PublicKey,
    validity: tuple[datetime, datetime],
    *,
    issuer: x509.Certificate | None = None,
    key_id: x509.SubjectKeyIdentifier | None = None,
    path_length: int | None = None,
) -> x509.CertificateBuilder:
    """Return a builder for a certificate that is self-signed unless `issuer` is given. Passing `path_length` makes it a CA certificate."""
    subject_id = key_id or x509.SubjectKeyIdentifier.from_public_key(public)
    issuer_id = subject_key_id(issuer) if issuer else subject_id
    for_ca = path_length is not None
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.subject if issuer else subject)
        .public_key(public)
        .serial_number(x509.random_serial_number())
        .not_valid_before(validity[0])
        .not_valid_after(validity[1])
        .add_extension(subject_id, critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer_id), critical=False)
        .add_extension(x509.BasicConstraints(ca=for_ca, path_length=path_length), critical=True)
        .add_extension(_key_usage(for_ca=for_ca), critical=True)
    )


def subject_key_id(cert: x509.Certificate) -> x509.SubjectKeyIdentifier:
    try:
        return cert.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        return x509.SubjectKeyIdentifier.from_public_key(cert.public_key())


def _key_usage(*, for_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not for_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=for_ca,
        crl_sign=for_ca,
        encipher_only=False,
        decipher_only=False,
    )


def sign_certificate(builder: x509.CertificateBuilder, key: PrivateKey) -> str:
    """Sign the certificate and return it as PEM."""
    algorithm = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return certificate_to_pem(builder.sign(key, algorithm))


def certificate_to_pem(cert: x509.Certificate) -> str:
    return cert.public_bytes(_PEM).decode()


def is_issued_by(cert: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Return whether `issuer` is a CA and signed `cert`."""
    try:
        cert.verify_directly_issued_by(issuer)
    except (InvalidSignature, ValueError, TypeError):
        return False
    return is_ca(issuer)


def is_ca(cert: x509.Certificate) -> bool:
    try:
        return cert.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        return False


def load_certificate(text: str) -> x509.Certificate:
    """Load the first certificate in PEM text. Raises InvalidArgument."""
    return load_certificates(text)[0]


def load_certificates(text: str) -> list[x509.Certificate]:
    """Load all certificates in PEM text. Raises InvalidArgument if there are none."""
    try:
        return x509.load_pem_x509_certificates(text.encode())
    except ValueError:
        raise InvalidArgument("invalid certificate: expected a PEM-encoded BEGIN CERTIFICATE block") from None


def load_private_key(text: str) -> PrivateKey:
    """Load an unencrypted PEM private key. Raises InvalidArgument."""
    try:
        key = serialization.load_pem_private_key(text.encode(), None)
    except (ValueError, TypeError):
        raise InvalidArgument("invalid CA key: expected an unencrypted PEM private key") from None
    if not isinstance(key, PrivateKey):
        raise InvalidArgument("invalid CA key: only ECDSA, RSA and Ed25519 keys are supported")
    return key


def load_chain_and_key(text: str) -> tuple[list[x509.Certificate], PrivateKey]:
    """Load certificates and a key in any order, and put the matching certificate first. Raises InvalidArgument if none matches."""
    chain, key = load_certificates(text), load_private_key("".join(_PRIVATE_KEY_PEM.findall(text)[:1]))
    chain.sort(key=lambda cert: cert.public_key() != key.public_key())
    if key.public_key() != chain[0].public_key():
        raise InvalidArgument("invalid certificate: the private key does not match the certificate")
    return chain, key


def public_key(cert: x509.Certificate) -> PublicKey:
    """Return the certificate's public key. Raises InvalidArgument for an unsupported key type."""
    key = cert.public_key()
    if not isinstance(key, PublicKey):
        raise InvalidArgument("invalid certificate: only ECDSA, RSA and Ed25519 keys are supported")
    return key


def public_key_to_der(key: PublicKey) -> bytes:
    return key.public_bytes(_DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def private_key_to_pem(key: PrivateKey) -> str:
    return key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
