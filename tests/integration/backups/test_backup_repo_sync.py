"""Tests restic repositories stored on nodes, over real TLS: delete permissions, full disks and catching up after an outage."""

import hashlib
import os
import shutil
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import cast

import aiohttp
import msgspec
import pytest
from msgspec.structs import replace

from common.aio.duties import start_duty_ledger
from common.errors import Forbidden, NoSpace, Unavailable
from common.model import EPOCH, Target
from common.model.duty import Duty
from common.model.target import NODES_PREFIX
from common.net.tunnel_api import NodeLocation
from common.settings import DaemonSettings
from tests.harness import warm
from tests.harness.identities import FakeMembership, RootIssuer
from tests.harness.serving import background_tasks
from tests.harness.storage import create_backup_operations
from tests.harness.wait import eventually
from worker.host.events import EventBus
from worker.membership.membership import NodeMembership
from worker.peers.client import PeerClient
from worker.peers.server import PeerServer
from worker.storage.backups import repo_store
from worker.storage.backups.repo_client import BackupRepoClient
from worker.storage.backups.repo_store import BackupRepoStore
from worker.storage.backups.repo_sync import BackupRepoSync, sync_backup_repositories
from worker.storage.backups.repository import BackupRepository
from worker.storage.backups.restic import ResticRunner
from worker.storage.backups.restic_proxy import ResticProxy
from worker.storage.replication import steps
from worker.volumes.local import LocalVolumeStore

pytestmark = pytest.mark.long

PATH, TAG = "/volumes/data", "cluster-1"


class BackupNode:
    def __init__(self, id: str, folder: Path, membership: NodeMembership) -> None:
        self.id = id
        self.directory = folder
        self.peers, self.server = PeerClient(membership), PeerServer(0, membership)
        self.repo_store = BackupRepoStore(folder, lambda: id)

    def files(self, kind: str) -> set[str]:
        return {file.name for file in (self.directory / "repositories/spare" / kind).rglob("*") if file.is_file()}


class BackupCluster:
    """Three nodes: a and b store the repository, and c also backs up to it."""

    def __init__(self, folder: Path) -> None:
        self.directory = folder
        self.root = RootIssuer()
        self.storage_nodes = "ab"
        self.nodes: dict[str, BackupNode] = {}

    async def start(self, stack: AsyncExitStack) -> None:
        for id in ("a", "b", "c"):
            member = cast(NodeMembership, FakeMembership(self.root, id))
            node = self.nodes[id] = BackupNode(id, self.directory / id, member)
            await stack.enter_async_context(background_tasks(node.server.run(node.repo_store.routes())))
        await eventually(lambda: all(node.server.address for node in self.nodes.values()))
        for node in self.nodes.values():
            node.repo_store.set_desired({"spare": self.target()})

    def target(self, away: str = "") -> Target:
        locations = [
            NodeLocation(node_id=id, host=id, address="" if id in away else self.nodes[id].server.address)
            for id in self.storage_nodes
        ]
        return Target(name="spare", repository=NODES_PREFIX + ",".join(self.storage_nodes), key="k", nodes=locations)

    def create_sync(self, id: str) -> BackupRepoSync:
        node = self.nodes[id]
        settings = DaemonSettings(root=node.directory, state=node.directory / "state")
        backups = create_backup_operations(settings, LocalVolumeStore(settings, EventBus()), node.peers, id)
        return BackupRepoSync(backups, node.repo_store, node.peers, lambda: id)

    def restic(self, id: str, away: str = "") -> ResticRunner:
        settings = DaemonSettings(root=self.directory / id / "root", state=self.directory / id / "state")
        return ResticRunner(settings, id, self.target(away), self.nodes[id].peers)

    async def back_up(self, restic: ResticRunner) -> None:
        data = self.directory / "data"
        data.mkdir(exist_ok=True)
        (data / "file").write_bytes(os.urandom(100_000))
        assert [
            message async for message in restic.stream_json("backup", "--tag", TAG, PATH, name="data", directory=data)
        ]

    async def sync_nodes(self, by: str = "a") -> frozenset[str]:
        peers = self.nodes[by].peers
        async with peers.keep_open():
            return await sync_backup_repositories(
                [BackupRepoClient(peers, location, "spare") for location in self.target().nodes]
            )


@pytest.fixture
async def cluster() -> AsyncIterator[BackupCluster]:
    directory = Path(tempfile.mkdtemp(prefix="shoal-kept-", dir="/var/tmp"))
    try:
        async with AsyncExitStack() as stack:
            with warm.use_fork_server():
                cluster = BackupCluster(directory)
                await cluster.start(stack)
                await cluster.restic("c").run("init")
                yield cluster
    finally:
        shutil.rmtree(directory)


async def test_only_the_maintaining_node_may_remove_backups(cluster: BackupCluster) -> None:
    a, b = cluster.nodes["a"], cluster.nodes["b"]
    for _ in range(2):
        await cluster.back_up(cluster.restic("c"))
    with pytest.raises(Forbidden):
        await BackupRepository(cluster.restic("c")).forget_expired("data", TAG, {"last": 1})
    assert len(a.files("snapshots")) == 2
    with pytest.raises(Unavailable, match="cannot delete old backups while a node is unavailable: b"):
        await BackupRepository(cluster.restic("a", away="b")).forget_expired("data", TAG, {"last": 1})

    await cluster.sync_nodes()
    await BackupRepository(cluster.restic("a")).forget_expired("data", TAG, {"last": 1})
    await BackupRepository(cluster.restic("a")).prune()
    for kind in ("snapshots", "data", "index"):
        assert a.files(kind) == b.files(kind) != set()
    assert (len(a.files("snapshots")), a.files("locks")) == (1, set())
    assert b"no errors were found" in await cluster.restic("c").run("check", "--read-data")


