"""Tests that a deploy user's manifest in the cluster registry gives no access to the other images of a node."""

import gzip
import json
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from common.errors import ShoalError
from common.text.image_reference import parse_reference
from tests.harness.image_store import image_store, load
from tests.harness.images import archive, layer
from tests.harness.registry import OCI, digest_of
from tests.harness.registry_client import RegistryClient
from tests.harness.registry_node import RegistryGroup, RegistryNode
from worker.images.distribution.confined import confine_registry_requests
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore


async def push_blob(app: RegistryClient, media_type: str, data: bytes) -> dict[str, Any]:
    response = await app.request("POST", f"blobs/uploads/?digest={digest_of(data)}", data=data)
    assert response.status == 201
    return {"mediaType": f"{OCI}{media_type}", "digest": digest_of(data), "size": len(data)}


async def push_image(app: RegistryClient, tag: str, layers: list[dict[str, Any]], diff_ids: list[str]) -> None:
    config = {"architecture": "amd64", "os": "linux", "author": tag, "rootfs": {"type": "layers", "diff_ids": diff_ids}}
    manifest = {
        "schemaVersion": 2,
        "config": await push_blob(app, "config.v1+json", json.dumps(config).encode()),
        "layers": layers,
    }
    headers = {"Content-Type": f"{OCI}manifest.v1+json"}
    response = await app.request("PUT", f"manifests/{tag}", data=json.dumps(manifest).encode(), headers=headers)
    assert response.status == 201


async def pull_confined(node: RegistryNode, app: RegistryClient, store: LocalImageStore, tag: str) -> None:
    for digest, _ in node.components.layout.all_blobs():  # the store and the registry share these on a real node
        store.components.blobs.path(digest).write_bytes(node.components.blobs.read(digest))

    host = app.url.removeprefix("http://")
    client = RegistryOperations(replace(node.settings, insecure_registries=[host]), store, None, node.registry)
    with confine_registry_requests(confined=True):
        await client.pull_quietly(parse_reference(f"{host}/team/app:{tag}"))


@pytest.mark.parametrize(("is_foreign", "reason"), [(False, "diff ID mismatch"), (True, "is not in repository")])
async def test_manifest_cannot_claim_a_layer_of_another_image(
    group: RegistryGroup, app: RegistryClient, monkeypatch: pytest.MonkeyPatch, is_foreign: bool, reason: str
) -> None:
    node = group.nodes["a"]
    monkeypatch.setattr(node.registry, "serves_domain", lambda domain: True)
    async with image_store() as store:
        await load(store, archive([layer({"secret": b"data"})], ["private:1"]))
        (private,) = store.components.layers.all()

        entry = await push_blob(app, "layer.v1.tar", layer({"other": b"file"}))
        if is_foreign:
            entry["mediaType"] = f"{OCI}layer.nondistributable.v1.tar"
            entry |= {"digest": private.digest, "size": private.blob_size, "urls": ["https://layers.invalid/"]}
        await push_image(app, "1", [entry], [private.diff_id])

        with pytest.raises(ShoalError, match=reason):
            await pull_confined(node, app, store, "1")


async def test_base_layer_with_another_compression_is_verified_once(
    group: RegistryGroup, app: RegistryClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = group.nodes["a"]
    monkeypatch.setattr(node.registry, "serves_domain", lambda domain: True)
    base = layer({"base": b"data"})
    entry = await push_blob(app, "layer.v1.tar+gzip", gzip.compress(base))
    async with image_store() as store:
        await load(store, archive([base], ["base:1"]))
        extract = AsyncMock(wraps=store.components.layers.create_from_download)
        monkeypatch.setattr(store.components.layers, "create_from_download", extract)

        for release in "12":
            await push_image(app, release, [entry], [digest_of(base)])
            await pull_confined(node, app, store, release)
        assert extract.await_count == 1
