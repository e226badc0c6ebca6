"""Tests root and node certificates: their contents, validity periods and verification."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509.oid import NameOID

from common.errors import Forbidden, InvalidArgument
from common.identity.requests import generate_key_and_csr, make_csr
from common.identity.tls import PeerIdentity
from manager.auth.ca.certificates import (
    certificate_identity,
    matches_csr,
    sign_csr,
    verified_csr_public_key,
    verify_certificate_chain,
)
from manager.auth.ca.roots import cross_sign, generate_root_certificate, validate_root_certificate
from tests.harness.root_certificates import make_key as any_key
from tests.harness.root_certificates import make_root_ca

NODE = PeerIdentity("node1", "worker", "cluster0")
WEEK = timedelta(days=7)


def load(text: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(text.encode())


def csr(kind: str, subject: str = "") -> str:
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject)] if subject else [])
    key = any_key(kind)
    builder = x509.CertificateSigningRequestBuilder().subject_name(name)
    return (
        builder.sign(key, None if kind == "ed25519" else hashes.SHA256())
        .public_bytes(serialization.Encoding.PEM)
        .decode()
    )


def test_root_is_valid_for_20_years_and_has_unique_subject() -> None:
    root = load(generate_root_certificate()[0])
    assert root.not_valid_after_utc - datetime.now(UTC) > timedelta(days=19 * 365)
    assert root.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    assert root.subject != load(generate_root_certificate()[0]).subject


def test_only_the_public_key_is_taken_from_a_csr() -> None:
    root, key = generate_root_certificate()
    csr_pem = csr("ec", "somebody else")
    certificate = sign_csr(csr_pem, NODE, WEEK, root, key)
    assert certificate_identity(certificate) == NODE
    assert matches_csr(certificate, csr_pem)
    assert not matches_csr(certificate, generate_key_and_csr()[1])
    parsed = load(certificate)
    names = parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["shoal-worker", "node1"]
    assert not parsed.extensions.get_extension_for_class(x509.BasicConstraints).value.ca


def test_certificate_is_backdated_one_hour_for_clock_skew() -> None:
    root, key = generate_root_certificate()
    parsed, now = load(sign_csr(generate_key_and_csr()[1], NODE, WEEK, root, key)), datetime.now(UTC)
    assert abs(parsed.not_valid_after_utc - now - WEEK) < timedelta(seconds=10)
    assert abs(now - parsed.not_valid_before_utc - timedelta(hours=1)) < timedelta(seconds=10)


def test_no_certificate_outlives_its_root() -> None:
    root = make_root_ca(end=timedelta(days=2))
    parsed = load(sign_csr(generate_key_and_csr()[1], NODE, WEEK, root.certificate, root.key))
    assert parsed.not_valid_after_utc == load(root.certificate).not_valid_after_utc


@pytest.mark.parametrize(
    ("request_text", "expected"),
    [
        ("", "expected a PEM block"),
        ("-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n", "expected a PEM block"),
        (csr("rsa"), "an ECDSA key"),
        (csr("ed25519"), "an ECDSA key"),
    ],
)
def test_invalid_csr_is_rejected(request_text: str, expected: str) -> None:
    with pytest.raises(InvalidArgument, match=expected):
        verified_csr_public_key(request_text)


def test_csr_with_invalid_signature_is_rejected() -> None:
    original, other = (x509.load_pem_x509_csr(generate_key_and_csr()[1].encode()) for _ in range(2))
    der = original.public_bytes(serialization.Encoding.DER)
    forged = der.replace(
        original.public_key().public_bytes(*PUBLIC_KEY_DER), other.public_key().public_bytes(*PUBLIC_KEY_DER)
    )
    assert forged != der
    text = x509.load_der_x509_csr(forged).public_bytes(serialization.Encoding.PEM).decode()
    with pytest.raises(InvalidArgument, match="the signature does not match its public key"):
        verified_csr_public_key(text)


PUBLIC_KEY_DER = (serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


@pytest.mark.parametrize("kind", ["ec", "rsa", "ed25519"])
def test_user_supplied_root_issues_certificates_and_can_be_cross_signed(kind: str) -> None:
    old, new = make_root_ca(kind, name="old"), make_root_ca(kind, name="new")
    assert validate_root_certificate(new.certificate, new.key) == new.certificate
    leaf = sign_csr(generate_key_and_csr()[1], NODE, WEEK, new.certificate, new.key)
    verify_certificate_chain(leaf, old.certificate + new.certificate)
    with pytest.raises(Forbidden, match="was not issued by this cluster's root CA"):
        verify_certificate_chain(leaf, old.certificate)
    verify_certificate_chain(leaf + cross_sign(new.certificate, old.certificate, old.key), old.certificate)


def test_node_certificate_cannot_act_as_ca() -> None:
    root, key = generate_root_certificate()
    node_key, request = generate_key_and_csr()
    node = sign_csr(request, PeerIdentity("node0", "manager", "cluster0"), WEEK, root, key)
    forged = sign_csr(
        make_csr(generate_key_and_csr()[0]), PeerIdentity("node9", "manager", "cluster0"), WEEK, node, node_key
    )
    with pytest.raises(Forbidden):
        verify_certificate_chain(forged + node, root)


@pytest.mark.parametrize(
    ("root", "key", "expected"),
    [
        ("x", "", "expected a PEM-encoded"),
        (make_root_ca(ca=False).certificate, "", "CA:TRUE"),
        (make_root_ca(end=timedelta(hours=-1)).certificate, "", "only"),
        (make_root_ca().certificate, make_root_ca().key, "does not match the CA certificate"),
        (make_root_ca().certificate, "x", "unencrypted PEM private key"),
        (
            sign_csr(generate_key_and_csr()[1], NODE, WEEK, *generate_root_certificate()),
            "",
            "must be a self-signed root",
        ),
    ],
)
def test_invalid_root_is_rejected(root: str, key: str, expected: str) -> None:
    with pytest.raises(InvalidArgument, match=expected):
        validate_root_certificate(root, key)
