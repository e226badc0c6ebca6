"""Tests "Push" in the OCI distribution specification: monolithic and chunked uploads, cross-repository mounts, and upload
status, resumption and cancellation.
"""

import asyncio
import re
from collections.abc import AsyncIterator

import pytest

from tests.harness.registry_client import RegistryClient, RegistryResponse, digest_of
from tests.harness.registry_node import RegistryGroup

UUID = re.compile(r"[0-9a-f]{8}-([0-9a-f]{4}-){3}[0-9a-f]{12}")
FIRST_CHUNK, SECOND_CHUNK = b"the first chunk, ", b"and the second one"
FULL_BLOB = FIRST_CHUNK + SECOND_CHUNK
DIGEST = digest_of(FULL_BLOB)


async def assert_blob_created(
    app: RegistryClient, data: bytes, response: RegistryResponse, algorithm: str = "sha256"
) -> None:
    """Assert that the upload completed and that its Location serves the pushed data."""
    assert response.status == 201, response
    assert response.headers["Docker-Content-Digest"] == digest_of(data, algorithm)
    assert (await app.request("GET", response.headers["Location"])).body == data


def pending_uploads(group: RegistryGroup) -> list[str]:
    directory = group.nodes["a"].settings.root / "registry" / "uploads"
    return [path.name for path in directory.iterdir()] if directory.exists() else []


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
async def test_monolithic_upload_with_post_then_put(app: RegistryClient, group: RegistryGroup, algorithm: str) -> None:
    location = await app.start_upload()
    assert UUID.search(location)
    headers = {"Content-Type": "application/octet-stream", "Content-Length": str(len(FULL_BLOB))}
    await assert_blob_created(
        app,
        FULL_BLOB,
        await app.finish_upload(location, digest_of(FULL_BLOB, algorithm), FULL_BLOB, headers),
        algorithm,
    )
    assert pending_uploads(group) == []


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
async def test_monolithic_upload_with_single_post(app: RegistryClient, group: RegistryGroup, algorithm: str) -> None:
    response = await app.request("POST", f"blobs/uploads/?digest={digest_of(FULL_BLOB, algorithm)}", FULL_BLOB)
    await assert_blob_created(app, FULL_BLOB, response, algorithm)
    assert pending_uploads(group) == []


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
@pytest.mark.parametrize("closing", ["alone", "with a chunk", "with a chunk and its range"])
async def test_chunked_upload(app: RegistryClient, algorithm: str, closing: str) -> None:
    location = await app.start_upload()
    response = await app.request("PATCH", location, FIRST_CHUNK, {"Content-Range": f"0-{len(FIRST_CHUNK) - 1}"})
    assert (response.status, response.headers["Range"]) == (202, f"0-{len(FIRST_CHUNK) - 1}")
    location, data, headers = response.headers["Location"], SECOND_CHUNK, {}
    if closing == "alone":
        response = await app.request(
            "PATCH", location, SECOND_CHUNK, {"Content-Range": f"{len(FIRST_CHUNK)}-{len(FULL_BLOB) - 1}"}
        )
        assert (response.status, response.headers["Range"]) == (202, f"0-{len(FULL_BLOB) - 1}")
        location, data = response.headers["Location"], b""
    elif closing == "with a chunk and its range":
        headers["Content-Range"] = f"{len(FIRST_CHUNK)}-{len(FULL_BLOB) - 1}"
    await assert_blob_created(
        app, FULL_BLOB, await app.finish_upload(location, digest_of(FULL_BLOB, algorithm), data, headers), algorithm
    )


async def test_streamed_upload_without_content_length(app: RegistryClient) -> None:
    """Docker's client uploads this way."""

    async def stream() -> AsyncIterator[bytes]:
        yield FIRST_CHUNK
        yield SECOND_CHUNK

    response = await app.request("PATCH", await app.start_upload(), stream())
    assert (response.status, response.headers["Range"]) == (202, f"0-{len(FULL_BLOB) - 1}")
    await assert_blob_created(app, FULL_BLOB, await app.finish_upload(response.headers["Location"], DIGEST))


