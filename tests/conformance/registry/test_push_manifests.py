"""Tests "Pushing Manifests" in the OCI distribution specification: validation and byte-exact storage."""

import json
from typing import Any

import pytest

from tests.harness.registry_client import (
    CONFIG,
    IMAGE,
    INDEX,
    LAYER,
    RegistryClient,
    descriptor,
    digest_of,
    encode_manifest,
)

DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
DOCKER_LIST = "application/vnd.docker.distribution.manifest.list.v2+json"
BLOB = b"a layer"


def image_manifest(**fields: Any) -> bytes:
    manifest = {"mediaType": IMAGE, "config": descriptor(CONFIG, BLOB), "layers": [descriptor(LAYER, BLOB)], **fields}
    return encode_manifest(**{name: value for name, value in manifest.items() if value is not None})


@pytest.fixture
async def app(app: RegistryClient) -> RegistryClient:
    await app.put_blob(BLOB)
    return app


@pytest.mark.parametrize("kind", [IMAGE, DOCKER_MANIFEST])
async def test_manifest_is_stored_byte_for_byte(app: RegistryClient, kind: str) -> None:
    data = b"  " + image_manifest(mediaType=kind, annotations={"b": "\u00fc", "a": "1"}) + b"\n\n"
    response = await app.put_manifest(data, "v1", kind)
    assert response.status == 201
    assert response.headers["Docker-Content-Digest"] == digest_of(data)
    fetched = await app.request("GET", response.headers["Location"])
    assert (fetched.body, fetched.headers["Content-Type"]) == (data, kind)


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
async def test_push_by_digest_verifies_digest(app: RegistryClient, algorithm: str) -> None:
    data = image_manifest()
    digest = digest_of(data, algorithm)
    response = await app.put_manifest(data, digest)
    assert (response.status, response.headers["Docker-Content-Digest"]) == (201, digest)
    assert (await app.request("GET", f"manifests/{digest}")).body == data
    mismatch = await app.put_manifest(data + b" ", digest)
    assert (mismatch.status, mismatch.codes) == (400, ["DIGEST_INVALID"])


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
async def test_several_tags_with_one_push(app: RegistryClient, algorithm: str) -> None:
    digest, tags = digest_of(image_manifest(), algorithm), [f"v{number}" for number in range(12)]
    response = await app.put_manifest(image_manifest(), f"{digest}?tag=" + "&tag=".join(tags))
    assert (response.status, response.headers["OCI-Tag"].split(", ")) == (201, tags)
    for tag in tags:
        assert (await app.request("HEAD", f"manifests/{tag}")).headers["Docker-Content-Digest"] == digest
    assert (await app.put_manifest(image_manifest(), f"{digest}?tag=.x")).codes == ["MANIFEST_INVALID"]


async def test_empty_layer_list_is_accepted(app: RegistryClient) -> None:
    assert (await app.put_manifest(image_manifest(layers=[]), "v1")).status == 201


async def test_media_type_is_resolved_from_header_or_manifest(app: RegistryClient) -> None:
    data = image_manifest()
    for kind in (f"{IMAGE}; charset=utf-8", "application/json"):
        assert (await app.put_manifest(data, "v1", kind)).status == 201
        assert (await app.request("GET", "manifests/v1")).headers["Content-Type"] == IMAGE
    untyped = image_manifest(mediaType=None)
    assert (await app.put_manifest(untyped, "v1", IMAGE)).status == 201
    assert (await app.put_manifest(untyped, "v1", "application/json")).codes == ["MANIFEST_INVALID"]


@pytest.mark.parametrize("kind", [INDEX, DOCKER_LIST])
async def test_index_requires_existing_child_manifests(app: RegistryClient, kind: str) -> None:
    first, second = image_manifest(), image_manifest(annotations={"a": "b"})
    await app.put_manifest(first)
    children = [descriptor(IMAGE, first), descriptor(IMAGE, second)]
    data = encode_manifest(mediaType=kind, manifests=children)
    refused = await app.put_manifest(data, "all", kind)
    assert (refused.status, refused.codes) == (404, ["MANIFEST_BLOB_UNKNOWN"])
    assert refused.json["errors"][0]["detail"] == digest_of(second)
    assert (await app.request("GET", "manifests/all")).status == 404
    await app.put_manifest(second)
    assert (await app.put_manifest(data, "all", kind)).status == 201
    assert (await app.request("GET", "manifests/all")).headers["Content-Type"] == kind
    nested = encode_manifest(mediaType=INDEX, manifests=[descriptor(kind, data)])
    assert (await app.put_manifest(nested, "nested", INDEX)).status == 201
    assert (await app.put_manifest(encode_manifest(mediaType=INDEX, manifests=[]), "empty", INDEX)).status == 201


