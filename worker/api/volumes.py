"""Serves the /volumes endpoints."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec
from aiohttp import web

from common import limits
from common.api import http
from common.api.filters import QueryFilters
from common.compose.names import STACK_LABEL
from common.errors import Conflict, NotFound, Unavailable, Unsupported
from common.model import VolumePlacement
from common.model.base import EngineSpec
from common.project_paths import stack_of_project_volume
from common.protocol.references import PruneCandidate, ReferenceQuery
from common.volume_retention import can_return_to_service, is_kept_for_service
from worker.agent.volumes.anonymous_volumes import SLOT_LABEL, SUPERSEDED_LABEL, VERSION_LABEL
from worker.agent.volumes.slot_volume_retention import read_slot_volume
from worker.api.access.preview_access import PreviewAccess
from worker.host.events import EventBus
from worker.membership.manager_api import LocalManagerClient
from worker.membership.references import fetch_referenced_names
from worker.volumes.base import ANONYMOUS_LABEL, VolumeInfo
from worker.volumes.local import LocalVolumeStore

_LIST_FILTERS = ("name", "label", "label!", "dangling", "driver")
_PRUNE_FILTERS = ("label", "label!", "all")


class VolumeCreateRequest(EngineSpec, frozen=True, kw_only=True):
    """Represents the body of POST /volumes/create. `cluster_volume_spec` (CSI) is rejected."""

    name: str = ""
    driver: str = "local"
    driver_opts: dict[str, str] = {}
    labels: dict[str, str] = {}
    cluster_volume_spec: dict[str, Any] | None = None


def routes(
    events: EventBus,
    volumes: LocalVolumeStore,
    manager: LocalManagerClient,
    previews: PreviewAccess,
    find_placement: Callable[[str], VolumePlacement | None],
    node_id: Callable[[], str],
) -> list[web.RouteDef]:
    handlers = _VolumeEndpoints(events, volumes, manager, previews, find_placement, node_id)
    return [
        web.get("/volumes", handlers.list),
        web.post("/volumes/create", handlers.create),
        web.post("/volumes/prune", handlers.prune),
        web.get("/volumes/{name}", handlers.inspect),
        web.put("/volumes/{name}", handlers.update),
        web.delete("/volumes/{name}", handlers.remove),
    ]


class _VolumeEndpoints:
    def __init__(
        self,
        events: EventBus,
        volumes: LocalVolumeStore,
        manager: LocalManagerClient,
        previews: PreviewAccess,
        find_placement: Callable[[str], VolumePlacement | None],
        node_id: Callable[[], str],
    ) -> None:
        self._events = events
        self._manager = manager
        self._volumes = volumes
        self._previews = previews
        self._find_placement = find_placement
        self._node_id = node_id

    async def list(self, request: web.Request) -> web.Response:
        filters = QueryFilters.parse(request.query.get("filters"), _LIST_FILTERS)
        dangling = filters.bool_value("dangling")
        volumes = [
            info
            for info in self._volumes.list()
            if filters.matches_regex("name", info.name)
            and filters.matches_labels(info.labels or {})
            and filters.matches_exact("driver", info.driver)
        ]
        if dangling is not None:
            try:
                unused = await self._find_unused(volumes)
            except Unavailable:  # scripts delete dangling volumes, so omit any that a service might use
                unused = {
                    info.name
                    for info in volumes
                    if not (self._volumes.containers_using(info.name) or _as_candidate(info))
                }
            volumes = [info for info in volumes if (info.name in unused) is dangling]
        return http.json_response({"Volumes": volumes, "Warnings": None})

    async def create(self, request: web.Request) -> web.Response:
        spec = await http.read_json(request, VolumeCreateRequest)
        if spec.cluster_volume_spec is not None:
            raise Unsupported("cluster volumes (CSI) are not supported: create a local volume")
        limits.check_label_limits(spec.labels or {})
        await self._previews.check_compose_project(spec.labels)
        info = await self._volumes.create(
            spec.name, driver=spec.driver or "local", options=spec.driver_opts, labels=spec.labels
        )
        return http.json_response(info, 201)

    async def inspect(self, request: web.Request) -> web.Response:
        return http.json_response(self._volumes.get(request.match_info["name"]))

    async def update(self, request: web.Request) -> web.Response:
        self._volumes.get(request.match_info["name"])
        raise Unsupported(
            "only cluster volumes can be updated, and they are not supported: create another volume and copy the data to it"
        )

    async def remove(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        if self._has_replicas(name) and name in self._volumes.names() and not self._volumes.containers_using(name):
            raise Conflict(
                f"remove {name}: volume has replicas on other nodes, which would bring its data back. "
                f"To delete it with them, run `shoal volume rm --cluster {name}` on a manager",
                ("volume", name),
            )
        await self._volumes.remove(name, force=http.query_bool(request, "force"))
        return http.empty_response()

    async def prune(self, request: web.Request) -> web.Response:
        """Remove anonymous volumes that no container or service references. The filter all=true includes named volumes,
        and those that a service can get back.
        """
        filters = QueryFilters.parse(request.query.get("filters"), _PRUNE_FILTERS)
        prune_all = filters.bool_value("all")
        selected = [
            info
            for info in msgspec.convert(await self._volumes.disk_usage(), list[VolumeInfo])
            if filters.matches_labels(info.labels or {}) and (prune_all or ANONYMOUS_LABEL in (info.labels or {}))
        ]
        try:
            unused = await self._find_unused(selected)
            kept = set() if prune_all else await self._find_returning(unused)
        except Unavailable as error:
            raise Unavailable(
                f"no volume was pruned, because no manager could confirm which volumes services use ({error.message}): "
                "try again later, or delete volumes by name with `shoal volume rm`"
            ) from None
        replicated = set(filter(self._has_replicas, unused))
        unused -= kept | replicated
        deleted = await self._volumes.remove_unused([info.name for info in selected if info.name in unused])
        removed = [info for info in selected if info.name in deleted]
        space = sum(max((info.usage_data or {}).get("Size", 0), 0) for info in removed)
        self._events.publish("volume", "prune", "", {"reclaimed": str(space)})
        report = {"VolumesDeleted": [info.name for info in removed], "SpaceReclaimed": space}
        if kept:
            report["VolumesKept"] = sorted(kept)
        if replicated:
            report["VolumesWithReplicas"] = sorted(replicated)
        return http.json_response(report)

    def _has_replicas(self, name: str) -> bool:
        """Return whether this node is the primary, and a replica would be promoted if it lost the volume."""
        placement = self._find_placement(name)
        if placement is None or placement.primary != self._node_id() or placement.pending_removal:
            return False
        return bool(placement.replicas or placement.states)  # assignments have states only for replicas

    async def _find_returning(self, unused: set[str]) -> set[str]:
        """Return the anonymous volumes that a rollback or a returning service would mount again. Raises Unavailable."""
        candidates = []
        for info in self._volumes.list():
            labels = info.labels or {}
            if info.name not in unused or SLOT_LABEL not in labels or not labels.get(VERSION_LABEL, "").isdecimal():
                continue
            if can_return_to_service(
                is_superseded=SUPERSEDED_LABEL in labels, is_empty=self._volumes.is_empty(info.name)
            ):
                candidate = PruneCandidate(
                    name=info.name,
                    service_id=labels[SLOT_LABEL].partition(".")[0],
                    spec_version=int(labels[VERSION_LABEL]),
                    stack=labels.get(STACK_LABEL, ""),
                )
                candidates.append(candidate)
        return await fetch_referenced_names(self._manager, ReferenceQuery(kind="volume", candidates=candidates))

    async def _find_unused(self, volumes: Sequence[VolumeInfo]) -> set[str]:
        """Return the names of the volumes that no container and no service references. Raises Unavailable without a manager."""
        prunable = (info for info in volumes if not self._holds_project_data(info.name))
        idle = {info.name: info for info in prunable if not self._volumes.containers_using(info.name)}
        candidates = [candidate for info in idle.values() if (candidate := _as_candidate(info))]
        referenced = await fetch_referenced_names(self._manager, ReferenceQuery(kind="volume", candidates=candidates))
        return idle.keys() - referenced

    def _holds_project_data(self, name: str) -> bool:
        """Return whether the volume stands in for a project's directory, which Docker never prunes."""
        try:
            return bool(stack_of_project_volume(name)) and not self._volumes.is_empty(name)
        except NotFound:  # removed since it was listed
            return False


def _as_candidate(info: VolumeInfo) -> PruneCandidate | None:
    """Describe the volume for the manager's reference check. Return None if it is anonymous and no slot uses it."""
    labels = info.labels or {}
    if ANONYMOUS_LABEL not in labels:
        return PruneCandidate(name=info.name)
    volume = read_slot_volume(info)
    if not is_kept_for_service(volume) or not labels.get(VERSION_LABEL, "").isdecimal():
        return None
    service_id = volume.slot.partition(".")[0]
    return PruneCandidate(name=info.name, service_id=service_id, spec_version=int(labels[VERSION_LABEL]))
