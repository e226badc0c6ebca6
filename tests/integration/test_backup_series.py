"""A volume that is recreated empty starts a new backup series, which must not displace the earlier one."""

import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from common.model import Target
from common.settings import DaemonSettings
from tests.harness.storage import create_backup_operations
from tests.harness.wait import eventually
from worker.host.events import EventBus
from worker.peers.client import PeerClient
from worker.volumes.local import LocalVolumeStore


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
        """Back up as a plan of the previous release did, with only the cluster tag."""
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