@pytest.mark.parametrize(
    ("text", "status", "code"),
    [
        ("1-17", 416, "BLOB_UPLOAD_INVALID"),
        ("100-116", 416, "BLOB_UPLOAD_INVALID"),
        ("0-3", 400, "SIZE_INVALID"),
        ("5-1", 416, "BLOB_UPLOAD_INVALID"),
        ("bytes=0-16", 400, "BLOB_UPLOAD_INVALID"),
        ("0-x", 400, "BLOB_UPLOAD_INVALID"),
    ],
)
async def test_first_chunk_with_invalid_range_is_rejected(
    app: RegistryClient, text: str, status: int, code: str
) -> None:
    location = await app.start_upload()
    response = await app.request("PATCH", location, FIRST_CHUNK, {"Content-Range": text})
    assert (response.status, response.codes) == (status, [code])
    assert (await app.request("GET", location)).headers["Range"] == "0-0"
    await assert_blob_created(app, FULL_BLOB, await app.finish_upload(location, DIGEST, FULL_BLOB))


@pytest.mark.parametrize("method", ["PATCH", "PUT"])
async def test_out_of_order_chunk_returns_416_and_upload_continues(app: RegistryClient, method: str) -> None:
    location = await app.start_upload()
    await app.request("PATCH", location, FIRST_CHUNK, {"Content-Range": f"0-{len(FIRST_CHUNK) - 1}"})
    for first in (0, len(FIRST_CHUNK) + 1):
        headers = {"Content-Range": f"{first}-{first + len(SECOND_CHUNK) - 1}"}
        refused = await app.request(method, f"{location}?digest={DIGEST}", SECOND_CHUNK, headers)
        assert (refused.status, refused.headers["Range"]) == (416, f"0-{len(FIRST_CHUNK) - 1}")
    response = await app.request("GET", refused.headers["Location"])
    assert (response.status, response.headers["Range"]) == (204, f"0-{len(FIRST_CHUNK) - 1}")
    await assert_blob_created(
        app, FULL_BLOB, await app.finish_upload(response.headers["Location"], DIGEST, SECOND_CHUNK)
    )


async def test_chunk_longer_than_its_range_is_discarded(app: RegistryClient) -> None:
    async def stream() -> AsyncIterator[bytes]:
        yield FULL_BLOB

    location = await app.start_upload()
    response = await app.request("PATCH", location, stream(), {"Content-Range": f"0-{len(FIRST_CHUNK) - 1}"})
    assert (response.status, response.codes) == (400, ["SIZE_INVALID"])
    await assert_blob_created(app, FULL_BLOB, await app.finish_upload(location, DIGEST, FULL_BLOB))


async def test_upload_resumes_after_client_disconnect(app: RegistryClient) -> None:
    sent = asyncio.Event()

    async def stream() -> AsyncIterator[bytes]:
        yield FIRST_CHUNK
        sent.set()
        await asyncio.Event().wait()

    location = await app.start_upload()
    request = asyncio.ensure_future(app.request("PATCH", location, stream()))
    await sent.wait()
    request.cancel()
    await asyncio.wait([request])
    response = await app.request("GET", location)
    assert (response.status, response.headers["Range"]) == (204, f"0-{len(FIRST_CHUNK) - 1}")
    await assert_blob_created(
        app, FULL_BLOB, await app.finish_upload(response.headers["Location"], DIGEST, SECOND_CHUNK)
    )


async def test_upload_resumes_after_daemon_restart(app: RegistryClient, group: RegistryGroup) -> None:
    location = await app.start_upload()
    await app.request("PATCH", location, FIRST_CHUNK)
    group.nodes["a"].registry._uploads._active.clear()  # simulate a daemon restart
    assert (await app.request("GET", location)).headers["Range"] == f"0-{len(FIRST_CHUNK) - 1}"
    await assert_blob_created(app, FULL_BLOB, await app.finish_upload(location, DIGEST, SECOND_CHUNK))


