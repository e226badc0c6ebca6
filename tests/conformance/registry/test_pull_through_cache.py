"""Tests the pull-through cache, which fetches upstream images once and keeps serving them when the upstream is unreachable."""

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from datetime import timedelta

import pytest

from common.model import RegistryBlob, RegistryManifest
from manager.registry import cache_eviction
from tests.harness.registry import FakeRegistry as Upstream
from tests.harness.registry import digest_of
from tests.harness.registry_client import RegistryClient, registry_client
from tests.harness.registry_node import RegistryGroup, registry_group
from tests.harness.wait import eventually
from worker.images.registry import cache_evictor, cache_use, pull_through, replicator

LAYERS = (b"one" * 1000, b"two" * 1000)


@pytest.fixture
async def upstream() -> AsyncIterator[Upstream]:
    registry = Upstream()
    registry.image("1", LAYERS)
    async with registry.serve():
        yield registry


@pytest.fixture
async def group(upstream: Upstream) -> AsyncIterator[RegistryGroup]:
    async with registry_group("a", "b", "c", caches=[f"hub=http://{upstream.host}"]) as registries:
        yield registries


@pytest.fixture
async def clients(group: RegistryGroup) -> AsyncIterator[dict[str, RegistryClient]]:
    async with AsyncExitStack() as stack:
        yield {
            name: await stack.enter_async_context(registry_client(node.url, "hub/team/app"))
            for name, node in group.nodes.items()
        }


async def pull_and_verify(client: RegistryClient, upstream: Upstream, reference: str = "1") -> None:
    """Pull the manifest and layers and compare them with the upstream's."""
    kind, data = upstream.manifests[reference]
    response = await client.request("GET", f"manifests/{reference}")
    assert (response.status, response.body, response.headers["Content-Type"]) == (200, data, kind)
    for digest in upstream.layers(reference):
        assert (await client.request("GET", f"blobs/{digest}")).body == upstream.blobs[digest]


def upstream_request_paths(upstream: Upstream, method: str = "GET") -> list[str]:
    return [path for request_method, path, _ in upstream.requests if request_method == method and path != "/v2/"]


async def test_image_is_fetched_once_for_all_nodes(
    group: RegistryGroup, clients: dict[str, RegistryClient], upstream: Upstream
) -> None:
    for client in clients.values():
        await pull_and_verify(client, upstream)
    fetched = upstream_request_paths(upstream)
    assert len(fetched) == len(set(fetched)) == 1 + len(LAYERS)
    for digest in upstream.layers("1"):
        await eventually(lambda digest=digest: len(group.holders(digest)) == 2)  # type: ignore[misc]


async def test_cached_image_is_served_when_upstream_is_down(
    group: RegistryGroup, clients: dict[str, RegistryClient], upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pull_through, "TAG_TTL", 0.0)
    await pull_and_verify(clients["a"], upstream)
    for digest in upstream.layers("1"):
        await eventually(lambda digest=digest: len(group.holders(digest)) == 2)  # type: ignore[misc]
    for node in group.nodes.values():
        unreachable = pull_through.PullThroughRegistry.parse("hub=http://127.0.0.1:1", [])
        monkeypatch.setitem(node.registry._caches._upstreams, "hub", unreachable)
    await group.set_state("a", "down")
    await pull_and_verify(clients["b"], upstream)
    await pull_and_verify(clients["c"], upstream)
    response = await clients["c"].request("GET", "manifests/2")
    assert response.status == 503
    assert "is unavailable, and 2 is not cached" in response.json["errors"][0]["message"]


