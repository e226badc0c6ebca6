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

    def for_repository(self, repository: str) -> RegistryClient:
        return RegistryClient(self._http, self.url, repository)

    async def request(
        self, method: str, path: str, data: Any = None, headers: Mapping[str, str] | None = None
    ) -> RegistryResponse:
        """Send a request. `path` is relative to the repository, or a location returned by the registry."""
        repository_path = f"/v2/{self.repository}/{path}"
        url = (
            URL(path, encoded=True)
            if path.startswith("http")
            else URL(self.url + (path if path.startswith("/") else repository_path), encoded=True)
        )
        data = io.BytesIO(data) if isinstance(data, bytes) and len(data) > 1 << 20 else data
        async with self._http.request(method, url, data=data, headers=headers, allow_redirects=False) as response:
            return RegistryResponse(response.status, response.headers, await response.read())

    async def start_upload(self) -> str:
        """Start an upload and return its location."""
        response = await self.request("POST", "blobs/uploads/", headers={"Content-Length": "0"})
        assert response.status == 202
        return response.headers["Location"]

    async def finish_upload(
        self, location: str, digest: str, data: Any = None, headers: Mapping[str, str] | None = None
    ) -> RegistryResponse:
        separator = "&" if "?" in location else "?"
        return await self.request("PUT", f"{location}{separator}digest={quote(digest)}", data, headers)

    async def put_blob(self, data: bytes, algorithm: str = "sha256") -> str:
        digest = digest_of(data, algorithm)
        response = await self.finish_upload(await self.start_upload(), digest, data)
        assert response.status == 201, response
        return digest

    async def put_manifest(self, data: bytes, reference: str = "", kind: str = IMAGE) -> RegistryResponse:
        return await self.request("PUT", f"manifests/{reference or digest_of(data)}", data, {"Content-Type": kind})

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
        response = await self.put_manifest(data, reference)
        assert response.status == 201, response
        return data


@asynccontextmanager
async def registry_client(url: str, repository: str) -> AsyncIterator[RegistryClient]:
    async with aiohttp.ClientSession(auto_decompress=False) as http:
        yield RegistryClient(http, url, repository)
