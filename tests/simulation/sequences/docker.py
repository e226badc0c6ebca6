"""Stands in for Docker, for a node's side of an import, and for the leader's controller. The plan and the transitions are real."""

import json

import msgspec
from aiohttp import web

from common.api import http
from common.model.compose_import import (
    REVERTING,
    SWITCHING,
    ComposeContainer,
    ComposeImport,
    ComposeMount,
    ComposeNetwork,
    FoundComposeProject,
)
from common.protocol.compose_import_api import ADVANCE_IMPORT_PATH, ENV_FILES_PATH, ImportReport
from manager.stacks.compose_import.transitions import advance_import, needs_node
from manager.state.stacks.compose_imports import active_imports
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY, Project
from tests.simulation.sequences.world import RowVolume, World


class SimulatedDocker:
    """Runs at most one project, whose database has `rows`."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._found: dict[str, FoundComposeProject] = {}
        self.rows = frozenset[str]()
        self.is_running = False

    def start(self, project: Project, node: str) -> None:
        network = ComposeNetwork(name=f"{project.stack}_{project.network}", definition="{}")
        containers = [_describe_container(project, role, network.name) for role in project.names]
        self.add_project(project.stack, FoundComposeProject(node_id=node, containers=containers, networks=[network]))

    def add_project(self, stack: str, found: FoundComposeProject) -> None:
        self._found = {stack: found}
        self.rows = frozenset({f"{stack}-docker{self._world.new_id()}"})
        self.is_running = True

    def remove(self) -> None:
        self._found.clear()

    def routes(self) -> list[web.RouteDef]:
        return [web.post(ADVANCE_IMPORT_PATH, self._measure), web.get(ENV_FILES_PATH, self._return_no_env_files)]

    async def _return_no_env_files(self, request: web.Request) -> web.Response:
        return http.json_response([])

    async def _measure(self, request: web.Request) -> web.Response:
        record = await http.read_json(request, ComposeImport)
        return http.json_response(ImportReport(sizes={volume.name: 1 for volume in record.volumes}))

    def add_survey(self, request: bytes) -> bytes:
        """Add the project to a request that deploys its stack, as the daemon does."""
        for stack, found in self._found.items():
            head, _, body = request.partition(b"\r\n\r\n")
            method, target, *_ = head.decode().split()
            if method == "POST" and target.partition("?")[0].endswith(f"/cluster/stacks/{stack}"):
                extended = msgspec.json.encode({**json.loads(body), "ComposeProjects": [found]})
                return head.replace(b"Length: %d" % len(body), b"Length: %d" % len(extended)) + b"\r\n\r\n" + extended
        return request

    def advance(self) -> bool:
        """Take one step of the import, and return whether there is one."""
        world = self._world
        for record in active_imports(world.view):
            report = self._work(record) if needs_node(world.view, record) else ImportReport()
            if self.is_running:
                require(not world.find_running(record.stack, "db"), "import-has-one-database", record.state)
            if changes := advance_import(world.view, record, report):
                world.commit(*changes)
            return True
        return False

    def _work(self, record: ComposeImport) -> ImportReport:
        if not record.volumes:  # the stack uses them in place
            return ImportReport(is_done=True)
        name = record.volumes[0].name
        volume = self._world.volumes.setdefault(name, RowVolume(self._world, name))
        if record.state == SWITCHING:
            self.is_running = False
            volume.copy_rows(record.node_id, self.rows)
        elif record.state == REVERTING:
            self.is_running = True
            volume.data.pop(record.node_id, None)
        return ImportReport(is_done=True)


def _describe_container(project: Project, role: str, network: str) -> ComposeContainer:
    name = f"{project.stack}-{project.names[role]}-1"
    data = ComposeMount(target="/data", source="/docker/data", volume=f"{project.stack}_{project.volume}")
    return ComposeContainer(
        id=name,
        name=name,
        service=project.names[role],
        image=f"{REPOSITORY}:{project.container(role).image}",
        image_id="sha256:local",
        is_running=role != "migrate",
        volumes=[data] if role == "db" else [],
        networks=[network],
    )
