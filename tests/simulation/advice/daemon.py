"""Adds the nodes' reports about project files to the simulated daemon."""

from aiohttp import web

from common.api import http
from common.project_paths import FILES
from common.projectfiles.usage import USAGE_FIELD, WRITTEN
from tests.simulation.sequences.daemon import SimulatedDaemon
from tests.simulation.sequences.world import NODES, World


class DaemonWithFiles(SimulatedDaemon):
    """The volumes have the files that the application has `written`, and that a deploy has `delivered`."""

    def __init__(self, world: World) -> None:
        self.written: set[str] = set()
        self.delivered: set[str] = set()
        self.has_directories = False  # a node has files at each of the project's paths
        super().__init__(world)

    async def _check_files(self, request: web.Request) -> web.Response:
        body = await request.json()
        if USAGE_FIELD in body:
            return http.json_response({"Usage": WRITTEN})
        conflicts = [] if body.get("Policy") == FILES else sorted(self.written & body["Files"].keys())
        removals = sorted(self.delivered - body["Files"].keys())
        return http.json_response({"Conflicts": conflicts, "Removals": removals, "IsComplete": True})

    async def _find_directories(self, request: web.Request) -> web.Response:
        directories = request.query.getall("directory") if self.has_directories else ()
        return http.json_response(dict.fromkeys(directories, NODES[:1]))
