"""Tests "Content Management" in the OCI distribution specification: deleting tags, manifests and blobs."""

import pytest

from tests.harness.registry_client import IMAGE, INDEX, RegistryClient, descriptor, digest_of, encode_manifest

LAYER = b"a layer"


async def test_deleting_tag_keeps_manifest(app: RegistryClient) -> None:
    digest = digest_of(await app.put_image("v1", LAYER))
    assert (await app.request("DELETE", "manifests/v1")).status == 202
    assert (await app.request("GET", "manifests/v1")).status == 404
    assert (await app.request("GET", f"manifests/{digest}")).status == 200
    assert (await app.request("GET", "tags/list")).json["tags"] == []
    response = await app.request("DELETE", "manifests/v1")
    assert (response.status, response.codes) == (404, ["MANIFEST_UNKNOWN"])


async def test_deleting_manifest_deletes_its_tags(app: RegistryClient) -> None:
    data = await app.put_image("v1", LAYER)
    await app.put_manifest(data, "v2")
    other = await app.put_image("v3", b"another layer")
    assert (await app.request("DELETE", f"manifests/{digest_of(data)}")).status == 202
    for reference in ("v1", "v2", digest_of(data)):
        assert (await app.request("GET", f"manifests/{reference}")).status == 404
    assert (await app.request("GET", "tags/list")).json["tags"] == ["v3"]
    assert (await app.request("GET", "manifests/v3")).body == other
    assert (await app.request("DELETE", f"manifests/{digest_of(data)}")).status == 404


@pytest.mark.parametrize("path", ["manifests/v1", f"manifests/{digest_of(b'x')}", f"blobs/{digest_of(b'x')}"])
async def test_delete_in_unknown_repository_returns_404(app: RegistryClient, path: str) -> None:
    response = await app.request("DELETE", path)
    assert (response.status, response.codes) == (404, ["NAME_UNKNOWN"])


async def test_blob_can_be_deleted_only_when_unreferenced(app: RegistryClient) -> None:
    data, digest = await app.put_image("v1", LAYER), digest_of(LAYER)
    response = await app.request("DELETE", f"blobs/{digest}")
    assert (response.status, response.codes) == (405, ["UNSUPPORTED"])
    assert (await app.request("GET", f"blobs/{digest}")).body == LAYER
    await app.request("DELETE", f"manifests/{digest_of(data)}")
    assert (await app.request("DELETE", f"blobs/{digest}")).status == 202
    assert (await app.request("GET", f"blobs/{digest}")).status == 404
    response = await app.request("DELETE", f"blobs/{digest}")
    assert (response.status, response.codes) == (404, ["BLOB_UNKNOWN"])


async def test_deleting_blob_keeps_mounts_in_other_repositories(app: RegistryClient) -> None:
    digest, other = await app.put_blob(LAYER), app.for_repository("team/other")
    assert (await other.request("POST", f"blobs/uploads/?mount={digest}&from=team/app")).status == 201
    assert (await app.request("DELETE", f"blobs/{digest}")).status == 202
    assert (await app.request("GET", f"blobs/{digest}")).status == 404
    assert (await other.request("GET", f"blobs/{digest}")).body == LAYER


async def test_deleted_manifest_can_be_pushed_again(app: RegistryClient) -> None:
    data = await app.put_image("v1", LAYER)
    await app.request("DELETE", f"manifests/{digest_of(data)}")
    assert await app.put_image("v1", LAYER) == data
    assert (await app.request("GET", "manifests/v1")).body == data


async def test_child_manifest_of_index_can_be_deleted(app: RegistryClient) -> None:
    child = await app.put_image("", LAYER)
    index = encode_manifest(mediaType=INDEX, manifests=[descriptor(IMAGE, child)])
    await app.put_manifest(index, "all", INDEX)
    assert (await app.request("DELETE", f"manifests/{digest_of(child)}")).status == 202
    assert (await app.request("GET", "manifests/all")).body == index
