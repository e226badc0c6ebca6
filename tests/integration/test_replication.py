"""Tests volume replication between nodes over real TLS and on a real disk."""

import asyncio
import fcntl
import os
import shutil
import socket
import tempfile
import termios
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import aiohttp
import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import EPOCH, Target, VolumePlacement, VolumePlacementSpec
from common.settings import Settings
from tests.harness import warm
from tests.harness.identities import FakeMembership, RootIssuer
from tests.harness.image_store import image_store
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from worker.engine.container.index import ContainerIndex
from worker.host.events import EventBus
from worker.host.node import Engine
from worker.images.p2p.sharing import BlobSharing
from worker.membership.membership import Membership
from worker.storage.backups.from_replica import ReplicaBackups
from worker.storage.backups.operations import BackupOperations
from worker.storage.replication import delivery, replica_store, replicator, steps
from worker.storage.replication.manifest import BLOCK_SIZE
from worker.storage.replication.replicator import VolumeReplicator
from worker.storage.replication.steps import SEGMENT_SIZE
from worker.volumes.local import LocalVolumes

_NO_CONTAINERS = SimpleNamespace(list=list, get=ContainerIndex().get)
TCP_REPAIR = 19  # from linux/tcp.h; closing such a socket sends no packet


async def _raise_unavailable(_: object) -> Any:
    raise Unavailable("this node runs no containers")


class Node:
    """Runs replication and backups for a node without containers."""

    def __init__(self, id: str, folder: Path, sharing: BlobSharing) -> None:
        self.id = id
        self.folder = folder
        self.sharing = sharing
        self.volumes = LocalVolumes(Settings(root=folder), EventBus())
        parts = SimpleNamespace(volumes=self.volumes, sharing=sharing, containers=_NO_CONTAINERS)
        parts.settings, parts.events = Settings(root=folder, state=folder / "state"), EventBus()
        self.copies = VolumeReplicator(cast(Engine, parts), lambda: id)
        self.backups = BackupOperations(cast(Engine, parts), lambda: id, lambda: "1")
        self.elsewhere = ReplicaBackups(self.backups, self.copies, sharing.peers)

    async def start(self, stack: AsyncExitStack) -> None:
        await self.volumes.start_up()
        await stack.enter_async_context(background_tasks(self.copies.run()))
        await stack.enter_async_context(
            background_tasks(self.sharing.run(_raise_unavailable, [*self.copies.routes(), self.elsewhere.route()]))
        )
        await eventually(lambda: bool(self.sharing.address))


class ReplicationTestbed:
    def __init__(self, stack: AsyncExitStack, folder: Path) -> None:
        self.stack = stack
        self.folder = folder
        self.root = RootIssuer()
        self.nodes: dict[str, Node] = {}
        self.homes: dict[str, VolumePlacement] = {}

    async def node(self, id: str) -> Node:
        store = await self.stack.enter_async_context(image_store())
        member = cast(Membership, FakeMembership(self.root, id))
        folder = self.folder / id
        folder.mkdir()
        self.nodes[id] = node = Node(id, folder, BlobSharing(Settings(peers_port=0), store.components, member))
        await node.start(self.stack)
        return node

    def home(self, name: str, node_id: str, *copies: str, **more: Any) -> None:
        """Announce a volume's placement to all nodes, as the managers do."""
        addresses = {node.id: node.sharing.address for node in self.nodes.values()}
        spec = VolumePlacementSpec(name=name, copies=len(copies))
        before = self.homes.get(name)
        number = before.epoch + (before.primary != node_id) if before else 1
        self.homes[name] = VolumePlacement(
            id=name, spec=spec, primary=node_id, epoch=number, replicas=[*copies], addresses=addresses, **more
        )
        for node in self.nodes.values():
            node.copies.set_desired(self.homes)


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ReplicationTestbed]:
    monkeypatch.setattr(replicator, "_RETRY_DELAY", 0.2)
    folder = Path(tempfile.mkdtemp(prefix="shoal-copies-", dir="/var/tmp"))
    try:
        async with AsyncExitStack() as stack:
            with warm.use_fork_server():
                yield ReplicationTestbed(stack, folder)
    finally:
        await asyncio.get_running_loop().shutdown_default_executor()  # threads outlive the tasks that started them
        shutil.rmtree(folder)


