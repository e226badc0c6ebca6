"""Tests the pull-through cache, which fetches upstream images once and keeps serving them when the upstream is unreachable."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest

from tests.harness.registry import FakeRegistry as Upstream
from tests.harness.registry import digest_of
from tests.harness.registry_client import RegistryClient, registry_client
from tests.harness.registry_node import RegistryGroup, registry_group
from tests.harness.wait import eventually
from worker.images.registry import pull_through

LAYERS = (b"one" * 1000, b"two" * 1000)


@pytest.fixture
async def upstream() -> AsyncIterator[Upstream]:
    made = Upstream()
    made.image("1", LAYERS)
    async with made.serve():
        yield made


@pytest.fixture
async def group(upstream: Upstream) -> AsyncIterator[RegistryGroup]:
    async with registry_group("a", "b", "c", caches=[f"hub=http://{upstream.host}"]) as made:
        yield made


@pytest.fixture
async def on(group: RegistryGroup) -> AsyncIterator[dict[str, RegistryClient]]:
    async with AsyncExitStack() as stack:
        yield {
            name: await stack.enter_async_context(registry_client(node.url, "hub/team/app"))
            for name, node in group.nodes.items()
        }


async def pull_and_verify(client: RegistryClient, upstream: Upstream, reference: str = "1") -> None:
    """Pull the manifest and layers and compare them with the upstream's."""
    kind, data = upstream.manifests[reference]
    answer = await client.ask("GET", f"manifests/{reference}")
    assert (answer.status, answer.body, answer.headers["Content-Type"]) == (200, data, kind)
    for digest in upstream.layers(reference):
        assert (await client.ask("GET", f"blobs/{digest}")).body == upstream.blobs[digest]


def upstream_request_paths(upstream: Upstream, method: str = "GET") -> list[str]:
    return [path for how, path, _ in upstream.requests if how == method and path != "/v2/"]


async def test_image_is_fetched_once_for_all_nodes(
    group: RegistryGroup, on: dict[str, RegistryClient], upstream: Upstream
) -> None:
    for client in on.values():
        await pull_and_verify(client, upstream)
    fetched = upstream_request_paths(upstream)
    assert len(fetched) == len(set(fetched)) == 1 + len(LAYERS)
    for digest in upstream.layers("1"):
        await eventually(lambda digest=digest: len(group.holders(digest)) == 2)  # type: ignore[misc]


async def test_cached_image_is_served_when_upstream_is_down(
    group: RegistryGroup, on: dict[str, RegistryClient], upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pull_through, "TAG_TTL", 0.0)
    await pull_and_verify(on["a"], upstream)
    for digest in upstream.layers("1"):
        await eventually(lambda digest=digest: len(group.holders(digest)) == 2)  # type: ignore[misc]
    for node in group.nodes.values():
        elsewhere = pull_through.CachedRegistry.parse("hub=http://127.0.0.1:1", [])
        monkeypatch.setitem(node.registry._caches._upstreams, "hub", elsewhere)
    await group.set_state("a", "down")
    await pull_and_verify(on["b"], upstream)
    await pull_and_verify(on["c"], upstream)
    answer = await on["c"].ask("GET", "manifests/2")
    assert answer.status == 503
    assert "is unavailable, and 2 is not cached" in answer.json["errors"][0]["message"]


async def test_tag_is_refetched_only_if_it_changed_upstream(
    on: dict[str, RegistryClient], upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pull_through, "TAG_TTL", 0.0)
    await pull_and_verify(on["a"], upstream)
    before = upstream_request_paths(upstream)
    await pull_and_verify(on["a"], upstream)
    assert upstream_request_paths(upstream) == before
    upstream.image("1", [b"another"])
    await pull_and_verify(on["b"], upstream)


async def test_index_and_child_manifests_are_served(on: dict[str, RegistryClient], upstream: Upstream) -> None:
    child = upstream.image("child", [b"layer"])
    kind = "application/vnd.oci.image.index.v1+json"
    upstream.manifest("all", kind, {"manifests": [child]})
    answer = await on["a"].ask("GET", "manifests/all")
    assert answer.headers["Content-Type"] == kind
    await pull_and_verify(on["b"], upstream, child["digest"])


async def test_content_missing_upstream_returns_404(on: dict[str, RegistryClient], upstream: Upstream) -> None:
    assert (await on["a"].ask("GET", "manifests/none")).status == 404
    assert (await on["a"].ask("GET", f"blobs/{digest_of(b'none')}")).status == 404


async def test_corrupt_upstream_blob_is_rejected_and_not_cached(
    on: dict[str, RegistryClient], upstream: Upstream
) -> None:
    from aiohttp import web

    digest = upstream.layers("1")[0]
    await on["a"].ask("GET", "manifests/1")
    upstream.faults.append(lambda request, data: web.Response(body=data[::-1]))
    answer = await on["a"].ask("GET", f"blobs/{digest}")
    assert answer.status >= 400
    upstream.faults.clear()
    assert (await on["a"].ask("GET", f"blobs/{digest}")).body == upstream.blobs[digest]


async def test_push_to_cache_repository_is_denied(on: dict[str, RegistryClient], upstream: Upstream) -> None:
    for answer in (
        await on["a"].ask("POST", "blobs/uploads/"),
        await on["a"].put_manifest(upstream.manifests["1"][1], "2"),
    ):
        assert (answer.status, answer.codes) == (403, ["DENIED"])


async def test_containerd_ns_parameter_selects_upstream(on: dict[str, RegistryClient], upstream: Upstream) -> None:
    answer = await on["a"].of("team/app").ask("GET", "manifests/1?ns=hub")
    assert answer.body == upstream.manifests["1"][1]
    digest = upstream.layers("1")[0]
    assert (await on["a"].of("team/app").ask("GET", f"blobs/{digest}?ns=hub")).body == upstream.blobs[digest]
