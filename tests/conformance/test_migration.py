"""Tests migration of the cluster state from Raft to etcd and back, under concurrent writes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import msgspec
import pytest
from aiohttp import ClientSession
from aiohttp.test_utils import TestServer

from common.errors import Conflict, Unavailable
from common.model import Config, ConfigSpec, Node, NodeSpec
from common.model.node import ManagerStatus
from common.net.store_api import MIGRATE_PATH, StoreLocation
from common.settings import DaemonSettings
from manager.api.server import create_local_app
from manager.recovery.migration.endpoints import StoreMigrationEndpoints, require_reachable_managers
from manager.recovery.migration.store_location import cluster_store_location, with_store_location
from manager.recovery.migration.switchover import serve_across_migrations
from manager.store.base import PutObject
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.keys import EtcdKeyLayout
from manager.store.etcd.log import EtcdLog
from manager.store.etcd.wire import delete_op, prefix_end
from manager.store.log import ConsensusLog
from manager.store.move import StoreLogRetired, StoreMigration
from manager.store.raft.core import RaftCoreSettings as CoreSettings
from manager.store.raft.log import RaftLog
from manager.store.raft.node import RaftOptions
from manager.store.store import StateStore, open_store
from tests.harness.etcd import shared_etcd_cluster
from tests.harness.logs import EtcdOptions
from tests.harness.raft_group import InProcessNetwork
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from worker.membership.store_access import find_store_access_error

IDS = ("a", "b", "c")


class Member:
    """Runs a manager's store without the daemon, reopening it on the current backend after each migration."""

    def __init__(self, cluster: Cluster, id: str, folder: Path) -> None:
        self.cluster = cluster
        self.id = id
        self.settings = DaemonSettings(root=folder / id, state=folder / id)
        self.store: StateStore | None = None
        self.server: TestServer | None = None
        self._running: asyncio.Task[None] | None = None

    async def start(self) -> None:
        self._running = asyncio.ensure_future(serve_across_migrations(self.settings, self.id, self._serve))

    async def stop(self) -> None:
        assert self._running is not None
        self._running.cancel()
        with suppress(asyncio.CancelledError):
            await self._running

    async def _serve(self) -> None:
        location = cluster_store_location(self.settings)
        settings = with_store_location(self.settings, location)
        async with AsyncExitStack() as stack:
            store = await stack.enter_async_context(open_store(self.cluster.open_log(settings, self.id)))
            group = await stack.enter_async_context(asyncio.TaskGroup())
            group.create_task(store.wait_for_migration())
            routes = StoreMigrationEndpoints(store, self.settings, self.id, location, self._require_access).routes()
            self.server = await stack.enter_async_context(TestServer(create_local_app(routes, store)))
            self.store = store
            try:
                await asyncio.get_running_loop().create_future()
            finally:
                self.store = None

    async def _require_access(self, node: Node, location: StoreLocation) -> None:
        for member in self.cluster.members:
            if member.id == node.id and (error := await find_store_access_error(member.settings, location)):
                raise Conflict(error)

    async def migrate(self, store: str, prefix: str = "") -> tuple[int, str]:
        assert self.server is not None
        async with (
            ClientSession() as session,
            session.post(self.server.make_url(MIGRATE_PATH), json={"store": store, "prefix": prefix}) as response,
        ):
            return response.status, await response.text()

    def is_serving(self, store: str) -> bool:
        return self.store is not None and cluster_store_location(self.settings).store == store


