"""Tests backup series, keys and test restores with the real restic. A recreated volume must not displace the earlier series."""

import os
import socket
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import Conflict, ShoalError, Unavailable
from common.model import Target
from common.settings import DaemonSettings
from tests.harness.storage import create_backup_operations
from tests.harness.wait import eventually
from worker.host.events import EventBus
from worker.peers.client import PeerClient
from worker.volumes.local import LocalVolumeStore

pytestmark = pytest.mark.long


class Node:
    """Backs up the volume `data` with the real restic, without a daemon."""

    def __init__(self, directory: Path) -> None:
        settings, events = DaemonSettings(root=directory / "root", state=directory / "state"), EventBus()
        self.volumes = LocalVolumeStore(settings, events)
        self.backups = create_backup_operations(settings, self.volumes, PeerClient(), "node1")
        self.target = self.backups.targets.add(
            Target(name="disk", repository=str(directory / "repository"), key="secret")
        )

    @property
    def directory(self) -> Path:
        return Path(self.volumes.get("data").mountpoint)

    async def back_up(self) -> str:
        """Back up as a plan does, and return the short snapshot ID."""
        messages = [message async for message in self.backups.back_up("data", "disk", tag=self.backups.cluster_tag)]
        return str(messages[-1]["aux"]["ID"][:8])

    async def back_up_without_series(self) -> str:
        """Back up as a plan from before 0.2.0 did, with only the cluster tag."""
        await self.backups.ensure_repository(self.target)
        progress = self.backups.repository(self.target).save("data", self.directory, tags=[self.backups.cluster_tag])
        return str([message async for message in progress][-1]["aux"]["ID"][:8])

    async def recreate_volume(self) -> None:
        await self.volumes.remove("data")
        second = int(time.time())
        await eventually(lambda: int(time.time()) > second)  # creation times have a resolution of one second
        await self.volumes.create("data")

    async def restore(self, at: str = "") -> None:
        async for _ in self.backups.restore("data", "disk", at=at, set_aside=True):
            pass

    async def keep_last(self) -> list[str]:
        """Apply `keep: {last: 1}` and return the remaining snapshots."""
        await self.backups.apply_retention("data", "disk", {"last": 1})
        return [snapshot.id[:8] for snapshot in await self.backups.list_snapshots("disk")]


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    created = Node(tmp_path)
    await created.volumes.load_and_recover()
    await created.volumes.create("data")
    (created.directory / "rows").write_text("precious")
    yield created
    await created.volumes.close()


async def test_retention_keeps_the_series_of_a_lost_volume(node: Node) -> None:
    good = await node.back_up()
    await node.recreate_volume()
    await node.back_up()
    newest = await node.back_up()
    assert await node.keep_last() == [good, newest]


async def test_retention_assigns_untagged_snapshots_to_a_series_by_time(node: Node) -> None:
    good = await node.back_up_without_series()
    await node.recreate_volume()
    await node.back_up_without_series()
    newest = await node.back_up()
    assert await node.keep_last() == [good, newest]


async def test_restored_volume_continues_the_series_of_its_snapshot(node: Node) -> None:
    await node.back_up()
    await node.recreate_volume()
    await node.restore()
    newest = await node.back_up()
    assert await node.keep_last() == [newest]


async def test_ambiguous_restore_is_decided_by_snapshot_id(node: Node) -> None:
    good = await node.back_up()
    identity = node.volumes.ensure_identity("data")
    await node.recreate_volume()
    (node.directory / "rows").write_text("initialized")
    await node.back_up()
    with pytest.raises(Conflict, match=f"--snapshot {good}"):
        await node.restore()
    await node.restore(f"snapshot:{good}")
    assert (node.directory / "rows").read_text() == "precious"
    assert node.volumes.ensure_identity("data") == (identity.lineage, identity.epoch + 1)


async def test_restore_check_detects_corrupt_data_and_leaves_no_files(node: Node) -> None:
    async def check() -> list[str]:
        messages = [message async for message in node.backups.check_repository("disk", restore=True)]
        return [id[:8] for id in messages[-1]["aux"]["Restored"]]

    (node.directory / "large").write_bytes(os.urandom(100_000))
    assert [await node.back_up()] == await check()
    pack = max(Path(node.target.repository).glob("data/*/*"), key=lambda file: file.stat().st_size)
    pack.write_bytes(bytes(pack.stat().st_size))
    with pytest.raises(ShoalError, match="1 of 1 backups failed the check"):
        await check()
    assert os.listdir(node.directory.parents[1]) == ["data"]


async def test_whitespace_is_part_of_a_key_only_if_the_repository_requires_it(node: Node) -> None:
    assert await node.backups.normalize_key(node.target, "secret ") == "secret"
    await node.backups.ensure_repository(replace(node.target, key="secret "))
    assert await node.backups.normalize_key(node.target, "secret ") == "secret "


async def test_unreachable_server_is_not_reported_as_a_missing_repository(node: Node) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"rest:http://me:hush@127.0.0.1:{closed.getsockname()[1]}/"
        with pytest.raises(Unavailable, match="connection refused") as raised:
            await node.backups.ensure_repository(replace(node.target, repository=url, initialized=True))
    assert "hush" not in raised.value.message
