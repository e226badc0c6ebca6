"""A task's volumes reach a replica's node at one moment, wherever their primary stops. Requests are direct calls."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count
from pathlib import Path
from typing import Any, cast
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import VolumePlacement, VolumePlacementSpec
from common.model.volume_placement import SEPARATE_FOR_PAUSE, SEPARATE_FOR_VERSION
from common.settings import DaemonSettings
from tests.harness import warm
from tests.harness.replication import make_writer, stream_file
from tests.harness.serving import background_tasks
from tests.harness.storage import create_quiescer
from tests.harness.wait import eventually
from worker.host.events import EventBus
from worker.storage.replication import lag, sync_groups
from worker.storage.replication.delivery import VolumeReplicaClient
from worker.storage.replication.receiver import ReplicaStateResponse
from worker.storage.replication.replica_store import ReplicaSyncCommit
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.history import VolumeHistory
from worker.volumes.local import LocalVolumeStore

VOLUMES = ("data", "wal")


class DirectClient(VolumeReplicaClient):
    def __init__(self, cluster: "Cluster", node_id: str, volume: str) -> None:
        super().__init__(cast(Any, None), node_id, "", volume)
        self._cluster = cluster
        self._receiver = cluster.nodes[node_id]
        self._store = self._receiver._replica_store

    @asynccontextmanager
    async def _call(self, method: str) -> AsyncIterator[None]:
        self._cluster.requests.append((method, self.id, self.volume))
        self._cluster.on_step(method, self.id, self.volume)
        yield
        self._cluster.on_step("response", self.id, self.volume)

    async def is_responding(self) -> bool:
        return True

    async def get_state(self, lineage: str, history: VolumeHistory) -> ReplicaStateResponse:
        async with self._call("state"):
            metadata = await self._receiver.begin_sync(self.volume, lineage, history)
        state = ReplicaStateResponse(metadata.id, metadata.taken_at) if metadata else ReplicaStateResponse("")
        return replace(state, commits_groups=self._cluster.commits_groups)

    async def fetch_manifest(self, key: bytes, path: Path) -> None:
        async with self._call("manifest"):
            manifest = b"".join([chunk async for chunk in self._store.stream_manifest(self.volume, key)])
            await asyncio.to_thread(path.write_bytes, manifest)

    async def send_segment(self, sync_id: str, number: int, segment: Path) -> None:
        async with self._call("segment"):
            size = (await asyncio.to_thread(segment.stat)).st_size
            await self._store.add_segment(self.volume, sync_id, number, size, stream_file(segment))

    async def send_index(self, snapshot_id: str, index: Path) -> None:
        pass

    async def commit(self, run: str, commit: ReplicaSyncCommit) -> None:
        assert self._cluster.commits_groups or not commit.others
        async with self._call("commit"):
            await self._store.commit(self.volume, run, commit)


class Cluster:
    """Holds the primary a and two other nodes. The writer's counter advances just before and just after each freeze."""

    def __init__(self) -> None:
        self.nodes: dict[str, VolumeReplicator] = {}
        self.placements: dict[str, VolumePlacement] = {}
        self.requests: list[tuple[str, str, str]] = []
        self.on_step: Callable[[str, str, str], None] = lambda *_: None
        self.commits_groups = True
        self.written = VOLUMES
        self.counter = 0
        self.freezes: list[tuple[str, ...]] = []

    async def start(self, stack: AsyncExitStack, directory: Path, patch: pytest.MonkeyPatch) -> None:
        peers = MagicMock()
        peers.keep_open.return_value.__aexit__.return_value = False
        for id in "abc":
            (directory / id).mkdir()
            volumes = LocalVolumeStore(DaemonSettings(root=directory / id, state=directory / id), EventBus())
            await volumes.load_and_recover()
            stack.push_async_callback(volumes.close)
            self.nodes[id] = VolumeReplicator(volumes, create_quiescer(volumes), peers, id.lower)
            await stack.enter_async_context(background_tasks(self.nodes[id]._helpers.run()))
            await self.nodes[id].load()

        self.primary = self.nodes["a"]
        patch.setattr(self.primary, "_replica_client", lambda placement, id: DirectClient(self, id, placement.id))
        patch.setattr(self.primary._quiescer, "quiesced", self._freeze)
        for name in VOLUMES:
            await self.primary._volumes.create(name)
        self.write()
        self.assign(replicas=["b"])

    @asynccontextmanager
    async def _freeze(self, *names: str) -> AsyncIterator[list[object]]:
        self.write()
        self.freezes.append(names)
        self.on_step("freeze", "a", "")
        yield [object()]
        self.write()

    def assign(self, **fields: Any) -> None:
        for name in VOLUMES:
            spec = VolumePlacementSpec(name=name, copies=1, every=3600 * 10**9)
            self.placements[name] = VolumePlacement(id=name, spec=spec, primary="a", **fields)
        for node in self.nodes.values():
            node.set_desired(self.placements, {"db": make_writer(*VOLUMES)})

    def write(self) -> None:
        self.counter += 1
        for name in self.written:
            Path(self.primary._volumes.get(name).mountpoint, "file").write_text(str(self.counter))

    async def sync(self, *node_ids: str) -> None:
        members = await self.primary._prepare_members(VOLUMES)
        await self.primary._sync_replicas(members, node_ids or ["b"])

    async def read_replicas(self, node_id: str = "b") -> list[int]:
        """Return the counter in each volume, as a promotion would find it."""
        store = self.nodes[node_id]._replica_store
        for name in VOLUMES:
            await store.recover(name)
        return [int((store.data_dir(name) / "file").read_text()) for name in VOLUMES]


