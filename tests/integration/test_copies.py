"""Copies of volumes between nodes over real TLS and on a real disk, while programs write to them."""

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
from common.model import EPOCH, Target, VolumeHome, VolumeHomeSpec
from common.settings import Settings
from tests.harness import warm
from tests.harness.identities import Member, Root
from tests.harness.image_store import image_store
from tests.harness.serving import working
from tests.harness.wait import eventually
from worker.backups.backups import Backups
from worker.backups.elsewhere import Elsewhere
from worker.copies import delivery, part, shelf, steps
from worker.copies.entries import BLOCK
from worker.copies.part import Copies
from worker.copies.steps import PART
from worker.engine.container.index import Index
from worker.membership.membership import Membership
from worker.node.events import EventBus
from worker.node.node import Engine
from worker.sharing.sharing import Sharing
from worker.volumes.local import LocalVolumes

_NO_CONTAINERS = SimpleNamespace(list=list, get=Index().get)
TCP_REPAIR = 19  # of linux/tcp.h: a socket with it is closed in silence


async def _nobody(_: object) -> Any:
    raise Unavailable("no containers here")


class Node:
    """One without containers."""

    def __init__(self, id: str, folder: Path, sharing: Sharing) -> None:
        self.id = id
        self.folder = folder
        self.sharing = sharing
        self.volumes = LocalVolumes(Settings(root=folder), EventBus())
        parts = SimpleNamespace(volumes=self.volumes, sharing=sharing, containers=_NO_CONTAINERS)
        parts.settings, parts.events = Settings(root=folder, state=folder / "state"), EventBus()
        self.copies = Copies(cast(Engine, parts), lambda: id)
        self.backups = Backups(cast(Engine, parts), lambda: id, lambda: "1")
        self.elsewhere = Elsewhere(self.backups, self.copies, sharing.peers)

    async def start(self, stack: AsyncExitStack) -> None:
        await self.volumes.start_up()
        await stack.enter_async_context(working(self.copies.run()))
        await stack.enter_async_context(
            working(self.sharing.run(_nobody, [*self.copies.routes(), self.elsewhere.route()]))
        )
        await eventually(lambda: bool(self.sharing.address))


class World:
    def __init__(self, stack: AsyncExitStack, folder: Path) -> None:
        self.stack = stack
        self.folder = folder
        self.root = Root()
        self.nodes: dict[str, Node] = {}
        self.homes: dict[str, VolumeHome] = {}

    async def node(self, id: str) -> Node:
        store = await self.stack.enter_async_context(image_store())
        member = cast(Membership, Member(self.root, id))
        folder = self.folder / id
        folder.mkdir()
        self.nodes[id] = node = Node(id, folder, Sharing(Settings(peers_port=0), store.parts, member))
        await node.start(self.stack)
        return node

    def home(self, name: str, node_id: str, *copies: str, **more: Any) -> None:
        """As the managers tell all nodes."""
        addresses = {node.id: node.sharing.address for node in self.nodes.values()}
        spec = VolumeHomeSpec(name=name, copies=len(copies))
        before = self.homes.get(name)
        number = before.number + (before.node_id != node_id) if before else 1
        self.homes[name] = VolumeHome(
            id=name, spec=spec, node_id=node_id, number=number, copies=[*copies], addresses=addresses, **more
        )
        for node in self.nodes.values():
            node.copies.want(self.homes)


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    monkeypatch.setattr(part, "_AGAIN", 0.2)
    folder = Path(tempfile.mkdtemp(prefix="shoal-copies-", dir="/var/tmp"))
    try:
        async with AsyncExitStack() as stack:
            with warm.children():
                yield World(stack, folder)
    finally:
        await asyncio.get_running_loop().shutdown_default_executor()  # threads outlive the tasks that began them
        shutil.rmtree(folder)


async def test_a_copy_takes_the_volumes_place(world: World) -> None:
    one, two = await world.node("a"), await world.node("b")
    info = await one.volumes.create("data", labels={"com.docker.stack.namespace": "shop"})
    data = Path(info.mountpoint)
    content = os.urandom(100_000)
    (data / "file").write_bytes(content)
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].number == 1)
    with pytest.raises(Unavailable, match="at home on another node"):
        await two.copies.ready(["data"])

    world.home("data", "b", "a")
    await two.copies.ready(["data"])
    copy = two.volumes.get("data")
    labels = {"com.docker.stack.namespace": "shop", "shoal.first-created": info.created_at}
    assert (copy.labels, (Path(copy.mountpoint) / "file").read_bytes()) == (labels, content)
    assert two.volumes.notes()["data"].number == 2
    await eventually(lambda: one.copies.states()["data"].aside == ["data.before-2"])
    await eventually(lambda: one.copies.states()["data"].number == 2)


