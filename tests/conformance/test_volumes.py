"""Tests the local volume driver (worker/volumes/local.py), with real mounts."""

import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from common.errors import Conflict, InvalidArgument, NotFound, ShoalError
from common.settings import DaemonSettings
from tests.harness.image_store import list_tree, unmount_and_remove
from worker.host.events import EventBus
from worker.images.overlay import mounts_below
from worker.volumes.local import ANONYMOUS_LABEL, LocalVolumeStore

TMPFS = {"type": "tmpfs", "device": "tmpfs", "o": "size=1m,mode=0750"}


@pytest.fixture
def root() -> Iterator[Path]:
    directory = Path(tempfile.mkdtemp(prefix="shoal-volumes-", dir="/dev/shm"))
    yield directory
    unmount_and_remove(directory)


@pytest.fixture
async def volumes(root: Path) -> AsyncIterator[LocalVolumeStore]:
    driver = LocalVolumeStore(DaemonSettings(root=root), EventBus())
    await driver.load_and_recover()
    yield driver
    await driver.close()


async def restarted_driver(root: Path) -> LocalVolumeStore:
    """Return a new driver on the same directory, as after a daemon restart."""
    driver = LocalVolumeStore(DaemonSettings(root=root), EventBus())
    await driver.load_and_recover()
    return driver


async def test_create_is_idempotent(volumes: LocalVolumeStore) -> None:
    info = await volumes.create("data", labels={"a": "b"})
    assert await volumes.create("data") == info
    assert volumes.get("data").labels == {"a": "b"}
    assert [volume.name for volume in volumes.list()] == ["data"]
    assert volumes.list() is volumes.list()
    with pytest.raises(Conflict, match="different options"):
        await volumes.create("data", options=TMPFS)
    with pytest.raises(NotFound, match="get nothing: no such volume"):
        volumes.get("nothing")


@pytest.mark.parametrize("file", ["volume.json", "home.json"])
async def test_unreadable_volume_is_skipped_and_keeps_its_data(
    volumes: LocalVolumeStore, root: Path, file: str
) -> None:
    data = Path((await volumes.create("broken")).mountpoint)
    await volumes.create("intact")
    (data / "file").write_text("content")
    (data.parent / file).write_text("{")
    restarted = await restarted_driver(root)
    assert [volume.name for volume in restarted.list()] == ["intact"]
    with pytest.raises(Conflict, match="the records of volume broken are unreadable"):
        await restarted.create("broken")
    assert (data / "file").read_text() == "content"


async def test_an_empty_name_is_an_anonymous_volume(volumes: LocalVolumeStore) -> None:
    info = await volumes.create("")
    assert len(info.name) == 64
    assert ANONYMOUS_LABEL in (info.labels or {})