@pytest.fixture
async def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Cluster]:
    """Return a cluster in which node b has replicas."""
    with warm.use_fork_server():
        async with AsyncExitStack() as stack:
            cluster = Cluster()
            await cluster.start(stack, tmp_path, monkeypatch)
            await cluster.sync()
            cluster.requests.clear()
            cluster.freezes.clear()
            yield cluster


async def test_volumes_are_frozen_once_and_committed_together(cluster: Cluster) -> None:
    await cluster.sync()
    assert await cluster.read_replicas() == [cluster.counter - 1] * 2
    assert cluster.freezes == [VOLUMES]
    assert [request for request in cluster.requests if request[0] in ("commit", "manifest")] == [
        ("commit", "b", "data")
    ]
    assert len({state.taken_at for state in cluster.nodes["b"].volume_states().values()}) == 1


async def test_unchanged_volume_is_not_sent(cluster: Cluster) -> None:
    cluster.written = ("wal",)
    await cluster.sync()
    unchanged, _ = await cluster.read_replicas()
    cluster.requests.clear()

    await cluster.sync()
    assert await cluster.read_replicas() == [unchanged, cluster.counter - 1]
    assert ("segment", "b", "data") not in cluster.requests


async def test_primary_that_stops_at_any_step_leaves_one_moment(cluster: Cluster) -> None:
    is_updated = []
    for last_step in count():
        before = await cluster.read_replicas()
        steps = count()

        def stop(*_: str, steps: "count[int]" = steps, last_step: int = last_step) -> None:
            if next(steps) >= last_step:
                raise Unavailable("the primary has lost power")

        cluster.on_step = stop
        cluster.write()
        try:
            await cluster.sync()
            break
        except Unavailable:
            data, wal = await cluster.read_replicas()
        assert data == wal
        is_updated.append([data, wal] != before)

    assert is_updated[-1]
    assert not any(is_updated[:10])
    assert await cluster.read_replicas() == [cluster.counter - 1] * 2


