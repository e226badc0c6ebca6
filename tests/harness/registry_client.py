"""Provides a minimal client of the OCI distribution API that buffers whole responses and pushes synthetic images."""

from __future__ import annotations

import hashlib
import io
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, NamedTuple
from urllib.parse import quote

import aiohttp
from multidict import CIMultiDictProxy
from yarl import URL

IMAGE = "application/vnd.oci.image.manifest.v1+json"
INDEX = "application/vnd.oci.image.index.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar"


def digest_of(data: bytes, algorithm: str = "sha256") -> str:
    return f"{algorithm}:{hashlib.new(algorithm, data).hexdigest()}"


def descriptor(kind: str, data: bytes, algorithm: str = "sha256") -> dict[str, Any]:
    return {"mediaType": kind, "digest": digest_of(data, algorithm), "size": len(data)}


def encode_manifest(**fields: Any) -> bytes:
    return json.dumps({"schemaVersion": 2, **fields}).encode()


class RegistryResponse(NamedTuple):
    status: int
    headers: CIMultiDictProxy[str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def codes(self) -> list[str]:
        """Return the OCI error codes in the body."""
        assert self.headers["Content-Type"].startswith("application/json")
        return [error["code"] for error in self.json["errors"]]


class RegistryClient:
    """Sends requests for one repository."""

    def __init__(self, http: aiohttp.ClientSession, url: str, repository: str) -> None:
        self.url = url
        self.repository = repository
        self._http = http

    def of(self, repository: str) -> RegistryClient:
        return RegistryClient(self._http, self.url, repository)

    async def ask(
        self, method: str, path: str, data: Any = None, headers: Mapping[str, str] | None = None
    ) -> RegistryResponse:
        """Send a request. `path` is relative to the repository, or a location returned by the registry."""
        place = f"/v2/{self.repository}/{path}"
        url = (
            URL(path, encoded=True)
            if path.startswith("http")
            else URL(self.url + (path if path.startswith("/") else place), encoded=True)
        )
        data = io.BytesIO(data) if isinstance(data, bytes) and len(data) > 1 << 20 else data
        async with self._http.request(method, url, data=data, headers=headers, allow_redirects=False) as answer:
            return RegistryResponse(answer.status, answer.headers, await answer.read())

    async def begin(self) -> str:
        """Start an upload and return its location."""
        answer = await self.ask("POST", "blobs/uploads/", headers={"Content-Length": "0"})
        assert answer.status == 202
        return answer.headers["Location"]

    async def finish(
        self, place: str, digest: str, data: Any = None, headers: Mapping[str, str] | None = None
    ) -> RegistryResponse:
        sign = "&" if "?" in place else "?"
        return await self.ask("PUT", f"{place}{sign}digest={quote(digest)}", data, headers)

    async def put_blob(self, data: bytes, algorithm: str = "sha256") -> str:
        digest = digest_of(data, algorithm)
        answer = await self.finish(await self.begin(), digest, data)
        assert answer.status == 201, answer
        return digest

    async def put_manifest(self, data: bytes, reference: str = "", kind: str = IMAGE) -> RegistryResponse:
        return await self.ask("PUT", f"manifests/{reference or digest_of(data)}", data, {"Content-Type": kind})

    async def put_image(self, reference: str = "", *layers: bytes, **fields: Any) -> bytes:
        """Push an image and return its manifest."""
        config = json.dumps({"layers": len(layers)}).encode()
        for blob in (config, *layers):
            await self.put_blob(blob)
        data = encode_manifest(
            mediaType=IMAGE,
            config=descriptor(CONFIG, config),
            layers=[descriptor(LAYER, layer) for layer in layers],
            **fields,
        )
        answer = await self.put_manifest(data, reference)
        assert answer.status == 201, answer
        return data


@asynccontextmanager
async def registry_client(url: str, repository: str) -> AsyncIterator[RegistryClient]:
    async with aiohttp.ClientSession(auto_decompress=False) as http:
        yield RegistryClient(http, url, repository)