async def test_replica_is_promoted_on_failover(world: ReplicationTestbed) -> None:
    one, two = await world.node("a"), await world.node("b")
    info = await one.volumes.create("data", labels={"com.docker.stack.namespace": "shop"})
    data = Path(info.mountpoint)
    content = os.urandom(100_000)
    (data / "file").write_bytes(content)
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].epoch == 1)
    with pytest.raises(Unavailable, match="the primary of volume data is another node"):
        await two.copies.ensure_ready(["data"])

    world.home("data", "b", "a")
    await two.copies.ensure_ready(["data"])
    copy = two.volumes.get("data")
    labels = {"com.docker.stack.namespace": "shop", "shoal.first-created": info.created_at}
    assert (copy.labels, (Path(copy.mountpoint) / "file").read_bytes()) == (labels, content)
    assert two.volumes.epoch_records()["data"].epoch == 2
    await eventually(lambda: one.copies.states()["data"].preserved_volumes == ["data.before-2"])
    await eventually(lambda: one.copies.states()["data"].epoch == 2)


async def test_old_primary_becomes_replica_after_move(world: ReplicationTestbed) -> None:
    one, two = await world.node("a"), await world.node("b")
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"content")
    number = (data / "file").stat().st_ino
    world.home("data", "a", "b")
    await one.copies.run_final_sync("data", "b")
    world.home("data", "b", "a")
    await eventually(lambda: one.copies.states()["data"].taken_at != EPOCH)
    assert (one.copies.states()["data"].preserved_volumes, one.volumes.list()) == ([], ())
    assert (one.volumes.replicas_dir / "data" / "data" / "file").stat().st_ino == number
    await two.copies.ensure_ready(["data"])
    (Path(two.volumes.get("data").mountpoint) / "file").write_bytes(b"changed")
    await eventually(lambda: one.copies.states()["data"].epoch == 2)
    assert (one.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"changed"


async def test_moved_volume_is_promoted_without_a_task(world: ReplicationTestbed) -> None:
    one, two = await world.node("a"), await world.node("b")
    (Path((await one.volumes.create("data")).mountpoint) / "file").write_bytes(b"content")
    world.home("data", "a", move_target="b")
    await one.copies.run_final_sync("data", "b")
    world.home("data", "b")
    await eventually(lambda: two.volumes.epochs() == {"data": 2})
    assert (Path(two.volumes.get("data").mountpoint) / "file").read_bytes() == b"content"


async def test_returning_primary_does_not_send_data_from_old_epoch(world: ReplicationTestbed) -> None:
    one, two = await world.node("a"), await world.node("b")
    (Path((await one.volumes.create("data")).mountpoint) / "file").write_bytes(b"old")
    world.home("data", "a", "b")
    await one.copies.run_final_sync("data", "b")
    await one.volumes.acquire("data", "somebody")  # prevents it from being set aside
    world.home("data", "b", "a")
    await two.copies.ensure_ready(["data"])
    (Path(two.volumes.get("data").mountpoint) / "file").write_bytes(b"new")
    await two.copies.run_final_sync("data", "a")

    world.home("data", "a", "b")
    with pytest.raises(Unavailable, match="has not been promoted"):
        await one.copies.run_final_sync("data", "b")
    await eventually(lambda: two.copies.states()["data"].taken_at != EPOCH)
    await one.volumes.release("data", "somebody")
    await eventually(lambda: two.copies.states()["data"].epoch == 3)
    assert (two.volumes.replicas_dir / "data/data/file").read_bytes() == b"new"


async def test_move_ignores_quiesce_cooldown(world: ReplicationTestbed) -> None:
    one, two = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    world.home("data", "a")
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].epoch == 1)
    three = await world.node("c")
    async with one.copies._locks["data"]:
        one.copies._cooldown_until["data"] = time.monotonic() + 3600
    world.home("data", "a", "b", move_target="c")
    await eventually(lambda: three.copies.states()["data"].epoch == 1)


