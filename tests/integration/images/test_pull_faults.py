"""Tests pulls and pushes against a faulty registry: unverified data is never used, and downloaded data is not fetched again."""

import asyncio
import hashlib
import os
import time
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from aiohttp import web

from common.api.filters import QueryFilters
from common.auth import caller
from common.auth.caller import Caller
from common.errors import Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable, Unsupported
from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.image_store import image_store, leftover_temp_files, unmount_and_remove
from tests.harness.images import layer
from tests.harness.ports import free_port
from tests.harness.registry import IDENTITY_TOKEN, OCI, FakeRegistry
from worker.images.base import Image
from worker.images.distribution import distribution
from worker.images.distribution.confined import confine_registry_requests
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.platforms import host_platform
from worker.images.store import LocalImageStore

USER_CREDENTIALS = RegistryCredentials(username="me", password="right")


def random_layer(name: str, size: int = 300_000) -> bytes:
    """Return a layer with one file of random, incompressible bytes."""
    return layer({name: os.urandom(size)})


@asynccontextmanager
async def registry_and_client(
    **settings: Any,
) -> AsyncIterator[tuple[FakeRegistry, LocalImageStore, RegistryOperations]]:
    registry = FakeRegistry()
    async with registry.serve(), image_store() as store:
        yield registry, store, RegistryOperations(DaemonSettings(root=Path("/nowhere"), **settings), store)
        assert_store_consistent(store)


def assert_store_consistent(store: LocalImageStore) -> None:
    """Assert that every blob matches its digest and that no temporary files remain."""
    for blob in store.components.layout.blobs.iterdir():
        assert hashlib.sha256(blob.read_bytes()).hexdigest() == blob.name
    assert not list(leftover_temp_files(store))


async def pull(
    registry: FakeRegistry, store: LocalImageStore, client: RegistryOperations, name: str = "app:1", **options: Any
) -> Image:
    reference = parse_reference(f"{registry.host}/{name}")
    await client.pull_quietly(reference, options.pop("account", RegistryCredentials()), **options)
    return store.resolve(str(reference))


def partial_downloads(store: LocalImageStore) -> list[Path]:
    return list(store.components.layout.partial_blobs.iterdir())


@pytest.mark.parametrize("pack", ["gzip", "zstd", ""])
async def test_layers_are_stored_with_their_original_compression(pack: str) -> None:
    async with registry_and_client() as (registry, store, client):
        descriptor = registry.image("1", [random_layer("a"), random_layer("b")], pack=pack)
        image = await pull(registry, store, client)
        assert image.digests == (f"{registry.host}/app@{descriptor['digest']}",)
        for digest in registry.layers("1"):
            assert store.components.blobs.read(digest) == registry.blobs[digest]
        assert not partial_downloads(store)
        assert not store.components.garbage.leases.leased_digests()
        assert (await pull(registry, store, client, f"app@{descriptor['digest']}")).id == image.id


async def test_blob_with_wrong_digest_is_rejected_and_removed() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        digest = registry.layers("1")[0]
        registry.blobs[digest] = registry.blobs[digest][:-1] + b"x"
        with pytest.raises(InvalidArgument, match=r"verification failed|corrupt"):
            await pull(registry, store, client)
        with pytest.raises(NotFound):
            store.resolve(f"{registry.host}/app:1")
        await store.components.garbage.collect()
        assert not partial_downloads(store)
        assert not store.components.layers.all()


async def test_layer_with_wrong_diff_id_is_rejected() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        registry.image("2", [random_layer("b")])
        (kind, one), (_, two) = registry.manifests["1"], registry.manifests["2"]
        mixed = two.replace(registry.layers("2")[0].encode(), registry.layers("1")[0].encode())
        mixed = mixed.replace(*(f'"size": {len(registry.blobs[registry.layers(t)[0]])}'.encode() for t in ("2", "1")))
        registry.manifests["3"] = (kind, mixed)
        with pytest.raises(InvalidArgument, match="layer diff ID mismatch"):
            await pull(registry, store, client, "app:3")
        assert one


