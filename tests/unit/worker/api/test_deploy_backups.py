"""Tests what a daemon adds to a deployment about its backup targets."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from common.auth import caller
from common.errors import NotFound, Unavailable
from common.model import Deployment, Target
from common.model.base import EPOCH
from common.net.tunnel_api import NodeLocation
from common.protocol.backup_api import BackupSite
from worker.api.backups.backups import ListBackupSnapshotsRequest, SnapshotListing
from worker.api.projects import backups
from worker.api.tunnel.remote_backups import BackupRouter
from worker.storage.backups.snapshots import EMPTY_TAG, BackupSnapshot
from worker.storage.backups.targets import BackupTargetStore


class FakeCluster:
    """Stands in for the backup executor and the manager."""

    def __init__(self, directory: Path) -> None:
        self.result: list[BackupSnapshot] | Exception | None = [snapshot("shop_data"), snapshot("blog_data")]
        self.volumes: list[dict[str, Any]] = []
        self.listings: list[tuple[str, caller.Caller]] = []
        self.targets = BackupTargetStore(directory)
        self.targets.add(Target(name="offsite", repository="/backups"))

    async def list_snapshots(self, request: ListBackupSnapshotsRequest, node_timeout: float) -> Any:
        self.listings.append((request.target, caller.current_caller()))
        if self.result is None:
            await asyncio.Event().wait()
        if isinstance(self.result, Exception):
            raise self.result
        return SnapshotListing(snapshots=self.result)

    async def get(self, path: str, default: Any) -> Any:
        return self.volumes

    async def annotate(self, target: str = "offsite", name: str = "shop_data", **fields: Any) -> Deployment:
        services = {"db": {"volumes": ["data:/data"]}, "web": {}}
        volumes = {
            "data": {"name": name, "x-shoal": {"backup": {"to": target}}},
            "unmounted": {"x-shoal": {"backup": "other"}},
        }
        deployment = Deployment(project={"services": services, "volumes": volumes}, **fields)
        return await backups.BackupLookup(self, self.targets, self).annotate("shop", deployment)


def snapshot(volume: str, *tags: str) -> BackupSnapshot:
    return BackupSnapshot(id="1", volume=volume, node="n", time=EPOCH, tags=[*tags])


@pytest.fixture
def cluster(tmp_path: Path) -> FakeCluster:
    return FakeCluster(tmp_path)


async def test_only_backups_with_files_count(cluster: FakeCluster) -> None:
    assert (await cluster.annotate()).backed_up_volumes == ["shop_data"]
    cluster.result = [snapshot("shop_data", EMPTY_TAG)]
    assert (await cluster.annotate(backed_up_volumes=["shop_data"])).backed_up_volumes == []


async def test_no_target_is_opened_for_existing_or_unselected_volumes_or_an_address(cluster: FakeCluster) -> None:
    await cluster.annotate(volumes=["shop_data"])
    await cluster.annotate(only=["web"])
    assert (await cluster.annotate("/elsewhere")).unknown_local_targets == ["/elsewhere"]
    cluster.volumes = [{"Name": "shop_data", "Nodes": [{"Name": "node2"}]}]
    await cluster.annotate()
    assert cluster.listings == []


async def test_unknown_target_causes_no_note(cluster: FakeCluster) -> None:
    cluster.result = NotFound("no such target", ("target", "ofsite"))
    deployment = await cluster.annotate("ofsite")
    assert (deployment.unknown_local_targets, deployment.notes) == (["ofsite"], [])


@pytest.mark.parametrize(("result", "reason"), [(Unavailable("refused"), "refused"), (None, "did not respond")])
async def test_unreachable_target_only_causes_a_note(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, result: Exception | None, reason: str
) -> None:
    monkeypatch.setattr(backups, "LISTING_TIMEOUT", 0)
    cluster.result = result
    deployment = await cluster.annotate()
    assert deployment.backed_up_volumes == deployment.unknown_local_targets == []
    [note] = deployment.notes
    assert reason in note


async def test_node_that_hangs_is_named_and_hides_no_backup_of_another(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = BackupSite(target=Target(name="offsite", repository="/backups"))
    nodes = [NodeLocation(node_id=name, host=name) for name in ("local", "hung")]
    manager = Mock(call=AsyncMock(side_effect=map(msgspec.json.encode, (site, nodes))))
    local = Mock(list_snapshots=AsyncMock(return_value=SnapshotListing(snapshots=[snapshot("shop_data")])))
    connection = AsyncMock()
    connection.__aenter__.side_effect = asyncio.Event().wait
    router = BackupRouter(local, cluster.targets, manager, Mock(connect=lambda _: connection), lambda: "local", Mock())
    monkeypatch.setattr(cluster, "list_snapshots", router.list_snapshots)
    monkeypatch.setattr(backups, "NODE_TIMEOUT", 0)

    deployment = await cluster.annotate()
    assert deployment.backed_up_volumes == ["shop_data"]
    assert deployment.notes == ["failed to check backup target offsite for earlier backups on hung"]


async def test_deploy_user_stays_the_caller_and_gets_no_reason(cluster: FakeCluster) -> None:
    user = caller.Caller(name="ci", role=caller.DEPLOY)
    cluster.result = Unavailable("s3:https://storage.example refused")

    async def request() -> Deployment:
        caller.set_caller(user)
        deployment = await cluster.annotate()
        assert caller.current_caller() == user
        return deployment

    deployment = await asyncio.create_task(request())
    assert cluster.listings == [("offsite", caller.DAEMON)]
    assert deployment.notes == ["failed to check backup target offsite for earlier backups"]


async def test_volumes_per_slot_are_matched_by_their_template(cluster: FakeCluster) -> None:
    template = "db-{{.Task.Slot}}"
    cluster.result = [snapshot("db-2")]
    assert (await cluster.annotate(name=template)).backed_up_volumes == ["db-2"]

    cluster.listings.clear()
    cluster.volumes = [{"Name": "db-1", "Nodes": [{"Name": "node2"}]}]
    await cluster.annotate(name=template)
    assert cluster.listings == []