async def test_what_a_volume_leaves_behind_when_it_moves_is_a_copy(world: World) -> None:
    one, two = await world.node("a"), await world.node("b")
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"content")
    number = (data / "file").stat().st_ino
    world.home("data", "a", "b")
    await one.copies.last_copy("data", "b")
    world.home("data", "b", "a")
    await eventually(lambda: one.copies.states()["data"].taken != EPOCH)
    assert (one.copies.states()["data"].aside, one.volumes.list()) == ([], ())
    assert (one.volumes.copies / "data" / "data" / "file").stat().st_ino == number
    await two.copies.ready(["data"])
    (Path(two.volumes.get("data").mountpoint) / "file").write_bytes(b"changed")
    await eventually(lambda: one.copies.states()["data"].number == 2)
    assert (one.volumes.copies / "data" / "data" / "file").read_bytes() == b"changed"


async def test_a_volume_is_at_its_new_home_without_any_task(world: World) -> None:
    one, two = await world.node("a"), await world.node("b")
    (Path((await one.volumes.create("data")).mountpoint) / "file").write_bytes(b"content")
    world.home("data", "a", moving="b")
    await one.copies.last_copy("data", "b")
    world.home("data", "b")
    await eventually(lambda: two.volumes.numbers() == {"data": 2})
    assert (Path(two.volumes.get("data").mountpoint) / "file").read_bytes() == b"content"


async def test_who_is_the_home_again_sends_nothing_of_its_earlier_time(world: World) -> None:
    one, two = await world.node("a"), await world.node("b")
    (Path((await one.volumes.create("data")).mountpoint) / "file").write_bytes(b"old")
    world.home("data", "a", "b")
    await one.copies.last_copy("data", "b")
    await one.volumes.acquire("data", "somebody")  # so it cannot be put away
    world.home("data", "b", "a")
    await two.copies.ready(["data"])
    (Path(two.volumes.get("data").mountpoint) / "file").write_bytes(b"new")
    await two.copies.last_copy("data", "a")

    world.home("data", "a", "b")
    with pytest.raises(Unavailable, match="has not taken its place"):
        await one.copies.last_copy("data", "b")
    await eventually(lambda: two.copies.states()["data"].taken != EPOCH)
    await one.volumes.release("data", "somebody")
    await eventually(lambda: two.copies.states()["data"].number == 3)
    assert (two.volumes.copies / "data/data/file").read_bytes() == b"new"


async def test_a_move_does_not_wait_until_containers_may_stand_still_again(world: World) -> None:
    one, two = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    world.home("data", "a")
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].number == 1)
    three = await world.node("c")
    async with one.copies._locks["data"]:
        one.copies._pauses["data"] = time.monotonic() + 3600
    world.home("data", "a", "b", moving="c")
    await eventually(lambda: three.copies.states()["data"].number == 1)


async def test_the_rest_of_a_move_does_not_wait_for_other_volumes(world: World) -> None:
    one, two = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    one.copies._turns = asyncio.Semaphore(0)  # all are taken
    world.home("data", "a", moving="b", closed=True)
    async with asyncio.timeout(120):
        await one.copies.last_copy("data", "b")
    assert two.copies.states()["data"].number == 1


async def test_the_kernel_watches_a_node_whose_answer_is_awaited(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else one that lost its power keeps all volumes of this node from being copied, for an hour."""
    one, _ = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    options, start = [], aiohttp.ClientResponse.start

    async def noted(answer: aiohttp.ClientResponse, connection: Any) -> Any:
        options.append(connection.transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))
        return await start(answer, connection)

    monkeypatch.setattr(aiohttp.ClientResponse, "start", noted)
    world.home("data", "a", moving="b", closed=True)
    await one.copies.last_copy("data", "b")
    assert {*options} == {1}


async def test_a_home_that_lost_its_power_while_it_sent_locks_no_copy(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its connection is gone without a packet that says so, and it is back for the next run."""
    one, two = await world.node("a"), await world.node("b")
    (Path((await one.volumes.create("data")).mountpoint) / "file").write_bytes(b"content")
    transports, start = [], aiohttp.ClientResponse.start

    async def noted(answer: aiohttp.ClientResponse, connection: Any) -> Any:
        transports.append(connection.transport)
        return await start(answer, connection)

    async def broken_off(part: Path, _: object) -> AsyncIterator[bytes]:
        yield part.read_bytes()[:1]
        connection = transports[-1].get_extra_info("socket")
        await eventually(lambda: any(file.stat().st_size for file in two.volumes.copies.glob("data/run-*/1.new")))
        # An acknowledgement that comes later would be answered by a reset.
        await eventually(lambda: fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, bytes(4)) == bytes(4))
        connection.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        transports[-1].abort()
        await asyncio.Event().wait()

    world.home("data", "a", moving="b", closed=True)
    with monkeypatch.context() as patch:
        patch.setattr(aiohttp.ClientResponse, "start", noted)
        patch.setattr(delivery, "_chunks", broken_off)
        with pytest.raises(Unavailable):
            await one.copies.last_copy("data", "b")
    await one.copies.last_copy("data", "b")
    assert (two.volumes.copies / "data" / "data" / "file").read_bytes() == b"content"