async def test_cached_tag_is_served_when_upstream_hangs(
    clients: dict[str, RegistryClient], upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    await pull_and_verify(clients["a"], upstream)
    monkeypatch.setattr(pull_through, "TAG_TTL", 0.0)
    monkeypatch.setattr(pull_through, "REVALIDATION_TIMEOUT", 0.05)
    upstream.hangs = True
    await pull_and_verify(clients["a"], upstream)


async def test_blob_that_no_client_fetched_is_not_under_replicated(
    group: RegistryGroup, clients: dict[str, RegistryClient], upstream: Upstream
) -> None:
    await clients["a"].request("GET", "manifests/1")
    assert not await group.nodes["a"].registry.metadata.under_replicated(upstream.layers("1"))


async def test_tag_is_refetched_only_if_it_changed_upstream(
    clients: dict[str, RegistryClient], upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pull_through, "TAG_TTL", 0.0)
    await pull_and_verify(clients["a"], upstream)
    before = upstream_request_paths(upstream)
    await pull_and_verify(clients["a"], upstream)
    assert upstream_request_paths(upstream) == before
    upstream.image("1", [b"another"])
    await pull_and_verify(clients["b"], upstream)


async def test_index_and_child_manifests_are_served(clients: dict[str, RegistryClient], upstream: Upstream) -> None:
    child = upstream.image("child", [b"layer"])
    kind = "application/vnd.oci.image.index.v1+json"
    upstream.manifest("all", kind, {"manifests": [child]})
    response = await clients["a"].request("GET", "manifests/all")
    assert response.headers["Content-Type"] == kind
    await pull_and_verify(clients["b"], upstream, child["digest"])


async def test_content_missing_upstream_returns_404(clients: dict[str, RegistryClient], upstream: Upstream) -> None:
    assert (await clients["a"].request("GET", "manifests/none")).status == 404
    assert (await clients["a"].request("GET", f"blobs/{digest_of(b'none')}")).status == 404


async def test_corrupt_upstream_blob_is_rejected_and_not_cached(
    clients: dict[str, RegistryClient], upstream: Upstream
) -> None:
    from aiohttp import web

    digest = upstream.layers("1")[0]
    await clients["a"].request("GET", "manifests/1")
    upstream.faults.append(lambda request, data: web.Response(body=data[::-1]))
    response = await clients["a"].request("GET", f"blobs/{digest}")
    assert response.status >= 400
    upstream.faults.clear()
    assert (await clients["a"].request("GET", f"blobs/{digest}")).body == upstream.blobs[digest]


async def test_push_to_cache_repository_is_denied(clients: dict[str, RegistryClient], upstream: Upstream) -> None:
    for response in (
        await clients["a"].request("POST", "blobs/uploads/"),
        await clients["a"].put_manifest(upstream.manifests["1"][1], "2"),
    ):
        assert (response.status, response.codes) == (403, ["DENIED"])


async def test_containerd_ns_parameter_selects_upstream(clients: dict[str, RegistryClient], upstream: Upstream) -> None:
    response = await clients["a"].for_repository("team/app").request("GET", "manifests/1?ns=hub")
    assert response.body == upstream.manifests["1"][1]
    digest = upstream.layers("1")[0]
    assert (
        await clients["a"].for_repository("team/app").request("GET", f"blobs/{digest}?ns=hub")
    ).body == upstream.blobs[digest]


async def test_evicted_image_frees_the_disk_and_can_be_pulled_again(
    upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cache_evictor, "MIN_USEFUL_SIZE", 1)
    monkeypatch.setattr(replicator, "WITHDRAWN_GRACE_PERIOD", -1.0)
    layers = upstream.layers("1")
    async with (
        registry_group("a", caches=[f"hub=http://{upstream.host}"]) as group,
        registry_client(group.nodes["a"].url, "hub/team/app") as client,
    ):
        node = group.nodes["a"]
        await pull_and_verify(client, upstream)
        await eventually(lambda: {*layers} <= {blob.digest for blob in node.registry._replicator.list_held_blobs()})

        await node.registry.cache_evictor.evict(1)
        assert all(digest in node.components.blobs for digest in layers), "the pull may still be running"

        monkeypatch.setattr(cache_eviction, "PULL_PROTECTION", timedelta(0))
        await node.registry.cache_evictor.evict(1)
        assert not any(digest in node.components.blobs for digest in layers)
        await pull_and_verify(client, upstream)


async def test_pull_by_digest_records_the_use_of_manifest_and_layers(
    group: RegistryGroup, clients: dict[str, RegistryClient], upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    digest = digest_of(upstream.manifests["1"][1])
    await clients["a"].request("GET", f"manifests/{digest}")
    [stored] = group.store.view().all(RegistryManifest)
    monkeypatch.setattr(pull_through, "TAG_TTL", 0.0)
    monkeypatch.setattr(cache_eviction, "USE_RECORD_INTERVAL", timedelta(0))
    monkeypatch.setattr(cache_use, "REPORT_INTERVAL", 0.01)

    await pull_and_verify(clients["b"], upstream, digest)
    [used] = group.store.view().all(RegistryManifest)
    assert used.updated_at > stored.updated_at

    def count_used_blobs() -> int:
        return sum(blob.idle_since > used.updated_at for blob in group.store.view().all(RegistryBlob))

    await eventually(lambda: count_used_blobs() == len(LAYERS))


async def test_eviction_on_any_node_keeps_a_users_copy_of_a_cached_image(
    group: RegistryGroup, clients: dict[str, RegistryClient], upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cache_evictor, "MIN_USEFUL_SIZE", 1)
    monkeypatch.setattr(replicator, "WITHDRAWN_GRACE_PERIOD", -1.0)
    monkeypatch.setattr(cache_eviction, "PULL_PROTECTION", timedelta(0))
    upstream.image("2", (LAYERS[0], b"own" * 1000))
    for reference in ("1", "2"):
        await pull_and_verify(clients["a"], upstream, reference)
    [_, unshared] = upstream.layers("2")
    await eventually(lambda: all(len(group.holders(each)) == 2 for each in (*upstream.layers("1"), unshared)))

    kind, data = upstream.manifests["1"]
    user = clients["b"].for_repository("mine")
    config = json.loads(data)["config"]["digest"]
    await clients["b"].request("GET", f"blobs/{config}")
    await eventually(lambda: group.holders(config))
    for digest in (config, *upstream.layers("1")):
        assert (await user.request("POST", f"blobs/uploads/?mount={digest}&from=hub/team/app")).status == 201
    assert (await user.request("PUT", "manifests/1", data, {"Content-Type": kind})).status == 201

    for node in group.nodes.values():
        await node.registry.cache_evictor.evict(1 << 30)

    await eventually(lambda: not any(unshared in node.components.blobs for node in group.nodes.values()))
    assert all(len(group.holders(digest)) == 2 for digest in upstream.layers("1"))
    await pull_and_verify(clients["c"].for_repository("mine"), upstream)