async def test_corrupt_manifest_and_config_are_rejected() -> None:
    async with registry_and_client() as (registry, store, client):
        descriptor = registry.image("1", [random_layer("a")])
        kind, data = registry.manifests["1"]
        registry.manifests[descriptor["digest"]] = (kind, data + b" ")
        with pytest.raises(InvalidArgument, match="manifest verification failed"):
            await pull(registry, store, client, f"app@{descriptor['digest']}")
        config = next(d for d, blob in registry.blobs.items() if blob.startswith(b"{"))
        registry.blobs[config] = registry.blobs[config].replace(b"linux", b"LINUX")
        with pytest.raises(InvalidArgument, match="verification failed"):
            await pull(registry, store, client)


async def test_truncated_download_resumes_with_range_requests() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a", 3_000_000)])
        digest = registry.layers("1")[0]
        registry.faults.append(_truncating_fault(digest, times=3))
        await pull(registry, store, client)
        ranges = [headers.get("Range", "") for headers in registry.get_requests(digest)]
        assert ranges[0] == ""
        assert len(ranges) == 4
        assert all(text.startswith("bytes=") for text in ranges[1:])


def _truncating_fault(digest: str, times: int) -> Any:
    """Return a fault that sends only half of the requested bytes, for the first `times` requests."""
    remaining = [times]

    def fault(request: web.Request, data: bytes) -> web.StreamResponse | None:
        if not request.path.endswith(digest) or not remaining[0]:
            return None
        remaining[0] -= 1
        start = int(request.headers.get("Range", "bytes=0-")[6:-1])
        half = data[start : start + (len(data) - start) // 2]
        headers = {"Content-Range": f"bytes {start}-{len(data) - 1}/{len(data)}"}
        return web.Response(body=half, status=206 if start else 200, headers=headers)

    return fault


async def test_download_restarts_if_registry_ignores_ranges() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a", 3_000_000)])
        digest = registry.layers("1")[0]
        attempts: list[int] = []

        def fault(request: web.Request, data: bytes) -> web.StreamResponse | None:
            if request.path.endswith(digest):
                attempts.append(1)
                return web.Response(body=data[: len(data) // 2] if len(attempts) == 1 else data)
            return None

        registry.faults.append(fault)
        await pull(registry, store, client)
        assert len(attempts) == 2


async def test_retry_after_is_honored_and_server_errors_are_retried() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        digest = registry.layers("1")[0]
        timestamps: list[float] = []

        def fault(request: web.Request, _: bytes) -> web.StreamResponse | None:
            if not request.path.endswith(digest):
                return None
            timestamps.append(asyncio.get_running_loop().time())
            if len(timestamps) == 1:
                return web.Response(status=429, headers={"Retry-After": "1"})
            return web.Response(status=503) if len(timestamps) == 2 else None

        registry.faults.append(fault)
        await pull(registry, store, client)
        assert len(timestamps) == 3
        assert timestamps[1] - timestamps[0] >= 0.99


async def test_long_retry_after_fails_immediately() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        digest, attempts = registry.layers("1")[0], list[str]()

        def fault(request: web.Request, _: bytes) -> web.StreamResponse | None:
            if not request.path.endswith(digest):
                return None
            attempts.append(request.path)
            return web.Response(status=429, headers={"Retry-After": "21600"})

        registry.faults.append(fault)
        with pytest.raises(Unavailable, match="toomanyrequests"):
            await pull(registry, store, client)
        assert len(attempts) == 1


async def test_local_digest_must_also_exist_in_the_requested_repository() -> None:
    async with registry_and_client() as (registry, store, client):
        digest = registry.image("1", [random_layer("a")])["digest"]
        await pull(registry, store, client)
        assert (await pull(registry, store, client, f"same@{digest}")).digests
        registry.manifests.clear()
        with pytest.raises(NotFound, match="manifest unknown"):
            await pull(registry, store, client, f"other@{digest}")
        assert await pull(registry, store, client, f"app@{digest}")


async def test_stack_users_cannot_get_cluster_registry_digest_by_another_name() -> None:
    """This holds even while the registry that they name is unreachable."""
    async with registry_and_client(insecure_registries=["127.0.0.0/8"]) as (registry, store, client):
        digest = registry.image("1", [random_layer("a")])["digest"]
        await pull(registry, store, client)
        registry.host = f"127.0.0.1:{free_port()}"
        for in_cluster in (True, False):
            cluster = Mock(serves_domain=Mock(return_value=False), has_blob=AsyncMock(return_value=in_cluster))
            client = RegistryOperations(client._transport.settings, store, cluster_registry=cluster)
            with confine_registry_requests(confined=True), pytest.raises(Unavailable):
                await pull(registry, store, client, f"other@{digest}")


async def test_stack_users_reach_only_configured_node_local_registries() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        port, by_ip = registry.host.rpartition(":")[2], registry.host
        for host in (by_ip, f"localhost:{port}", f"[::ffff:7f00:1]:{port}"):
            registry.host = host
            with (
                confine_registry_requests(confined=True),
                pytest.raises(Forbidden, match="only admins are allowed to use it"),
            ):
                await pull(registry, store, client)
        caller.set_caller(Caller("vera", "view"))
        with pytest.raises(ShoalError):
            await client.search(f"{by_ip}/web", RegistryCredentials(), QueryFilters(), 0)
        caller.set_caller(caller.DAEMON)
        assert not registry.requests
        registry.host = by_ip
        await pull(registry, store, client)
    async with registry_and_client(insecure_registries=["127.0.0.0/8"]) as (registry, store, client):
        registry.image("1", [random_layer("a")])
        with confine_registry_requests(confined=True):
            await pull(registry, store, client)


async def test_a_redirect_is_followed_without_the_credentials() -> None:
    other = FakeRegistry()
    async with registry_and_client() as (registry, store, client), other.serve() as other_host:
        registry.token = "good"
        registry.image("1", [random_layer("a")])
        other.blobs = registry.blobs

        def fault(request: web.Request, _: bytes) -> web.StreamResponse:
            return web.Response(status=307, headers={"Location": f"http://{other_host}{request.path}"})

        registry.faults.append(fault)
        await pull(registry, store, client, account=USER_CREDENTIALS)
        assert other.requests
        assert all("Authorization" not in headers for _, _, headers in other.requests)


async def test_pull_gets_a_token_with_credentials_and_is_denied_without() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.token = "good"
        registry.image("1", [random_layer("a")])
        with pytest.raises(NotFound, match=r"pull access denied for .*/app, repository does not exist or may require"):
            await pull(registry, store, client)
        assert (await pull(registry, store, client, account=USER_CREDENTIALS)).tags
        scopes = [path for _, path, _ in registry.requests if path == "/token"]
        assert len(scopes) == 2


async def test_identity_token_replaces_the_password() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        registry.token = "good"
        with pytest.raises(ShoalError, match="denied the token request"):
            await pull(registry, store, client, account=RegistryCredentials(identity_token="another"))
        await pull(registry, store, client, account=RegistryCredentials(identity_token=IDENTITY_TOKEN))
        assert not any(
            store.components.blobs.is_public(f"sha256:{f.name}") for f in store.components.layout.blobs.iterdir()
        )


async def test_expired_token_is_refreshed_during_pull() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a"), random_layer("b"), random_layer("c")])
        registry.token = "first"

        def expire(request: web.Request, data: bytes) -> None:
            registry.token = "second"

        registry.faults.append(expire)
        await pull(registry, store, client, account=USER_CREDENTIALS)
        assert len([path for _, path, _ in registry.requests if path == "/token"]) == 2


async def test_expired_token_is_refreshed_during_push() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a"), random_layer("b")])
        await pull(registry, store, client)
        pushed = registry.layers("1")
        registry.blobs.clear()
        registry.token = "first"

        def expire(request: web.Request, data: bytes) -> None:
            if request.method == "POST":
                registry.token = "second"

        registry.faults.append(expire)
        await push(registry, client)
        assert {*pushed} < {*registry.blobs}
        assert_store_consistent(store)


async def push(registry: FakeRegistry, client: RegistryOperations) -> None:
    async with aclosing(client.push(parse_reference(f"{registry.host}/app:1"), USER_CREDENTIALS)) as messages:
        async for _ in messages:
            pass


@pytest.mark.parametrize("redirect_post", [True, False])
async def test_upload_redirected_to_another_host_omits_credentials(redirect_post: bool) -> None:
    """The registry either redirects the initial POST or returns an upload location on the other host."""
    other = FakeRegistry()
    async with registry_and_client() as (registry, store, client), other.serve() as other_host:
        registry.image("1", [random_layer("a")])
        await pull(registry, store, client)
        pushed = registry.layers("1")
        registry.blobs.clear()
        registry.token = "good"

        def fault(request: web.Request, _: bytes) -> web.StreamResponse | None:
            if request.method != "POST":
                return None
            location = f"http://{other_host}{request.path}"
            return web.Response(
                status=307 if redirect_post else 202,
                headers={"Location": location if redirect_post else f"{location}1"},
            )

        registry.faults.append(fault)
        await push(registry, client)
        assert {*pushed} < {*other.blobs}
        assert all("Authorization" not in headers for _, _, headers in other.requests)


async def test_push_fails_on_301_redirect_of_post() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        await pull(registry, store, client)
        registry.blobs.clear()

        def fault(request: web.Request, _: bytes) -> web.StreamResponse | None:
            return web.Response(status=301, headers={"Location": "/"}) if request.method == "POST" else None

        registry.faults.append(fault)
        with pytest.raises(Unavailable, match="redirected a POST request with status 301"):
            await push(registry, client)


async def test_blob_is_not_resent_if_upload_response_was_lost() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        await pull(registry, store, client)
        registry.blobs.clear()

        def fault(request: web.Request, _: bytes) -> web.StreamResponse | None:
            return web.Response(status=502) if request.method == "PUT" else None

        registry.faults.append(fault)
        await push(registry, client)
        sent = [headers["Content-Length"] for method, path, headers in registry.requests if "uploads/1" in path]
        assert len(sent) == len(registry.blobs) == 2


async def test_requests_accept_only_identity_encoding() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        await pull(registry, store, client)
        assert {headers["Accept-Encoding"] for _, _, headers in registry.requests} == {"identity"}


async def test_pull_works_if_registry_rejects_head() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        registry.rejects_head = True
        first = await pull(registry, store, client)
        assert (await pull(registry, store, client)).id == first.id
        assert any(method == "HEAD" for method, _, _ in registry.requests)


async def test_blobs_pulled_without_authentication_are_public() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        await pull(registry, store, client, account=USER_CREDENTIALS)
        assert all(
            store.components.blobs.is_public(f"sha256:{f.name}") for f in store.components.layout.blobs.iterdir()
        )


async def test_platform_selects_the_image_from_an_index() -> None:
    async with registry_and_client() as (registry, store, client):
        entries = [
            {
                **registry.image(name, [random_layer(name)], architecture=name),
                "platform": {"os": "linux", "architecture": name},
            }
            for name in ("arm64", "amd64")
        ]
        index = registry.manifest("1", f"{OCI}index.v1+json", {"manifests": entries})
        assert (await pull(registry, store, client, platform="linux/amd64")).architecture == "amd64"
        image = await pull(registry, store, client, platform="linux/arm64")
        assert image.architecture == "arm64"
        assert image.digests == (f"{registry.host}/app@{index['digest']}",)
        with pytest.raises(NotFound, match="no matching manifest for linux/s390x in the manifest list entries"):
            await pull(registry, store, client, platform="linux/s390x")
        for other in ("linux/arm64", "linux/amd64"):
            await pull(registry, store, client, platform=other)
            assert (await pull(registry, store, client)).architecture == host_platform().architecture


async def test_image_without_layers_can_be_pulled() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [])
        assert store.find((await pull(registry, store, client)).id).chains == []


async def test_unchanged_image_needs_only_a_head_request() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a")])
        await pull(registry, store, client)
        registry.requests.clear()
        await pull(registry, store, client)
        assert [method for method, path, _ in registry.requests if "manifests" in path] == ["HEAD"]
        registry.image("1", [random_layer("b")])
        assert (await pull(registry, store, client)).id != ""
        assert [m for m, path, _ in registry.requests if "manifests" in path] == ["HEAD", "HEAD", "GET"]


async def test_concurrent_pulls_fetch_each_layer_once() -> None:
    async with registry_and_client() as (registry, store, client):
        shared = random_layer("shared", 2_000_000)
        registry.image("1", [shared, random_layer("one")])
        registry.image("2", [shared, random_layer("two")])
        registry.image("3", [random_layer("below"), shared])  # the same blob in another chain
        names = ["app:1", "app:2", "app:3", "app:1"]
        async with asyncio.TaskGroup() as group:
            for name in names:
                group.create_task(pull(registry, store, client, name))
        for digest in {digest for tag in "123" for digest in registry.layers(tag)}:
            assert len(registry.get_requests(digest)) == 1


async def _abort_pull(
    registry: FakeRegistry, store: LocalImageStore, client: RegistryOperations, gate: asyncio.Event
) -> str:
    """Abort a pull partway through the second layer, and return that layer's digest."""
    registry.image("1", [random_layer("first"), random_layer("second", 4_000_000)])
    digest = registry.layers("1")[1]
    registry.faults.append(_stalling_fault(digest, gate))
    async with aclosing(client.pull(parse_reference(f"{registry.host}/app:1"))) as messages:
        async for message in messages:
            if message["status"] == "Downloading" and message["id"] == digest[7:19]:
                break
    assert digest.removeprefix("sha256:") in [part.name for part in partial_downloads(store)]
    return digest


async def test_aborted_pull_resumes_later() -> None:
    async with registry_and_client() as (registry, store, client):
        digest = await _abort_pull(registry, store, client, gate := asyncio.Event())
        await store.components.garbage.collect()
        assert partial_downloads(store), "a lease protects the partial download"
        gate.set()
        await pull(registry, store, client)
        assert registry.get_requests(digest)[-1]["Range"].startswith("bytes=")


async def test_aborted_pull_data_is_removed_after_a_day() -> None:
    async with registry_and_client() as (registry, store, client):
        await _abort_pull(registry, store, client, asyncio.Event())
        await store.components.garbage.collect_if_needed()
        assert partial_downloads(store)
        for lease in store.components.layout.leases.iterdir():
            os.utime(lease, (yesterday := time.time() - 25 * 3600, yesterday))
        await store.components.garbage.collect_if_needed()
        assert not partial_downloads(store)
        assert not store.components.layers.all()


def _stalling_fault(digest: str, gate: asyncio.Event) -> Any:
    """Return a fault that sends half of the blob and stalls until `gate` is set. After that, requests succeed."""

    def fault(request: web.Request, data: bytes) -> web.StreamResponse | None:
        if gate.is_set() or not request.path.endswith(digest):
            return None

        async def chunks() -> AsyncIterator[bytes]:
            yield data[: len(data) // 2]
            await gate.wait()

        return web.Response(body=chunks(), headers={"Content-Length": str(len(data))})

    return fault


async def test_corrupt_partial_download_is_fetched_again() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [random_layer("a", 2_000_000)])
        digest = registry.layers("1")[0]
        store.components.layout.partial_blob_path(digest).write_bytes(bytes(1_000_000))
        await pull(registry, store, client)
        assert len(registry.get_requests(digest)) == 2


async def test_a_lease_outlives_a_restart_and_prune_drops_it() -> None:
    root = Path("/dev/shm") / f"shoal-store-{os.urandom(4).hex()}"
    registry = FakeRegistry()
    try:
        async with registry.serve():
            registry.image("1", [random_layer("a"), random_layer("b")])
            second = registry.layers("1")[1]
            registry.faults.append(lambda r, _: web.Response(status=500) if r.path.endswith(second) else None)
            async with image_store(root) as store:
                with pytest.raises(Unavailable):
                    await pull(registry, store, RegistryOperations(DaemonSettings(), store))
            registry.faults.clear()
            async with image_store(root) as store:
                assert len(store.components.layers.all()) == 1
                await store.removal.prune(iter(()))
                assert not store.components.layers.all()
                await pull(registry, store, RegistryOperations(DaemonSettings(), store))
                assert_store_consistent(store)
    finally:
        unmount_and_remove(root)


async def test_mirror_is_tried_first_with_fallback_to_the_registry() -> None:
    mirror = FakeRegistry()
    async with registry_and_client() as (registry, store, _), mirror.serve() as location:
        client = RegistryOperations(DaemonSettings(registry_mirrors=[f"{registry.host}=http://{location}"]), store)
        mirror.image("1", [random_layer("a")])
        registry.image("2", [random_layer("b")])
        await pull(registry, store, client, "app:1")
        assert not registry.requests
        await pull(registry, store, client, "app:2")


async def test_unsupported_manifests_are_rejected_with_clear_errors() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.manifests["old"] = ("application/vnd.docker.distribution.manifest.v1+prettyjws", b"{}")
        registry.manifest(
            "chart", f"{OCI}manifest.v1+json", {"config": {"mediaType": "x/y", **registry.put(b"{}")}, "layers": []}
        )
        registry.manifests["broken"] = (f"{OCI}manifest.v1+json", b"[")
        for tag, message in (("old", "schema 1"), ("chart", "not a container image"), ("broken", "invalid manifest")):
            with pytest.raises((Unsupported, InvalidArgument), match=message):
                await pull(registry, store, client, f"app:{tag}")
        with pytest.raises(NotFound, match="not found: manifest unknown: manifest unknown"):
            await pull(registry, store, client, "app:none")


async def test_unreachable_registry_is_reported() -> None:
    async with registry_and_client() as (registry, store, client):
        registry.host = "127.0.0.1:9"
        with pytest.raises(Unavailable, match=r"registry 127\.0\.0\.1:9 is unreachable"):
            await pull(registry, store, client)
        with pytest.raises(ShoalError):
            await client.describe(parse_reference("127.0.0.1:9/app"), RegistryCredentials())


async def test_slow_registry_is_skipped_briefly_except_the_cluster_registry(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with registry_and_client() as (registry, store, client):
        descriptor = registry.image("1", [random_layer("a")])
        await pull(registry, store, client)
        reference = parse_reference(f"{registry.host}/app:1")
        cluster_client = RegistryOperations(
            client._transport.settings,
            store,
            cluster_registry=MagicMock(serves_domain=lambda domain: domain == registry.host),
        )
        clock = Mock(monotonic=lambda: 100.0)
        monkeypatch.setattr(distribution, "time", clock)
        with monkeypatch.context() as patch:
            patch.setattr(distribution, "_DESCRIBE_TIMEOUT", 0)
            assert (await cluster_client.describe(reference, RegistryCredentials()))["Descriptor"][
                "digest"
            ] == descriptor["digest"]
            with pytest.raises(Unavailable, match=r"request to registry .* timed out"):
                await client.describe(reference, RegistryCredentials())
        with pytest.raises(Unavailable, match="recently failed to respond"):
            await client.describe(reference, RegistryCredentials())
        clock.monotonic = lambda: 104.0
        assert (await client.describe(reference, RegistryCredentials()))["Descriptor"]["digest"] == descriptor["digest"]


async def test_slow_registry_that_responds_still_pins_a_tag(monkeypatch: pytest.MonkeyPatch) -> None:
    async with registry_and_client() as (registry, store, client):
        registry.image("1", [])
        await pull(registry, store, client)
        moved = registry.image("1", [random_layer("a")])
        loop = asyncio.get_running_loop()
        read_clock = loop.time
        registry.faults.append(lambda *_: monkeypatch.setattr(loop, "time", lambda: read_clock() + 4))

        description = await client.describe(parse_reference(f"{registry.host}/app:1"), RegistryCredentials())

        assert loop.time != read_clock, "the registry did not delay a response"
        assert description["Descriptor"]["digest"] == moved["digest"]


async def test_search_queries_the_registry_named_in_the_term() -> None:
    async with registry_and_client() as (registry, _, client):
        rows = await client.search(f"{registry.host}/web", RegistryCredentials(), QueryFilters(), 0)
        assert [row["name"] for row in rows] == ["web-0", "web-1", "web-2"]
        official = QueryFilters({"is-official": ["true"]})
        assert [
            row["star_count"] for row in await client.search(f"{registry.host}/web", RegistryCredentials(), official, 0)
        ] == [1]
        assert len(await client.search(f"{registry.host}/web", RegistryCredentials(), QueryFilters(), 2)) == 2
        with pytest.raises(InvalidArgument, match="outside the range"):
            await client.search("web", RegistryCredentials(), QueryFilters(), 101)


async def test_proxy_environment_variables_are_honored(monkeypatch: pytest.MonkeyPatch) -> None:
    async with registry_and_client(insecure_registries=["far.invalid"]) as (registry, store, client):
        registry.image("1", [random_layer("a")])
        for name in ("http_proxy", "https_proxy"):
            monkeypatch.setenv(name, registry.host)
        reference = parse_reference("far.invalid/app:1")
        await client.pull_quietly(reference)
        assert store.resolve(str(reference)).tags
        monkeypatch.setenv("no_proxy", "far.invalid")
        with pytest.raises(Unavailable, match=r"registry far\.invalid is unreachable"):
            await client.pull_quietly(reference)
