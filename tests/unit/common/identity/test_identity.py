"""Tests the node identity file, the encryption of its keys, and certificate parsing."""

import base64
import ssl
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import NameOID
from msgspec.structs import replace

from common.errors import InvalidArgument, Unauthorized, Unavailable
from common.identity import NodeIdentityFile, NodeSecretKeys
from common.identity.autolock import decrypt_node_keys, encrypt_node_keys, make_unlock_key
from common.identity.certificate import Certificate, format_x509_name, parse_pem_bundle
from common.identity.trust import tls_info
from tests.harness.identities import RootIssuer

DER = serialization.Encoding.DER


def test_first_start_creates_a_persistent_identity(tmp_path: Path) -> None:
    file = NodeIdentityFile(tmp_path)
    first = file.load()
    assert first.keys is not None
    assert (len(first.node_id), len(first.keys.cluster), first.role, first.cluster_id) == (25, 32, "manager", "")
    assert NodeIdentityFile(tmp_path).load() == first
    assert file.path.stat().st_mode & 0o777 == 0o600
    assert first.renew_at == float("inf")
    assert tls_info(first) is None


def test_legacy_identity_files_are_migrated(tmp_path: Path) -> None:
    (tmp_path / "node-id").write_text("node0\n")
    (tmp_path / "cluster.key").write_bytes(bytes(range(32)))
    identity = NodeIdentityFile(tmp_path).load()
    assert (identity.node_id, identity.keys) == ("node0", NodeSecretKeys(cluster=bytes(range(32))))
    assert [path.name for path in tmp_path.iterdir()] == ["swarm"]
    assert NodeIdentityFile(tmp_path).load() == identity


def test_corrupt_identity_error_names_the_file(tmp_path: Path) -> None:
    file = NodeIdentityFile(tmp_path)
    file.load()
    file.path.write_text("{")
    with pytest.raises(Unavailable, match=r"cannot read the node identity from .*swarm/identity\.json"):
        file.load()


def test_locked_identity_opens_only_with_its_unlock_key(tmp_path: Path) -> None:
    file, key = NodeIdentityFile(tmp_path), make_unlock_key()
    unlocked = replace(file.load(), keys=NodeSecretKeys(tls="private", cluster=b"c" * 32, log=b"l" * 32))
    file.save_with_unlock_key(unlocked, key)
    assert b"private" not in file.path.read_bytes()
    reopened = NodeIdentityFile(tmp_path)
    locked = reopened.load()
    assert (locked.keys, locked.node_id) == (None, unlocked.node_id)
    for wrong_key in (make_unlock_key(), "", "SWMKEY-1-x", "SWMKEY-1-é", key.removeprefix("SWMKEY-1-")):
        with pytest.raises(Unauthorized, match="invalid key provided"):
            reopened.unlock(locked, wrong_key)
    reopened.save(replace(locked, managers=["a:1"]))  # a locked node can still update unencrypted fields
    assert reopened.unlock(reopened.load(), key) == replace(unlocked, managers=["a:1"])
    reopened.save(replace(unlocked, role="worker"))  # encrypted with the key remembered from the unlock
    assert reopened.load().keys is None
    reopened.save_with_unlock_key(unlocked, None)
    assert NodeIdentityFile(tmp_path).load() == unlocked


def test_unlock_key_uses_docker_format() -> None:
    key = make_unlock_key()
    assert key.startswith("SWMKEY-1-")
    assert len(base64.b64decode(key.removeprefix("SWMKEY-1-") + "=")) == 32
    assert decrypt_node_keys(encrypt_node_keys(NodeSecretKeys(tls="x"), key), key) == NodeSecretKeys(tls="x")


def test_certificate_fields_are_parsed() -> None:
    root = RootIssuer()
    identity = root.identity("node0")
    reference = x509.load_pem_x509_certificate(identity.certificate.encode())
    parsed = Certificate.from_pem(identity.certificate + root.pem)
    assert parsed.der == reference.public_bytes(DER)
    assert (parsed.issuer, parsed.subject) == (reference.issuer.public_bytes(), reference.subject.public_bytes())
    assert parsed.public_key == reference.public_key().public_bytes(
        DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    assert (parsed.not_before, parsed.not_after) == (
        reference.not_valid_before_utc.timestamp(),
        reference.not_valid_after_utc.timestamp(),
    )
    assert parse_pem_bundle(root.pem + identity.certificate)[1] == parsed.der


def test_expiry_after_2049_is_parsed() -> None:
    text = RootIssuer().identity("a", life=timedelta(days=36525)).certificate
    reference = x509.load_pem_x509_certificate(text.encode())
    assert Certificate.from_pem(text).not_after == reference.not_valid_after_utc.timestamp()


def test_renewal_is_due_at_half_of_lifetime_with_jitter() -> None:
    now = datetime.now(UTC).timestamp()  # valid from 2 days ago, including 1 hour for clock skew
    half, lifetime = 86400 + 1800, 6 * 86400 - 3600
    identities = [RootIssuer().identity(f"node{number}", life=timedelta(days=4)) for number in range(8)]
    delays = [identity.renew_at - now for identity in identities]
    assert all(half - 5 < delay < half + 0.1 * lifetime + 5 for delay in delays)
    assert max(delays) - min(delays) > 3600  # renewals are jittered


@pytest.mark.parametrize(
    "text",
    ["", "x", *map(ssl.DER_cert_to_PEM_cert, (b"", b"\x30\x03\x30\x01\x00", b"\x30\x82", bytes(9)))],
)
def test_invalid_certificate_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid certificate"):
        Certificate.from_pem(text)


def test_tls_info_reports_trust_roots_and_issuer() -> None:
    old, new = RootIssuer("old"), RootIssuer("new")
    identity = new.identity("node0", roots=[old.pem])
    info = tls_info(identity)
    assert info is not None
    assert info.trust_root == new.pem + old.pem
    assert base64.b64decode(info.cert_issuer_subject) == new.certificate.subject.public_bytes()
    spki = new.certificate.public_key().public_bytes(DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    assert base64.b64decode(info.cert_issuer_public_key) == spki


def test_standalone_node_does_not_import_cryptography(tmp_path: Path) -> None:
    code = "import sys, common.identity as i, common.identity.tls, common.identity.trust; from pathlib import Path; "
    code += "i.NodeIdentityFile(Path(sys.argv[1])).load(); sys.exit('cryptography' in sys.modules)"
    subprocess.run([sys.executable, "-c", code, str(tmp_path)], check=True)


@pytest.mark.parametrize(
    ("names", "text"),
    [
        (["US", "Let's Encrypt", "R11"], "Let's Encrypt (R11)"),
        (["", "", "Bäcker CA"], "Bäcker CA"),
        (["US", "", ""], ""),
    ],
)
def test_issuer_display_name(names: list[str], text: str) -> None:
    kinds = (NameOID.COUNTRY_NAME, NameOID.ORGANIZATION_NAME, NameOID.COMMON_NAME)
    parts = [x509.NameAttribute(kind, name) for kind, name in zip(kinds, names, strict=True) if name]
    assert format_x509_name(x509.Name(parts).public_bytes()) == text
