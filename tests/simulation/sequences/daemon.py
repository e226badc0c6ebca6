"""Serves the real manager API from a simulated world, with stand-ins for the few routes of `shoald` that the commands use."""

import asyncio
import gzip
import io
import posixpath
from base64 import b64encode

from aiohttp import web

from common.api import http
from common.auth.caller import DEPLOY, current_caller
from common.model.volume_restore import STOPPING, VolumeRestore
from common.project_paths import CONTENT_NAME
from common.projectfiles.usage import TRACKED, USAGE_FIELD, WRITTEN
from common.protocol.content_transfer import (
    FILES_FROM_CONTENT_PATH,
    MISSING_CONTENT_PATH,
    PREFIX_SIZE,
    decode_tree_entry,
    encode_bitmap,
)
from common.protocol.project_files_api import FIND_DIRECTORIES_PATH
from common.protocol.wire import LoadReport, MetricRequest
from manager.api.routes import routes
from manager.api.server import create_local_app
from manager.context import Context
from manager.controllers.certificates.endpoints import WebSettingsApi
from manager.controllers.members import StandaloneConsensusGroup
from manager.dispatcher.dispatcher import Dispatcher
from manager.stacks.volumes.volume_restore import begin_restore
from manager.web_dns import HostnameChecker
from tests.simulation.sequences.builder import SimulatedBuilder
from tests.simulation.sequences.data_project import DATA_STACK
from tests.simulation.sequences.docker import SimulatedDocker
from tests.simulation.sequences.tags import SimulatedTags
from tests.simulation.sequences.world import NODES, VAULT, World
from worker.agent.status.hostname_lists import HostnameListReader

INFO = {
    "Name": NODES[0],
    "Swarm": {"NodeID": NODES[0], "Nodes": len(NODES), "ControlAvailable": True},
    "RegistryConfig": {"AcceptsPushSource": True, "Own": "localhost:5000"},
}


class _SimulatedStore:
    """The part of `Store` that the API uses. The loops run only when time passes, so a client can see the state in between."""

    def __init__(self, world: World) -> None:
        self._world = world

    def view(self):
        return self._world.view

    frozen_view = view

    async def commit(self, changes, **_) -> int:
        if changes:
            self._world.commit(*changes)
        return self._world.view.revision

    async def barrier(self) -> None:
        pass

    async def check_available(self, timeout: float) -> None:
        pass

    def watch(self) -> None:
        """Return no events: the dispatcher subscribes, but never runs."""

    def is_leader(self) -> bool:
        return True


class _OfflineHostnameChecker(HostnameChecker):
    async def refresh(self, view, hosts) -> None:
        """Resolve no names, because the simulated nodes have no network."""


class _ListingDispatcher(Dispatcher):
    """Stands in for the nodes in polls of `hostnames_from`. They respond to no other query."""

    def __init__(self, store: _SimulatedStore, reader: HostnameListReader) -> None:
        super().__init__(store)
        self._reader = reader

    async def query_loads(self, requests):
        return {
            node_id: LoadReport(id="", at=0, hostname_list=await self._reader.read(request.hostname_list))
            for node_id, request in requests.items()
            if request.hostname_list
        }


class _SingleThreadLoop(asyncio.SelectorEventLoop):
    def run_in_executor(self, executor, function, *arguments):
        future = self.create_future()
        future.set_result(function(*arguments))
        return future


class _ResponseCollector(asyncio.Transport):
    def __init__(self, closed: asyncio.Future) -> None:
        super().__init__()
        self.data = b""
        self._closed = closed

    def write(self, data: bytes) -> None:
        self.data += data

    def is_closing(self) -> bool:
        return self._closed.done()

    def close(self) -> None:
        if not self._closed.done():
            self._closed.set_result(None)


def _respond_with(body: object):
    async def handler(request: web.Request) -> web.Response:
        return http.json_response(body)

    return handler


def _decode_transfer(body: bytes) -> dict[str, bytes]:
    """Return the content of each file, by name, from a transfer that omits none."""
    stream = io.BytesIO(gzip.decompress(body))

    def read_record() -> bytes:
        return stream.read(int.from_bytes(stream.read(4), "big"))

    entries = [*map(decode_tree_entry, iter(read_record, b""))]
    sizes = {entry.digest: entry.size for entry in entries}
    contents = {digest: stream.read(sizes[digest]) for digest in iter(read_record, b"")}
    return {entry.name: contents.get(entry.digest, b"") for entry in entries}


