"""Tests a multi-node registry: every node serves pushed content, which is replicated and later garbage collected."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest

from common.protocol import registry_api
from tests.harness.registry_client import RegistryClient, digest_of, registry_client
from tests.harness.registry_node import RegistryGroup, registry_group
from tests.harness.wait import eventually

LAYER = b"a layer of an image"
DIGEST = digest_of(LAYER)


@pytest.fixture
async def group() -> AsyncIterator[RegistryGroup]:
    async with registry_group("a", "b", "c") as made:
        yield made


@pytest.fixture
async def on(group: RegistryGroup) -> AsyncIterator[dict[str, RegistryClient]]:
    """Provide a client for each node."""
    async with AsyncExitStack() as stack:
        yield {
            name: await stack.enter_async_context(registry_client(node.url, "app"))
            for name, node in group.nodes.items()
        }


def node_has_blob(group: RegistryGroup, node: str, digest: str = DIGEST) -> bool:
    return digest in group.nodes[node].parts.blobs


async def test_push_is_acknowledged_only_after_replication(group: RegistryGroup, on: dict[str, RegistryClient]) -> None:
    manifest = await on["a"].put_image("1", LAYER)
    for digest in (DIGEST, digest_of(manifest)):
        holders = group.holders(digest)
        assert "a" in holders
        assert len(holders) == 2
        assert all(node_has_blob(group, holder, digest) for holder in holders)
    await group.set_state("a", "down")
    for name in ("b", "c"):
        assert (await on[name].ask("GET", "manifests/1")).body == manifest
        assert (await on[name].ask("GET", f"blobs/{DIGEST}")).body == LAYER
        assert (await on[name].ask("GET", f"referrers/{DIGEST}")).status == 200


async def test_blobs_are_rereplicated_after_node_loss(group: RegistryGroup, on: dict[str, RegistryClient]) -> None:
    await group.nodes["a"].registry.metadata.configure(registry_api.ConfigureRequest(replace_after=0))
    await on["a"].put_image("1", LAYER)
    await group.set_state("a", "down")
    await eventually(lambda: node_has_blob(group, "b") and node_has_blob(group, "c"))
    await eventually(lambda: group.holders(DIGEST) == ["b", "c"])
    await group.set_state("a", "ready")
    await asyncio.sleep(0)
    assert group.holders(DIGEST) == ["b", "c"]


async def test_push_does_not_wait_for_down_nodes(group: RegistryGroup, on: dict[str, RegistryClient]) -> None:
    for name in ("b", "c"):
        await group.set_state(name, "down")
    async with asyncio.timeout(30):
        await on["a"].put_image("1", LAYER)
    assert group.holders(DIGEST) == ["a"]
    await group.set_state("b", "ready")
    await eventually(lambda: group.holders(DIGEST) == ["a", "b"])


async def test_garbage_collection_deletes_blobs_from_all_nodes(
    group: RegistryGroup, on: dict[str, RegistryClient]
) -> None:
    keeper = group.nodes["a"].registry
    for node in group.nodes.values():
        node.registry._replicator.grace_period = 0.0
    manifest = await on["a"].put_image("1", LAYER)
    assert (await on["b"].ask("DELETE", f"manifests/{digest_of(manifest)}")).status == 202
    told = await keeper.metadata.collect_garbage(registry_api.CollectGarbage(grace=0))
    assert told.blobs == 2
    await eventually(lambda: not any(node_has_blob(group, name) for name in group.nodes))
    assert (await on["c"].ask("GET", f"blobs/{DIGEST}")).status == 404


async def test_raising_replica_count_replicates_existing_blobs(
    group: RegistryGroup, on: dict[str, RegistryClient]
) -> None:
    await on["a"].put_image("1", LAYER)
    await group.nodes["b"].registry.metadata.configure(registry_api.ConfigureRequest(copies=3))
    await eventually(lambda: group.holders(DIGEST) == ["a", "b", "c"])


async def test_pull_returns_503_without_managers(group: RegistryGroup, on: dict[str, RegistryClient]) -> None:
    await on["a"].put_image("1", LAYER)
    group.nodes["b"].managers.away = True
    answer = await on["b"].ask("GET", "manifests/1")
    assert answer.status == 503
    assert "no manager is reachable" in answer.json["errors"][0]["message"]


async def test_blob_with_unreachable_holders_returns_503_not_404(
    group: RegistryGroup, on: dict[str, RegistryClient]
) -> None:
    await on["a"].put_image("1", LAYER)
    (third,) = {"a", "b", "c"} - {*group.holders(DIGEST)}
    for node in group.holders(DIGEST):
        group.nodes[node].up = False
    assert (await on[third].ask("GET", f"blobs/{DIGEST}")).status == 503
    assert (await on[third].ask("HEAD", f"blobs/{DIGEST}")).status == 200