async def test_error_lists_missing_blobs(app: RegistryClient) -> None:
    data = image_manifest(layers=[descriptor(LAYER, BLOB), descriptor(LAYER, b"no"), descriptor(LAYER, b"neither")])
    response = await app.put_manifest(data, "v1")
    assert (response.status, response.codes) == (404, ["MANIFEST_BLOB_UNKNOWN"] * 2)
    assert {error["detail"] for error in response.json["errors"]} == {digest_of(b"no"), digest_of(b"neither")}
    assert (await app.request("GET", "manifests/v1")).status == 404
    config = await app.put_manifest(image_manifest(config=descriptor(CONFIG, b"no config")), "v1")
    assert config.codes == ["MANIFEST_BLOB_UNKNOWN"]


async def test_manifest_cannot_reference_blobs_of_another_repository(app: RegistryClient) -> None:
    response = await app.for_repository("another/app").put_manifest(image_manifest(), "v1")
    assert response.codes == ["MANIFEST_BLOB_UNKNOWN"] * len(response.codes)
    assert response.status == 404


async def test_foreign_layers_need_not_be_uploaded(app: RegistryClient) -> None:
    foreign = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"
    layer = {**descriptor(foreign, b"elsewhere"), "urls": ["https://example.com/layer"]}
    assert (await app.put_manifest(image_manifest(layers=[layer]), "v1")).status == 201


@pytest.mark.parametrize(
    ("data", "kind"),
    [
        (b"", IMAGE),
        (b"{", IMAGE),
        (b"[]", IMAGE),
        (b'{"schemaVersion": 2}', IMAGE),
        (image_manifest(schemaVersion=1), IMAGE),
        (image_manifest(config=None), IMAGE),
        (image_manifest(layers=None), IMAGE),
        (image_manifest(manifests=[]), IMAGE),
        (image_manifest(), INDEX),
        (image_manifest(mediaType="text/html"), "text/html"),
        (image_manifest(mediaType=DOCKER_MANIFEST), IMAGE),
        (image_manifest(config={"mediaType": CONFIG, "digest": "sha256:1", "size": 1}), IMAGE),
        (image_manifest(layers=[{"mediaType": LAYER, "digest": digest_of(BLOB), "size": -1}]), IMAGE),
        (image_manifest(layers=[{"mediaType": LAYER, "digest": digest_of(BLOB)}]), IMAGE),
        (image_manifest(subject={"mediaType": IMAGE, "digest": "nonsense", "size": 1}), IMAGE),
        (encode_manifest(mediaType=INDEX, manifests=None), INDEX),
        (image_manifest(layers=[descriptor(LAYER, str(n).encode()) for n in range(5000)]), IMAGE),
    ],
)
async def test_invalid_manifest_is_rejected(app: RegistryClient, data: bytes, kind: str) -> None:
    response = await app.put_manifest(data, "v1", kind)
    assert response.status == 400
    assert set(response.codes) == {"MANIFEST_INVALID"}
    assert (await app.request("GET", "manifests/v1")).status == 404


async def test_manifest_size_limit_is_4_mib(app: RegistryClient) -> None:
    padding = (4 << 20) - len(image_manifest(annotations={"fill": ""}))
    data = image_manifest(annotations={"fill": "x" * padding})
    assert len(data) == 4 << 20
    assert (await app.put_manifest(data, "large")).status == 201
    assert (await app.request("GET", "manifests/large")).body == data
    response = await app.put_manifest(image_manifest(annotations={"fill": "x" * (padding + 1)}), "larger")
    assert (response.status, response.codes) == (413, ["SIZE_INVALID"])


@pytest.mark.parametrize("tag", ["a" * 128, "1", "_x", "v1.2.3-rc_4", "UPPER"])
async def test_valid_tags_are_accepted(app: RegistryClient, tag: str) -> None:
    assert (await app.put_manifest(image_manifest(), tag)).status == 201
    assert (await app.request("GET", f"manifests/{tag}")).status == 200


@pytest.mark.parametrize("tag", ["a" * 129, ".x", "-x", "a%20b", "a%2Fb"])
async def test_invalid_tags_are_rejected(app: RegistryClient, tag: str) -> None:
    assert (await app.put_manifest(image_manifest(), tag)).status in (400, 404, 405)
    assert json.loads((await app.request("GET", "tags/list")).body)["tags"] == []


async def test_pushing_existing_tag_repoints_it(app: RegistryClient) -> None:
    first, second = image_manifest(), image_manifest(annotations={"a": "b"})
    for data in (first, second):
        assert (await app.put_manifest(data, "latest")).status == 201
    assert (await app.request("GET", "manifests/latest")).body == second
    assert (await app.request("GET", f"manifests/{digest_of(first)}")).body == first


@pytest.mark.parametrize("kind", [IMAGE, INDEX])
async def test_manifest_with_missing_subject_is_accepted(app: RegistryClient, kind: str) -> None:
    subject = descriptor(IMAGE, b"not pushed yet")
    data = (
        image_manifest(subject=subject)
        if kind == IMAGE
        else encode_manifest(mediaType=INDEX, manifests=[], subject=subject)
    )
    response = await app.put_manifest(data, "", kind)
    assert (response.status, response.headers["OCI-Subject"]) == (201, subject["digest"])
    assert "OCI-Subject" not in (await app.put_manifest(image_manifest(), "v1")).headers
