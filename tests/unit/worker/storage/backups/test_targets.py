"""Tests backup targets: their names and keys, and the errors of their repositories."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable
from common.model import Target
from worker.storage.backups.restic import translate_restic_error
from worker.storage.backups.subprocesses import require_backup_tools
from worker.storage.backups.targets import BackupTargetStore

OPEN_FAILURE = "Fatal: unable to open config file: {}\nIs there a repository at the following location?\n/b"
RETRY_NOTICE = "Stat(<config/>) returned error, retrying after 1.35s: {}"


def test_named_target_inherits_key_of_known_repository(tmp_path: Path) -> None:
    targets = BackupTargetStore(tmp_path / "backups")
    targets.save(Target(name="/mnt/b", repository="/mnt/b", key="k", initialized=True))
    targets.add(Target(name="disk", repository="/mnt/b", environment={"A": "b"}))
    expected = Target(name="disk", repository="/mnt/b", environment={"A": "b"}, key="k", initialized=True)
    assert targets.list() == [expected]
    assert targets.find("disk") == targets.find("/mnt/b") == expected
    assert (tmp_path / "backups/targets.json").stat().st_mode & 0o777 == 0o600
    with pytest.raises(Conflict):
        targets.add(Target(name="disk", repository="/mnt/c"))
    targets.remove("disk")
    with pytest.raises(NotFound):
        targets.find("disk")


def test_missing_restic_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Unavailable, match="volume backups require restic on this node: install"):
        require_backup_tools("restic")


@pytest.mark.parametrize("location", ["./here/b", "/volumes/b", "s3:", "-x:y"])
def test_invalid_repository_locations_are_rejected(tmp_path: Path, location: str) -> None:
    with pytest.raises(InvalidArgument):
        BackupTargetStore(tmp_path).add(Target(name="a", repository=location))


def test_secrets_of_cluster_targets_are_not_written_to_disk(tmp_path: Path) -> None:
    targets = BackupTargetStore(tmp_path / "backups")
    offsite = Target(name="offsite", repository="rest:http://me:hush@nas/", environment={"A": "hush"}, key="hush")
    targets.assigned = {"offsite": offsite}
    target = targets.find("offsite")
    assert (target.key, target.shared, target.initialized) == ("hush", True, False)
    targets.save(replace(target, initialized=True))
    assert targets.find("offsite").initialized
    assert all(b"hush" not in file.read_bytes() for file in (tmp_path / "backups").iterdir())
    targets.assigned = {}
    with pytest.raises(NotFound):
        targets.find("offsite")


@pytest.mark.parametrize(
    ("code", "stderr", "kind"),
    [
        (1, "Fatal: wrong password or no key found", Forbidden),
        (12, "Fatal: something new", Forbidden),
        (10, "Fatal: repository does not exist", NotFound),
        (1, OPEN_FAILURE.format("stat /b/config: no such file or directory"), NotFound),
        (1, OPEN_FAILURE.format("<config/> does not exist"), NotFound),
        (1, OPEN_FAILURE.format("dial tcp 127.0.0.1:404: connect: connection refused"), Unavailable),
        (1, OPEN_FAILURE.format("dial tcp: lookup nas: no such host"), Unavailable),
        (1, OPEN_FAILURE.format("unexpected HTTP response (401): 401 Unauthorized"), Unavailable),
        (1, RETRY_NOTICE.format("Stat: The specified bucket does not exist."), NotFound),
        (1, RETRY_NOTICE.format("unexpected HTTP response (503): 503 Service Unavailable"), Unavailable),
        (1, "Fatal: unable to start the sftp session, error: read |0: file already closed", Unavailable),
        (
            1,
            "Remove(<snapshot/97895728d8>) returned error: blob not removed, server response: 403 Forbidden",
            Forbidden,
        ),
        (3, "Remove(<snapshot/97895728d8>) failed: unexpected HTTP response (403): 403 Forbidden", Forbidden),
        (11, "", Conflict),
        (1, "Fatal: all else", ShoalError),
    ],
)
def test_restic_failures_map_to_error_types(code: int, stderr: str, kind: type[ShoalError]) -> None:
    error = translate_restic_error(code, stderr, "/b")
    assert type(error) is kind
    assert "/b" in error.message


@pytest.mark.parametrize("template", [OPEN_FAILURE, RETRY_NOTICE])
@pytest.mark.parametrize(
    "cause",
    [
        "Stat: The AWS Access Key Id you provided does not exist in our records.",
        "Stat: The access key ID you provided does not exist in our records.",
        "Stat: The request signature we calculated does not match the signature you provided.",
        "Stat: The provided token has expired.",
        "Stat: Access Denied.",
    ],
)
def test_rejected_s3_key_is_not_reported_as_a_missing_repository(template: str, cause: str) -> None:
    error = translate_restic_error(1, template.format(cause), "s3:https://s3.example.com/b")
    assert type(error) is Unavailable
    assert f"rejected the credentials: {cause}" in error.message.replace("unable to open config file: ", "")
    assert "`shoal volume target update NAME --env-file FILE`" in error.message
