"""Endpoints that give one service its newer image. This is an extension to the Docker API.

A service that runs a build is first built again: by `rebuild` if its stack follows a repository, and otherwise by the client.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.errors import Conflict, ShoalError, Unavailable
from common.ids import random_object_id
from common.model import Node, PinnedImage, Service, Stack, Task
from common.model.base import Spec
from common.protocol.gitops_api import BuildEvent, DeployCommitRequest, RebuildRequest
from common.protocol.tag_lookup_api import TagLookup, TagLookupResult
from common.responses.image_updates import UpgradeResultJson
from manager.api.base import Endpoints
from manager.api.stacks.stacks import revision_author
from manager.context import Context
from manager.stacks.deploys.upgrade_image import (
    adopt_rebuilt_bases,
    check_data_stays_attached,
    check_upgradable,
    pin_rebuilt_image,
    plan_upgrade,
    record_same_build,
    record_same_image,
)
from manager.stacks.gitops.commit_role import list_commit_callers
from manager.stacks.gitops.gitops import create_deploy_request, require_followed_stack
from manager.stacks.history.serving import find_service_sources
from manager.state.cluster_version import check_cluster_version
from manager.state.constraints import format_platform
from manager.state.images.cluster_credentials import find_withheld_registries
from manager.state.images.outdated_images import (
    describe_upgrade,
    find_service_build,
    list_used_tags,
    read_service_image,
)
from manager.state.images.tag_lookups import LookUpTag, create_tag_lookup
from manager.state.lookup import require_object, stack_name_of
from manager.state.tasks.slots import should_task_run
from manager.store.base import Change, PutObject, StoreView
from manager.validation.confinement import check_stack_access

PATH = "/shoal/v1/cluster/services/{id}"
MAX_QUEUED_EVENTS = 10_000  # a client that reads too slowly misses further lines of the log

DeployCommit = Callable[[DeployCommitRequest, Callable[[BuildEvent], None]], Awaitable[None]]


class UpgradeRequest(Spec, frozen=True, kw_only=True):
    """`replaces` is the digest that the service must still run. `digest` is that of its rebuilt image, if it runs a build."""

    replaces: str
    digest: str = ""
    author: str = msgspec.field(name="By", default="")


class ServiceUpgradeApi(Endpoints):
    def __init__(self, context: Context, look_up: LookUpTag, deploy_commit: DeployCommit) -> None:
        super().__init__(context)
        self._look_up = look_up
        self._deploy_commit = deploy_commit

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(f"{PATH}/upgrade", self.describe),
            web.post(f"{PATH}/upgrade", self.upgrade),
            web.post(f"{PATH}/rebuild", self.rebuild),
        ]

    async def describe(self, request: web.Request) -> web.Response:
        """Return where the newer image would come from, or fail as the upgrade would."""
        service = await self._require_service(request)
        return http.json_response(describe_upgrade(self._context.store.view(), service).to_json())

    async def upgrade(self, request: web.Request) -> web.Response:
        requested = await self._require_service(request)
        body = await http.read_json(request, UpgradeRequest)
        _check_digest(requested, body.replaces)
        name = requested.spec.name
        is_built = find_service_build(self._context.store.view(), requested) is not None
        if is_built != bool(body.digest):
            need = "runs a build, so it needs the" if is_built else "runs no build, so it takes no"
            raise Conflict(f"service {name} {need} Digest of a rebuilt image: use `shoal service upgrade {name}`")
        found = None if is_built else await self._compare_with_registry(requested)
        volumes = found.volumes if found else await self._list_rebuilt_volumes(requested, body.digest)

        def build(view: StoreView) -> tuple[Sequence[Change], UpgradeResultJson]:
            service = require_object(view, Service, requested.id)
            _check_digest(service, body.replaces)
            check_upgradable(view, service)
            if found and found.is_same_image:
                return _keep_image(service, record_same_image(service, found))
            if body.digest == body.replaces:
                return _keep_image(service, record_same_build(view, service))

            pin = found.image if found else pin_rebuilt_image(view, service, body.digest)
            if volumes is not None:
                check_data_stays_attached(view, service, volumes)
            changes = plan_upgrade(view, service, pin, self._context.vault, revision_author(body.author))
            if is_built:
                changes = [*changes, *adopt_rebuilt_bases(view, service, body.digest)]
            return changes, _describe_change(service, pin)

        return http.json_response(await self._context.transact(build, in_thread=True))

    async def rebuild(self, request: web.Request) -> web.StreamResponse:
        """Build the service's commit on its current bases, and deploy nothing. The lines have a `Log`, an `Error` or the `Digest`."""
        service = await self._require_service(request)
        view = self._context.store.view()
        upgrade = describe_upgrade(view, service)
        stack = require_followed_stack(view, stack_name_of(service))
        if upgrade.source != "repository":
            raise Conflict(f"service {service.spec.name} runs no build, so it cannot be rebuilt")

        identity = list_commit_callers(view, stack)[-1]
        commit = _find_built_commit(view, stack, upgrade.key)
        job = replace(
            create_deploy_request(view, stack, random_object_id(), identity, self._context.vault),
            rebuild=RebuildRequest(service=upgrade.key, digest=upgrade.digest, commit=commit),
        )
        return await http.stream_response(request, self._stream_build(job), must_complete=True)

    async def _stream_build(self, job: DeployCommitRequest) -> AsyncGenerator[bytes, None]:
        events: asyncio.Queue[BuildEvent | None] = asyncio.Queue()

        def report(event: BuildEvent) -> None:
            if event.error or event.digest or (event.log and events.qsize() < MAX_QUEUED_EVENTS):
                events.put_nowait(BuildEvent(log=event.log, error=event.error, digest=event.digest))

        async def run() -> None:
            try:
                await self._deploy_commit(job, report)
            except ShoalError as error:
                report(BuildEvent(error=error.message))
            finally:
                events.put_nowait(None)

        task = asyncio.create_task(run(), name="rebuild")
        try:
            while event := await events.get():
                yield msgspec.json.encode(event) + b"\n"
            await task
        finally:
            task.cancel()

    async def _require_service(self, request: web.Request) -> Service:
        await self._context.store.barrier()
        service = require_object(self._context.view, Service, request.match_info["id"])
        check_stack_access(stack_name_of(service), caller.current_caller())
        view = self._context.store.view()
        check_cluster_version(view, "0.9.0", "the upgrade of a service", only_managers=True)
        check_upgradable(view, service)
        return service

    async def _compare_with_registry(self, service: Service) -> TagLookupResult:
        view = self._context.store.view()
        service = _as_updated_by_caller(service)
        (tag,) = list_used_tags(view, service)
        lookup = create_tag_lookup(view, service, tag, self._context.vault)
        found = await self._look_up(replace(lookup, compares_with=tag.digest, platforms=_list_platforms(view, service)))

        failure = f"cannot upgrade service {service.spec.name}"
        if found.error:
            error_type = Unavailable if found.is_outage else Conflict
            raise error_type(f"{failure}: {found.error}{_explain_withheld_login(view, service)}")
        if not found.image.digest:
            raise Conflict(
                f"{failure}, because the base images of its build were not recorded: deploy it with `shoal up --build`"
            )
        return found

    async def _list_rebuilt_volumes(self, service: Service, digest: str) -> list[str] | None:
        """Return the VOLUME paths of a build, or None if the service already runs it."""
        view = self._context.store.view()
        pin_rebuilt_image(view, service, digest)  # rejects a digest that the stack has not built
        image = read_service_image(service)
        name = str(image._replace(tag="", digest=digest))
        platforms = _list_platforms(view, service)
        found = await self._look_up(
            TagLookup(name=name, is_pushed=True, compares_with=image.digest, platforms=platforms)
        )
        if found.error:
            raise Unavailable(f"cannot upgrade service {service.spec.name}: {found.error}")
        return found.volumes


