"""Nodes' peer ports over real TLS, with the managers' index between them: who is let in, and what is done about each failure."""

import asyncio
import hashlib
import os
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, cast

import aiohttp
import pytest
from aiohttp import web

from common import grants, reach, wire
from common.errors import NotFound, Unavailable
from common.identity.tls import Peer, Tls, pinned
from common.settings import Settings
from examples.lab.processes import crowd
from manager.sharing.index import Index
from tests.harness.identities import Member, Root
from tests.harness.image_store import image_store
from tests.harness.serving import working
from tests.harness.wait import eventually
from worker.images.store import LocalImages
from worker.membership.membership import Membership
from worker.sharing import peers, questions
from worker.sharing.part import Stream
from worker.sharing.questions import raw
from worker.sharing.server import PeerRoute
from worker.sharing.sharing import Sharing
from worker.sharing.supply import Want

CLUSTER_KEY = bytes(32)
DATA = os.urandom(900_000)
DIGEST = "sha256:" + hashlib.sha256(DATA).hexdigest()
PUBLIC = Want(DIGEST, proved=True, public=True)
PRIVATE = Want(DIGEST, proved=True)


class Source:
    """An upstream whose bytes come as far as `open_to` lets them; `fails` breaks it."""

    def __init__(self, data: bytes = DATA, *, open_to: int = len(DATA), fails: bool = False) -> None:
        self.data = data
        self.open_to = open_to
        self.fails = fails
        self.opened = 0
        self._more = asyncio.Event()

    def release(self) -> None:
        self.open_to = len(self.data)
        self._more.set()

    def break_off(self) -> None:
        self.fails = True
        self._more.set()

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[Stream]:
        self.opened += 1
        yield Stream(offset, self._chunks(offset))

    async def _chunks(self, offset: int) -> AsyncIterator[bytes]:
        while offset < len(self.data):
            if self.fails:
                raise aiohttp.ClientPayloadError("broken")
            if offset >= self.open_to:
                await self._more.wait()
                continue
            yield self.data[offset : offset + 50_000]
            offset += 50_000

    async def failed(self, error: Exception, *, progressed: bool) -> None:
        raise Unavailable("the upstream is away")


class Node:
    def __init__(self, store: LocalImages, sharing: Sharing, member: Member) -> None:
        self.id = member.identity.node_id
        self.store = store
        self.sharing = sharing
        self.member, self.tls = member, member.tls

    async def bring(self, upstream: Source | None = None, want: Want = PUBLIC, size: int | None = len(DATA)) -> bytes:
        with self.store.parts.pins.hold() as hold:
            return (await self.sharing.bring(hold, want, size, upstream)).read_bytes()

    def holds(self) -> bool:
        return DIGEST in self.store.parts.blobs

    def done(self) -> int:
        part = self.sharing.arrivals.get(DIGEST)
        return part.done if part is not None else 0


async def _reached(_: web.Request) -> web.Response:
    return web.Response(text="reached")


async def _greeting(request: web.Request, peer: Peer) -> web.Response:
    return web.Response(text=f"{await request.text()}, {peer.node_id}")


