"""Tests `shoal cluster` against canned responses, including the files that it reads."""

import codecs
import json
import os
from pathlib import Path

import pytest

from cli.commands.cluster.backup import read_passphrases
from cli.main import run_command_line
from common.errors import Unauthorized
from common.model import Cluster, Node, NodeDescription, Secret, SecretSpec
from common.protocol import cluster_backup
from manager.store.codec import encode_snapshot
from manager.store.unknown_fields import PreservedUnknownFields
from tests.unit.cli.fake import fake_daemon, json_response

ETCD_LOCATION = {"store": "etcd://a:2379", "prefix": "/shoal/x", "number": 3}


def test_migrate_to_etcd_waits_and_prints_new_location(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    location_response = json_response(ETCD_LOCATION)
    responses = {"POST /shoal/v1/cluster/migrate": location_response, "GET /shoal/v1/cluster/store": location_response}
    with fake_daemon(tmp_path, responses) as daemon:
        line = "cluster migrate --to etcd://a:2379 --prefix /shoal/x"
        assert run_command_line(["-H", daemon.url, *line.split()]) == 0
    assert capsys.readouterr().out == "The cluster state is now stored in etcd://a:2379 under /shoal/x.\n"
    assert daemon.lines == ["POST /shoal/v1/cluster/migrate", "GET /shoal/v1/cluster/store"]
    assert json.loads(daemon.requests[0][1]) == {"store": "etcd://a:2379", "prefix": "/shoal/x"}


def test_migrate_back_to_raft(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    responses = {"POST /shoal/v1/cluster/migrate": json_response({"store": "raft", "prefix": "", "number": 4})}
    with fake_daemon(tmp_path, responses) as daemon:
        assert run_command_line(["-H", daemon.url, "cluster", "migrate", "-d", "--to", "raft"]) == 0
    assert capsys.readouterr().out == "The cluster state is now stored on the managers (Raft).\n"


def test_notify_password_file_is_decoded_as_text(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    (tmp_path / "password").write_bytes("m\u00fcll\r\n".encode("utf-16"))
    with fake_daemon(tmp_path, {"POST /shoal/v1/cluster/receivers": json_response({})}) as daemon:
        line = ["notify", "add", "ops", "https://example.com", "--password-file", str(tmp_path / "password")]
        assert run_command_line(["-H", daemon.url, *line]) == 0
    assert json.loads(daemon.requests[0][1])["Password"] == "m\u00fcll"


@pytest.mark.parametrize(
    ("content", "typed_passphrase"),
    [
        (b"blue moon\r\nmore", "blue moon"),
        (codecs.BOM_UTF8 + b"blue moon\n", "blue moon"),
        ("m\u00fcll\r\n".encode("utf-16"), "m\u00fcll"),
        (b"m\xfcll", "m\udcfcll"),
        (b"\x01\x02\x00\x03\n", "\x01\x02\x00\x03"),
    ],
)
def test_passphrase_file_is_equivalent_to_typed_passphrase(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: bytes, typed_passphrase: str
) -> None:
    """Backups that an older release encrypted with the file's raw bytes can still be decrypted."""
    monkeypatch.setattr(cluster_backup, "SCRYPT_COST", 2)
    plain = cluster_backup.pack_backup(
        "cluster0",
        "2030-01-01T00:00:00+00:00",
        cluster_backup.ClusterBackupContent(cluster_key=bytes(32), revision=7, state=b"s"),
    )
    (tmp_path / "file").write_bytes(content)
    passphrases = read_passphrases(str(tmp_path / "file"))
    assert passphrases[0] == os.fsencode(typed_passphrase)
    for passphrase in (passphrases[0], content.partition(b"\n")[0].rstrip(b"\r\n")):
        assert (
            cluster_backup.decrypt_backup_with_any(cluster_backup.encrypt_backup(plain, passphrase), passphrases)
            == plain
        )
    with pytest.raises(Unauthorized):
        cluster_backup.decrypt_backup_with_any(cluster_backup.encrypt_backup(plain, b"other"), passphrases)


def pack_backup(*objects: Cluster | Node | Secret, kind: bytes = b"Secret") -> bytes:
    state = encode_snapshot(7, objects, PreservedUnknownFields()).replace(b"Secret", kind)
    return cluster_backup.pack_backup(
        "c",
        "2030-01-01T00:00:00+00:00",
        cluster_backup.ClusterBackupContent(cluster_key=bytes(32), revision=7, state=state),
    )


def test_verify_checks_and_summarizes_backup_without_a_daemon(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "backup"
    state = (
        Cluster(id="c"),
        Node(id="n", description=NodeDescription(hostname="a")),
        Secret(id="s", spec=SecretSpec(name="key", data=b"hush")),
    )

    def verify(data: bytes) -> tuple[int, str, str]:
        file.write_bytes(data)
        return run_command_line(["-H", "unix:///nowhere", "cluster", "verify", str(file)]), *capsys.readouterr()

    code, out, _ = verify(pack_backup(*state))
    assert code == 0
    assert "is a valid backup of cluster c as of 2030-01-01" in out
    assert [line.split() for line in out.splitlines()[-2:]] == [["nodes", "1", "a"], ["secrets", "1", "key"]]
    assert "hush" not in out
    for invalid_backup, message in (
        (pack_backup(*state)[:-1], "the backup is corrupt"),
        (pack_backup(*state, kind=b"Future"), "objects of unknown kind Future"),
        (pack_backup(*state[1:]), "the backup contains no cluster"),
    ):
        code, out, stderr = verify(invalid_backup)
        assert (code, out) == (1, "")
        assert message in stderr