@pytest.mark.parametrize("mode", ["put", "chunk", "post"])
async def test_digest_mismatch_is_rejected_and_leaves_no_files(
    app: RegistryClient, group: RegistryGroup, mode: str
) -> None:
    wrong_digest = digest_of(b"other")
    if mode == "post":
        response = await app.request("POST", f"blobs/uploads/?digest={wrong_digest}", FULL_BLOB)
    else:
        location = await app.start_upload()
        if mode == "chunk":
            await app.request("PATCH", location, FIRST_CHUNK)
        response = await app.finish_upload(location, wrong_digest, SECOND_CHUNK)
    assert (response.status, response.codes) == (400, ["DIGEST_INVALID"])
    assert pending_uploads(group) == []
    assert (await app.request("GET", f"blobs/{wrong_digest}")).status == 404
    assert [*group.nodes["a"].components.layout.all_blobs()] == []


@pytest.mark.parametrize("text", ["", "sha256:1", "md5:" + "0" * 32])
async def test_completing_upload_requires_valid_digest(app: RegistryClient, text: str) -> None:
    response = await app.finish_upload(await app.start_upload(), text, FULL_BLOB)
    assert (response.status, response.codes) == (400, ["DIGEST_INVALID"])


async def test_canceled_upload_is_removed(app: RegistryClient, group: RegistryGroup) -> None:
    location = await app.start_upload()
    await app.request("PATCH", location, FIRST_CHUNK)
    assert (await app.request("DELETE", location)).status == 204
    for method in ("GET", "PATCH", "DELETE"):
        response = await app.request(method, location)
        assert (response.status, response.codes) == (404, ["BLOB_UPLOAD_UNKNOWN"])
    assert (await app.finish_upload(location, DIGEST, FULL_BLOB)).codes == ["BLOB_UPLOAD_UNKNOWN"]
    assert pending_uploads(group) == []


@pytest.mark.parametrize("id", ["00000000-0000-0000-0000-000000000000", "..%2F..", "nonsense"])
async def test_unknown_upload_id_returns_404(app: RegistryClient, id: str) -> None:
    response = await app.request("PATCH", f"blobs/uploads/{id}", FIRST_CHUNK)
    assert (response.status, response.codes) == (404, ["BLOB_UPLOAD_UNKNOWN"])


async def test_upload_is_scoped_to_its_repository(app: RegistryClient) -> None:
    location = (await app.start_upload()).replace("team/app", "team/other")
    assert (await app.request("PATCH", location, FIRST_CHUNK)).codes == ["BLOB_UPLOAD_UNKNOWN"]


@pytest.mark.parametrize("source", ["&from=team/app", ""])
async def test_cross_repository_blob_mount(app: RegistryClient, source: str) -> None:
    digest, other = await app.put_blob(FULL_BLOB), app.for_repository("team/other")
    response = await other.request("POST", f"blobs/uploads/?mount={digest}{source}")
    await assert_blob_created(other, FULL_BLOB, response)


@pytest.mark.parametrize("source", ["&from=nobody/knows", "&from=team/empty"])
async def test_failed_mount_falls_back_to_upload(app: RegistryClient, source: str) -> None:
    digest = await app.put_blob(FULL_BLOB)
    await app.for_repository("team/empty").put_blob(b"else")
    response = await app.for_repository("team/other").request("POST", f"blobs/uploads/?mount={digest}{source}")
    assert response.status == 202
    await assert_blob_created(
        app.for_repository("team/other"),
        FULL_BLOB,
        await app.finish_upload(response.headers["Location"], digest, FULL_BLOB),
    )


async def test_concurrent_uploads_of_same_blob_succeed(app: RegistryClient) -> None:
    await asyncio.gather(*(app.put_blob(FULL_BLOB) for _ in range(5)))
    assert (await app.request("GET", f"blobs/{DIGEST}")).body == FULL_BLOB


async def test_large_blob_uploads_in_several_chunks(app: RegistryClient) -> None:
    data = bytes(1 << 20) + FULL_BLOB
    location, offset = await app.start_upload(), 0
    for offset in range(0, len(data), 300_000):
        chunk = data[offset : offset + 300_000]
        response = await app.request("PATCH", location, chunk, {"Content-Range": f"{offset}-{offset + len(chunk) - 1}"})
        assert response.status == 202
        location = response.headers["Location"]
    await assert_blob_created(app, data, await app.finish_upload(location, digest_of(data)))
