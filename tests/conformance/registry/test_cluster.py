"""Tests a multi-node registry: every node serves pushed content, which is replicated and later garbage collected."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest

from common.protocol import registry_api
from manager.loops.images.blob_replication import BlobReplicationLoop
from tests.harness.registry_client import RegistryClient, digest_of, registry_client
from tests.harness.registry_node import RegistryGroup, registry_group
from tests.harness.wait import eventually
from worker.images.registry import manifests, replicator

LAYER = b"a layer of an image"
DIGEST = digest_of(LAYER)


@pytest.fixture
async def group() -> AsyncIterator[RegistryGroup]:
    async with registry_group("a", "b", "c") as registries:
        yield registries


@pytest.fixture
async def clients(group: RegistryGroup) -> AsyncIterator[dict[str, RegistryClient]]:
    """Provide a client for each node."""
    async with AsyncExitStack() as stack:
        yield {
            name: await stack.enter_async_context(registry_client(node.url, "app"))
            for name, node in group.nodes.items()
        }


def node_has_blob(group: RegistryGroup, node: str, digest: str = DIGEST) -> bool:
    return digest in group.nodes[node].components.blobs


async def test_push_is_acknowledged_only_after_replication(
    group: RegistryGroup, clients: dict[str, RegistryClient]
) -> None:
    manifest = await clients["a"].put_image("1", LAYER)
    for digest in (DIGEST, digest_of(manifest)):
        holders = group.holders(digest)
        assert "a" in holders
        assert len(holders) == 2
        assert all(node_has_blob(group, holder, digest) for holder in holders)
    await group.set_state("a", "down")
    for name in ("b", "c"):
        assert (await clients[name].request("GET", "manifests/1")).body == manifest
        assert (await clients[name].request("GET", f"blobs/{DIGEST}")).body == LAYER
        assert (await clients[name].request("GET", f"referrers/{DIGEST}")).status == 200


async def test_blobs_are_rereplicated_after_node_loss(group: RegistryGroup, clients: dict[str, RegistryClient]) -> None:
    await group.nodes["a"].registry.metadata.configure(registry_api.RegistryConfigRequest(replace_after=0))
    await clients["a"].put_image("1", LAYER)
    await group.set_state("a", "down")
    await eventually(lambda: node_has_blob(group, "b") and node_has_blob(group, "c"))
    await eventually(lambda: group.holders(DIGEST) == ["b", "c"])
    await group.set_state("a", "ready")
    assert group.holders(DIGEST) == ["b", "c"]
    assert BlobReplicationLoop().reconcile(group.store.view(), DIGEST) == [], "the returned node gets no replica"


async def test_push_does_not_wait_for_down_nodes(group: RegistryGroup, clients: dict[str, RegistryClient]) -> None:
    for name in ("b", "c"):
        await group.set_state(name, "down")
    async with asyncio.timeout(30):
        await clients["a"].put_image("1", LAYER)
    assert group.holders(DIGEST) == ["a"]
    await group.set_state("b", "ready")
    await eventually(lambda: group.holders(DIGEST) == ["a", "b"])


async def test_garbage_collection_deletes_blobs_from_all_nodes(
    group: RegistryGroup, clients: dict[str, RegistryClient]
) -> None:
    registry = group.nodes["a"].registry
    for node in group.nodes.values():
        node.registry._replicator.grace_period = 0.0
    manifest = await clients["a"].put_image("1", LAYER)
    assert (await clients["b"].request("DELETE", f"manifests/{digest_of(manifest)}")).status == 202
    report = await registry.metadata.collect_garbage(registry_api.CollectGarbage(grace=0))
    assert report.blobs == 2
    await eventually(lambda: not any(node_has_blob(group, name) for name in group.nodes))
    assert (await clients["c"].request("GET", f"blobs/{DIGEST}")).status == 404


async def test_blob_that_restored_managers_do_not_know_is_kept(
    group: RegistryGroup, clients: dict[str, RegistryClient], monkeypatch: pytest.MonkeyPatch
) -> None:
    await clients["a"].put_image("1", LAYER)
    node = group.nodes["a"]
    blobs = node.registry._replicator
    blobs.grace_period = 0.0
    monkeypatch.setattr(node.registry, "set_desired", lambda *_, **__: None)

    node.sessions += 1
    blobs.set_desired({})
    await blobs._release_unassigned()
    await blobs.release_orphans()
    assert node_has_blob(group, "a")

    monkeypatch.setattr(replicator, "ORPHAN_RETENTION", 0.0)
    await blobs.release_orphans()
    assert not node_has_blob(group, "a")


async def test_raising_replica_count_replicates_existing_blobs(
    group: RegistryGroup, clients: dict[str, RegistryClient]
) -> None:
    await clients["a"].put_image("1", LAYER)
    await group.nodes["b"].registry.metadata.configure(registry_api.RegistryConfigRequest(copies=3))
    await eventually(lambda: group.holders(DIGEST) == ["a", "b", "c"])


async def test_pull_returns_503_without_managers(group: RegistryGroup, clients: dict[str, RegistryClient]) -> None:
    await clients["a"].put_image("1", LAYER)
    group.nodes["b"].managers.unreachable = True
    response = await clients["b"].request("GET", "manifests/1")
    assert response.status == 503
    assert "no manager is reachable" in response.json["errors"][0]["message"]


async def test_blob_with_unreachable_holders_returns_503_not_404(
    group: RegistryGroup, clients: dict[str, RegistryClient]
) -> None:
    await clients["a"].put_image("1", LAYER)
    (third,) = {"a", "b", "c"} - {*group.holders(DIGEST)}
    for node in group.holders(DIGEST):
        group.nodes[node].up = False
    assert (await clients[third].request("GET", f"blobs/{DIGEST}")).status == 503
    assert (await clients[third].request("HEAD", f"blobs/{DIGEST}")).status == 200


async def test_replicas_stay_above_the_reserve_and_resume_when_there_is_space(
    group: RegistryGroup, clients: dict[str, RegistryClient], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(manifests, "REPLICATION_TIMEOUT", 0)
    await group.set_state("c", "down")
    checks = []
    space = group.nodes["b"].components.download_space
    space.measure = lambda: checks.append("checked") or 2 * len(LAYER) - 1
    with space.claim(len(LAYER)):  # another download
        await clients["a"].put_image("1", LAYER)
        await eventually(lambda: len(checks) > 6)
        assert not node_has_blob(group, "b")

    await eventually(lambda: group.holders(DIGEST) == ["a", "b"])
    assert space.claimed_bytes == 0
