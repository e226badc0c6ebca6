"""Tests volume replication between nodes over real TLS and on a real disk."""

import asyncio
import fcntl
import os
import shutil
import socket
import termios
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import aiohttp
import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import EPOCH, Target
from common.net import keepalive
from tests.harness import replication_testbed
from tests.harness.replication_testbed import Node, ReplicationTestbed
from tests.harness.wait import eventually
from worker.peers.client import PeerClient
from worker.storage.backups.retention import select_expired_snapshots
from worker.storage.replication import (
    delivery,
    group_sync,
    lag,
    reachability,
    replica_store,
    replicator,
    schedule,
    steps,
)
from worker.storage.replication.group_sync import GroupSync
from worker.storage.replication.manifest import BLOCK_SIZE
from worker.storage.replication.steps import SEGMENT_SIZE
from worker.volumes.history import MAX_TIMELINES, VolumeHistory

testbed = replication_testbed.testbed

TCP_REPAIR = 19  # from linux/tcp.h; closing such a socket sends no packet


async def test_replica_is_promoted_on_failover(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    info = await node_a.volumes.create("data", labels={"com.docker.stack.namespace": "shop"})
    data = Path(info.mountpoint)
    content = os.urandom(100_000)
    (data / "file").write_bytes(content)
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    with pytest.raises(Unavailable, match="the primary of volume data is another node"):
        await node_b.replicator.ensure_ready(["data"])

    testbed.set_placement("data", "b", "a")
    await node_b.replicator.ensure_ready(["data"])
    replica = node_b.volumes.get("data")
    labels = {"com.docker.stack.namespace": "shop", "shoal.first-created": info.created_at}
    assert (replica.labels, (Path(replica.mountpoint) / "file").read_bytes()) == (labels, content)
    assert node_b.volumes.epoch_records()["data"].epoch == 2
    await eventually(lambda: node_a.replicator.volume_states()["data"].preserved_volumes == ["data.before-2"])
    await eventually(lambda: node_a.replicator.volume_states()["data"].epoch == 2)


async def test_revert_reinstates_set_aside_data_and_keeps_the_current_data(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    file_a = Path((await node_a.volumes.create("data")).mountpoint) / "file"
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    await node_a.replicator.ensure_ready(["data"])
    file_a.write_text("before the failover")
    testbed.set_placement("data", "b", "a")
    await eventually(lambda: node_a.replicator.volume_states()["data"].preserved_volumes == ["data.before-2"])
    await node_b.replicator.ensure_ready(["data"])
    (Path(node_b.volumes.get("data").mountpoint) / "file").write_text("after the failover")

    testbed.set_placement("data", "b", "a", move_target="a", closed=True, revert_to="data.before-2")
    await node_b.replicator.run_final_sync("data", "a")
    testbed.set_placement("data", "a", "b", revert_to="data.before-2")
    await node_a.replicator.ensure_ready(["data"])
    assert (file_a.read_text(), node_a.volumes.epochs()) == ("before the failover", {"data": 3})
    await eventually(lambda: node_b.replicator.volume_states()["data"].preserved_volumes == ["data.before-3"])
    assert (Path(node_b.volumes.get("data.before-3").mountpoint) / "file").read_text() == "after the failover"


@pytest.mark.parametrize("is_still_replica", [True, False])
async def test_replica_is_set_aside_if_its_primary_was_restored(
    testbed: ReplicationTestbed, is_still_replica: bool
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    file = Path((await node_a.volumes.create("data")).mountpoint) / "file"
    testbed.set_placement("data", "a", "b", closed=True)
    for text in ("last week", "this week"):
        file.write_text(text)
        await node_a.replicator.run_final_sync("data", "b")
        shutil.copytree(file.parents[1], testbed.directory / text)

    shutil.rmtree(file.parents[1])
    shutil.copytree(testbed.directory / "last week", file.parents[1])
    for _ in range(MAX_TIMELINES):  # it counts on
        await node_a.volumes.record_snapshot("data", EPOCH)
    replicas = ["b"] if is_still_replica else []
    testbed.set_placement("data", "a", *replicas, lineage=node_a.volumes.ensure_identity("data").lineage)

    await eventually(lambda: "data.before-1" in node_b.replicator.volume_states()["data"].diverged_replicas)
    assert Path(node_b.volumes.get("data.before-1").mountpoint, "file").read_text() == "this week"


async def hand_over_newer_data(testbed: ReplicationTestbed) -> VolumeHistory:
    """Run two final syncs from node a to node b, and return the history of the first."""
    node_a = await testbed.add_node("a")
    await testbed.add_node("b")
    file = Path((await node_a.volumes.create("data")).mountpoint) / "file"
    testbed.set_placement("data", "a", "b", closed=True)
    await node_a.replicator.run_final_sync("data", "b")
    older = node_a.volumes.read_history("data")

    file.write_text("newer")
    await node_a.replicator.run_final_sync("data", "b")
    return older


async def test_restored_successor_that_syncs_before_the_demotion_erases_nothing(testbed: ReplicationTestbed) -> None:
    older = await hand_over_newer_data(testbed)
    node = testbed.nodes["a"]
    lineage = node.volumes.ensure_identity("data").lineage
    testbed.set_placement("data", "b", "a", closed=True)

    assert await node.replicator.begin_sync("data", lineage, older) is None
    assert Path(node.volumes.get("data.before-2").mountpoint, "file").read_text() == "newer"


async def test_newer_replica_is_set_aside_even_if_its_recovery_fails(testbed: ReplicationTestbed) -> None:
    older = await hand_over_newer_data(testbed)
    lineage = testbed.nodes["a"].volumes.ensure_identity("data").lineage
    node = testbed.nodes["b"]
    interrupted = node.volumes.replicas_dir / "data" / "run-0"
    interrupted.mkdir()
    (interrupted / "commit.json").write_text("damaged")

    assert await node.replicator.begin_sync("data", lineage, older) is None
    assert Path(node.volumes.get("data.before-1").mountpoint, "file").read_text() == "newer"


async def test_backup_after_the_final_sync_is_not_a_newer_write(testbed: ReplicationTestbed) -> None:
    await hand_over_newer_data(testbed)
    node = testbed.nodes["a"]
    node.backups.back_up_from_replica = None
    target = Target(name="disk", repository=str(testbed.directory / "repository"), key="key")

    assert [message async for message in node.backups.back_up("data", target, tag=node.backups.cluster_tag)]
    assert node.volumes.read_history("data") == testbed.nodes["b"].replicator.roles.find_history("data")


async def test_retention_keeps_the_backup_whose_writes_a_restored_disk_lacks(testbed: ReplicationTestbed) -> None:
    node = await testbed.add_node("a")
    directory = Path((await node.volumes.create("data")).mountpoint).parent
    target = Target(name="disk", repository=str(testbed.directory / "repository"), key="key")

    async def back_up() -> None:
        assert [message async for message in node.backups.back_up("data", target, tag=node.backups.cluster_tag)]

    await back_up()
    shutil.copytree(directory, testbed.directory / "snapshot")
    await back_up()
    shutil.copytree(testbed.directory / "snapshot", directory, dirs_exist_ok=True)
    await back_up()

    snapshots = await node.backups.repository(target).list_snapshots("data")
    assert select_expired_snapshots(snapshots, node.backups.cluster_tag, {"last": 1}) == [snapshots[0].id]


async def test_promotion_deletes_the_empty_volume_of_a_global_service(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    for node in (node_a, node_b):
        await node.volumes.create("data")
    testbed.set_placement("data", "a", "b")
    await node_a.replicator.run_final_sync("data", "b")
    testbed.set_placement("data", "b")
    await node_b.replicator.ensure_ready(["data"])
    assert [*node_b.volumes.names()] == ["data"]


async def test_old_primary_becomes_replica_after_move(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    data = Path((await node_a.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"content")
    inode = (data / "file").stat().st_ino
    testbed.set_placement("data", "a", "b")
    await node_a.replicator.run_final_sync("data", "b")
    testbed.set_placement("data", "b", "a")
    await eventually(lambda: node_a.replicator.volume_states()["data"].taken_at != EPOCH)
    assert (node_a.replicator.volume_states()["data"].preserved_volumes, node_a.volumes.list()) == ([], ())
    assert (node_a.volumes.replicas_dir / "data" / "data" / "file").stat().st_ino == inode
    await node_b.replicator.ensure_ready(["data"])
    (Path(node_b.volumes.get("data").mountpoint) / "file").write_bytes(b"changed")
    await eventually(lambda: node_a.replicator.volume_states()["data"].epoch == 2)
    assert (node_a.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"changed"


async def test_moved_volume_is_promoted_without_a_task(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    (Path((await node_a.volumes.create("data")).mountpoint) / "file").write_bytes(b"content")
    testbed.set_placement("data", "a", move_target="b")
    await node_a.replicator.run_final_sync("data", "b")
    testbed.set_placement("data", "b")
    await eventually(lambda: node_b.volumes.epochs() == {"data": 2})
    assert (Path(node_b.volumes.get("data").mountpoint) / "file").read_bytes() == b"content"


async def test_returning_primary_does_not_send_data_from_old_epoch(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    (Path((await node_a.volumes.create("data")).mountpoint) / "file").write_bytes(b"old")
    testbed.set_placement("data", "a", "b")
    await node_a.replicator.run_final_sync("data", "b")
    await node_a.volumes.acquire("data", "somebody")  # prevents it from being set aside
    testbed.set_placement("data", "b", "a")
    await node_b.replicator.ensure_ready(["data"])
    (Path(node_b.volumes.get("data").mountpoint) / "file").write_bytes(b"new")
    await node_b.replicator.run_final_sync("data", "a")

    testbed.set_placement("data", "a", "b")
    with pytest.raises(Unavailable, match="has not been promoted"):
        await node_a.replicator.run_final_sync("data", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].taken_at != EPOCH)
    await node_a.volumes.release("data", "somebody")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 3)
    assert (node_b.volumes.replicas_dir / "data/data/file").read_bytes() == b"new"


async def test_idle_volume_is_not_synced_until_it_changes(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    file = Path((await node_a.volumes.create("data")).mountpoint) / "file"
    file.write_bytes(b"old")
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    checks: list[bool] = []
    is_still_idle = node_a.replicator._is_still_idle

    async def record_check(*arguments: Any) -> bool:
        checks.append(await is_still_idle(*arguments))
        return checks[-1]

    monkeypatch.setattr(node_a.replicator, "_is_still_idle", record_check)
    monkeypatch.setattr(schedule, "SLOW_SYNC_INTERVAL", 3600)
    testbed.set_placement("data", "a", "b", every=10**7)  # replaces the interval of an hour
    await eventually(lambda: node_a.replicator._grouping.get("data").schedule.idle_until > time.monotonic() + 600)
    checks.clear()
    await eventually(lambda: len(checks) >= 3)
    assert all(checks)
    file.write_bytes(b"new")
    await eventually(lambda: (node_b.volumes.replicas_dir / "data/data/file").read_bytes() == b"new")


class BrokenLink:
    """Cuts one node off. Until `heal`, requests to it go to a port that refuses connections, or to one that never responds."""

    def __init__(self, stack: AsyncExitStack, patch: pytest.MonkeyPatch, node: Node, *, hangs: bool) -> None:
        self.is_cut = True
        self.failed_requests: list[str] = []  # their methods
        dead_end = stack.enter_context(socket.socket())
        dead_end.bind(("127.0.0.1", 0))
        if hangs:
            dead_end.listen(1000)
            patch.setattr(delivery, "_RESPONSE_TIMEOUT", 0.2)
        self._patch = patch
        request = PeerClient.request

        def divert(client: PeerClient, method: str, address: str, path: str, **options: Any) -> Any:
            if self.is_cut and address == node.server.address:
                self.failed_requests.append(method)
                address = f"127.0.0.1:{dead_end.getsockname()[1]}"
            return request(client, method, address, path, **options)

        patch.setattr(PeerClient, "request", divert)
        patch.setattr(reachability, "PROBE_INTERVAL", 0.02)

    async def wait_for_probes(self, count: int) -> None:
        total = self.failed_requests.count("HEAD") + count
        await eventually(lambda: self.failed_requests.count("HEAD") >= total)

    def heal(self) -> None:
        self.is_cut = False
        self._patch.setattr(delivery, "_RESPONSE_TIMEOUT", 600)


@pytest.mark.parametrize("hangs", [False, True])
async def test_sync_resumes_when_the_replica_node_returns(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch, hangs: bool
) -> None:
    for name in ("SYNC_INTERVAL", "SLOW_SYNC_INTERVAL"):
        monkeypatch.setattr(schedule, name, 3600)  # no retry becomes due
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    link = BrokenLink(testbed.stack, monkeypatch, node_b, hangs=hangs)
    testbed.set_placement("data", "a", "b")
    await link.wait_for_probes(3)
    assert "node b" in node_a.replicator.volume_states()["data"].error

    link.heal()
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    await eventually(lambda: not node_a.replicator.volume_states()["data"].error)


async def test_unreachable_node_is_left_out_of_syncs_and_catches_up_when_it_returns(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schedule, "SLOW_SYNC_INTERVAL", 3600)
    node_a, _, node_c = [await testbed.add_node(id) for id in "abc"]
    (Path((await node_a.volumes.create("data")).mountpoint) / "file").write_bytes(b"content")
    link = BrokenLink(testbed.stack, monkeypatch, node_c, hangs=False)
    testbed.set_placement("data", "a", "b", "c", every=10**7)
    await eventually(lambda: node_a.replicator._grouping.get("data").schedule.idle_until > time.monotonic() + 600)
    link.failed_requests.clear()
    await link.wait_for_probes(5)
    assert {*link.failed_requests} == {"HEAD"}
    assert "failed to sync to node c" in node_a.replicator.volume_states()["data"].error

    link.heal()
    await eventually(lambda: node_c.replicator.volume_states()["data"].epoch == 1)
    await eventually(lambda: not node_a.replicator.volume_states()["data"].error)


async def test_primary_reports_the_lag_of_an_unreachable_replica_until_it_syncs(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replicator, "LAG_POLL_INTERVAL", 0.02)
    monkeypatch.setattr(lag, "OVERDUE_AFTER", 0.1)
    node_a, _, node_c = [await testbed.add_node(id) for id in "abc"]
    await node_a.volumes.create("data")
    link = BrokenLink(testbed.stack, monkeypatch, node_c, hangs=False)
    testbed.set_placement("data", "a", "b", "c")

    def read_flags() -> dict[str, tuple[bool, bool]]:
        lags = node_a.replicator.volume_states()["data"].replica_lags
        return {id: (each.is_failing, each.is_unreachable) for id, each in lags.items()}

    await eventually(lambda: read_flags() == {"c": (True, True)})
    link.heal()
    await eventually(lambda: not read_flags())


async def test_replica_ends_a_manifest_that_its_primary_no_longer_acknowledges(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    store = node_b.replicator._replica_store
    streaming = asyncio.Event()

    async def stream_forever(*_: object) -> AsyncIterator[bytes]:
        streaming.set()
        while True:
            yield b"x"
            await asyncio.sleep(0.01)

    def is_unresponsive(connection: socket.socket) -> bool:
        is_open = connection.fileno() >= 0
        return is_open and streaming.is_set() and node_b.server.address.endswith(f":{connection.getsockname()[1]}")

    monkeypatch.setattr(store, "stream_manifest", stream_forever)
    monkeypatch.setattr(keepalive, "is_peer_unresponsive", is_unresponsive)
    monkeypatch.setattr(keepalive, "_WATCH_INTERVAL", 0.02)
    testbed.set_placement("data", "a", "b")
    await eventually(streaming.is_set)
    await eventually(lambda: not store.locks["data"].locked())


async def test_hook_is_not_charged_for_the_time_that_fencing_paused_it(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    writer = Mock(running=False, is_alive=False, resumed_at=0.0, lock=asyncio.Lock())

    @asynccontextmanager
    async def run_hook_through_an_outage(*_: object) -> AsyncIterator[None]:
        monkeypatch.setattr(group_sync, "time", Mock(monotonic=lambda: time.monotonic() + 3600))
        writer.resumed_at = group_sync.time.monotonic()
        yield

    monkeypatch.setattr(node_a.replicator._quiescer, "find_writers", lambda _: [writer])
    monkeypatch.setattr(node_a.replicator._quiescer, "copy_hooks", run_hook_through_an_outage)
    testbed.set_placement("data", "a", "b", pre_copy=["dump"])
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    async with node_a.replicator._locks["data"]:
        assert writer.resumed_at
        assert node_a.replicator._grouping.get("data").schedule.cooldown_until < time.monotonic() + 3600


async def test_move_ignores_quiesce_cooldown(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    testbed.set_placement("data", "a")
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    node_c = await testbed.add_node("c")
    async with node_a.replicator._locks["data"]:
        node_a.replicator._grouping.get("data").schedule.cooldown_until = time.monotonic() + 3600
    testbed.set_placement("data", "a", "b", move_target="c")
    await eventually(lambda: node_c.replicator.volume_states()["data"].epoch == 1)


async def test_final_sync_of_move_bypasses_concurrency_limit(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    node_a.replicator._sync_slots = asyncio.Semaphore(0)  # all slots are busy
    testbed.set_placement("data", "a", move_target="b", closed=True)
    async with asyncio.timeout(120):
        await node_a.replicator.run_final_sync("data", "b")
    assert node_b.replicator.volume_states()["data"].epoch == 1


async def test_bug_or_endless_first_sync_does_not_block_other_volumes(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    run, hanging = GroupSync.run, asyncio.Event()

    async def faulty_run(sync: GroupSync) -> Any:
        if sync._names == ["hangs"]:
            hanging.set()
            await asyncio.Future()
        if sync._names == ["bug"]:
            raise KeyError("bug")
        return await run(sync)

    monkeypatch.setattr(GroupSync, "run", faulty_run)
    monkeypatch.setattr(replicator, "_MAX_SLOT_SECONDS", 0.1)
    node_a.replicator._sync_slots = asyncio.Semaphore(1)
    for name in ("hangs", "bug", "data"):
        await node_a.volumes.create(name)
        testbed.set_placement(name, "a", "b")
        await eventually(hanging.is_set)
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    await eventually(lambda: "KeyError" in node_a.replicator.volume_states()["bug"].error)


async def test_replication_connections_use_tcp_keepalive(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a peer that lost power would block replication of all this node's volumes for an hour."""
    node_a, _ = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    options, start = [], aiohttp.ClientResponse.start

    async def record_keepalive(response: aiohttp.ClientResponse, connection: Any) -> Any:
        options.append(connection.transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))
        return await start(response, connection)

    monkeypatch.setattr(aiohttp.ClientResponse, "start", record_keepalive)
    testbed.set_placement("data", "a", move_target="b", closed=True)
    await node_a.replicator.run_final_sync("data", "b")
    assert {*options} == {1}


async def test_primary_power_loss_during_transfer_does_not_lock_replica(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The connection disappears without a FIN or RST, and the node is back for the next run."""
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    (Path((await node_a.volumes.create("data")).mountpoint) / "file").write_bytes(b"content")
    transports, start = [], aiohttp.ClientResponse.start

    async def record_transport(response: aiohttp.ClientResponse, connection: Any) -> Any:
        transports.append(connection.transport)
        return await start(response, connection)

    async def send_one_byte_then_vanish(segment: Path, _: object) -> AsyncIterator[bytes]:
        yield segment.read_bytes()[:1]
        connection = transports[-1].get_extra_info("socket")
        await eventually(
            lambda: any(file.stat().st_size for file in node_b.volumes.replicas_dir.glob("data/run-*/1.new"))
        )
        # Wait for all ACKs, because a late one would trigger a reset.
        await eventually(lambda: fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, bytes(4)) == bytes(4))
        connection.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        transports[-1].abort()
        await asyncio.Event().wait()

    testbed.set_placement("data", "a", move_target="b", closed=True)
    with monkeypatch.context() as patch:
        patch.setattr(aiohttp.ClientResponse, "start", record_transport)
        patch.setattr(delivery, "_stream_segment", send_one_byte_then_vanish)
        with pytest.raises(Unavailable):
            await node_a.replicator.run_final_sync("data", "b")
    await node_a.replicator.run_final_sync("data", "b")
    assert (node_b.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"content"


async def test_volume_reused_after_final_sync_is_set_aside(testbed: ReplicationTestbed) -> None:
    node_a, _ = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    testbed.set_placement("data", "a", "b")
    await node_a.replicator.run_final_sync("data", "b")
    await node_a.replicator.ensure_ready(["data"])  # the move was aborted and a task started
    testbed.set_placement("data", "b", "a")
    await eventually(lambda: node_a.replicator.volume_states()["data"].preserved_volumes == ["data.before-2"])


async def test_only_changed_blocks_are_sent_after_index_loss_or_failover(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    data = Path((await node_a.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(os.urandom(3 * SEGMENT_SIZE // 2))
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    sent: list[int] = []
    send = delivery.VolumeReplicaClient.send_segment

    async def count(node: delivery.VolumeReplicaClient, run: str, number: int, segment: Path) -> None:
        sent.append(segment.stat().st_size)
        await send(node, run, number, segment)

    monkeypatch.setattr(delivery.VolumeReplicaClient, "send_segment", count)
    async with node_a.replicator._locks["data"]:  # the run continues briefly after the replica exists
        shutil.rmtree(data.parent / "lists")
    with (data / "file").open("r+b") as file:
        file.seek(SEGMENT_SIZE)
        file.write(b"changed")
    await node_a.replicator._sync_replicas([testbed.placements["data"]], ["b"])
    assert len(sent) == 1
    assert sent[0] < 2 * BLOCK_SIZE

    testbed.set_placement("data", "b", "a")
    await node_b.replicator.ensure_ready(["data"])
    sent.clear()
    await eventually(lambda: node_a.replicator.volume_states()["data"].epoch == 2)  # seeded from its old data
    assert (node_a.replicator.volume_states()["data"].preserved_volumes, sum(sent) < 2 * BLOCK_SIZE) == (
        ["data.before-2"],
        True,
    )
    replica = node_a.volumes.replicas_dir / "data" / "data" / "file"
    assert replica.read_bytes() == (Path(node_b.volumes.get("data").mountpoint) / "file").read_bytes()


async def test_replication_succeeds_if_replica_learns_placement_late(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    testbed.set_placement("data", "a", move_target="b", closed=True)
    node_b.replicator.set_desired({}, {})
    asyncio.get_running_loop().call_later(0.3, node_b.replicator.set_desired, testbed.placements, {})
    await node_a.replicator.run_final_sync("data", "b")
    assert node_b.replicator.volume_states()["data"].epoch == 1


async def test_replica_rejects_data_from_non_primary(testbed: ReplicationTestbed) -> None:
    node_a, node_b, node_c = [await testbed.add_node(id) for id in ("a", "b", "c")]
    data = Path((await node_a.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"right")
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    await node_c.volumes.create("data")
    forged_placement = replace(testbed.placements["data"], primary="c", epoch=9)
    node_c.replicator.set_desired({"data": forged_placement}, {})
    await eventually(lambda: "it is not the assigned primary" in node_c.replicator.volume_states()["data"].error)
    assert (node_b.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"right"


async def test_full_disk_is_reported_and_replica_is_preserved(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    data = Path((await node_a.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"old")
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    monkeypatch.setattr(
        replica_store, "require_free_space", lambda path, size=0: steps.require_free_space(path, size + (1 << 60))
    )
    (data / "file").write_bytes(b"new")
    with pytest.raises(Unavailable, match="not enough disk space for volume replication"):
        await node_a.replicator.run_final_sync("data", "b")
    assert (node_b.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"old"
    monkeypatch.undo()
    await node_a.replicator.run_final_sync("data", "b")
    assert (node_b.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"new"


async def test_status_of_a_hung_backup_on_a_replica_is_no_progress(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    await node_a.volumes.create("data")
    target = Target(name="disk", repository=str(testbed.directory / "repository"), key="k")
    node_b.backups.targets.assigned = {"disk": target}
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    stopped = asyncio.Event()

    async def hang_with_status(*_: object, **__: object) -> AsyncIterator[dict[str, str]]:
        try:
            while True:
                yield {"status": "Saving"}
                await asyncio.sleep(0.01)
        finally:
            stopped.set()

    report_progress = Mock()
    monkeypatch.setattr("common.aio.duties.CHECK_INTERVAL", 0.05)
    monkeypatch.setattr("worker.storage.backups.from_replica.report_progress", report_progress)
    monkeypatch.setattr("worker.storage.backups.repository.BackupRepository.save", hang_with_status)

    backup = node_a.backups.back_up_from_replica("data", target, ["cluster-1"])
    async with asyncio.timeout(60), aclosing(backup) as messages:
        await anext(messages)
        assert report_progress.called
        async for message in messages:
            if message == {"status": "Saving"} and not report_progress.called:
                break
            report_progress.reset_mock()
    await eventually(stopped.is_set)


@pytest.mark.parametrize("is_copy", [False, True], ids=["own repository", "copy of the repository"])
async def test_scheduled_backup_to_an_unshared_directory_lands_on_the_primary(
    testbed: ReplicationTestbed, is_copy: bool
) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    Path((await node_a.volumes.create("data")).mountpoint, "file").write_bytes(b"rows")
    target = Target(name="disk", repository=str(testbed.directory / "disk-a"), key="k")
    other = Target(name="disk", repository=str(testbed.directory / "disk-b"), key="k")
    node_a.backups.targets.assigned = {"disk": target}
    node_b.backups.targets.assigned = {"disk": other}
    await node_a.backups.ensure_repository(target)
    if is_copy:
        shutil.copytree(target.repository, other.repository)
    else:
        await node_b.backups.ensure_repository(other)
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)

    results = [message async for message in node_a.backups.back_up("data", target, tag="cluster-1") if "aux" in message]
    (snapshot,) = await node_a.backups.list_snapshots(target)
    assert [snapshot.id.startswith(result["aux"]["ID"]) for result in results] == [True]
    assert is_copy or not await node_b.backups.list_snapshots(other)


async def test_scheduled_backup_runs_on_replica_node(testbed: ReplicationTestbed) -> None:
    node_a, node_b = await testbed.add_node("a"), await testbed.add_node("b")
    data = Path((await node_a.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"old")
    target = Target(name="disk", repository=str(testbed.directory / "repository"), key="k")
    node_a.backups.targets.assigned = {"disk": target}
    running = node_a.backups_in_progress

    async def backs_up_on_primary() -> bool:
        messages = [message async for message in node_a.backups.back_up("data", target, tag="cluster-1")]
        assert "ID" in messages[-1]["aux"]
        return any(message.get("status") == "Copying" for message in messages)

    assert await backs_up_on_primary()
    assert (running[0], running[-1]) == (["data"], [])
    testbed.set_placement("data", "a", "b")
    await eventually(lambda: node_b.replicator.volume_states()["data"].epoch == 1)
    assert await backs_up_on_primary(), "the target is not assigned to the replica node"
    node_b.backups.targets.assigned = {"disk": target}
    assert not await backs_up_on_primary()
    (data / "file").write_bytes(b"new")
    await node_a.replicator.run_final_sync("data", "b")
    assert not await backs_up_on_primary()
    snapshots = await node_a.backups.list_snapshots(target)
    assert [snapshot.node for snapshot in snapshots] == ["a"] * 4
    assert snapshots[-1].time == node_b.replicator.volume_states()["data"].taken_at
    assert [message async for message in node_b.backups.restore("data", target, to="restored")]
    assert (Path(node_b.volumes.get("restored").mountpoint) / "file").read_bytes() == b"new"

    async def read() -> None:
        async with node_b.replicator.replica_readers.lock_for_reading("data", EPOCH):
            testbed.set_placement("data", "b", "a")
            await asyncio.Event().wait()

    with pytest.raises(Unavailable, match="was interrupted because its placement changed"):
        await read()
    await node_b.replicator.ensure_ready(["data"])


@pytest.mark.parametrize("has_restarted", [False, True])
async def test_replica_dated_in_the_future_ranks_below_a_later_sync(testbed, monkeypatch, has_restarted):
    class FastClock(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.now(tz) + timedelta(days=20)

    primary, stale, current = [await testbed.add_node(id) for id in "abc"]

    def state_on(node):
        return node.replicator.volume_states()["data"]

    await primary.volumes.create("data")
    with monkeypatch.context() as patch:
        patch.setattr(group_sync, "datetime", FastClock)
        testbed.set_placement("data", "a", "b", "c")
        await eventually(lambda: state_on(stale).taken_at == state_on(current).taken_at != EPOCH)
    if has_restarted:
        primary.replicator._primaries["data"].history.logical_time = EPOCH

    await primary.replicator.run_final_sync("data", "c")
    assert state_on(current).taken_at < state_on(stale).taken_at
    assert state_on(current).snapshot_order() > state_on(stale).snapshot_order()
    with pytest.raises(Unavailable, match="too old"):
        async with stale.replicator.replica_readers.lock_for_reading("data", EPOCH):
            pass
