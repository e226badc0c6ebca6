"""Provides two test registries: an in-process one with fault injection, and Debian's docker-registry."""

import asyncio
import base64
import gzip
import hashlib
import json
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import zstandard
from aiohttp import web

from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.serving import serving
from tests.harness.wait import until

OCI = "application/vnd.oci.image."
BASIC_AUTH_HEADER = "Basic " + base64.b64encode(b"me:right").decode()
IDENTITY_TOKEN = "long"  # equivalent to the credentials above
FaultHook = Callable[[web.Request, bytes], web.StreamResponse | None]


def digest_of(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


class FakeRegistry:
    """Serves `blobs` and `manifests` (by tag and digest).

    Each hook in `faults` can override the response to a blob GET, the start of an upload or a completed upload.
    """

    def __init__(self) -> None:
        self.blobs: dict[str, bytes] = {}
        self.manifests: dict[str, tuple[str, bytes]] = {}
        self.faults: list[FaultHook] = []
        self.token = ""  # if set, required as the bearer token
        self.requests: list[tuple[str, str, dict[str, str]]] = []
        self.host = ""
        self.rejects_head = False  # rejects HEAD requests for manifests
        self.outage_status = 0  # if set, the status of every response
        self.limits_pulls = False  # responds to manifest GETs with 429, as Docker Hub does
        self.hangs = False  # delays every response while it is set

    def put(self, data: bytes) -> dict[str, Any]:
        self.blobs[digest_of(data)] = data
        return {"digest": digest_of(data), "size": len(data)}

    def image(
        self,
        tag: str,
        layers: Sequence[bytes],
        *,
        pack: str = "gzip",
        architecture: str = "amd64",
        created: str = "",
        **settings: Any,
    ) -> dict[str, Any]:
        """Store an OCI image made of the given layer tars and return its descriptor."""
        packed = [{"gzip": gzip.compress, "zstd": zstandard.compress, "": bytes}[pack](data) for data in layers]
        config = {
            "architecture": architecture,
            "os": "linux",
            "config": {"Cmd": ["sh"], **settings},
            "rootfs": {"type": "layers", "diff_ids": [digest_of(data) for data in layers]},
        }
        if created:
            config["created"] = created
        kind = f"{OCI}layer.v1.tar" + (f"+{pack}" if pack else "")
        return self.manifest(
            tag,
            f"{OCI}manifest.v1+json",
            {
                "config": {"mediaType": f"{OCI}config.v1+json", **self.put(json.dumps(config).encode())},
                "layers": [{"mediaType": kind, **self.put(data)} for data in packed],
            },
        )

    def manifest(self, tag: str, kind: str, content: dict[str, Any]) -> dict[str, Any]:
        data = json.dumps({"schemaVersion": 2, "mediaType": kind, **content}).encode()
        self.manifests[tag] = self.manifests[digest_of(data)] = (kind, data)
        return {"mediaType": kind, "digest": digest_of(data), "size": len(data)}

    def layers(self, tag: str) -> list[str]:
        """Return the digests of an image's layers."""
        return [layer["digest"] for layer in json.loads(self.manifests[tag][1])["layers"]]

    def get_requests(self, digest: str) -> list[dict[str, str]]:
        """Return the headers of each GET request for a blob."""
        return [headers for method, path, headers in self.requests if method == "GET" and path.endswith(digest)]

    async def _manifest(self, request: web.Request) -> web.StreamResponse:
        by_digest = {digest_of(data): (kind, data) for kind, data in self.manifests.values()}
        if (manifest := (by_digest | self.manifests).get(request.match_info["name"])) is None:
            return _error_response(404, "MANIFEST_UNKNOWN", "manifest unknown")
        if self.rejects_head and request.method == "HEAD":
            return web.Response(status=405)
        if self.limits_pulls and request.method == "GET":
            return _error_response(429, "TOOMANYREQUESTS", "pull limit reached")
        kind, data = manifest
        return web.Response(body=data, headers={"Content-Type": kind, "Docker-Content-Digest": digest_of(data)})

    async def _blob(self, request: web.Request) -> web.StreamResponse:
        data = self.blobs.get(request.match_info["name"])
        if data is None:
            return _error_response(404, "BLOB_UNKNOWN", "blob unknown")
        for hook in self.faults:
            if (response := hook(request, data)) is not None:
                return response
        start = int(request.headers.get("Range", "bytes=0-").removeprefix("bytes=").rstrip("-"))
        headers = {"Content-Range": f"bytes {start}-{len(data) - 1}/{len(data)}"} if start else {}
        return web.Response(body=data[start:], status=206 if start else 200, headers=headers)

    async def _start_upload(self, request: web.Request) -> web.StreamResponse:
        for hook in self.faults:
            if (response := hook(request, b"")) is not None:
                return response
        return web.Response(status=202, headers={"Location": f"{request.path}1"})

    async def _upload(self, request: web.Request) -> web.StreamResponse:
        self.blobs[request.query["digest"]] = data = await request.read()
        for hook in self.faults:
            if (response := hook(request, data)) is not None:
                return response
        return web.Response(status=201)

    async def _tag(self, request: web.Request) -> web.StreamResponse:
        self.manifests[request.match_info["name"]] = (request.content_type, await request.read())
        return web.Response(status=201)

    async def _token(self, request: web.Request) -> web.Response:
        if request.method == "POST":
            valid = (await request.post()).get("refresh_token") == IDENTITY_TOKEN
            return web.json_response({"access_token": self.token} if valid else {}, status=200 if valid else 401)
        valid = request.headers.get("Authorization") == BASIC_AUTH_HEADER
        return web.json_response({"token": self.token if valid else "anonymous"})

    @web.middleware
    async def _record_and_authenticate(self, request: web.Request, handler: Any) -> web.StreamResponse:
        self.requests.append((request.method, request.path, dict(request.headers)))
        while self.hangs and request.transport is not None:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        if self.outage_status:
            return web.Response(status=self.outage_status)
        if self.token and request.path != "/token" and request.headers.get("Authorization") != f"Bearer {self.token}":
            error = ',error="insufficient_scope"' if "Authorization" in request.headers else ""
            challenge = f'Bearer realm="http://{self.host}/token",service="test"{error}'
            return _error_response(401, "UNAUTHORIZED", "authentication required", {"WWW-Authenticate": challenge})
        response: web.StreamResponse = await handler(request)
        return response

    @asynccontextmanager
    async def serve(self) -> AsyncIterator[str]:
        """Serve on a free loopback port and yield host:port."""
        app = web.Application(middlewares=[self._record_and_authenticate], client_max_size=1 << 30)
        app.add_routes(
            [
                web.get("/v2/", _handle_ping),
                web.get("/token", self._token),
                web.post("/token", self._token),
                web.get("/v1/search", _handle_search),
                web.get("/v2/{repository:.+}/manifests/{name}", self._manifest),
                web.get("/v2/{repository:.+}/blobs/{name}", self._blob),
                web.post("/v2/{repository:.+}/blobs/uploads/", self._start_upload),
                web.put("/v2/{repository:.+}/blobs/uploads/1", self._upload),
                web.put("/v2/{repository:.+}/manifests/{name}", self._tag),
            ]
        )
        async with serving(app) as self.host:
            yield self.host


async def _handle_ping(_: web.Request) -> web.Response:
    return web.json_response({})


async def _handle_search(request: web.Request) -> web.Response:
    results = [{"name": f"{request.query['q']}-{n}", "star_count": n, "is_official": n == 1} for n in range(3)]
    return web.json_response({"results": results[: int(request.query["n"])]})


def _error_response(status: int, code: str, message: str, headers: dict[str, str] | None = None) -> web.Response:
    errors = {"errors": [{"code": code, "message": message}]}
    return web.json_response(errors, status=status, headers=headers)


@contextmanager
def docker_registry(
    shoald: Daemon,
    port: int,
    *,
    account: tuple[str, str] | None = None,
    tls: tuple[Path, Path] | None = None,
    clients: Path | None = None,
    token: Mapping[str, str] | None = None,
) -> Iterator[Path]:
    """Run Debian's docker-registry on loopback in the daemon's namespace and yield its data directory.

    `tls` is a certificate and key. With it, `clients` is the CA that must have signed client certificates. `token` holds the
    registry's settings for token authentication.
    """
    directory = Path(tempfile.mkdtemp(prefix="shoal-registry-", dir="/dev/shm"))
    http: dict[str, Any] = {"addr": f"127.0.0.1:{port}"}
    config: dict[str, Any] = {"version": 0.1, "log": {"level": "error"}, "http": http}
    config["storage"] = {"filesystem": {"rootdirectory": str(directory / "data")}}
    if account:
        (directory / "htpasswd").write_text(run("htpasswd", "-nbB", "-C", "4", *account))
        config["auth"] = {"htpasswd": {"realm": "test", "path": str(directory / "htpasswd")}}
    if token:
        config["auth"] = {"token": dict(token)}
    if tls:
        http["tls"] = {"certificate": str(tls[0]), "key": str(tls[1])}
        http["tls"] |= {"clientcas": [str(clients)]} if clients else {}
    (directory / "config.yml").write_text(json.dumps(config))
    with open(directory / "log", "wb") as log:
        process = subprocess.Popen(
            shoald.inside("docker-registry", "serve", str(directory / "config.yml")), stdout=log, stderr=log
        )
    try:
        until(lambda: _is_listening(shoald, port), "the registry is listening")
        yield directory / "data"
    finally:
        process.terminate()
        process.wait(10)
        shutil.rmtree(directory)


def _is_listening(shoald: Daemon, port: int) -> bool:
    probe = ["bash", "-c", f"exec 3<>/dev/tcp/127.0.0.1/{port}"]
    return subprocess.run(shoald.inside(*probe), capture_output=True, check=False).returncode == 0
