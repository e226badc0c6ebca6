"""Stands in for the daemon's builder and registry. The client decides for itself what to build, push and pin."""

import io
import tarfile

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import NotFound
from common.model import RegistryManifest, RegistryTag
from common.model.image_collection import ImageCollectionState
from common.model.registry import repository_object_id, tag_id
from manager.store.base import PutObject
from tests.simulation.sequences.world import World

OUTSIDE_REGISTRY = "registry.test"


class SimulatedBuilder:
    """An image's ID and digest are the number that ends its Dockerfile."""

    def __init__(self, world: World) -> None:
        self._world = world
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

    async def _build(self, request: web.Request) -> web.Response:
        with tarfile.open(fileobj=io.BytesIO(await request.read())) as archive:
            number = int(archive.extractfile("Dockerfile").read().rpartition(b"=")[2])
        digest = f"sha256:{number:f>64}"  # all zeros would be a plan's placeholder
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
        digest = self._local[tagged]
        if repository.startswith(OUTSIDE_REGISTRY):
            return http.json_response({"status": f"published {digest}"})

        for reference in (tagged, f"{tagged}@{digest}", f"{repository}@{digest}"):
            self._pushed[reference] = digest
        self._local[f"{repository}@{digest}"] = digest
        self._store_manifest(repository.partition("/")[2], request.query["tag"], digest)
        return http.json_response({"aux": {"Digest": digest}})

    def _store_manifest(self, repository: str, name: str, digest: str) -> None:
        view = self._world.view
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
        self._world.commit(PutObject(manifest), PutObject(replace(tag, digest=digest)))

    async def _describe(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        if name not in self._pushed:
            raise NotFound(f"no such image: {name}")
        return http.json_response({"Descriptor": {"digest": self._pushed[name]}, "Platforms": []})