class World:
    """Nodes, and the index that answers their questions as a manager does."""

    def __init__(self) -> None:
        self.root = Root()
        self.nodes: dict[str, Node] = {}
        self.elsewhere: dict[str, str] = {}  # nodes that are at another address than they say
        self.index = Index(lambda node: node in self.nodes)
        self.stack = AsyncExitStack()

    async def node(self, name: str) -> Node:
        store = await self.stack.enter_async_context(image_store())
        member = Member(self.root, name)
        sharing = Sharing(Settings(peers_port=0), store.parts, cast(Membership, member))
        node = self.nodes[name] = Node(store, sharing, member)
        await self.task(sharing.run(_reached, [PeerRoute("POST", "/shoal/v1/greeting", _greeting)]))
        await eventually(lambda: bool(sharing.address))
        sharing.line.receive(self.membership(name))
        await self.task(sharing.line.serve(lambda message: self._hear(node, message)))
        await eventually(lambda: sharing.line.connected)
        return node

    async def task(self, work: Any) -> None:
        await self.stack.enter_async_context(working(work))

    def membership(self, name: str, *removed: str) -> wire.MembershipUpdate:
        key = grants.key_of(CLUSTER_KEY, name)
        return wire.MembershipUpdate(role="worker", grant_key=key, removed=[*removed])

    def grant(self, holder: str, asker: str, *, proved: bool = True) -> str:
        key = grants.key_of(CLUSTER_KEY, holder)
        return grants.grant(key, asker, raw(DIGEST), proved=proved, now=time.time())

    async def _hear(self, node: Node, message: wire.Message) -> None:
        if isinstance(message, wire.Holds):
            for digest in message.lost:
                self.index.lost(node.id, digest)
            for public, digests in ((True, message.public), (False, message.private)):
                for digest in digests:
                    self.index.gained(node.id, digest, public=public)
        if isinstance(message, wire.BlobSourceRequest):
            node.sharing.line.receive(self._answer(node, message))

    def _answer(self, node: Node, ask: wire.BlobSourceRequest) -> wire.BlobSourceReply:
        choice = self.index.ask(
            node.id,
            ask.digest,
            0.0,
            proved=ask.proved,
            public=ask.public,
            avoid=ask.avoid,
            upstream=ask.upstream,
            joins=ask.joins,
        )
        if not choice.node:
            return wire.BlobSourceReply(id=ask.id, upstream=choice.upstream)
        address = self.elsewhere.get(choice.node) or self.nodes[choice.node].sharing.address
        grant = self.grant(choice.node, node.id, proved=ask.proved)
        return wire.BlobSourceReply(id=ask.id, node_id=choice.node, address=address, grant=grant)

    async def known(self, node: Node) -> None:
        """Once the index knows that the node has the blob."""
        await eventually(lambda: node.id in self.index.holders(raw(DIGEST)))


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    monkeypatch.setattr(questions, "SPREAD", 0.0)
    made = World()
    async with made.stack:
        yield made
    for node in made.nodes.values():
        assert node.sharing.arrivals.parts() == []


async def ask(world: World, holder: Node, identity: Any, grant: str, **headers: str) -> tuple[int, bytes]:
    """One request to a node's peer port, without anything else."""
    tls = Tls(identity).nodes if identity is not None else pinned(world.root.pem)
    tls.check_hostname = False
    async with aiohttp.ClientSession() as session:
        url = f"https://{holder.sharing.address}{peers.BLOBS}{DIGEST}"
        async with session.get(url, ssl=tls, headers={peers.GRANT: grant, **headers}) as answer:
            return answer.status, await answer.read()


# -- who is let in


async def test_only_a_member_with_a_grant_for_this_blob_from_this_node_gets_it(world: World) -> None:
    holder = await world.node("a")
    await holder.bring(Source(), PRIVATE)
    member, stranger = world.root.identity("b", "worker"), world.root.identity("b", "worker", cluster_id="another")
    good = world.grant("a", "b")
    assert (await ask(world, holder, member, good))[1] == DATA
    assert (await ask(world, holder, None, good))[0] == 401
    for identity, grant in (
        (stranger, good),
        (member, ""),
        (member, world.grant("c", "b")),
        (member, world.grant("a", "c")),
        (world.root.identity("c", "worker"), good),
        (member, world.grant("a", "b", proved=False)),  # it is private
    ):
        assert (await ask(world, holder, identity, grant))[0] == 403
    with pytest.raises(aiohttp.ClientError):
        await ask(world, holder, Root("another root").identity("b", "worker", roots=[world.root.pem]), good)


async def test_the_port_follows_the_nodes_address(world: World) -> None:
    one, two = await world.node("one"), await world.node("two")
    await one.bring(Source())
    await world.known(one)
    one.member.move("127.0.0.2")
    await eventually(lambda: one.sharing.address.startswith("127.0.0.2:"))
    assert await two.bring() == DATA


