"""Tests which store a manager selects from its record, its data and its settings, against real etcd."""

import socket
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from common.errors import Unavailable
from common.identity import NodeIdentity
from common.identity.identity import standalone_identity
from common.model import Cluster, Network, NetworkSpec, Node, NodeSpec, Service, ServiceSpec, Task, TaskState
from common.net.etcd_probe import probe_etcd
from common.net.store_api import RAFT_LOCATION, StoreLocation
from common.protocol.assignment_journal import JOURNAL_FILE, AssignmentJournal
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from manager.recovery.migration import selection
from manager.recovery.migration.store_location import save_store_location
from manager.recovery.migration.switchover import StoreRedirect
from manager.store.base import PutObject
from manager.store.etcd.log import EtcdLog
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.move import StoreMigration
from manager.store.raft.log import RaftLog
from manager.store.raft.seeding import seed_raft_log, staged_raft_log_path
from manager.store.store import open_store
from tests.harness.etcd import EtcdCluster, etcd, shared_etcd_cluster
from tests.harness.ports import free_port

MEMBER = NodeIdentity(node_id="node", cluster_id="ours")
STANDALONE = NodeIdentity(node_id="node")
LOG_KEY = bytes(32)


@pytest.fixture
def server() -> EtcdCluster:
    return shared_etcd_cluster()