async def test_what_was_used_again_after_it_was_given_is_set_aside(world: World) -> None:
    one, _ = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    world.home("data", "a", "b")
    await one.copies.last_copy("data", "b")
    await one.copies.ready(["data"])  # the move was given up, and a task has written since
    world.home("data", "b", "a")
    await eventually(lambda: one.copies.states()["data"].aside == ["data.before-2"])


async def test_only_differences_travel_whatever_was_forgotten(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    one, two = await world.node("a"), await world.node("b")
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(os.urandom(3 * PART // 2))
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].number == 1)
    sent: list[int] = []
    send = delivery.Node.send

    async def count(node: delivery.Node, run: str, number: int, part: Path) -> None:
        sent.append(part.stat().st_size)
        await send(node, run, number, part)

    monkeypatch.setattr(delivery.Node, "send", count)
    async with one.copies._locks["data"]:  # the run goes on for a moment after the copy is there
        shutil.rmtree(data.parent / "lists")
    with (data / "file").open("r+b") as file:
        file.seek(PART)
        file.write(b"changed")
    await one.copies._send(world.homes["data"], ["b"])
    assert len(sent) == 1
    assert sent[0] < 2 * BLOCK

    world.home("data", "b", "a")
    await two.copies.ready(["data"])
    sent.clear()
    await eventually(lambda: one.copies.states()["data"].number == 2)  # from what it had itself
    assert (one.copies.states()["data"].aside, sum(sent) < 2 * BLOCK) == (["data.before-2"], True)
    copy = one.volumes.copies / "data" / "data" / "file"
    assert copy.read_bytes() == (Path(two.volumes.get("data").mountpoint) / "file").read_bytes()


async def test_a_node_that_is_told_later_than_the_home_gets_its_copy(world: World) -> None:
    one, two = await world.node("a"), await world.node("b")
    await one.volumes.create("data")
    world.home("data", "a", moving="b", closed=True)
    two.copies.want({})
    asyncio.get_running_loop().call_later(0.3, two.copies.want, world.homes)
    await one.copies.last_copy("data", "b")
    assert two.copies.states()["data"].number == 1


async def test_a_node_that_is_not_the_home_sends_nothing(world: World) -> None:
    one, two, other = [await world.node(id) for id in ("a", "b", "c")]
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"right")
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].number == 1)
    await other.volumes.create("data")
    wrong = replace(world.homes["data"], node_id="c", number=9)
    other.copies.want({"data": wrong})
    await eventually(lambda: "managers have not named it" in other.copies.states()["data"].trouble)
    assert (two.volumes.copies / "data" / "data" / "file").read_bytes() == b"right"


async def test_a_full_disk_is_told_and_the_copy_stays(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    one, two = await world.node("a"), await world.node("b")
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"old")
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].number == 1)
    monkeypatch.setattr(shelf, "check_space", lambda place, size=0: steps.check_space(place, size + (1 << 60)))
    (data / "file").write_bytes(b"new")
    with pytest.raises(Unavailable, match="too few for a copy of the volume"):
        await one.copies.last_copy("data", "b")
    assert (two.volumes.copies / "data" / "data" / "file").read_bytes() == b"old"
    monkeypatch.undo()
    await one.copies.last_copy("data", "b")
    assert (two.volumes.copies / "data" / "data" / "file").read_bytes() == b"new"


async def test_a_backup_by_a_plan_is_made_where_a_copy_is(world: World) -> None:
    one, two = await world.node("a"), await world.node("b")
    data = Path((await one.volumes.create("data")).mountpoint)
    (data / "file").write_bytes(b"old")
    target = Target(name="disk", repository=str(world.folder / "repository"), key="k")
    one.backups.copies = one.elsewhere.save
    one.backups.targets.given = {"disk": target}
    running: list[list[str]] = []
    one.backups.changed = lambda: running.append([*one.backups.running])

    async def saved_here() -> bool:
        said = [message async for message in one.backups.back_up("data", target, tag="cluster-1")]
        assert "ID" in said[-1]["aux"]
        return any(message.get("status") == "Copying" for message in said)

    assert await saved_here()
    assert (running[0], running[-1]) == (["data"], [])
    world.home("data", "a", "b")
    await eventually(lambda: two.copies.states()["data"].number == 1)
    assert await saved_here(), "the managers have not told the other node of the target"
    two.backups.targets.given = {"disk": target}
    assert not await saved_here()
    (data / "file").write_bytes(b"new")
    await one.copies.last_copy("data", "b")
    assert not await saved_here()
    assert [snapshot.node for snapshot in await one.backups.snapshots(target)] == ["a"] * 4
    assert [message async for message in two.backups.restore("data", target, to="restored")]
    assert (Path(two.volumes.get("restored").mountpoint) / "file").read_bytes() == b"new"

    async def read() -> None:
        async with two.copies.readings.open("data", EPOCH):
            world.home("data", "b", "a")
            await asyncio.Event().wait()

    with pytest.raises(Unavailable, match="is needed for a task"):
        await read()
    await two.copies.ready(["data"])