async def test_only_a_manager_with_a_grant_of_today_reaches_containers(world: World) -> None:
    holder = await world.node("a")
    key, now = grants.key_of(CLUSTER_KEY, "a"), time.time()
    good = grants.for_containers(key, "m", now=now)
    manager = world.root.identity("m", "manager")

    async def status(identity: Any, grant: str) -> int:
        tls = Tls(identity).nodes if identity is not None else pinned(world.root.pem)
        tls.check_hostname = False
        url = f"https://{holder.sharing.address}{reach.PATH}"
        async with (
            aiohttp.ClientSession() as session,
            session.get(url, ssl=tls, headers={peers.GRANT: grant}) as answer,
        ):
            return answer.status

    assert await status(manager, good) == 200
    assert await status(None, good) == 401
    for identity, grant in (
        (manager, ""),
        (manager, "nonsense"),
        (manager, "1.1." + good),
        (manager, grants.grant(key, "m", b"", proved=True, now=now)),  # for a blob
        (manager, grants.for_containers(key, "m", now=now - 2 * grants.LIFE)),
        (manager, grants.for_containers(grants.key_of(CLUSTER_KEY, "b"), "m", now=now)),
        (manager, grants.for_containers(grants.key_of(CLUSTER_KEY, "a", b"before"), "m", now=now)),  # a demotion
        (world.root.identity("m", "worker"), good),
        (world.root.identity("n", "manager"), good),
        (world.root.identity("m", "manager", cluster_id="another"), good),
    ):
        assert await status(identity, grant) == 403
    holder.sharing.line.receive(world.membership("a", "m"))
    assert await status(manager, good) == 403, "it was removed"


async def test_what_other_parts_serve_is_for_nodes_of_the_cluster_alone(world: World) -> None:
    one, two = await world.node("one"), await world.node("two")
    async with (
        two.sharing.peers.use(),
        two.sharing.peers.ask("POST", one.sharing.address, "/shoal/v1/greeting", data=b"hello") as answer,
    ):
        assert (answer.status, await answer.text()) == (200, "hello, two")
    stranger = Tls(world.root.identity("three", "worker", cluster_id="another")).nodes
    url = f"https://{one.sharing.address}/shoal/v1/greeting"
    async with aiohttp.ClientSession() as session, session.post(url, ssl=stranger) as answer:
        assert answer.status == 403


async def test_a_range_begins_anywhere_and_has_no_end(world: World) -> None:
    holder = await world.node("a")
    await holder.bring(Source())
    member, grant = world.root.identity("b", "worker"), world.grant("a", "b", proved=False)
    assert await ask(world, holder, member, grant, Range="bytes=899000-") == (206, DATA[899_000:])
    assert await ask(world, holder, member, grant, Range="bytes=900000-") == (206, b"")
    for wrong in ("bytes=900001-", "bytes=1-2", "bytes=-5", "lines=1-"):
        assert (await ask(world, holder, member, grant, Range=wrong))[0] == 400


async def test_a_removed_node_is_out_at_once_also_in_the_middle(world: World) -> None:
    holder, other = await world.node("a"), await world.node("b")
    upstream, direct = Source(open_to=400_000), Source()
    async with asyncio.TaskGroup() as group:
        first = group.create_task(holder.bring(upstream))
        await eventually(lambda: holder.done() > 0)
        second = group.create_task(other.bring(direct))
        await eventually(lambda: other.done() > 0)
        holder.sharing.line.receive(world.membership("a", "b"))
        assert await second == DATA
        upstream.release()
        assert await first == DATA
    assert direct.opened == 1, "the removed node has to go to the upstream"
    status, _ = await ask(world, holder, world.root.identity("b", "worker"), world.grant("a", "b"))
    assert status == 403


# -- fetching


async def test_a_blob_is_passed_on_while_it_arrives(world: World) -> None:
    chain, upstream = [await world.node(name) for name in "abc"], Source(open_to=400_000)
    async with asyncio.TaskGroup() as group:
        brought = []
        for node in chain:
            brought.append(group.create_task(node.bring(upstream)))
            await eventually(lambda node=node: node.done() > 0)  # type: ignore[misc]
        assert not any(node.holds() for node in chain)
        upstream.release()
    assert all(task.result() == DATA for task in brought)
    assert upstream.opened == 1