@pytest.fixture
def stopped(monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(selection, "ETCD_READ_TIMEOUT", 0)
    return f"etcd://127.0.0.1:{free_port()}"


async def fill(server: EtcdCluster, root: Path, cluster: str = "ours", *, has_migrated: bool = False) -> None:
    """Store a cluster at revision 1. Each test's root directory is also its prefix."""
    async with open_store(EtcdLog(server.urls, str(root), "node")) as store:
        await store.commit([PutObject(Cluster(id=cluster)), PutObject(Node(id="node", spec=NodeSpec()))])
        if has_migrated:
            await store.commit_migration(StoreMigration(store="raft", token="token", number=2))


async def select(
    root: Path, setting: str, identity: NodeIdentity = MEMBER, reported: StoreLocation | None = None
) -> StoreLocation:
    settings = DaemonSettings(root=root, store=setting, store_prefix=str(root))
    return await selection.StoreSelector(settings, identity, [LOG_KEY], AsyncMock(return_value=reported)).select()


async def test_setting_does_not_change_the_kind_of_store(server: EtcdCluster, tmp_path: Path) -> None:
    await fill(server, tmp_path)
    for recorded, setting in ((RAFT_LOCATION, server.store), (StoreLocation(server.store, str(tmp_path)), "raft")):
        save_store_location(tmp_path, recorded)
        assert await select(tmp_path, setting) == recorded


async def test_setting_supplies_endpoints_with_the_current_state(
    server: EtcdCluster, stopped: str, tmp_path: Path
) -> None:
    await fill(server, tmp_path)
    for recorded in (stopped, f"{server.store},{stopped.removeprefix('etcd://')}"):
        save_store_location(tmp_path, StoreLocation(recorded, str(tmp_path), 7), revision=1)
        assert await select(tmp_path, server.store) == StoreLocation(server.store, str(tmp_path), 7)


@pytest.mark.parametrize(
    ("cluster", "has_migrated", "seen_revision", "reason"),
    [
        ("", False, 0, "is empty"),
        ("theirs", False, 0, "holds another cluster"),
        ("ours", True, 0, "that a migration left behind"),
        ("ours", False, 2, "revision 1 of 2"),
    ],
)
async def test_endpoints_without_the_current_state_are_rejected(
    server: EtcdCluster, stopped: str, tmp_path: Path, cluster: str, has_migrated: bool, seen_revision: int, reason: str
) -> None:
    if cluster:
        await fill(server, tmp_path, cluster, has_migrated=has_migrated)
    save_store_location(tmp_path, StoreLocation(stopped, str(tmp_path)), seen_revision)
    with pytest.raises(Unavailable, match=reason):
        await select(tmp_path, server.store)
    assert probe_etcd(server.urls, str(tmp_path), "", "", "") == ("", bool(cluster))


async def test_copy_is_ignored_while_the_original_runs(server: EtcdCluster, tmp_path: Path) -> None:
    recorded = StoreLocation(server.store, str(tmp_path))
    save_store_location(tmp_path, recorded)
    with etcd() as copy:
        await fill(server, tmp_path)
        await fill(copy, tmp_path)
        assert await select(tmp_path, copy.store) == recorded


async def test_emptied_store_is_not_opened(server: EtcdCluster, tmp_path: Path) -> None:
    save_store_location(tmp_path, StoreLocation(server.store, str(tmp_path)))
    with pytest.raises(Unavailable, match="is empty"):
        await select(tmp_path, server.store, STANDALONE)
    with pytest.raises(Unavailable, match="is empty"):
        await select(tmp_path, server.store, reported=RAFT_LOCATION)
    with pytest.raises(StoreRedirect):
        await select(tmp_path, server.store, reported=StoreLocation("raft", number=5))


@pytest.mark.parametrize("identity", [MEMBER, STANDALONE])
async def test_node_of_an_earlier_release_finds_its_state(
    server: EtcdCluster, stopped: str, tmp_path: Path, identity: NodeIdentity
) -> None:
    with pytest.raises(Unavailable, match="state is not in"):
        await select(tmp_path, server.store, identity)

    (tmp_path / "raft").mkdir()
    assert await select(tmp_path, server.store, identity) == RAFT_LOCATION
    with pytest.raises(Unavailable, match="is unavailable"):
        await select(tmp_path, stopped, identity)

    await fill(server, tmp_path)  # the setting was in effect, so the Raft log dates from before it
    assert await select(tmp_path, server.store, identity) == StoreLocation(server.store, str(tmp_path))


async def test_new_manager_uses_the_store_of_the_others(server: EtcdCluster, tmp_path: Path) -> None:
    await fill(server, tmp_path)
    for reported, setting in ((RAFT_LOCATION, server.store), (StoreLocation(server.store, str(tmp_path), 3), "raft")):
        assert await select(tmp_path, setting, reported=reported) == reported


async def test_restore_rewrites_the_record(stopped: str, tmp_path: Path) -> None:
    save_store_location(tmp_path, StoreLocation(stopped, str(tmp_path), 3))
    staged_raft_log_path(tmp_path / "raft", LOG_KEY).mkdir()
    for _ in range(2):
        assert await select(tmp_path, stopped) == RAFT_LOCATION


async def test_state_is_found_while_two_etcd_members_hang(server: EtcdCluster, tmp_path: Path) -> None:
    await fill(server, tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        hanging = ",".join(f"127.0.0.1:{member.getsockname()[1]}" for member in (first, second))
        store = server.store.replace("etcd://", f"etcd://{hanging},")
        assert await select(tmp_path, store) == StoreLocation(store, str(tmp_path))


async def check_log_with_standalone_snapshot(root: Path, voters: list[str]) -> None:
    """Open a Raft log whose latest snapshot dates from before this node's cluster was created."""
    async with open_store(InMemoryConsensusLog()) as standalone:
        await standalone.commit([PutObject(Cluster(id="former", implicit=True))])
        index, encode = standalone.capture_snapshot()
    seed_raft_log(root / "raft", "node", dict.fromkeys(voters, ""), "token", index, encode())

    selector = selection.StoreSelector(DaemonSettings(root=root), MEMBER, [], AsyncMock())
    async with open_store(RaftLog(root / "raft", "node", joins=True)) as store:
        await selector.check_opened(RAFT_LOCATION, store)


async def test_abandoned_raft_log_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Unavailable, match="state is not in"):
        await check_log_with_standalone_snapshot(tmp_path, ["node"])


async def test_shared_raft_log_is_not_judged_by_its_snapshot(tmp_path: Path) -> None:
    await check_log_with_standalone_snapshot(tmp_path, ["node", "second", "third"])


INGRESS = Network(id="ingress", spec=NetworkSpec(name="ingress", ingress=True))


def assign_task(root: Path, node_id: str = "node") -> None:
    task = Task(id="task", service_id="web", node_id=node_id, desired_state=TaskState.RUNNING)
    assignments = Assignments(tasks={task.id: task}, networks={INGRESS.id: INGRESS})
    AssignmentJournal(root / JOURNAL_FILE).save(assignments, None)


async def test_only_a_new_node_starts_with_an_empty_store(server: EtcdCluster, tmp_path: Path) -> None:
    assign_task(tmp_path, "identity before leaving")
    for setting in ("raft", server.store):
        assert (await select(tmp_path, setting, standalone_identity())).store == setting
        with pytest.raises(Unavailable, match="state is not in"):
            await select(tmp_path, setting, STANDALONE)


async def test_etcd_without_the_running_services_is_not_selected(server: EtcdCluster, tmp_path: Path) -> None:
    await fill(server, tmp_path)  # an earlier release ran briefly with this setting
    (tmp_path / "raft").mkdir()
    assign_task(tmp_path)
    assert await select(tmp_path, server.store, STANDALONE) == RAFT_LOCATION


async def test_raft_log_without_the_running_services_is_refused(tmp_path: Path) -> None:
    assign_task(tmp_path)
    selector = selection.StoreSelector(DaemonSettings(root=tmp_path), STANDALONE, [], AsyncMock())
    async with open_store(RaftLog(tmp_path / "raft", "node")) as store:
        await store.commit([PutObject(Cluster(id="former", implicit=True)), PutObject(Node(id="node"))])
        with pytest.raises(Unavailable, match="state is not in"):
            await selector.check_opened(RAFT_LOCATION, store)
        await store.commit([PutObject(Service(id="web", spec=ServiceSpec(name="web")))])

    async with open_store(RaftLog(tmp_path / "raft", "node")) as store:
        await selector.check_opened(RAFT_LOCATION, store)


async def test_node_that_missed_the_removal_of_its_last_service_starts(tmp_path: Path) -> None:
    assign_task(tmp_path)
    selector = selection.StoreSelector(DaemonSettings(root=tmp_path), STANDALONE, [], AsyncMock())
    async with open_store(RaftLog(tmp_path / "raft", "node")) as store:
        await store.commit(
            [PutObject(Cluster(id="own", implicit=True)), PutObject(Node(id="node")), PutObject(INGRESS)]
        )
        await selector.check_opened(RAFT_LOCATION, store)