async def test_final_sync_of_move_bypasses_concurrency_limit(world: ReplicationTestbed) -> None:
    one, two = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    one.copies._sync_slots = asyncio.Semaphore(0)  # all slots are busy
    world.home("data", "a", move_target="b", closed=True)
    async with asyncio.timeout(120):
        await one.copies.run_final_sync("data", "b")
    assert two.copies.states()["data"].epoch == 1


async def test_replication_connections_use_tcp_keepalive(
    world: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a peer that lost power would block replication of all this node's volumes for an hour."""
    one, _ = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    options, start = [], aiohttp.ClientResponse.start

    async def record_keepalive(answer: aiohttp.ClientResponse, connection: Any) -> Any:
        options.append(connection.transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))
        return await start(answer, connection)

    monkeypatch.setattr(aiohttp.ClientResponse, "start", record_keepalive)
    world.home("data", "a", move_target="b", closed=True)
    await one.copies.run_final_sync("data", "b")
    assert {*options} == {1}


async def test_primary_power_loss_during_transfer_does_not_lock_replica(
    world: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The connection disappears without a FIN or RST, and the node is back for the next run."""
    one, two = await world.node("a"), await world.node("b")
    (Path((await one.volumes.create("data")).mountpoint) / "file").write_bytes(b"content")
    transports, start = [], aiohttp.ClientResponse.start

    async def record_transport(answer: aiohttp.ClientResponse, connection: Any) -> Any:
        transports.append(connection.transport)
        return await start(answer, connection)

    async def send_one_byte_then_vanish(part: Path, _: object) -> AsyncIterator[bytes]:
        yield part.read_bytes()[:1]
        connection = transports[-1].get_extra_info("socket")
        await eventually(lambda: any(file.stat().st_size for file in two.volumes.replicas_dir.glob("data/run-*/1.new")))
        # Wait for all ACKs, because a late one would trigger a reset.
        await eventually(lambda: fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, bytes(4)) == bytes(4))
        connection.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        transports[-1].abort()
        await asyncio.Event().wait()

    world.home("data", "a", move_target="b", closed=True)
    with monkeypatch.context() as patch:
        patch.setattr(aiohttp.ClientResponse, "start", record_transport)
        patch.setattr(delivery, "_stream_segment", send_one_byte_then_vanish)
        with pytest.raises(Unavailable):
            await one.copies.run_final_sync("data", "b")
    await one.copies.run_final_sync("data", "b")
    assert (two.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"content"


async def test_volume_reused_after_final_sync_is_set_aside(world: ReplicationTestbed) -> None:
    one, _ = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    world.home("data", "a", "b")
    await one.copies.run_final_sync("data", "b")
    await one.copies.ensure_ready(["data"])  # the move was aborted and a task started
    world.home("data", "b", "a")
    await eventually(lambda: one.copies.states()["data"].preserved_volumes == ["data.before-2"])


async def test_only_changed_blocks_are_sent_after_index_loss_or_failover(
    world: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    one, two = await world.node("a"), await world.node("b")
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(os.urandom(3 * SEGMENT_SIZE // 2))
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].epoch == 1)
    sent: list[int] = []
    send = delivery.ReplicaClient.send_segment

    async def count(node: delivery.ReplicaClient, run: str, number: int, part: Path) -> None:
        sent.append(part.stat().st_size)
        await send(node, run, number, part)

    monkeypatch.setattr(delivery.ReplicaClient, "send_segment", count)
    async with one.copies._locks["data"]:  # the run continues briefly after the replica exists
        shutil.rmtree(data.parent / "lists")
    with (data / "file").open("r+b") as file:
        file.seek(SEGMENT_SIZE)
        file.write(b"changed")
    await one.copies._sync_replicas(world.homes["data"], ["b"])
    assert len(sent) == 1
    assert sent[0] < 2 * BLOCK_SIZE

    world.home("data", "b", "a")
    await two.copies.ensure_ready(["data"])
    sent.clear()
    await eventually(lambda: one.copies.states()["data"].epoch == 2)  # seeded from its old data
    assert (one.copies.states()["data"].preserved_volumes, sum(sent) < 2 * BLOCK_SIZE) == (["data.before-2"], True)
    copy = one.volumes.replicas_dir / "data" / "data" / "file"
    assert copy.read_bytes() == (Path(two.volumes.get("data").mountpoint) / "file").read_bytes()


async def test_replication_succeeds_if_replica_learns_placement_late(world: ReplicationTestbed) -> None:
    one, two = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    world.home("data", "a", move_target="b", closed=True)
    two.copies.set_desired({})
    asyncio.get_running_loop().call_later(0.3, two.copies.set_desired, world.homes)
    await one.copies.run_final_sync("data", "b")
    assert two.copies.states()["data"].epoch == 1


async def test_replica_rejects_data_from_non_primary(world: ReplicationTestbed) -> None:
    one, two, other = [await world.node(id) for id in ("a", "b", "c")]
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"right")
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].epoch == 1)
    await other.volumes.create("data")
    wrong = replace(world.homes["data"], primary="c", epoch=9)
    other.copies.set_desired({"data": wrong})
    await eventually(lambda: "it is not the assigned primary" in other.copies.states()["data"].error)
    assert (two.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"right"


async def test_full_disk_is_reported_and_replica_is_preserved(
    world: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    one, two = await world.node("a"), await world.node("b")
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"old")
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].epoch == 1)
    monkeypatch.setattr(
        replica_store, "require_free_space", lambda place, size=0: steps.require_free_space(place, size + (1 << 60))
    )
    (data / "file").write_bytes(b"new")
    with pytest.raises(Unavailable, match="not enough disk space for volume replication"):
        await one.copies.run_final_sync("data", "b")
    assert (two.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"old"
    monkeypatch.undo()
    await one.copies.run_final_sync("data", "b")
    assert (two.volumes.replicas_dir / "data" / "data" / "file").read_bytes() == b"new"


async def test_scheduled_backup_runs_on_replica_node(world: ReplicationTestbed) -> None:
    one, two = await world.node("a"), await world.node("b")
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"old")
    target = Target(name="disk", repository=str(world.folder / "repository"), key="k")
    one.backups.back_up_from_replica = one.elsewhere.back_up
    one.backups.targets.assigned = {"disk": target}
    running: list[list[str]] = []
    one.backups.on_change = lambda: running.append([*one.backups.in_progress])

    async def backs_up_on_primary() -> bool:
        said = [message async for message in one.backups.back_up("data", target, tag="cluster-1")]
        assert "ID" in said[-1]["aux"]
        return any(message.get("status") == "Copying" for message in said)

    assert await backs_up_on_primary()
    assert (running[0], running[-1]) == (["data"], [])
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].epoch == 1)
    assert await backs_up_on_primary(), "the target is not assigned to the replica node"
    two.backups.targets.assigned = {"disk": target}
    assert not await backs_up_on_primary()
    (data / "file").write_bytes(b"new")
    await one.copies.run_final_sync("data", "b")
    assert not await backs_up_on_primary()
    assert [snapshot.node for snapshot in await one.backups.list_snapshots(target)] == ["a"] * 4
    assert [message async for message in two.backups.restore("data", target, to="restored")]
    assert (Path(two.volumes.get("restored").mountpoint) / "file").read_bytes() == b"new"

    async def read() -> None:
        async with two.copies.replica_readers.open("data", EPOCH):
            world.home("data", "b", "a")
            await asyncio.Event().wait()

    with pytest.raises(Unavailable, match="was interrupted because its placement changed"):
        await read()
    await two.copies.ensure_ready(["data"])