async def test_retention_policy_removes_old_backups_on_all_nodes(cluster: BackupCluster) -> None:
    ledger = start_duty_ledger()
    for _ in range(2):
        await cluster.back_up(cluster.restic("c"))
    node, sync = cluster.nodes["a"], cluster.create_sync("a")
    sync.set_desired({"spare": replace(cluster.target(), keep={"data": {"last": 1}})})
    async with background_tasks(sync.run()):
        await eventually(lambda: len(node.files("snapshots")) == 1 and len(node.files("data")) == 2)
        await eventually(lambda: not node.files("locks"))
        assert cluster.nodes["b"].files("snapshots") == node.files("snapshots")
        await cluster.back_up(cluster.restic("c"))
        await eventually(lambda: len(node.files("snapshots")) == 1)
    assert ledger.last_success(Duty.REPOSITORY_SYNC, "spare") != EPOCH
    assert ledger.list_overdue() == []


async def test_sync_copies_missed_backups_in_both_directions(cluster: BackupCluster) -> None:
    for unreachable in ("a", "b"):
        restic = cluster.restic("c", unreachable)
        await cluster.back_up(restic)
        assert [remote.node.host for remote in restic.failed_nodes] == [unreachable]
    snapshots = msgspec.json.decode(await cluster.restic("c").run("snapshots", "--json"))
    assert len(snapshots) == 2, "a client must see the snapshots of all nodes"
    assert len(await cluster.sync_nodes()) == 2
    assert cluster.nodes["a"].files("data") == cluster.nodes["b"].files("data")
    for unreachable in ("a", "b"):
        assert b"no errors were found" in await cluster.restic("c", unreachable).run(
            "check", "--read-data", "--no-lock"
        )


async def test_node_catches_up_while_the_first_node_is_unreachable(cluster: BackupCluster) -> None:
    b, c = cluster.nodes["b"], cluster.nodes["c"]
    await cluster.back_up(cluster.restic("c", away="a"))
    cluster.storage_nodes = "abc"
    c.repo_store.set_desired({"spare": cluster.target()})
    sync = cluster.create_sync("b")
    sync.set_desired({"spare": cluster.target(away="a")})
    async with background_tasks(sync.run()):
        await eventually(lambda: c.files("snapshots") == b.files("snapshots") != set())
    assert b"no errors were found" in await cluster.restic("c", away="ab").run("check", "--read-data", "--no-lock")


async def test_other_nodes_do_not_restore_files_removed_from_the_first_node(cluster: BackupCluster) -> None:
    a, b = cluster.nodes["a"], cluster.nodes["b"]
    await cluster.back_up(cluster.restic("c"))
    (snapshot,) = a.files("snapshots")
    async with a.peers.keep_open():
        await BackupRepoClient(a.peers, cluster.target().nodes[0], "spare").remove(f"snapshots/{snapshot}")
    await cluster.sync_nodes(by="b")
    assert (a.files("snapshots"), b.files("snapshots")) == (set(), {snapshot})
    await cluster.sync_nodes(by="a")  # the removal was interrupted
    assert a.files("snapshots") == {snapshot}


async def test_full_disk_is_reported_and_keeps_existing_backups(
    cluster: BackupCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.back_up(cluster.restic("c"))

    def check(path: Path, size: int, purpose: str) -> None:
        steps.require_free_space(path, size + (1 << 60 if size > 50_000 else 0), purpose)

    monkeypatch.setattr(repo_store, "require_free_space", check)
    with pytest.raises(NoSpace, match=r"not enough disk space for a backup .*: free some space"):
        await cluster.back_up(cluster.restic("c"))
    monkeypatch.undo()
    assert not any(cluster.nodes[id].files("locks") for id in "ab")
    await BackupRepository(cluster.restic("a")).prune()
    assert len(msgspec.json.decode(await cluster.restic("c").run("snapshots", "--json"))) == 1


async def test_different_repositories_are_not_merged(cluster: BackupCluster) -> None:
    shutil.rmtree(cluster.nodes["b"].directory / "repositories/spare")
    with pytest.raises(Unavailable, match="required backup data may be on an unavailable node"):
        await cluster.restic("c", away="a").run("cat", "config", "--no-lock")
    repository = cluster.nodes["b"].directory / "repositories/spare"
    repository.mkdir()
    (repository / "config").write_bytes(b"another")
    with pytest.raises(Unavailable, match="different repositories"):
        await cluster.sync_nodes()


async def test_restored_node_requests_the_backups_that_it_lost(cluster: BackupCluster) -> None:
    await cluster.back_up(cluster.restic("c"))
    shutil.rmtree(cluster.nodes["b"].directory / "repositories/spare/snapshots")
    sync_needed = cluster.nodes["a"].repo_store.sync_needed
    sync_needed.clear()
    sync = cluster.create_sync("b")
    sync.set_desired({"spare": cluster.target()})
    async with background_tasks(sync.run()):
        await eventually(sync_needed.is_set)


async def test_listed_lock_stays_readable_after_its_release(cluster: BackupCluster) -> None:
    lock = cluster.nodes["a"].directory / "repositories/spare/locks" / hashlib.sha256(b"lock").hexdigest()
    lock.write_bytes(b"lock")
    proxy = ResticProxy(cluster.nodes["c"].peers, cluster.target(), lambda: None)
    async with proxy.serve() as repository, aiohttp.ClientSession(raise_for_status=True) as client:
        url = repository.removeprefix("rest:") + "locks/"
        async with client.get(url) as listing:
            assert lock.name in await listing.text()
        lock.unlink()
        async with client.get(url + lock.name) as response:
            assert await response.read() == b"lock"