class SimulatedDaemon:
    def __init__(self, world: World) -> None:
        self._world = world
        self.docker = SimulatedDocker(world)
        self.is_responding = False
        self.hostname_list = ""  # what every task returns for `hostnames_from`
        self._responses: dict[bytes, bytes] = {}
        self._responses_at = world.now
        self._loop = _SingleThreadLoop()
        self._loop.run_until_complete(self._start())

    async def _start(self) -> None:
        store = _SimulatedStore(self._world)
        group = StandaloneConsensusGroup(NODES[0])
        dispatcher = _ListingDispatcher(store, HostnameListReader(self._fetch_hostname_list))
        context = Context(
            store, dispatcher, VAULT, group, NODES[0], ["10.0.0.0/8"], hostname_checker=_OfflineHostnameChecker()
        )
        self.builder = SimulatedBuilder(context)
        self.tags = SimulatedTags(context)
        own = [
            web.get("/info", self._describe_node),
            web.get("/shoal/v1/cluster/web/ready", _respond_with({})),
            web.get("/tasks/{id}/logs", self._return_no_logs),
            web.post("/containers/{id}/restart", _respond_with({})),
            web.get("/containers/json", _respond_with([])),
            web.get("/containers/{id}/json", _respond_with({"State": {}})),
            web.post("/shoal/v1/cluster/stacks/{name}/follow/name", self._find_followed_name),
            web.post(MISSING_CONTENT_PATH, self._find_missing_content),
            web.post(FILES_FROM_CONTENT_PATH, self._store_files),
            web.post("/shoal/v1/stacks/{name}/files/check", self._check_files),
            web.get(FIND_DIRECTORIES_PATH, self._find_directories),
            web.post("/shoal/v1/volumes/backup", self._back_up),
            web.post("/shoal/v1/volumes/restore/in-place", self._restore),
            *self.builder.routes(),
            *self.docker.routes(),
            *self.tags.routes(),
            *WebSettingsApi(context).routes(),
        ]
        self._runner = web.AppRunner(create_local_app([*own, *routes(context)], store, VAULT), access_log=None)
        await self._runner.setup()

    async def _fetch_hostname_list(self, request: MetricRequest) -> str:
        return self.hostname_list

    async def _describe_node(self, request: web.Request) -> web.Response:
        registry = INFO["RegistryConfig"] | {"Confined": current_caller().role == DEPLOY}
        swarm = INFO["Swarm"] | {"NodeID": self.builder.node_id}
        return http.json_response(INFO | {"RegistryConfig": registry, "Swarm": swarm})

    async def _return_no_logs(self, request: web.Request) -> web.Response:
        return web.Response()

    async def _find_followed_name(self, request: web.Request) -> web.Response:
        """Keep the name of the repository, and report no files."""
        return http.json_response({"Name": request.match_info["name"], "Files": [], "NewOverrideFile": ""})

    async def _find_missing_content(self, request: web.Request) -> web.Response:
        """Request all files of a project's path. The simulated builder accepts only archives."""
        if not request.query["tree"].startswith("path "):
            raise web.HTTPNotFound
        count = len(await request.read()) // PREFIX_SIZE
        return http.json_response({"Missing": b64encode(encode_bitmap([True] * count)).decode()})

    async def _store_files(self, request: web.Request) -> web.Response:
        files = _decode_transfer(await request.read())
        self._world.uploaded_files[request.query["tag"]] = files["content/release"].decode()
        return web.Response(status=201)

    async def _check_files(self, request: web.Request) -> web.Response:
        """Stand in for worker/volumes/project_usage.py. Only the rows of data_files.py are paths."""
        body = await request.json()
        volume = self._world.volumes.get(body.get("Volume"))
        if request.match_info["name"] != DATA_STACK or USAGE_FIELD not in body or volume is None:
            return http.json_response({})
        directory = posixpath.join(CONTENT_NAME, body[USAGE_FIELD], "")
        is_written = any(row.startswith(directory) for row in volume.read_rows(volume.placement.primary))
        return http.json_response({"Usage": WRITTEN if is_written else TRACKED})

    async def _find_directories(self, request: web.Request) -> web.Response:
        return http.json_response({})

    async def _back_up(self, request: web.Request) -> web.Response:
        volume = self._world.volumes[(await request.json())["Volume"]]
        volume.backup = volume.read_rows(volume.placement.primary)
        return web.Response()

    async def _restore(self, request: web.Request) -> web.Response:
        world = self._world
        volume = world.volumes[(await request.json())["Volume"]]
        node_id = volume.placement.primary
        restore = VolumeRestore(id=world.new_id(), volume=volume.name, node_id=node_id, snapshot="1", state=STOPPING)
        world.commit(*begin_restore(world.view, restore))
        return http.json_response({"ID": restore.id, "Time": world.now, "Warnings": []})

    def respond(self, request: bytes) -> bytes:
        """Reuse the response to a GET until another method is used or time passes, which it does with every commit."""
        if self._responses_at != self._world.now or not request.startswith(b"GET"):
            self._responses_at = self._world.now
            self._responses.clear()
        if request not in self._responses:
            self.is_responding = True
            completed = self.tags.add_digests(self.builder.add_platforms(self.docker.add_survey(request)))
            self._responses[request] = self._loop.run_until_complete(self._exchange(completed))
            self.is_responding = False
        return self._responses[request]

    async def _exchange(self, request: bytes) -> bytes:
        closed = self._loop.create_future()
        transport = _ResponseCollector(closed)
        protocol = self._runner.server()
        protocol.connection_made(transport)
        protocol.data_received(request)
        await closed
        protocol.connection_lost(None)
        return transport.data

    def close(self) -> None:
        self._loop.run_until_complete(self._runner.cleanup())
        self._loop.close()
