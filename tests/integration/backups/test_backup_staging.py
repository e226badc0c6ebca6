"""Tests the staging copy of a backup with and without reflinks, and that a backup leaves the disk's reserve free."""

import mmap
import os
import random
import shutil
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from common.errors import NoSpace
from common.model import Target
from common.settings import DaemonSettings
from tests.harness.filesystems import MIB, mounted_filesystem
from tests.harness.storage import create_quiescer
from tests.unit.worker.storage.replication.replica_pair import describe_tree
from worker.host.events import EventBus
from worker.storage.backups import mirror as mirror_module
from worker.storage.backups.mirror import VolumeMirror
from worker.storage.backups.repository import BackupRepository
from worker.storage.backups.restic import ResticRunner
from worker.storage.backups.staging import stage_volume_for_backup
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.volumes.local import LocalVolumeStore
from worker.volumes.pool.devices import allocate_range


@pytest.fixture(params=["ext4", "xfs"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    with mounted_filesystem(tmp_path, request.param) as directory:
        (directory / "source").mkdir()
        (directory / "copy").mkdir()
        yield directory


def create_mirror(disk: Path) -> VolumeMirror:
    return VolumeMirror(disk / "source", disk / "copy", reflink=disk.name == "xfs")


def leave_free(disk: Path, size: int) -> None:
    (disk / "filler").touch()
    allocate_range(disk / "filler", 0, shutil.disk_usage(disk).free - size)


def change_randomly(source: Path, chance: random.Random) -> None:
    path, other = (source.joinpath(*chance.choices("abc", k=chance.randint(1, 2))) for _ in range(2))
    changes = [
        lambda: path.write_bytes(chance.randbytes(chance.choice([0, 10, 4096, 300_000]))),
        lambda: os.truncate(path, chance.randrange(600_000)),
        lambda: path.rename(other),
        lambda: path.is_file() and other.hardlink_to(path),
        lambda: path.symlink_to("missing/file"),
        lambda: path.chmod(chance.randrange(0o7777)),
        lambda: os.setxattr(path, "user.tag", chance.randbytes(4)),
        lambda: shutil.rmtree(path),
        path.mkdir,
        path.unlink,
    ]
    with suppress(OSError):
        chance.choice(changes)()


def test_copy_equals_the_volume_after_any_changes(disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirror_module, "_TIMESTAMP_SLACK_NS", 20 * 10**6)  # so that some files count as unchanged
    mirror = create_mirror(disk)
    chance = random.Random(1)
    for _ in range(100):
        for _ in range(20):
            change_randomly(disk / "source", chance)
        mirror.update(is_frozen=chance.random() < 0.5)
        assert describe_tree(disk / "copy") == describe_tree(disk / "source")


def test_mmap_writes_are_copied(disk: Path) -> None:
    mirror = create_mirror(disk)
    (disk / "source/file").write_bytes(b"0" * 4096)
    with (disk / "source/file").open("r+b") as file, mmap.mmap(file.fileno(), 4096) as memory:
        for value in range(3):
            memory[0] = value
            mirror.update(is_frozen=value > 0)
            assert (disk / "copy/file").read_bytes()[0] == value


async def test_volume_larger_than_the_free_space_is_cloned_or_refused_beforehand(disk: Path) -> None:
    volumes = LocalVolumeStore(DaemonSettings(root=disk), EventBus())
    await volumes.load_and_recover()
    data = Path((await volumes.create("db")).mountpoint)
    (data / "table").write_bytes(os.urandom(MIB) * 30)
    leave_free(disk, 25 * MIB)
    no_containers: Any = SimpleNamespace(list=list)
    quiescer = VolumeQuiescer(volumes, no_containers, no_containers)

    with pytest.raises(NoSpace, match="its staging copy needs") if disk.name == "ext4" else nullcontext():
        async with stage_volume_for_backup(volumes, quiescer, "db", lambda _: nullcontext(True)) as staged:
            assert describe_tree(staged.directory) == describe_tree(data)
            assert shutil.disk_usage(disk).free > 24 * MIB
    assert os.listdir(disk / "volumes") == ["db"]


@pytest.mark.parametrize("disk", ["ext4"], indirect=True)
def test_copy_stops_at_the_reserve_if_the_volume_has_grown(disk: Path) -> None:
    (disk / "source/table").write_bytes(os.urandom(MIB) * 30)
    leave_free(disk, 25 * MIB)
    with pytest.raises(NoSpace, match="the backup was stopped"):
        create_mirror(disk).update(is_frozen=False)
    assert shutil.disk_usage(disk).free > 10 * MIB


async def test_repository_on_the_same_disk_does_not_fill_it(tmp_path: Path) -> None:
    with mounted_filesystem(tmp_path, "ext4", 4096 * MIB) as disk:
        target = Target(name="local", repository=str(disk / "repository"), key="key")
        restic = ResticRunner(DaemonSettings(root=disk, state=tmp_path / "state"), "node", target)
        await restic.run("init")
        await restic.run("backup", __file__)
        earlier_packs = {*disk.glob("repository/data/*/*")}
        (disk / "table").write_bytes(os.urandom(100 * MIB))
        leave_free(disk, shutil.disk_usage(disk).total // 20 + 5 * MIB)
        with pytest.raises(NoSpace, match="the backup was stopped"):
            await restic.run("backup", str(disk / "table"))
        assert {*disk.glob("repository/data/*/*")} == earlier_packs


@pytest.mark.parametrize("disk", ["ext4"], indirect=True)
async def test_restic_skips_unchanged_files_but_not_a_change_that_keeps_the_mtime(
    disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = DaemonSettings(root=disk, state=tmp_path / "state")
    volumes = LocalVolumeStore(settings, EventBus())
    await volumes.load_and_recover()
    restic = ResticRunner(settings, "node", Target(name="local", repository=str(disk / "repository"), key="key"))
    await restic.run("init")
    skipped_counts = []
    stream_json = restic.stream_json

    async def record_summary(*arguments: Any, **options: Any) -> Any:
        async for document in stream_json(*arguments, **options):
            if document["message_type"] == "summary":
                skipped_counts.append(document["files_unmodified"])
            yield document

    async def back_up() -> None:
        async with stage_volume_for_backup(
            volumes, create_quiescer(volumes), "db", lambda _: nullcontext(True)
        ) as staged:
            assert [message async for message in staged.save(BackupRepository(restic), "db", [])]

    monkeypatch.setattr(restic, "stream_json", record_summary)
    file = Path((await volumes.create("db")).mountpoint) / "photo"
    file.write_text("old")
    await back_up()
    await back_up()
    before = file.stat()
    file.write_text("new")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    await back_up()
    assert skipped_counts == [0, 1, 0]
    assert await restic.run("dump", "latest", "/volumes/db/photo") == b"new"
