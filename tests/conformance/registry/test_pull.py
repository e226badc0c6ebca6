"""Tests "Pull" in the OCI distribution specification: GET and HEAD of manifests and blobs, with range and conditional requests."""

import pytest

from tests.harness.registry_client import IMAGE, RegistryClient, digest_of

LAYER = bytes(range(256)) * 16
ABSENT = digest_of(b"absent")


async def test_version_check_returns_200(app: RegistryClient) -> None:
    response = await app.request("GET", "/v2/")
    assert response.status == 200
    assert response.headers["Docker-Distribution-API-Version"] == "registry/2.0"


async def test_manifest_is_served_by_tag_and_by_digest(app: RegistryClient) -> None:
    manifest = await app.put_image("v1", LAYER)
    digest = digest_of(manifest)
    for reference in ("v1", digest):
        response = await app.request("GET", f"manifests/{reference}", headers={"Accept": IMAGE})
        assert (response.status, response.body) == (200, manifest)
        assert response.headers["Content-Type"] == IMAGE
        assert response.headers["Docker-Content-Digest"] == digest
        head = await app.request("HEAD", f"manifests/{reference}")
        assert (head.status, head.body) == (200, b"")
        assert head.headers["Docker-Content-Digest"] == digest
        assert head.headers["Content-Length"] == str(len(manifest))
        assert head.headers["Content-Type"] == IMAGE


async def test_matching_manifest_etag_returns_304(app: RegistryClient) -> None:
    digest = digest_of(await app.put_image("v1", LAYER))
    tag = (await app.request("GET", "manifests/v1")).headers["ETag"]
    assert tag == f'"{digest}"'
    response = await app.request("GET", "manifests/v1", headers={"If-None-Match": tag})
    assert (response.status, response.body) == (304, b"")
    assert (await app.request("GET", "manifests/v1", headers={"If-None-Match": f'"{ABSENT}"'})).status == 200


@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_missing_content_returns_404(app: RegistryClient, method: str) -> None:
    await app.put_image("v1", LAYER)
    for path, code in (
        ("manifests/none", "MANIFEST_UNKNOWN"),
        (f"manifests/{ABSENT}", "MANIFEST_UNKNOWN"),
        (f"blobs/{ABSENT}", "BLOB_UNKNOWN"),
    ):
        response = await app.request(method, path)
        assert response.status == 404
        assert method == "HEAD" or response.codes == [code]
        response = await app.for_repository("nobody/knows").request(method, path)
        assert response.status == 404
        assert method == "HEAD" or response.codes == ["NAME_UNKNOWN"]


async def test_a_blob_is_served_only_by_repositories_that_have_it(app: RegistryClient) -> None:
    digest = await app.put_blob(LAYER)
    other = app.for_repository("another/app")
    await other.put_blob(b"something else")
    assert (await other.request("GET", f"blobs/{digest}")).status == 404
    assert (await other.request("HEAD", f"blobs/{digest}")).status == 404


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
async def test_blob_is_served_as_pushed(app: RegistryClient, algorithm: str) -> None:
    digest = await app.put_blob(LAYER, algorithm)
    response = await app.request("GET", f"blobs/{digest}")
    assert (response.status, response.body) == (200, LAYER)
    assert response.headers["Docker-Content-Digest"] == digest
    head = await app.request("HEAD", f"blobs/{digest}")
    assert (head.status, head.body) == (200, b"")
    assert head.headers["Docker-Content-Digest"] == digest
    assert head.headers["Content-Length"] == str(len(LAYER))
    assert (await app.request("GET", f"blobs/{digest}", headers={"If-None-Match": f'"{digest}"'})).status == 304


async def test_empty_blob_is_served(app: RegistryClient) -> None:
    digest = await app.put_blob(b"")
    response = await app.request("GET", f"blobs/{digest}")
    assert (response.status, response.body, response.headers["Content-Length"]) == (200, b"", "0")


@pytest.mark.parametrize(
    ("byte_range", "start", "end"),
    [
        ("bytes=0-0", 0, 1),
        ("bytes=0-99", 0, 100),
        ("bytes=100-", 100, len(LAYER)),
        ("bytes=-10", len(LAYER) - 10, len(LAYER)),
        ("bytes=-99999", 0, len(LAYER)),
        ("bytes=4000-99999", 4000, len(LAYER)),
        (f"bytes=0-{len(LAYER) - 1}", 0, len(LAYER)),
    ],
)
async def test_range_request_returns_partial_blob(app: RegistryClient, byte_range: str, start: int, end: int) -> None:
    digest = await app.put_blob(LAYER)
    response = await app.request("GET", f"blobs/{digest}", headers={"Range": byte_range})
    assert (response.status, response.body) == (206, LAYER[start:end])
    assert response.headers["Content-Range"] == f"bytes {start}-{end - 1}/{len(LAYER)}"
    assert response.headers["Accept-Ranges"] == "bytes"


@pytest.mark.parametrize("byte_range", [f"bytes={len(LAYER)}-", "bytes=5-2", "bytes=x-y"])
async def test_invalid_range_returns_416(app: RegistryClient, byte_range: str) -> None:
    digest = await app.put_blob(LAYER)
    response = await app.request("GET", f"blobs/{digest}", headers={"Range": byte_range})
    assert (response.status, response.headers["Content-Range"]) == (416, f"bytes */{len(LAYER)}")


async def test_if_range_mismatch_or_multiple_ranges_return_full_blob(app: RegistryClient) -> None:
    digest = await app.put_blob(LAYER)
    range_headers = {"Range": "bytes=0-9", "If-Range": f'"{digest}"'}
    assert (await app.request("GET", f"blobs/{digest}", headers=range_headers)).body == LAYER[:10]
    range_headers["If-Range"] = f'"{ABSENT}"'
    assert (await app.request("GET", f"blobs/{digest}", headers=range_headers)).body == LAYER
    assert (await app.request("GET", f"blobs/{digest}", headers={"Range": "bytes=0-1,4-5"})).body == LAYER


@pytest.mark.parametrize("text", ["sha256:abc", "sha256:" + "G" * 64, "md5:" + "0" * 32, "nonsense"])
async def test_invalid_digest_returns_400(app: RegistryClient, text: str) -> None:
    await app.put_blob(LAYER)
    response = await app.request("GET", f"blobs/{text}")
    assert (response.status, response.codes) == (400, ["DIGEST_INVALID"])


@pytest.mark.parametrize("name", ["Team/app", "team//app", "-app", "app-", "a" * 256, "team/app%20x", "..", "a/../b"])
async def test_invalid_repository_name_returns_400(app: RegistryClient, name: str) -> None:
    response = await app.request("GET", f"/v2/{name.replace('..', '%2E%2E')}/tags/list")
    assert (response.status, response.codes) == (400, ["NAME_INVALID"])


async def test_unknown_paths_and_methods_are_rejected(app: RegistryClient) -> None:
    for method, path, status in (
        ("GET", "nothing", 404),
        ("POST", "manifests/v1", 405),
        ("PUT", f"blobs/{ABSENT}", 405),
    ):
        response = await app.request(method, path)
        assert response.status == status
        assert len(response.codes) == 1