class Cluster:
    def __init__(self, folder: Path, ids: tuple[str, ...]) -> None:
        self.network = InProcessNetwork()
        self.members = [Member(self, id, folder) for id in ids]
        self.acknowledged: set[str] = set()
        self._count = 0

    def open_log(self, settings: DaemonSettings, id: str) -> ConsensusLog:
        if settings.store != "raft":
            return EtcdLog(shared_etcd_cluster().urls, settings.store_prefix, id, options=EtcdOptions(ttl=2))
        options = RaftOptions(
            tick=0.01, timeout_ticks=300, snapshot_every=50, core=CoreSettings(election=20, heartbeat=4)
        )
        address, joins = self.network.address(id), len(self.members) > 1 and id != "a"
        return RaftLog(
            settings.root / "raft",
            id,
            address=address,
            joins=joins,
            options=options,
            transport=self.network.transport(id),
        )

    async def form(self) -> None:
        """Bootstrap the group on the first member, add the others, and store a node for each."""
        for member in self.members:
            member.settings.root.mkdir()
            await member.start()
            await eventually(lambda member=member: member.store is not None)  # type: ignore[misc]
        first = self.members[0].store
        assert first is not None
        for member in self.members[1:]:
            log = first._log
            assert isinstance(log, RaftLog)
            assert member.store is not None
            assert isinstance(member.store._log, RaftLog)
            await log.add(member.id, self.network.address(member.id), member.store._log.incarnation)
        status = {m.id: ManagerStatus(reachability="reachable", addr=self.network.address(m.id)) for m in self.members}
        nodes = [Node(id=m.id, spec=NodeSpec(role="manager"), manager_status=status[m.id]) for m in self.members]
        await first.commit([PutObject(node) for node in nodes])

    async def write_continuously(self, member: Member) -> None:
        """Create uniquely named configs continuously, recording only the acknowledged ones."""
        while True:
            self._count += 1
            name = f"{member.id}{self._count}"
            with suppress(Unavailable):
                if member.store is not None:
                    await member.store.commit([PutObject(Config(id=name, spec=ConfigSpec(name=name)))])
                    self.acknowledged.add(name)
            await asyncio.sleep(0.001)

    async def wait_for_writes(self) -> None:
        before = len(self.acknowledged)
        await eventually(lambda: len(self.acknowledged) > before + 100, timeout=30)

    async def migrate(self, initiator: Member, store: str, prefix: str = "") -> None:
        status, body = await initiator.migrate(store, prefix)
        assert status == 200, body
        await eventually(lambda: all(member.is_serving(store) for member in self.members), timeout=30)

    async def assert_consistent(self) -> None:
        """Check that every member has all acknowledged writes and that all converge. Abandoned writes may still commit."""
        for member in self.members:
            assert member.store is not None
            await member.store.barrier()
            assert self.acknowledged <= self._configs(member).keys()
        first, *others = self.members
        await eventually(lambda: all(self._configs(member) == self._configs(first) for member in others))

    @staticmethod
    def _configs(member: Member) -> dict[str, Config]:
        assert member.store is not None
        return {config.id: config for config in member.store.view().all(Config)}


@asynccontextmanager
async def running_cluster(directory: Path, ids: tuple[str, ...]) -> AsyncIterator[Cluster]:
    cluster = Cluster(directory, ids)
    try:
        await cluster.form()
        yield cluster
    finally:
        await asyncio.gather(*(member.stop() for member in cluster.members))


def background_writers(cluster: Cluster) -> AbstractAsyncContextManager[None]:
    return background_tasks(*(cluster.write_continuously(member) for member in cluster.members for _ in range(3)))


@pytest.fixture
def etcd_store() -> Callable[[], str]:
    return lambda: "etcd://" + ",".join(url.removeprefix("http://") for url in shared_etcd_cluster().urls)


@pytest.mark.parametrize("ids", [("a",), IDS])
async def test_migration_from_raft_to_etcd_and_back_keeps_all_writes(
    ids: tuple[str, ...], tmp_path: Path, etcd_store: Callable[[], str]
) -> None:
    async with running_cluster(tmp_path, ids) as cluster:
        first, last = cluster.members[0], cluster.members[-1]
        async with background_writers(cluster):
            await cluster.wait_for_writes()
            await cluster.migrate(last, etcd_store(), str(tmp_path))
            await cluster.wait_for_writes()
            assert not (first.settings.root / "raft").exists()
            await cluster.migrate(first, "raft")
            await cluster.wait_for_writes()
        await cluster.assert_consistent()
        assert first.store is not None
        assert first.store.view().count(Config) > 300
        versions = [config.version.index for config in first.store.view().all(Config)]
        assert len(set(versions)) == len(versions)
        # The previously used prefix is not reused by accident.
        status, body = await first.migrate(etcd_store(), str(tmp_path))
        assert status == 409
        assert "is already in use, possibly by another cluster: choose another prefix" in body
        async with EtcdClient(shared_etcd_cluster().urls) as client:
            keys = EtcdKeyLayout(str(tmp_path))
            await client.txn([], [delete_op(keys.all, prefix_end(keys.all))])
        await cluster.migrate(first, etcd_store(), str(tmp_path))
        await cluster.assert_consistent()


async def test_migration_is_refused_until_every_manager_can_use_etcd(
    tmp_path: Path, etcd_store: Callable[[], str]
) -> None:
    async with running_cluster(tmp_path, IDS) as cluster:
        first, _, last = cluster.members
        working = last.settings
        last.settings = msgspec.structs.replace(working, store_ca=str(tmp_path / "missing.pem"))
        status, body = await first.migrate(etcd_store(), str(tmp_path))
        assert status == 409
        assert "failed to load the etcd certificates" in body
        assert all(member.is_serving("raft") for member in cluster.members)

        last.settings = working
        await cluster.migrate(first, etcd_store(), str(tmp_path))


