"""Serves the endpoints under /shoal/v1/cluster/volumes that need the nodes' current state, which the managers do not store."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import quote, urlencode

import msgspec
from aiohttp import web

from common.api import http
from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Conflict, NotFound, Unavailable
from common.model.base import EngineSpec
from common.net.tunnel_api import NodeLocation
from common.protocol.volume_usage import NODE_VOLUMES_PATH, NodeVolume
from common.responses.volumes import MountingContainerJson, PendingRemovalJson, SurveyedVolumeJson, VolumeSurveyJson
from worker.api.cluster.cluster import call_manager_for_client, forward_to_manager
from worker.api.cluster.volume_survey import list_removal_conditions, merge_volume_survey
from worker.api.tunnel.fan_out import list_nodes, query_nodes
from worker.api.tunnel.pool import NodeTunnelPool, TunnelNotServed
from worker.membership.manager_api import LocalManagerClient
from worker.volumes.local import LocalVolumeStore

PATH = "/shoal/v1/cluster/volumes"
NODE_TIMEOUT = 4.0  # seconds
REMOVAL_WAIT_TIMEOUT = 10.0  # seconds, after which a removal is reported as pending
FIRST_POLL_INTERVAL = 0.1  # seconds; it doubles with each poll


class CreateUniqueVolumeRequest(EngineSpec, frozen=True, kw_only=True):
    name: str
    driver_opts: dict[str, str] = {}


@dataclass(eq=False)
class ClusterVolumeEndpoints:
    """Register these routes before those that forward to the manager, which match the same paths."""

    manager: LocalManagerClient
    pool: NodeTunnelPool
    volumes: LocalVolumeStore
    node_id: Callable[[], str]

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PATH, self._list),
            web.post(f"{PATH}/create", self._create),
            web.delete(f"{PATH}/{{name}}", self._remove),
        ]

    async def _list(self, request: web.Request) -> web.StreamResponse:
        """With `nodes`, also query the nodes. `sizes=0` then saves them from measuring their volumes.

        `GET /shoal/v1/cluster/volumes`: Lists the volumes of all nodes. Those with a [primary](volumes.md#placement) also have
        `Size`, `Copies` (replicas, each with the time `Taken` of its data, and `Outdated` if it does not count), `Aside`
        (volumes with set-aside data, such as a former primary's), `Moving`, `Note` (why a move was aborted), `BackedUp` (the
        last scheduled backup) and `Saving` (a running backup's `Since` and `Percent`).

        * `nodes=1`: Queries all nodes, and returns `Volumes` and the `Unreachable` nodes. It adds anonymous volumes, the
          `Containers` that mount each volume, its `Size` as of `MeasuredAt`, and manual backups in `BackedUp`.
        * `entries=1`: Adds `BackupEntry` to each volume: the `Stack` and the nested `Keys` under which its compose file takes a
          [`backup`](backups.md#schedules), or `null` if it cannot.
        * `lost=1`: Lists only the volumes with `Losses`. Each [loss](failover.md#data-loss) has `At`, `Node`, `Taken` (the
          promoted replica's time, or null), `Aside`, `Message` and `Next`.
        """
        if not http.query_bool(request, "nodes"):
            return await forward_to_manager(self.manager, request, PATH)

        async with http.interrupt_on_disconnect(request):
            survey = await self._survey(request, sizes=request.query.get("sizes") != "0")
        return http.json_response(survey)

    async def _create(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/volumes/create`: Creates a volume on this node, unless any node has that name. Body:
        `{"Name": "data", "DriverOpts": {}}`.
        """
        body = await http.read_json(request, CreateUniqueVolumeRequest)
        if body.name and (volume := _find_volume(await self._survey(request, body.name), body.name)):
            nodes = ", ".join(node["Name"] for node in volume["Nodes"]) or volume["Home"] or "another node"
            raise Conflict(
                f"volume {body.name} already exists on {nodes}: choose another name",
                ("volume", body.name),
                field="Name",
            )
        return http.json_response(await self.volumes.create(body.name, options=body.driver_opts), 201)

    async def _remove(self, request: web.Request) -> web.Response:
        """Remove a volume from all nodes. Respond with 202 if a node still has it.

        Each node checks its containers again when it gets the request (worker/agent/volumes/volume_removal.py).

        `DELETE /shoal/v1/cluster/volumes/NAME`: [Removes](volumes.md#removing-volumes) a volume and its replicas from all
        nodes. If that has to wait, the status is 202, and `Pending` has the reason. Meanwhile, the list names those nodes in
        `Removing`.
        """
        name = request.match_info["name"]
        volume = _find_volume(await self._survey(request, name), name)
        if volume is None:
            raise NotFound(f"no such volume: {name}", ("volume", name))
        _check_not_mounted(volume)

        await call_manager_for_client(self.manager, request, "DELETE", f"{PATH}/{quote(name, safe='')}", exists="1")
        if reason := await self._wait_for_removal(request, name):
            pending: PendingRemovalJson = {"Pending": reason}
            return http.json_response(pending, 202)
        return http.empty_response()

    async def _wait_for_removal(self, request: web.Request, name: str) -> str:
        """Return why the volume still exists, or "". Raises Conflict if a container has mounted it in the meantime."""
        deadline = time.monotonic() + REMOVAL_WAIT_TIMEOUT
        interval = FIRST_POLL_INTERVAL
        while True:
            await asyncio.sleep(interval)
            survey = await self._survey(request, name)
            volume = _find_volume(survey, name)
            if volume is None or not (volume["Nodes"] or volume.get("Removing")):
                return ""
            _check_not_mounted(volume)

            interval *= 2
            if conditions := list_removal_conditions(volume, survey):
                return f"the removal of volume {name} is pending until {' and '.join(conditions)}"
            if time.monotonic() + interval > deadline:
                return f"the removal of volume {name} is still in progress"

    async def _survey(self, request: web.Request, name: str = "", *, sizes: bool = False) -> VolumeSurveyJson:
        """Query the managers and all nodes. With `name`, only that volume's entry is complete."""
        target = f"{NODE_VOLUMES_PATH}?{urlencode({'name': name, 'sizes': int(sizes)})}"

        async def query(node: NodeLocation) -> list[NodeVolume]:
            try:
                return msgspec.convert(await self.pool.get(node, target), list[NodeVolume])
            except TunnelNotServed:
                raise
            except NotFound:
                raise Unavailable("it runs an older version of Shoal") from None

        results = await query_nodes(await list_nodes(self.manager), query, NODE_TIMEOUT)
        listed = msgspec.json.decode(
            await call_manager_for_client(self.manager, request, "GET", PATH, entries="1", name=name)
        )
        survey = merge_volume_survey(listed, results, self.node_id())
        if caller.current_caller().role == DEPLOY:
            visible = {volume["Name"] for volume in listed}
            survey["Volumes"] = [_hide_containers(each) for each in survey["Volumes"] if each["Name"] in visible]
        return survey


def _find_volume(survey: VolumeSurveyJson, name: str) -> SurveyedVolumeJson | None:
    return next((volume for volume in survey["Volumes"] if volume["Name"] == name), None)


def _check_not_mounted(volume: SurveyedVolumeJson) -> None:
    """Raise Conflict for the containers that the managers cannot judge.

    They refuse a named volume of a service. If only its former tasks mount it, the removal waits for the cluster to delete those.
    """
    containers = [each for each in volume["Containers"] if volume["Anonymous"] or not each["Service"]]
    if users := [f"{each['Name']} on node {each['Node']}" for each in containers]:
        raise Conflict(
            f"volume {volume['Name']} is in use by container {', '.join(users)}: remove the container first",
            ("volume", volume["Name"]),
        )


def _hide_containers(volume: SurveyedVolumeJson) -> SurveyedVolumeJson:
    """Keep only the nodes of the containers that a deploy user may not be allowed to see."""
    containers: list[MountingContainerJson] = []
    for container in volume["Containers"]:
        if container["Service"] in volume["Services"]:
            containers.append(container)
        else:
            containers.append({"ID": "", "Name": "", "Node": container["Node"], "ServiceID": "", "Service": ""})
    return {**volume, "Containers": containers}