async def test_node_that_fails_for_one_volume_keeps_the_old_moment_of_all(cluster: Cluster) -> None:
    def fail_wal_on_c(*step: str) -> None:
        if step == ("segment", "c", "wal"):
            raise Unavailable("the disk is full")

    cluster.assign(replicas=["b", "c"])
    await cluster.sync("b", "c")
    before = await cluster.read_replicas("c")
    cluster.on_step = fail_wal_on_c
    await cluster.sync("b", "c")
    assert await cluster.read_replicas("b") == [cluster.counter - 1] * 2
    assert await cluster.read_replicas("c") == before


async def test_new_replica_catches_up_on_all_volumes_with_one_commit(cluster: Cluster) -> None:
    cluster.assign(replicas=["b", "c"])
    async with background_tasks(cluster.primary._run_volume_tasks()):
        await eventually(lambda: ("commit", "c", "data") in cluster.requests)
        await eventually(lambda: not cluster.primary._grouping.get("data").is_catching_up("c"))
    assert await cluster.read_replicas("c") == await cluster.read_replicas("b") == [cluster.counter - 1] * 2
    assert ("commit", "c", "wal") not in cluster.requests


async def test_earlier_release_gets_one_commit_for_each_volume_until_it_is_upgraded(cluster: Cluster) -> None:
    cluster.commits_groups = False
    await cluster.sync()
    assert await cluster.read_replicas() == [cluster.counter - 1] * 2
    assert cluster.primary.volume_states()["wal"].separate_sync_reason == SEPARATE_FOR_VERSION

    cluster.commits_groups = True
    await cluster.sync()
    assert not cluster.primary.volume_states()["wal"].separate_sync_reason


async def test_group_whose_pause_is_too_long_continues_separately_without_a_comparison(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sync_groups, "_MAX_GROUP_FREEZE", 0)
    async with background_tasks(cluster.primary._run_volume_tasks()):
        await eventually(lambda: ("commit", "b", "wal") in cluster.requests)
        assert cluster.primary.volume_states()["data"].separate_sync_reason == SEPARATE_FOR_PAUSE
    assert ("wal",) in cluster.freezes
    assert all(method != "manifest" for method, _, _ in cluster.requests)


async def test_final_syncs_of_a_move_share_one_commit(cluster: Cluster) -> None:
    cluster.assign(replicas=["b"], move_target="b", closed=True)
    await asyncio.gather(*(cluster.primary.run_final_sync(name, "b") for name in VOLUMES))
    assert await cluster.read_replicas() == [cluster.counter] * 2
    assert [method for method, _, _ in cluster.requests].count("commit") == 1
    assert all(cluster.primary._find_handover(name) for name in VOLUMES)


async def test_final_syncs_of_a_shutdown_share_one_commit(cluster: Cluster) -> None:
    times = await asyncio.gather(*map(cluster.primary.sync_stopped_volume, VOLUMES))
    assert await cluster.read_replicas() == [cluster.counter] * 2
    assert [method for method, _, _ in cluster.requests].count("commit") == 1
    assert times == [cluster.nodes["b"].volume_states()[name].taken_at for name in VOLUMES]


async def test_error_of_one_replica_does_not_mark_a_long_catch_up_as_failing(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_commit_on_b(*step: str) -> None:
        if step[:2] == ("commit", "b"):
            raise Unavailable("the disk is full")

    async def fetch_forever(*_: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(lag, "OVERDUE_AFTER", 0)
    monkeypatch.setattr(lag, "FAILING_AFTER", 0)
    monkeypatch.setattr(DirectClient, "fetch_manifest", fetch_forever)
    cluster.on_step = fail_commit_on_b
    cluster.assign(replicas=["b", "c"])
    async with background_tasks(cluster.primary._run_volume_tasks()):
        await eventually(lambda: cluster.primary.volume_states()["data"].error)
        await cluster.primary._update_lags(cluster.placements["data"])

    lags = cluster.primary.volume_states()["data"].replica_lags
    assert {id: each.is_failing for id, each in lags.items()} == {"b": True, "c": False}