def _as_updated_by_caller(service: Service) -> Service:
    """A deploy user's update confines the service, so its tasks must be able to pull the image with that role's credentials."""
    if caller.current_caller().role != caller.DEPLOY:
        return service
    return replace(service, spec=replace(service.spec, confined=True, from_commit=False))


def _explain_withheld_login(view: StoreView, service: Service) -> str:
    registry = read_service_image(service).domain
    if registry not in find_withheld_registries(view, service):
        return ""
    return (
        "; the cluster's login is withheld from deploy users and their services: "
        f"an admin can share it with `shoal registry login --shared {registry}`"
    )


def _check_digest(service: Service, expected: str) -> None:
    if read_service_image(service).digest != expected:
        raise Conflict(f"service {service.spec.name} has another image by now, so nothing was changed")


def _keep_image(before: Service, after: Service) -> tuple[Sequence[Change], UpgradeResultJson]:
    message = f"Service {before.spec.name} already runs the current image for its platform, so nothing restarts"
    return [PutObject(after)] if after != before else [], {"Changed": False, "Message": message}


def _describe_change(service: Service, pin: PinnedImage) -> UpgradeResultJson:
    old, new = (digest.removeprefix("sha256:")[:12] for digest in (read_service_image(service).digest, pin.digest))
    return {"Changed": True, "Message": f"Upgrading service {service.spec.name} from {old} to {new}"}


def _list_platforms(view: StoreView, service: Service) -> tuple[str, ...]:
    """Return the platforms of the service's tasks, or of all nodes if it has none, as between the runs of a job."""
    tasks = filter(should_task_run, view.find(Task, "service", service.id))
    nodes = [node for task in tasks if (node := view.get(Node, task.node_id))] or view.all(Node)
    return (*sorted({format_platform(node.description.platform) for node in nodes} - {""}),)


def _find_built_commit(view: StoreView, stack: Stack, key: str) -> str:
    """Return the service's commit if it came from the branch, or "" for the latest one. A client can claim any commit."""
    source = find_service_sources(view, stack).get(key)
    followed = {stack.commit, *(build.source.commit for build in stack.builds)}
    return source.commit if source and source.commit in followed else ""