@pytest.mark.parametrize("name", ["../x", "a/b", ".hidden", "-x", "a b", "x" * 256])
async def test_invalid_names_are_rejected(volumes: LocalVolumeStore, name: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid characters"):
        await volumes.create(name)


async def test_other_drivers_are_refused(volumes: LocalVolumeStore) -> None:
    with pytest.raises(NotFound, match='plugin "nfs-plugin" not found'):
        await volumes.create("x", driver="nfs-plugin")


async def test_volume_in_use_cannot_be_removed(volumes: LocalVolumeStore) -> None:
    await volumes.create("data")
    directory = await volumes.acquire("data", "c1")
    assert await volumes.acquire("data", "c2") == directory
    assert await volumes.acquire("data", "c1") == directory
    assert volumes.containers_using("data") == ["c1", "c2"]
    with pytest.raises(Conflict, match=r"volume is in use - \[c1, c2\]"):
        await volumes.remove("data", force=True)
    for user in ("c1", "c1", "c2"):
        await volumes.release("data", user)
    await volumes.remove("data")
    assert not directory.exists()
    await volumes.remove("data", force=True)
    with pytest.raises(NotFound):
        await volumes.remove("data")


async def test_volume_with_mount_options_is_mounted_only_while_in_use(volumes: LocalVolumeStore, root: Path) -> None:
    await volumes.create("t", options=TMPFS)
    assert mounts_below(root) == []
    directory = await volumes.acquire("t", "c1")
    await volumes.acquire("t", "c2")
    assert mounts_below(root) == [directory]
    assert directory.stat().st_mode & 0o777 == 0o750
    await volumes.release("t", "c1")
    assert mounts_below(root) == [directory]
    await volumes.mark_container_stopped("t", "c2")
    assert mounts_below(root) == []
    assert volumes.containers_using("t") == ["c2"]
    await volumes.acquire("t", "c2")
    assert mounts_below(root) == [directory]
    await volumes.release("t", "c2")
    assert mounts_below(root) == []
    assert volumes.containers_using("t") == []


async def test_removing_bind_volume_keeps_host_data(volumes: LocalVolumeStore) -> None:
    host_dir = Path(tempfile.mkdtemp(dir="/dev/shm"))
    try:
        (host_dir / "x").write_text("data")
        await volumes.create("b", options={"type": "none", "device": str(host_dir), "o": "bind"})
        directory = await volumes.acquire("b", "c")
        assert (directory / "x").read_text() == "data"
        await volumes.release("b", "c")
        await volumes.remove("b")
        assert (host_dir / "x").read_text() == "data"
    finally:
        shutil.rmtree(host_dir)


async def test_failed_mount_does_not_register_user(volumes: LocalVolumeStore) -> None:
    await volumes.create("b", options={"type": "none", "device": "/not/there", "o": "bind"})
    with pytest.raises(ShoalError, match=r"failed to mount local volume: .*/not/there"):
        await volumes.acquire("b", "c")
    assert volumes.containers_using("b") == []
    await volumes.remove("b")


async def test_volume_is_populated_from_image_once_with_metadata(volumes: LocalVolumeStore, tmp_path: Path) -> None:
    source = tmp_path / "image"
    (source / "sub").mkdir(parents=True)
    (source / "sub/file").write_text("x")
    (source / "link").symlink_to("sub/file")
    os.chown(source, 1000, 1001)
    source.chmod(0o750)
    (source / "sub/file").chmod(0o4711)
    os.setxattr(source / "sub/file", "trusted.test", b"v")
    await volumes.create("data")
    await volumes.populate_from_image("data", source)
    directory = await volumes.acquire("data", "c")
    status = directory.stat()
    assert (status.st_uid, status.st_gid, status.st_mode & 0o7777) == (1000, 1001, 0o750)
    assert list_tree(directory) == {"sub", "sub/file", "link"}
    assert (directory / "sub/file").stat().st_mode & 0o7777 == 0o4711
    assert os.getxattr(directory / "sub/file", "trusted.test") == b"v"
    (directory / "sub/file").write_text("mine")
    await volumes.populate_from_image("data", source)
    assert (directory / "sub/file").read_text() == "mine"


async def test_restarted_daemon_recovers_volumes_and_mounts(volumes: LocalVolumeStore, root: Path) -> None:
    await volumes.create("kept", labels={"a": "b"})
    for name, user in (("used", "c1"), ("unused", "c2")):
        await volumes.create(name, options=TMPFS)
        await volumes.acquire(name, user)
    (root / "volumes" / ".new-half" / "_data").mkdir(parents=True)
    new = await restarted_driver(root)
    await new.recover({"used": ["c1"], "unused": ["c2"], "kept": []}, running=["c1"])
    assert [info.name for info in new.list()] == ["kept", "unused", "used"]
    assert (new.containers_using("used"), new.containers_using("unused")) == (["c1"], ["c2"])
    assert mounts_below(root) == [root / "volumes/used/_data"]
    assert not (root / "volumes/.new-half").exists()
    await new.release("used", "c1")
    assert mounts_below(root) == []


async def test_disk_usage(volumes: LocalVolumeStore) -> None:
    await volumes.create("data")
    (await volumes.acquire("data", "c") / "f").write_bytes(bytes(1234))
    (usage,) = await volumes.disk_usage()
    assert (usage["Name"], usage["UsageData"]) == ("data", {"Size": 1234, "RefCount": 1})
