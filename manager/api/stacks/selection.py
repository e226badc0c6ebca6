"""The endpoint that tells a client which services its compose files cover. This is an extension to the Docker API."""

from __future__ import annotations

from contextlib import suppress

from aiohttp import web

from common.api import http
from common.auth import caller
from common.compose.names import check_stack_name
from common.errors import Unavailable
from common.model.stack import CommandFiles
from common.responses.stacks import SelectionJson
from common.service_selection import FOLLOWED_DIRECTORY, SELECTION_FEATURE, SELECTION_RELEASE
from manager.api.base import Endpoints
from manager.stacks.selection.coverage import find_needed_services, select_by_files
from manager.state.cluster_version import check_cluster_version
from manager.validation import confinement


class SelectionApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post("/shoal/v1/cluster/stacks/{name}/selection", self.select)]

    async def select(self, request: web.Request) -> web.Response:
        """Clients call this before any change, because a manager of 0.8.0 would ignore their files and remove other services."""
        name = check_stack_name(request.match_info["name"])
        confinement.check_stack_access(name, caller.current_caller())
        files = await http.read_json(request, CommandFiles)
        with suppress(Unavailable):  # the change that follows reports a lost quorum
            await self._context.store.barrier()

        view = self._context.store.view()
        if files.project.directory != FOLLOWED_DIRECTORY:  # a commit always deploys through the manager that builds it
            check_cluster_version(view, SELECTION_RELEASE, SELECTION_FEATURE, only_managers=True)
        selection = select_by_files(view, name, files, self._context.vault)
        response: SelectionJson = {
            "Orphans": sorted(selection.orphans),
            "Others": sorted(selection.others),
            "Needed": sorted(find_needed_services(view, name, selection.others)),
        }
        return http.json_response(response)
