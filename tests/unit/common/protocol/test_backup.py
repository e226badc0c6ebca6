"""Tests the cluster backup file format: round trips, encryption and rejection of invalid files."""

import hashlib

import pytest

from common.errors import InvalidArgument, Unauthorized
from common.protocol import cluster_backup
from common.protocol.cluster_backup import ClusterBackupContent

CONTENT = ClusterBackupContent(cluster_key=bytes(32), revision=7, state=b"the state")


@pytest.fixture
def plain() -> bytes:
    return cluster_backup.pack_backup("cluster0", "2030-01-01T00:00:00+00:00", CONTENT)


@pytest.fixture
def encrypted(plain: bytes, monkeypatch: pytest.MonkeyPatch) -> bytes:
    monkeypatch.setattr(cluster_backup, "SCRYPT_COST", 2)
    return cluster_backup.encrypt_backup(plain, b"pass")


def test_plain_and_encrypted_backups_round_trip(plain: bytes, encrypted: bytes) -> None:
    assert cluster_backup.unpack_backup(plain) == CONTENT
    assert b"the state" not in encrypted
    assert cluster_backup.read_backup_header(encrypted).cluster_id == "cluster0"
    assert cluster_backup.decrypt_backup(encrypted, b"pass") == plain
    assert cluster_backup.decrypt_backup(plain, b"any") == plain


def test_wrong_passphrase_is_rejected(encrypted: bytes) -> None:
    with pytest.raises(Unauthorized, match="cannot decrypt the backup: incorrect passphrase"):
        cluster_backup.decrypt_backup(encrypted, b"other")
    with pytest.raises(InvalidArgument, match="is encrypted"):
        cluster_backup.unpack_backup(encrypted)


def test_any_modified_byte_or_truncation_is_detected(plain: bytes, encrypted: bytes) -> None:
    assert _try_decrypt(encrypted) == plain
    for offset in range(len(encrypted)):
        changed = bytearray(encrypted)
        changed[offset] ^= 1
        assert _try_decrypt(bytes(changed)) is None
    for size in range(len(encrypted)):
        assert _try_decrypt(encrypted[:size]) is None


def test_non_backup_files_are_rejected() -> None:
    for foreign in (b"", b"PK\x03\x04", bytes(4096)):
        with pytest.raises(InvalidArgument, match="not a cluster backup"):
            cluster_backup.read_backup_header(foreign)


def test_newer_format_version_is_reported(plain: bytes) -> None:
    newer = plain[:-32].replace(b"\xa6format\x01", b"\xa6format\x02")
    newer += hashlib.sha256(newer).digest()
    with pytest.raises(InvalidArgument, match="format 2"):
        cluster_backup.read_backup_header(newer)


def _try_decrypt(data: bytes) -> bytes | None:
    try:
        return cluster_backup.decrypt_backup(data, b"pass")
    except (InvalidArgument, Unauthorized):
        return None
