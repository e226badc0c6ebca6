"""Tests "Pull" in the OCI distribution specification: GET and HEAD of manifests and blobs, with range and conditional requests."""

import pytest

from tests.harness.registry_client import IMAGE, RegistryClient, digest_of

LAYER = bytes(range(256)) * 16
ABSENT = digest_of(b"absent")


async def test_version_check_returns_200(app: RegistryClient) -> None:
    answer = await app.ask("GET", "/v2/")
    assert answer.status == 200
    assert answer.headers["Docker-Distribution-API-Version"] == "registry/2.0"


async def test_manifest_is_served_by_tag_and_by_digest(app: RegistryClient) -> None:
    manifest = await app.put_image("v1", LAYER)
    digest = digest_of(manifest)
    for reference in ("v1", digest):
        answer = await app.ask("GET", f"manifests/{reference}", headers={"Accept": IMAGE})
        assert (answer.status, answer.body) == (200, manifest)
        assert answer.headers["Content-Type"] == IMAGE
        assert answer.headers["Docker-Content-Digest"] == digest
        head = await app.ask("HEAD", f"manifests/{reference}")
        assert (head.status, head.body) == (200, b"")
        assert head.headers["Docker-Content-Digest"] == digest
        assert head.headers["Content-Length"] == str(len(manifest))
        assert head.headers["Content-Type"] == IMAGE


async def test_matching_manifest_etag_returns_304(app: RegistryClient) -> None:
    digest = digest_of(await app.put_image("v1", LAYER))
    tag = (await app.ask("GET", "manifests/v1")).headers["ETag"]
    assert tag == f'"{digest}"'
    answer = await app.ask("GET", "manifests/v1", headers={"If-None-Match": tag})
    assert (answer.status, answer.body) == (304, b"")
    assert (await app.ask("GET", "manifests/v1", headers={"If-None-Match": f'"{ABSENT}"'})).status == 200


@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_missing_content_returns_404(app: RegistryClient, method: str) -> None:
    await app.put_image("v1", LAYER)
    for path, code in (
        ("manifests/none", "MANIFEST_UNKNOWN"),
        (f"manifests/{ABSENT}", "MANIFEST_UNKNOWN"),
        (f"blobs/{ABSENT}", "BLOB_UNKNOWN"),
    ):
        answer = await app.ask(method, path)
        assert answer.status == 404
        assert method == "HEAD" or answer.codes == [code]
        answer = await app.of("nobody/knows").ask(method, path)
        assert answer.status == 404
        assert method == "HEAD" or answer.codes == ["NAME_UNKNOWN"]


async def test_a_blob_is_served_only_by_repositories_that_have_it(app: RegistryClient) -> None:
    digest = await app.put_blob(LAYER)
    other = app.of("another/app")
    await other.put_blob(b"something else")
    assert (await other.ask("GET", f"blobs/{digest}")).status == 404
    assert (await other.ask("HEAD", f"blobs/{digest}")).status == 404


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
async def test_blob_is_served_as_pushed(app: RegistryClient, algorithm: str) -> None:
    digest = await app.put_blob(LAYER, algorithm)
    answer = await app.ask("GET", f"blobs/{digest}")
    assert (answer.status, answer.body) == (200, LAYER)
    assert answer.headers["Docker-Content-Digest"] == digest
    head = await app.ask("HEAD", f"blobs/{digest}")
    assert (head.status, head.body) == (200, b"")
    assert head.headers["Docker-Content-Digest"] == digest
    assert head.headers["Content-Length"] == str(len(LAYER))
    assert (await app.ask("GET", f"blobs/{digest}", headers={"If-None-Match": f'"{digest}"'})).status == 304


async def test_empty_blob_is_served(app: RegistryClient) -> None:
    digest = await app.put_blob(b"")
    answer = await app.ask("GET", f"blobs/{digest}")
    assert (answer.status, answer.body, answer.headers["Content-Length"]) == (200, b"", "0")


@pytest.mark.parametrize(
    ("asked", "begin", "end"),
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
async def test_range_request_returns_partial_blob(app: RegistryClient, asked: str, begin: int, end: int) -> None:
    digest = await app.put_blob(LAYER)
    answer = await app.ask("GET", f"blobs/{digest}", headers={"Range": asked})
    assert (answer.status, answer.body) == (206, LAYER[begin:end])
    assert answer.headers["Content-Range"] == f"bytes {begin}-{end - 1}/{len(LAYER)}"
    assert answer.headers["Accept-Ranges"] == "bytes"


@pytest.mark.parametrize("asked", [f"bytes={len(LAYER)}-", "bytes=5-2", "bytes=x-y"])
async def test_invalid_range_returns_416(app: RegistryClient, asked: str) -> None:
    digest = await app.put_blob(LAYER)
    answer = await app.ask("GET", f"blobs/{digest}", headers={"Range": asked})
    assert (answer.status, answer.headers["Content-Range"]) == (416, f"bytes */{len(LAYER)}")


async def test_if_range_mismatch_or_multiple_ranges_return_full_blob(app: RegistryClient) -> None:
    digest = await app.put_blob(LAYER)
    asked = {"Range": "bytes=0-9", "If-Range": f'"{digest}"'}
    assert (await app.ask("GET", f"blobs/{digest}", headers=asked)).body == LAYER[:10]
    asked["If-Range"] = f'"{ABSENT}"'
    assert (await app.ask("GET", f"blobs/{digest}", headers=asked)).body == LAYER
    assert (await app.ask("GET", f"blobs/{digest}", headers={"Range": "bytes=0-1,4-5"})).body == LAYER


@pytest.mark.parametrize("text", ["sha256:abc", "sha256:" + "G" * 64, "md5:" + "0" * 32, "nonsense"])
async def test_invalid_digest_returns_400(app: RegistryClient, text: str) -> None:
    await app.put_blob(LAYER)
    answer = await app.ask("GET", f"blobs/{text}")
    assert (answer.status, answer.codes) == (400, ["DIGEST_INVALID"])


@pytest.mark.parametrize("name", ["Team/app", "team//app", "-app", "app-", "a" * 256, "team/app%20x", "..", "a/../b"])
async def test_invalid_repository_name_returns_400(app: RegistryClient, name: str) -> None:
    answer = await app.ask("GET", f"/v2/{name.replace('..', '%2E%2E')}/tags/list")
    assert (answer.status, answer.codes) == (400, ["NAME_INVALID"])


async def test_unknown_paths_and_methods_are_rejected(app: RegistryClient) -> None:
    for method, path, status in (
        ("GET", "nothing", 404),
        ("POST", "manifests/v1", 405),
        ("PUT", f"blobs/{ABSENT}", 405),
    ):
        answer = await app.ask(method, path)
        assert answer.status == status
        assert len(answer.codes) == 1
