"""Tests the engine's pushes to the cluster registry during garbage collection."""

from pathlib import Path

import pytest

from common.protocol.registry_api import CollectGarbage, PutManifest
from common.settings import Settings
from common.text.image_reference import parse_reference
from tests.harness.image_store import image_store, load
from tests.harness.images import archive, layer
from tests.harness.registry_client import RegistryClient
from tests.harness.registry_node import RegistryGroup
from worker.images.distribution.credentials import ANONYMOUS
from worker.images.distribution.distribution import Distribution


async def test_push_retries_after_concurrent_garbage_collection(
    group: RegistryGroup, app: RegistryClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = group.nodes["a"].registry.metadata
    put, asked = directory.put_manifest, list[int]()

    async def collect_first(given: PutManifest) -> object:
        asked.append(1)
        if len(asked) == 1:
            await directory.collect_garbage(CollectGarbage(grace=0))
        return await put(given)

    monkeypatch.setattr(directory, "put_manifest", collect_first)
    name = f"{app.url.removeprefix('http://')}/team/app:1"
    async with image_store() as store:
        await load(store, archive([layer({"a": b"x"}), layer({"b": b"y"})], [name]))
        said = [
            message
            async for message in Distribution(Settings(root=Path("/nowhere")), store).push(
                parse_reference(name), ANONYMOUS
            )
        ]
    assert said
    assert len(asked) == 2
    assert (await app.ask("GET", "manifests/1")).status == 200
