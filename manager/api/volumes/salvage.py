"""The endpoint that starts a service on copies of its set-aside volumes, so that a user can read the writes that a failover lost."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict
from common.ids import random_object_id
from common.model import Node, Service
from common.responses.volumes import SalvageJobJson
from manager.api.base import Endpoints
from manager.api.volumes.volume_losses import RevertVolumeRequest, select_set_aside_volume
from manager.api.volumes.volumes import PATH, require_volume_placement
from manager.state.cluster_version import check_cluster_version
from manager.state.images.pull_credentials import transfer_credentials
from manager.state.lookup import node_name, require_object
from manager.state.vault import Vault
from manager.state.volumes.salvage import derive_salvage_spec, plan_salvage, select_salvage_source
from manager.store.base import Change, PutObject, StoreView
from manager.validation.admission import admit_new_service

_NAME_SUFFIX_LENGTH = 6


class SalvageVolumeRequest(RevertVolumeRequest, frozen=True, kw_only=True):
    """Selects the data as a revert does. `service` is a full name, and is needed only if several services write to the volume."""

    service: str = ""


class VolumeSalvageApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"{PATH}/{{name}}/salvage", self.salvage)]

    async def salvage(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/volumes/NAME/salvage`: Creates a job that runs a service on
        [a copy of set-aside data](failover.md#read-the-lost-writes), and returns its name as `Job`. Takes the body of `revert`,
        and optionally a `Service`. The job's container runs only while a client holds `POST /containers/ID/claim` open.
        """
        body = await http.read_json(request, SalvageVolumeRequest)
        id = random_object_id()

        def build(view: StoreView) -> tuple[Sequence[Change], SalvageJobJson]:
            job, response = build_salvage_job(view, self._context.vault, id, request.match_info["name"], body)
            return [PutObject(job)], response

        return http.json_response(await self._context.transact(build), 201)


def build_salvage_job(
    view: StoreView, vault: Vault, id: str, volume: str, request: SalvageVolumeRequest
) -> tuple[Service, SalvageJobJson]:
    """Return the job to store, and its description. Raises NotFound, Conflict, InvalidArgument."""
    check_cluster_version(view, "0.9.0", "`shoal volume salvage`")
    placement = require_volume_placement(view, volume)
    aside = select_set_aside_volume(view, placement, request)
    node = require_object(view, Node, aside.node_id)
    _check_can_run_tasks(node, aside.name)

    source = select_salvage_source(view, volume, request.service)
    plan = plan_salvage(view, source, placement, aside)
    job = replace(
        admit_new_service(view, id, derive_salvage_spec(source, node.id, id[:_NAME_SUFFIX_LENGTH])),
        salvage=plan,
        credentials=transfer_credentials(vault, source.service.credentials, source.service.id, id),
        image_copies=source.service.image_copies,
    )
    response = SalvageJobJson(
        Job=job.spec.name,
        Service=source.service.spec.name,
        Node=node_name(node),
        Copies=[*dict.fromkeys(mount.copy_of for mount in plan.mounts if mount.copy_of)],
        OtherMounts=[mount.target for mount in plan.mounts if not mount.copy_of],
    )
    return job, response


def _check_can_run_tasks(node: Node, aside: str) -> None:
    name = node_name(node)
    if node.status.state != "ready":
        raise Conflict(f"volume {aside} is on {name}, which is down: start that node", ("volume", aside))
    if node.spec.availability != "active":
        raise Conflict(
            f"volume {aside} is on {name}, which accepts no tasks: run `shoal node update --availability active {name}`",
            ("volume", aside),
        )
