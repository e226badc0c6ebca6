"""The endpoint that tells a client which services its compose files cover, and where they were deployed from.

This is an extension to the Docker API.
"""

from __future__ import annotations

from contextlib import suppress

from aiohttp import web

from common.api import http
from common.api.response_values import struct_json, timestamp_json
from common.auth import caller
from common.compose.names import check_stack_name
from common.errors import Unavailable
from common.model.stack import CommandFiles, ProjectDeploy, ProjectIdentity, RevisionSource
from common.responses.stacks import CommitHistoryJson, ForeignDeployJson, OwnDeployJson, SelectionJson
from common.service_selection import FOLLOWED_DIRECTORY, SELECTION_FEATURE, SELECTION_RELEASE
from common.text.git_addresses import is_same_repository
from manager.api.base import Endpoints
from manager.stacks.checkouts.project_deploys import list_foreign_deploys, list_own_deploys, list_services_from_git
from manager.stacks.checkouts.unfetched_files import read_unfetched_files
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
        project = files.project
        response: SelectionJson = {
            "Orphans": sorted(selection.orphans),
            "Others": sorted(selection.others),
            "Needed": sorted(find_needed_services(view, name, selection.others)),
            "OwnDeploys": [*map(_describe_own_deploy, list_own_deploys(view, name, project))],
            "ForeignDeploys": [
                _describe_foreign_deploy(each, project) for each in list_foreign_deploys(view, name, project)
            ],
            "DeployedFromGit": sorted(list_services_from_git(view, name)),
            "UnfetchedFiles": read_unfetched_files(view, name),
        }
        return http.json_response(response)


def _describe_own_deploy(deploy: ProjectDeploy) -> OwnDeployJson:
    source = deploy.source or RevisionSource(commit="")
    return {
        "Services": deploy.services,
        "Commit": source.commit,
        "Subject": source.subject,
        "History": struct_json(deploy.history, CommitHistoryJson),
        "Checkout": deploy.project.checkout,
        "At": timestamp_json(deploy.at),
        "Files": deploy.files,
        "SkipsBuilds": deploy.skips_builds,
    }


def _describe_foreign_deploy(deploy: ProjectDeploy, own: ProjectIdentity) -> ForeignDeployJson:
    return {
        "Services": deploy.services,
        "Repository": deploy.project.repository,
        "IsSameRepository": is_same_repository(deploy.project.repository, own.repository),
        "Path": deploy.project.path,
        "Files": deploy.files,
    }