async def test_a_blob_that_waits_for_its_turn_is_not_offered(world: World) -> None:
    one, other = await world.node("a"), await world.node("b")
    world.index.gained("a", raw(DIGEST), public=True)  # it has removed the blob since, and wants it again
    with one.sharing.arrivals.receive(DIGEST, len(DATA), public=True):
        assert await asyncio.wait_for(other.bring(Source()), 60) == DATA


async def test_without_a_size_or_an_upstream_it_comes_from_who_has_all_of_it(world: World) -> None:
    one, other = await world.node("a"), await world.node("b")
    with pytest.raises(NotFound, match="no other node can give the blob"):
        await other.bring(size=None)
    await one.bring(Source())
    await world.known(one)
    assert await other.bring(size=None) == DATA


async def test_what_is_private_stays_with_who_may_have_it(world: World) -> None:
    one, other = await world.node("a"), await world.node("b")
    await one.bring(Source(), PRIVATE)
    await world.known(one)
    with pytest.raises(NotFound):
        await other.bring(want=Want(DIGEST))
    assert await other.bring(want=PRIVATE) == DATA


async def test_a_parent_whose_upstream_fails_lets_its_children_go_and_follows_them(world: World) -> None:
    one, other = await world.node("a"), await world.node("b")
    broken, good = Source(open_to=400_000), Source()
    async with asyncio.TaskGroup() as group:
        first = group.create_task(one.bring(broken))
        await eventually(lambda: one.done() > 0)
        second = group.create_task(other.bring(good))
        await eventually(lambda: other.done() > 0)
        broken.break_off()
    assert first.result() == second.result() == DATA
    assert (broken.opened, good.opened) == (1, 1)


async def test_a_silent_parent_that_has_no_more_itself_is_waited_for(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "STALL", 0.2)
    one, other = await world.node("a"), await world.node("b")
    upstream, direct = Source(open_to=400_000), Source()
    async with asyncio.TaskGroup() as group:
        group.create_task(one.bring(upstream))
        await eventually(lambda: one.done() > 0)
        group.create_task(other.bring(direct))
        await eventually(lambda: other.done() == one.done())
        await asyncio.sleep(3 * peers.STALL)  # longer than the patience with a parent that has more
        upstream.release()
    assert direct.opened == 0


async def test_a_parent_that_does_not_answer_is_left_for_another(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peers, "ANSWER", min(peers.ANSWER, 2 * crowd()))  # the healthy node must still meet it

    async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    server = await asyncio.start_server(hang, "127.0.0.1", 0)
    async with server:
        one, two, other = [await world.node(name) for name in "abc"]
        for node in (one, two):
            await node.bring(Source())
            await world.known(node)
        world.elsewhere["a"] = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        assert await other.bring() == DATA


async def test_a_node_that_lies_is_found_out_and_asked_no_more(world: World) -> None:
    liar, honest = await world.node("a"), await world.node("b")
    await liar.bring(Source())
    await world.known(liar)
    path = liar.store.parts.blobs.path(DIGEST)
    path.write_bytes(DATA[:-1] + bytes([DATA[-1] ^ 1]))
    upstream = Source()
    assert await honest.bring(upstream) == DATA
    assert upstream.opened == 1
    assert honest.sharing._quarantine.nodes() == ["a"]
    path.write_bytes(DATA)


async def test_where_only_liars_have_it_nobody_has_it(world: World) -> None:
    liar, honest = await world.node("a"), await world.node("b")
    await liar.bring(Source())
    await world.known(liar)
    path = liar.store.parts.blobs.path(DIGEST)
    path.write_bytes(bytes(len(DATA)))
    with pytest.raises(NotFound):
        await honest.bring()
    assert not honest.holds()
    path.write_bytes(DATA)


async def test_without_managers_it_comes_from_the_upstream(world: World) -> None:
    node = await world.node("a")
    node.sharing.line._send = None
    assert await node.bring(Source()) == DATA
