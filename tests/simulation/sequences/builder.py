"""Stands in for the daemon's builder and registry. The client decides for itself what to build, push and pin."""

import io
import json
import re
import tarfile

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import NotFound
from common.model import Node, RegistryManifest, RegistryTag
from common.model.image_collection import ImageCollectionState
from common.model.registry import repository_object_id, tag_id
from manager.context import Context
from manager.state.constraints import format_platform
from manager.store.base import PutObject

OUTSIDE_REGISTRY = "registry.test"
BROKEN_DOCKERFILE = "FROM scratch\nRUN false\n"
_ARM_DIGEST_PREFIX = "sha256:a64"
_DEPLOY_REQUEST = re.compile(rb"POST /shoal/v1/cluster/stacks/[^/? ]+(/run)?[? ]")


class SimulatedBuilder:
    """An image's ID and digest are the number that ends its Dockerfile. `node_id` is the manager that builds, without emulation."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self.node_id = context.node_id
        self._local: dict[str, str] = {}  # digests by reference
        self._pushed: dict[str, str] = {}

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post("/build", self._build),
            web.post("/images/{name:.+}/tag", self._tag),
            web.post("/images/{name:.+}/push", self._push),
            web.get("/images/{name:.+}/json", self._inspect),
            web.delete("/images/{name:.+}", self._untag),
            web.get("/distribution/{name:.+}/json", self._describe),
        ]

    def add_platforms(self, request: bytes) -> bytes:
        """Add the platforms of the built images to a request that deploys them, as the daemon does."""
        head, _, body = request.partition(b"\r\n\r\n")
        if not _DEPLOY_REQUEST.match(head) or b'"Images"' not in body:
            return request

        deployment = json.loads(body)
        for image in deployment["Images"].values():
            if image.get("Digest") in self._local:
                architecture = "arm64" if image["Digest"].startswith(_ARM_DIGEST_PREFIX) else "amd64"
                image["Platforms"] = [{"OS": "linux", "Architecture": architecture}]
        extended = json.dumps(deployment).encode()
        return head.replace(b"Length: %d" % len(body), b"Length: %d" % len(extended)) + b"\r\n\r\n" + extended

    async def _build(self, request: web.Request) -> web.Response:
        with tarfile.open(fileobj=io.BytesIO(await request.read())) as archive:
            dockerfile = archive.extractfile("Dockerfile").read().decode()
        if dockerfile == BROKEN_DOCKERFILE:
            return http.json_response({"error": "exit code 1", "errorDetail": {"message": "exit code 1"}})

        native = format_platform(self._context.view.get(Node, self.node_id).description.platform)
        platform = request.query.get("platform", native)
        if "RUN" in dockerfile and not platform.startswith(native):
            return http.json_response({"error": "exec /bin/sh: exec format error"})

        number = int(dockerfile.rpartition("=")[2])
        digest = f"sha256:{number:f>64}"  # all zeros would be a plan's placeholder
        if "arm64" in platform:
            digest = _ARM_DIGEST_PREFIX + digest[len(_ARM_DIGEST_PREFIX) :]
        self._local[digest] = digest
        self._local[request.query["t"]] = digest
        return http.json_response({"aux": {"ID": digest}})

    async def _tag(self, request: web.Request) -> web.Response:
        self._local[f"{request.query['repo']}:{request.query['tag']}"] = self._local[request.match_info["name"]]
        return web.Response(status=201)

    async def _inspect(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        if name not in self._local:
            raise NotFound(f"no such image: {name}")
        return http.json_response({"Id": self._local[name]})

    async def _untag(self, request: web.Request) -> web.Response:
        del self._local[request.match_info["name"]]
        return http.json_response([])

    async def _push(self, request: web.Request) -> web.Response:
        repository = request.match_info["name"]
        tagged = f"{repository}:{request.query['tag']}"
        digest = self._local[request.query.get("source", tagged)]
        if repository.startswith(OUTSIDE_REGISTRY):
            return http.json_response({"status": f"published {digest}"})

        await self._store_manifest(repository.partition("/")[2], request.query["tag"], digest)
        for reference in (tagged, f"{tagged}@{digest}", f"{repository}@{digest}"):
            self._pushed[reference] = digest
        self._local[f"{repository}@{digest}"] = digest
        return http.json_response({"aux": {"Digest": digest}})

    async def _store_manifest(self, repository: str, name: str, digest: str) -> None:
        view = self._context.store.view()
        manifest = RegistryManifest(
            id=repository_object_id(repository, digest),
            repository=repository,
            digest=digest,
            content=digest,
            size=1,
            media_type="",
            collection=ImageCollectionState(),
        )
        tag = RegistryTag(id=tag_id(repository, name), repository=repository, tag=name, digest=digest)
        manifest = view.get(RegistryManifest, manifest.id) or manifest
        tag = view.get(RegistryTag, tag.id) or tag
        changes = [PutObject(manifest), PutObject(replace(tag, digest=digest))]
        await self._context.transact(lambda _: (changes, None))

    async def _describe(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        repository = re.split("[:@]", name.partition("/")[2])[0]
        if name not in self._pushed or not self._context.view.find(RegistryManifest, "repository", repository):
            raise NotFound(f"no such image: {name}")
        return http.json_response({"Descriptor": {"digest": self._pushed[name]}, "Platforms": []})
