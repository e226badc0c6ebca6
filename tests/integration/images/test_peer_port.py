"""Tests the nodes' peer ports over real TLS, with the managers' blob index: access control and failure handling."""

import asyncio
import time
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import pytest

from common.auth import grants
from common.errors import NotFound, Unavailable
from common.identity.tls import NodeTlsContexts, pinned_roots_tls_context
from common.net import tunnel_api
from common.protocol import wire
from examples.lab.processes import load_factor
from manager.dispatcher.p2p.index import BlobSourceChoice
from tests.harness.identities import RootIssuer
from tests.harness.peer_cluster import CLUSTER_KEY, DATA, DIGEST, PRIVATE, FakeUpstream, PeerCluster, PeerNode
from tests.harness.wait import eventually
from worker.images.p2p import client, locator
from worker.images.p2p.inventory import raw_digest
from worker.images.p2p.source import BlobRequest
from worker.peers.client import GRANT_HEADER


@pytest.fixture
async def cluster(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[PeerCluster]:
    monkeypatch.setattr(locator, "FULL_REPORT_JITTER", 0.0)
    peer_cluster = PeerCluster()
    async with peer_cluster.stack:
        yield peer_cluster
    for node in peer_cluster.nodes.values():
        assert node.sharing.downloads.partial_blobs() == []


async def request_blob(
    cluster: PeerCluster, holder: PeerNode, identity: Any, grant: str, **headers: str
) -> tuple[int, bytes]:
    """Request the blob directly from a node's peer port, and return the status and body."""
    tls = (
        NodeTlsContexts(identity).node_client_context
        if identity is not None
        else pinned_roots_tls_context(cluster.root.pem)
    )
    tls.check_hostname = False
    async with aiohttp.ClientSession() as session:
        url = f"https://{holder.server.address}{client.BLOBS_PATH}{DIGEST}"
        async with session.get(url, ssl=tls, headers={GRANT_HEADER: grant, **headers}) as response:
            return response.status, await response.read()


# -- access control


async def test_blob_requires_cluster_membership_and_a_matching_grant(cluster: PeerCluster) -> None:
    holder = await cluster.add_node("a")
    await holder.fetch_blob(FakeUpstream(), PRIVATE)
    member, outsider = cluster.root.identity("b", "worker"), cluster.root.identity("b", "worker", cluster_id="another")
    good = cluster.grant("a", "b")
    assert (await request_blob(cluster, holder, member, good))[1] == DATA
    assert (await request_blob(cluster, holder, None, good))[0] == 401
    for identity, grant in (
        (outsider, good),
        (member, ""),
        (member, cluster.grant("c", "b")),
        (member, cluster.grant("a", "c")),
        (cluster.root.identity("c", "worker"), good),
        (member, cluster.grant("a", "b", authorized=False)),  # the blob is private
    ):
        assert (await request_blob(cluster, holder, identity, grant))[0] == 403
    with pytest.raises(aiohttp.ClientError):
        await request_blob(
            cluster, holder, RootIssuer("another root").identity("b", "worker", roots=[cluster.root.pem]), good
        )


async def test_peer_port_rebinds_when_node_address_changes(cluster: PeerCluster) -> None:
    node_a, node_b = await cluster.add_node("one"), await cluster.add_node("two")
    await node_a.fetch_blob(FakeUpstream())
    await cluster.wait_until_indexed(node_a)
    node_a.member.move("127.0.0.2")
    await eventually(lambda: node_a.server.address.startswith("127.0.0.2:"))
    assert await node_b.fetch_blob() == DATA


async def test_container_access_requires_a_manager_with_a_current_grant(cluster: PeerCluster) -> None:
    holder = await cluster.add_node("a")
    key, now = grants.derive_grant_key(CLUSTER_KEY, "a"), time.time()
    good = grants.issue_container_grant(key, "m", now=now)
    manager = cluster.root.identity("m", "manager")

    async def status(identity: Any, grant: str) -> int:
        tls = (
            NodeTlsContexts(identity).node_client_context
            if identity is not None
            else pinned_roots_tls_context(cluster.root.pem)
        )
        tls.check_hostname = False
        url = f"https://{holder.server.address}{tunnel_api.TUNNEL_PATH}"
        async with (
            aiohttp.ClientSession() as session,
            session.get(url, ssl=tls, headers={GRANT_HEADER: grant}) as response,
        ):
            return response.status

    assert await status(manager, good) == 200
    assert await status(None, good) == 401
    for identity, grant in (
        (manager, ""),
        (manager, "nonsense"),
        (manager, "1.1." + good),
        (manager, grants.issue_blob_grant(key, "m", b"", allow_private=True, now=now)),  # a blob grant
        (manager, grants.issue_container_grant(key, "m", now=now - 2 * grants.GRANT_LIFETIME)),
        (manager, grants.issue_container_grant(grants.derive_grant_key(CLUSTER_KEY, "b"), "m", now=now)),
        (
            manager,
            grants.issue_container_grant(grants.derive_grant_key(CLUSTER_KEY, "a", b"before"), "m", now=now),
        ),  # a key from before a demotion
        (cluster.root.identity("m", "worker"), good),
        (cluster.root.identity("n", "manager"), good),
        (cluster.root.identity("m", "manager", cluster_id="another"), good),
    ):
        assert await status(identity, grant) == 403
    holder.server.apply_update(cluster.membership("a", "m"))
    assert await status(manager, good) == 403, "the manager was removed from the cluster"


async def test_additional_routes_are_restricted_to_cluster_nodes(cluster: PeerCluster) -> None:
    node_a, node_b = await cluster.add_node("one"), await cluster.add_node("two")
    async with (
        node_b.sharing.peers.keep_open(),
        node_b.sharing.peers.request("POST", node_a.server.address, "/shoal/v1/greeting", data=b"hello") as response,
    ):
        assert (response.status, await response.text()) == (200, "hello, two")
    outsider = NodeTlsContexts(cluster.root.identity("three", "worker", cluster_id="another")).node_client_context
    url = f"https://{node_a.server.address}/shoal/v1/greeting"
    async with aiohttp.ClientSession() as session, session.post(url, ssl=outsider) as response:
        assert response.status == 403


async def test_only_open_ended_ranges_are_accepted(cluster: PeerCluster) -> None:
    holder = await cluster.add_node("a")
    await holder.fetch_blob(FakeUpstream())
    member, grant = cluster.root.identity("b", "worker"), cluster.grant("a", "b", authorized=False)
    assert await request_blob(cluster, holder, member, grant, Range="bytes=899000-") == (206, DATA[899_000:])
    assert await request_blob(cluster, holder, member, grant, Range="bytes=900000-") == (206, b"")
    for wrong in ("bytes=900001-", "bytes=1-2", "bytes=-5", "lines=1-"):
        assert (await request_blob(cluster, holder, member, grant, Range=wrong))[0] == 400


async def test_removed_node_is_cut_off_mid_transfer(cluster: PeerCluster) -> None:
    holder, other = await cluster.add_node("a"), await cluster.add_node("b")
    upstream, direct = FakeUpstream(open_to=400_000), FakeUpstream()
    async with asyncio.TaskGroup() as group:
        first = group.create_task(holder.fetch_blob(upstream))
        await eventually(lambda: holder.bytes_done() > 0)
        second = group.create_task(other.fetch_blob(direct))
        await eventually(lambda: other.bytes_done() > 0)
        holder.server.apply_update(cluster.membership("a", "b"))
        assert await second == DATA
        upstream.release()
        assert await first == DATA
    assert direct.opened == 1, "the removed node falls back to the upstream"
    status, _ = await request_blob(cluster, holder, cluster.root.identity("b", "worker"), cluster.grant("a", "b"))
    assert status == 403


# -- fetching


async def test_blob_is_forwarded_while_it_downloads(cluster: PeerCluster) -> None:
    chain, upstream = [await cluster.add_node(name) for name in "abc"], FakeUpstream(open_to=400_000)
    async with asyncio.TaskGroup() as group:
        fetches = []
        for node in chain:
            fetches.append(group.create_task(node.fetch_blob(upstream)))
            await eventually(lambda node=node: node.bytes_done() > 0)  # type: ignore[misc]
        assert not any(node.has_blob() for node in chain)
        upstream.release()
    assert all(task.result() == DATA for task in fetches)
    assert upstream.opened == 1


async def test_queued_download_is_not_offered_to_peers(cluster: PeerCluster) -> None:
    node_a, other = await cluster.add_node("a"), await cluster.add_node("b")
    # stale: the node removed the blob and is fetching it again
    cluster.index.add_holder("a", raw_digest(DIGEST), public=True)
    with node_a.sharing.downloads.register(DIGEST, len(DATA), public=True):
        assert await asyncio.wait_for(other.fetch_blob(FakeUpstream()), 60) == DATA


async def test_replica_holder_is_not_read_while_it_downloads_from_the_reader(cluster: PeerCluster) -> None:
    reader, holder = await cluster.add_node("a"), await cluster.add_node("b")
    replica = wire.BlobSourceReply(id="", node_id="b", address=holder.server.address, grant=cluster.grant("b", "a"))
    upstream = FakeUpstream(open_to=400_000)
    async with asyncio.TaskGroup() as group:
        group.create_task(reader.fetch_blob(upstream))
        await eventually(lambda: reader.bytes_done() > 0)
        group.create_task(holder.fetch_blob(FakeUpstream()))
        await eventually(lambda: holder.bytes_done() > 0)

        with pytest.raises(Unavailable, match="is still downloading"):
            async with reader.sharing.open(replica, DIGEST, 0):
                pass
        upstream.release()

    async with reader.sharing.open(replica, DIGEST, 0) as stream:
        assert b"".join([chunk async for chunk in stream.chunks]) == DATA


async def test_blob_without_size_or_upstream_comes_from_a_complete_holder(cluster: PeerCluster) -> None:
    node_a, other = await cluster.add_node("a"), await cluster.add_node("b")
    with pytest.raises(NotFound, match=r"blob .* is not available from any other node"):
        await other.fetch_blob(size=None)
    await node_a.fetch_blob(FakeUpstream())
    await cluster.wait_until_indexed(node_a)
    assert await other.fetch_blob(size=None) == DATA


async def test_private_blob_requires_proof_of_access(cluster: PeerCluster) -> None:
    node_a, other = await cluster.add_node("a"), await cluster.add_node("b")
    await node_a.fetch_blob(FakeUpstream(), PRIVATE)
    await cluster.wait_until_indexed(node_a)
    with pytest.raises(NotFound):
        await other.fetch_blob(blob=BlobRequest(DIGEST))
    assert await other.fetch_blob(blob=PRIVATE) == DATA


async def test_parent_with_failed_upstream_fetches_from_its_child(cluster: PeerCluster) -> None:
    node_a, other = await cluster.add_node("a"), await cluster.add_node("b")
    broken, good = FakeUpstream(open_to=400_000), FakeUpstream()
    async with asyncio.TaskGroup() as group:
        first = group.create_task(node_a.fetch_blob(broken))
        await eventually(lambda: node_a.bytes_done() > 0)
        second = group.create_task(other.fetch_blob(good))
        await eventually(lambda: other.bytes_done() > 0)
        broken.fail()
    assert first.result() == second.result() == DATA
    assert (broken.opened, good.opened) == (1, 1)


async def test_child_waits_for_a_parent_that_is_itself_stalled(
    cluster: PeerCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "STALL_TIMEOUT", 0.2)
    monkeypatch.setattr(client, "MAX_STALLS", 1000)
    node_a, other = await cluster.add_node("a"), await cluster.add_node("b")
    upstream, direct = FakeUpstream(open_to=400_000), FakeUpstream()
    async with asyncio.TaskGroup() as group:
        group.create_task(node_a.fetch_blob(upstream))
        await eventually(lambda: node_a.bytes_done() > 0)
        group.create_task(other.fetch_blob(direct))
        await eventually(lambda: other.bytes_done() == node_a.bytes_done())
        await asyncio.sleep(3 * client.STALL_TIMEOUT)  # longer than the stall timeout for a parent that has more data
        upstream.release()
    assert direct.opened == 0


async def test_nodes_that_wait_for_each_other_fall_back_to_the_upstream(
    cluster: PeerCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The index directs a parent to its former child, whose request arrives only after the parent has aborted its readers."""
    monkeypatch.setattr(client, "STALL_TIMEOUT", 0.05)
    nodes = [await cluster.add_node(name) for name in "ab"]

    def choose_other_node(node: str, *_: Any, avoid: list[str], **options: Any) -> BlobSourceChoice:
        if avoid:
            return BlobSourceChoice(upstream=True)
        return BlobSourceChoice(node="b" if node == "a" else "a")

    monkeypatch.setattr(cluster.index, "choose_source", choose_other_node)
    downloads = asyncio.gather(*(node.fetch_blob(FakeUpstream()) for node in nodes))
    await eventually(downloads.done)
    assert downloads.result() == [DATA, DATA]


async def test_unresponsive_parent_is_replaced_by_another(
    cluster: PeerCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    # the healthy node must still meet it
    monkeypatch.setattr(client, "RESPONSE_TIMEOUT", min(client.RESPONSE_TIMEOUT, 2 * load_factor()))

    async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    server = await asyncio.start_server(hang, "127.0.0.1", 0)
    async with server:
        node_a, node_b, other = [await cluster.add_node(name) for name in "abc"]
        for node in (node_a, node_b):
            await node.fetch_blob(FakeUpstream())
            await cluster.wait_until_indexed(node)
        cluster.address_overrides["a"] = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        assert await other.fetch_blob() == DATA


async def test_node_serving_corrupt_data_is_quarantined(cluster: PeerCluster) -> None:
    corrupt, healthy = await cluster.add_node("a"), await cluster.add_node("b")
    await corrupt.fetch_blob(FakeUpstream())
    await cluster.wait_until_indexed(corrupt)
    path = corrupt.store.components.blobs.path(DIGEST)
    path.write_bytes(DATA[:-1] + bytes([DATA[-1] ^ 1]))
    upstream = FakeUpstream()
    assert await healthy.fetch_blob(upstream) == DATA
    assert upstream.opened == 1
    assert healthy.sharing._quarantine.nodes() == ["a"]
    path.write_bytes(DATA)


async def test_blob_is_not_found_if_all_holders_are_corrupt(cluster: PeerCluster) -> None:
    corrupt, healthy = await cluster.add_node("a"), await cluster.add_node("b")
    await corrupt.fetch_blob(FakeUpstream())
    await cluster.wait_until_indexed(corrupt)
    path = corrupt.store.components.blobs.path(DIGEST)
    path.write_bytes(bytes(len(DATA)))
    with pytest.raises(NotFound):
        await healthy.fetch_blob()
    assert not healthy.has_blob()
    path.write_bytes(DATA)


async def test_blob_comes_from_upstream_if_no_manager_is_connected(cluster: PeerCluster) -> None:
    node = await cluster.add_node("a")
    node.sharing.locator._send = None
    assert await node.fetch_blob(FakeUpstream()) == DATA
