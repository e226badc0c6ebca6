"""Tests the engine's pushes to the cluster registry during garbage collection."""

from pathlib import Path

import pytest

from common.protocol.registry_api import CollectGarbage, PutManifest
from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.image_store import image_store, load
from tests.harness.images import archive, layer
from tests.harness.registry_client import RegistryClient
from tests.harness.registry_node import RegistryGroup
from worker.images.distribution.credentials import ANONYMOUS
from worker.images.distribution.distribution import RegistryOperations


async def test_push_retries_after_concurrent_garbage_collection(
    group: RegistryGroup, app: RegistryClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    metadata = group.nodes["a"].registry.metadata
    put, calls = metadata.put_manifest, list[int]()

    async def collect_first(put_request: PutManifest) -> object:
        calls.append(1)
        if len(calls) == 1:
            await metadata.collect_garbage(CollectGarbage(grace=0))
        return await put(put_request)

    monkeypatch.setattr(metadata, "put_manifest", collect_first)
    name = f"{app.url.removeprefix('http://')}/team/app:1"
    async with image_store() as store:
        await load(store, archive([layer({"a": b"x"}), layer({"b": b"y"})], [name]))
        messages = [
            message
            async for message in RegistryOperations(DaemonSettings(root=Path("/nowhere")), store).push(
                parse_reference(name), ANONYMOUS
            )
        ]
    assert messages
    assert len(calls) == 2
    assert (await app.request("GET", "manifests/1")).status == 200
