"""Endpoints for previews and their groups. This is an extension to the Docker API."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import asdict, replace

from common.api import http
from common.api.response_values import struct_json, timestamp_json
from common.auth import caller
from common.errors import NotFound
from common.ids import random_object_id
from common.model import Preview, PreviewGroup, PreviewGroupSpec, Secret, Service, StackVariables
from common.model.base import Spec
from common.preview_data import build_cache_removal_request
from common.previews import PREVIEW_GROUPS_PATH, PREVIEWS_PATH
from common.responses.previews import PreviewGroupJson, PreviewJson
from manager.api.base import Endpoints
from manager.api.web.web import service_urls
from manager.findings.stack_state import describe_stack_state, find_serving_commit
from manager.state.previews.previews import find_preview, find_preview_group, preview_expiry
from manager.state.removal.preview_objects import describe_removal_blockers
from manager.state.scoped_view import view_for_caller
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.validation.confinement import check_stack_access
from manager.validation.preview_groups import admit_preview_group, check_group_removable
from manager.validation.preview_records import register_preview

MAX_INLINE_PREVIEWS = 10  # a longer list is built in a thread, because it assesses every service


class PreviewGroupRequest(Spec, frozen=True, kw_only=True):
    """Holds the settings of a PreviewGroupSpec to change. None keeps the current value, or selects the default."""

    domain: str | None = None
    max_previews: int | None = None
    expire_after: int | None = None
    max_tasks: int | None = None
    memory_bytes: int | None = None
    nano_cpus: int | None = None
    max_certificates: int | None = None
    constraints: list[str] | None = None
    networks: list[str] | None = None
    secrets: list[str] | None = None
    configs: list[str] | None = None
    basic_auth_secret: str | None = None


class PreviewsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PREVIEWS_PATH, self.list),
            web.post(f"{PREVIEWS_PATH}/{{name}}", self.register),
            web.delete(f"{PREVIEWS_PATH}/{{name}}", self.remove),
        ]

    async def list(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/previews`: Lists the [previews](previews.md), with `URLs`, the serving `Commit`, `State` and
        `ExpiresAt`.
        """
        previews = sorted(self._context.view.all(Preview), key=_numerical_order)
        if len(previews) <= MAX_INLINE_PREVIEWS:
            return http.json_response(_previews_json(self._context.store.view(), previews))
        frozen = self._context.store.frozen_view()
        return http.json_response(await asyncio.to_thread(_previews_json, frozen, previews))

    async def register(self, request: web.Request) -> web.Response:
        """Create or renew a preview before its build, so that whatever a failed deploy leaves also expires.

        `POST /shoal/v1/cluster/previews/NAME`: Registers a preview before its images are built, or renews an existing one.
        """
        name = request.match_info["name"]
        check_stack_access(name, caller.current_caller())
        await self._context.transact(lambda view: ([PutObject(register_preview(view, name, renews=True))], None))
        view = self._context.store.view()
        return http.json_response(_preview_json(view, _require_preview(view, name)))

    async def remove(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/previews/NAME`: Starts to remove a preview, and returns it. If you pass the preview's `ID`
        in place of `NAME`, a newer preview with the same name is not removed.
        """

        def build(view: StoreView) -> tuple[Sequence[Change], PreviewJson]:
            preview = _require_preview(view, request.match_info["name"])
            removed = replace(preview, pending_delete=True)
            return [PutObject(removed)], _preview_json(view, removed)

        return http.json_response(await self._context.transact(build))


class PreviewGroupsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PREVIEW_GROUPS_PATH, self.list),
            web.get(f"{PREVIEW_GROUPS_PATH}/{{name}}", self.inspect),
            web.post(f"{PREVIEW_GROUPS_PATH}/{{name}}", self.create_or_update),
            web.delete(f"{PREVIEW_GROUPS_PATH}/{{name}}", self.remove),
        ]

    async def list(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/preview-groups`: Lists the preview groups with their settings."""
        view = self._context.view
        groups = sorted(view.all(PreviewGroup), key=lambda group: group.spec.name)
        return http.json_response([_group_json(view, group.spec) for group in groups])

    async def inspect(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/preview-groups/NAME`: Returns a preview group."""
        view = self._context.view
        group = _require_group(view, request.match_info["name"])
        return http.json_response(_group_json(view, group.spec))

    async def create_or_update(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/preview-groups/NAME`: Creates a group, or changes the fields in the body."""
        name = request.match_info["name"]
        body = await http.read_json(request, PreviewGroupRequest)
        settings = {field: value for field, value in asdict(body).items() if value is not None}

        def build(view: StoreView) -> tuple[Sequence[Change], PreviewGroupJson]:
            current = find_preview_group(view, name)
            group = current or PreviewGroup(id=random_object_id(), spec=PreviewGroupSpec(name=name))
            spec = admit_preview_group(view, replace(group.spec, **settings), current)
            if body.max_certificates is not None:
                group = replace(group, is_max_certificates_set=True)
            return [PutObject(replace(group, spec=spec))], _group_json(view, spec)

        await self._context.store.barrier()  # the commit does not check the names that were only read
        return http.json_response(await self._context.transact(build, in_thread=True))

    async def remove(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/preview-groups/NAME`: Removes a group without previews, together with its variables and
        build cache.
        """

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            group = _require_group(view, request.match_info["name"])
            check_group_removable(view, group.spec.name)
            variables = view.find(StackVariables, "name", group.spec.name)
            return [
                DeleteObject(group),
                *map(DeleteObject, variables),
                PutObject(build_cache_removal_request(group)),
            ], None

        return await self._commit_and_respond(build)


def _require_preview(view: StoreView, reference: str) -> Preview:
    """Find a preview by its name or full ID. A prefix does not count, because a pull request's number could be one."""
    visible = view_for_caller(view, caller.current_caller())
    preview = visible.get(Preview, reference) or find_preview(visible, reference)
    if preview is None:
        raise NotFound(f"preview {reference} not found: `shoal preview ls` lists the previews", ("preview", reference))
    return preview


def _require_group(view: StoreView, name: str) -> PreviewGroup:
    group = find_preview_group(view, name)
    if group is None:
        raise NotFound(f"preview group {name} not found: an admin can create it with `shoal preview create`")
    return group


def _numerical_order(preview: Preview) -> tuple[str, int, str]:
    return preview.spec.group, len(preview.spec.name), preview.spec.name


def _previews_json(view: StoreView, previews: Sequence[Preview]) -> list[PreviewJson]:
    return [_preview_json(view, preview) for preview in previews]


def _preview_json(view: StoreView, preview: Preview) -> PreviewJson:
    name = preview.spec.name
    group = _require_group(view, preview.spec.group)
    services = view.find(Service, "stack", name)
    urls = {url for service in services for url in service_urls(view, service)}
    return {
        "ID": preview.id,
        "Name": name,
        "Group": group.spec.name,
        "GroupID": group.id,
        "URLs": sorted(urls, key=lambda url: (len(url), url)),  # the main hostname is the shortest
        "Commit": find_serving_commit(view, name),
        "State": "removing" if preview.pending_delete else describe_stack_state(view, name),
        "Services": len(services),
        "DeployedAt": timestamp_json(preview.deployed_at),
        "ExpiresAt": timestamp_json(preview_expiry(preview, group)),
        "IsRemoving": preview.pending_delete,
        "RemovalBlockers": describe_removal_blockers(view, preview),
    }


def _group_json(view: StoreView, spec: PreviewGroupSpec) -> PreviewGroupJson:
    if secret := view.get(Secret, spec.basic_auth_secret):
        spec = replace(spec, basic_auth_secret=secret.spec.name)
    return struct_json(spec, PreviewGroupJson)