async def test_manager_offline_during_migration_finds_new_backend(
    tmp_path: Path, etcd_store: Callable[[], str]
) -> None:
    """The final entry of the etcd log names the new backend, however long ago the migration was."""
    async with running_cluster(tmp_path, IDS) as cluster:
        first, _, late = cluster.members
        await cluster.migrate(first, etcd_store(), str(tmp_path))
        await late.stop()
        cluster.members.remove(late)
        await cluster.migrate(first, "raft")
        async with background_writers(cluster):
            await cluster.wait_for_writes()
        cluster.members.append(late)
        await late.start()
        await eventually(lambda: late.is_serving("raft"))
        await cluster.assert_consistent()


async def test_migration_resumes_after_crash_at_each_step(
    tmp_path: Path, etcd_store: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The manager crashes after the old log is closed: first before seeding the new log, then before recording the new backend."""
    from manager.recovery.migration import switchover
    from manager.store.etcd import seeding

    class Crash(BaseException): ...

    def crash(*_: object) -> None:
        raise Crash

    async with running_cluster(tmp_path, ("a",)) as cluster:
        [member] = cluster.members
        async with background_writers(cluster):
            await cluster.wait_for_writes()
            for module, name in ((seeding, "seed_etcd_log"), (switchover, "save_store_location")):
                with monkeypatch.context() as patch:
                    patch.setattr(module, name, crash)
                    if name == "seed_etcd_log":
                        await member.migrate(etcd_store(), str(tmp_path))
                    else:
                        await member.start()
                    assert member._running is not None
                    with pytest.raises(Crash):
                        await member._running
            await member.start()
            await eventually(lambda: member.is_serving(etcd_store()))
            await cluster.wait_for_writes()
        await cluster.assert_consistent()


async def test_only_one_of_two_concurrent_migrations_succeeds(tmp_path: Path, etcd_store: Callable[[], str]) -> None:
    async with running_cluster(tmp_path, ("a",)) as cluster:
        [member] = cluster.members
        responses = await asyncio.gather(*(member.migrate(etcd_store(), f"{tmp_path}/{n}") for n in range(2)))
        assert sorted(status for status, _ in responses) == [200, 503]
        assert any("is migrating to etcd" in body for _, body in responses)
        await eventually(lambda: member.is_serving(etcd_store()))
        async with EtcdClient(shared_etcd_cluster().urls) as client:
            keys = EtcdKeyLayout(f"{tmp_path}/{[status for status, _ in responses].index(503)}")
            assert not (await client.range(keys.all, prefix_end(keys.all))).kvs


async def test_invalid_migration_gives_clear_error(tmp_path: Path, etcd_store: Callable[[], str]) -> None:
    async with running_cluster(tmp_path, ("a",)) as cluster:
        [member] = cluster.members
        for store, prefix, expected in (
            ("raft", "", "is already stored in Raft"),
            ("memory", "", "is for tests only"),
            ("etcd://nowhere", "", "expected HOST:PORT"),
            (etcd_store(), "x:y", "invalid store prefix"),
        ):
            status, body = await member.migrate(store, prefix)
            assert status in (400, 409)
            assert expected in body
        assert member.store is not None
        unreachable = Node(
            id="b", spec=NodeSpec(role="manager"), manager_status=ManagerStatus(reachability="unreachable")
        )
        await member.store.commit([PutObject(unreachable)])
        with pytest.raises(Unavailable, match="manager b is unreachable: recover or demote it"):
            require_reachable_managers(member.store.view(), "a")


async def test_migrated_log_rejects_writes_after_snapshot_and_restart(tmp_path: Path) -> None:
    options = RaftOptions(tick=0.01, snapshot_every=3, keep=1)
    async with open_store(RaftLog(tmp_path / "raft", "a", options=options)) as store:
        await store.commit_migration(StoreMigration(store="etcd://a:1", prefix="/x", token="t", number=1))
        for n in range(10):
            with pytest.raises(StoreLogRetired, match="is migrating to etcd://a:1"):
                await store.commit([PutObject(Config(id=f"{n}", spec=ConfigSpec(name=f"{n}")))])
    async with open_store(RaftLog(tmp_path / "raft", "a", options=options)) as store:
        with pytest.raises(StoreLogRetired):
            await store.commit([PutObject(Config(id="x", spec=ConfigSpec(name="x")))])
        assert not store.view().count(Config)


def test_store_location_defaults_to_raft_and_has_stable_json(tmp_path: Path) -> None:
    settings = DaemonSettings(root=tmp_path)
    assert cluster_store_location(settings) == StoreLocation("raft")
    assert msgspec.json.encode(StoreLocation("raft")) == b'{"store":"raft","prefix":"","number":0}'
