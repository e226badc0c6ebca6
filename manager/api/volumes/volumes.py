"""Endpoints that list, remove and move volumes across the cluster."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import optional_timestamp_json, timestamp_json
from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Conflict, NotFound
from common.ids import random_object_id
from common.model import EPOCH, Cluster, Node, Service, Volume, VolumeLoss, VolumePlacement, VolumeSpec, VolumeState
from common.model.base import EngineSpec
from common.responses.volumes import (
    ClusterVolumeJson,
    ComposeEntryJson,
    VolumeLossJson,
    VolumePlacementJson,
    VolumeReplicaJson,
    VolumeWithEntryJson,
)
from common.text.sizes import format_size
from manager.api.base import Endpoints
from manager.api.serializers import optional_time
from manager.loops.volumes.volume_moves import is_reinstating, request_volume_move
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.scheduling.scheduler.pins import find_volume_anchor
from manager.scheduling.scheduler.replicas import can_host_volumes, has_free_space, replica_shortage_reason, volume_size
from manager.stacks.volumes.compose_entries import find_backup_entry
from manager.state.images.standby import describe_move_image_wait
from manager.state.lookup import node_name, require_object
from manager.state.references import ReferenceReason, find_references, referencing_services
from manager.state.scoped_view import StackOwnership
from manager.state.volumes.colocation import colocated_volumes
from manager.state.volumes.slot_pins import describe_pin_reasons, repin_command
from manager.state.volumes.volume_lineage import list_current_replicas
from manager.state.volumes.volume_losses import (
    describe_volume_loss,
    find_abandoned_data,
    list_set_aside_volumes,
    suggest_loss_remedy,
)
from manager.state.volumes.volumes import (
    find_volume_owner,
    find_volume_placement,
    is_node_ready,
    is_primary_available,
    last_backup_time,
    services_pinned_to_volume,
)
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.store.indices import TEMPLATE_KEY
from manager.validation.in_use import check_volume_unused

PATH = "/shoal/v1/cluster/volumes"


class MoveVolumeRequest(EngineSpec, frozen=True, kw_only=True):
    """A request to move a volume. `node` is a name or an ID."""

    node: str


class VolumeSettingsRequest(EngineSpec, frozen=True, kw_only=True):
    """Cluster volume settings. `places_all_volumes` pins every service to its volumes, or else only those that declare it."""

    places_all_volumes: bool = msgspec.field(name="Homes")


class VolumesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        item_path = f"{PATH}/{{name}}"
        return [
            web.get(PATH, self.list),
            web.post(PATH, self.configure),
            web.delete(item_path, self.remove),
            web.post(f"{item_path}/move", self.move),
        ]

    async def list(self, request: web.Request) -> web.Response:
        """List the volumes that nodes report, or with `lost` those with a data loss. Deploy users see only their own."""
        user, view = caller.current_caller(), self._context.store.view()
        owners = StackOwnership(view, user.stacks)
        names = sorted({*view.sizes(Node, "volume"), *(placement.spec.name for placement in view.all(VolumePlacement))})
        if http.query_bool(request, "lost"):
            names = sorted(placement.spec.name for placement in view.find(VolumePlacement, "lost", "true"))
        if only := request.query.get("name"):
            names = [name for name in names if name == only]
        if user.role == DEPLOY:
            names = [name for name in names if user.has_stack(owners.owner_of_name(name))]

        volumes = [_volume_json(view, name, _service_names(view, name)) for name in names]
        if http.query_bool(request, "entries"):
            return http.json_response([_with_backup_entry(view, volume) for volume in volumes])
        return http.json_response(volumes)

    async def configure(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/volumes`: With the body `{"Homes": true}`, services from `stack deploy` and `service create`
        also run on their volumes' primary node, as after `shoal swarm update --volumes pinned`. The
        [exceptions](volumes.md#placement) for stacks of `shoal up`, such as global services, apply to them too. `false` is
        `--volumes any`: even such a service with one replica can then start on another node with an empty volume, unless that
        volume has replicas or a backup schedule.
        """
        body = await http.read_json(request, VolumeSettingsRequest)

        def change(view: StoreView) -> tuple[Sequence[Change], None]:
            cluster = next(iter(view.all(Cluster)))
            pins_all = body.places_all_volumes
            updated = replace(cluster, places_all_volumes=pins_all, places_only_declared_volumes=not pins_all)
            return [PutObject(updated)] if updated != cluster else [], None

        return await self._commit_and_respond(change)

    async def remove(self, request: web.Request) -> web.Response:
        """Remove a volume and its replicas from all nodes. Nodes that are down remove them when they return.

        The local daemon sets `exists` if a node has the volume, which the managers may not know (worker/api/cluster/volumes.py).
        """
        name = request.match_info["name"]
        exists = http.query_bool(request, "exists")
        return await self._commit_and_respond(lambda view: (_remove_volume(view, name, exists=exists), None))

    async def move(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/volumes/NAME/move`: Starts to move a volume, together with its services and their other
        volumes. Body: `{"Node": "node3"}`.
        """
        body, name = await http.read_json(request, MoveVolumeRequest), request.match_info["name"]
        return await self._commit_and_respond(lambda view: (move_volume(view, name, body.node), None))


def _remove_volume(view: StoreView, name: str, *, exists: bool) -> Sequence[Change]:
    """Replace any earlier request, which a node may have declined."""
    if not exists and find_volume_placement(view, name) is None and not view.size(Node, "volume", name):
        raise NotFound(f"no such volume: {name}", ("volume", name))
    if owner := find_volume_owner(view, name):
        raise Conflict(f"volume {name} is in use by service {owner.service_name}", ("volume", name))
    check_volume_unused(view, name)
    request = Volume(id=random_object_id(), spec=VolumeSpec(name=name))
    return [*map(DeleteObject, view.find(Volume, "name", name)), PutObject(request)]


def _list_removing_nodes(view: StoreView, name: str, placement: VolumePlacement | None) -> list[str]:
    """Return the names of the nodes that have yet to delete the volume or their replica of it."""
    nodes = [
        node
        for request in view.find(Volume, "name", name)
        for node in view.find(Node, "volume", name)
        if request.id not in node.description.removed_volumes
    ]
    if placement and placement.pending_removal:
        nodes += filter(None, (view.get(Node, id) for id in placement.states if id != placement.primary))
    return sorted({node_name(node) for node in nodes})


def move_volume(view: StoreView, name: str, target: str) -> Sequence[Change]:
    """Return the changes that move a volume, and the volumes colocated with it, to node `target`. Raises NotFound, Conflict."""
    node, placement = require_object(view, Node, target), require_volume_placement(view, name)
    changes = []
    for member in colocated_volumes(view, placement):
        if member is placement or member.move_target or is_primary_available(view, member):
            if node.id != member.primary:
                check_can_move(view, member, node)
            elif is_reinstating(member):
                continue
            updated = request_volume_move(view, member, node.id)
            if (updated.move_target, member.closed, member.abort_reason, member.revert_to) != (
                member.move_target,
                False,
                "",
                "",
            ):
                changes.append(PutObject(updated))
    return changes


def require_volume_placement(view: StoreView, name: str) -> VolumePlacement:
    if placement := find_volume_placement(view, name):
        return placement
    if not view.size(Node, "volume", name):
        raise NotFound(f"no such volume: {name}", ("volume", name))
    raise Conflict(
        f"volume {name} is not managed by the cluster: no service deployed with `shoal up` uses it", ("volume", name)
    )


def check_can_move(view: StoreView, placement: VolumePlacement, node: Node, *, needs_space: bool = True) -> None:
    name, subject = node_name(node), ("volume", placement.spec.name)
    if is_reinstating(placement):
        raise Conflict(f"volume {placement.spec.name} is switching to {placement.revert_to}: try again later", subject)
    if not is_node_ready(view, placement.primary):
        raise Conflict(f"cannot move volume {placement.spec.name}: its primary node is down", subject)
    if placement.owner:
        raise Conflict(f"volume {placement.spec.name} is anonymous, and moves only when its node is drained", subject)
    if not can_host_volumes(node):
        state = node.status.state if node.status.state != "ready" else node.spec.availability
        if state == "active" and node.status.shutdown:
            state = "shutting down"
        raise Conflict(f"node {name} cannot accept volumes: it is in state {state}", subject)
    if needs_space and not has_free_space(placement, node):
        needed, free = format_size(volume_size(placement), 3), format_size(node.description.free_space or 0, 3)
        raise Conflict(
            f"not enough free space on node {name}: the volume needs {needed}, about {free} is available", subject
        )
    if pin := find_volume_anchor(view, placement.spec.name, node.id):
        raise Conflict(
            f"service {pin.service_name} uses the volume, and also {describe_pin_reasons(view, pin)[0]} on node "
            f"{pin.node_name}, which cannot be moved. Copy that data and run `{repin_command(view, pin.service_name, pin)}`, "
            "which moves the volume too",
            subject,
        )
    for service, _ in services_pinned_to_volume(view, placement.spec.name):
        if not node_satisfies_placement(node, service.spec.task_template):
            raise Conflict(
                f"service {service.spec.name} uses the volume but cannot run on node {name}: check its placement constraints",
                subject,
            )


def _volume_json(view: StoreView, name: str, services: Iterable[str]) -> ClusterVolumeJson:
    placement = find_volume_placement(view, name)
    nodes = {node.id: node for node in view.find(Node, "volume", name)}
    placement_fields: VolumePlacementJson = _placement_json(view, placement) if placement else {}
    return {
        **placement_fields,
        "Name": name,
        "Home": _node_name_by_id(view, placement.primary) if placement else "",
        "Nodes": [
            {"ID": node.id, "Name": node_name(node), "State": node.status.state}
            for node in sorted(nodes.values(), key=node_name)
        ],
        "Services": sorted(services),
        "Removing": _list_removing_nodes(view, name, placement),
    }


def _placement_json(view: StoreView, placement: VolumePlacement) -> VolumePlacementJson:
    """Serialize replication and backup status. `Wanted` is the desired replica count, and `Taken` is a replica's snapshot time."""
    primary = placement.states.get(placement.primary, VolumeState())
    replicas = {
        id: placement.states.get(id, VolumeState())
        for id in (*placement.replicas, *placement.states)
        if id != placement.primary
    }
    error = next((state.error for state in (primary, *replicas.values()) if state.error), "")
    return {
        "HomeID": placement.primary,
        "HomeState": _node_state(view, placement.primary),
        "Size": volume_size(placement),
        "Wanted": placement.spec.copies,
        "Copies": [
            _replica_json(view, placement, id, state)
            for id, state in replicas.items()
            if id in placement.replicas or state.taken_at != EPOCH
        ],
        "Aside": [{"Node": _node_name_by_id(view, id), "Name": name} for id, name in list_set_aside_volumes(placement)],
        "Losses": [_loss_json(view, placement, loss) for loss in placement.losses],
        "RevertTo": placement.revert_to,
        "Moving": _node_name_by_id(view, placement.move_target),
        "Closed": placement.closed,
        "Note": placement.abort_reason,
        "Trouble": error or describe_move_image_wait(view, placement) or replica_shortage_reason(view, placement),
        "Target": placement.spec.backup.to if placement.spec.backup else "",
        "BackedUp": optional_timestamp_json(optional_time(last_backup_time(placement))),
        "Saving": {"Since": timestamp_json(primary.backup_started_at), "Percent": primary.backup_percent}
        if primary.backup_started_at != EPOCH
        else None,
    }


def _replica_json(view: StoreView, placement: VolumePlacement, node_id: str, state: VolumeState) -> VolumeReplicaJson:
    replica: VolumeReplicaJson = {
        "Node": _node_name_by_id(view, node_id),
        "State": _node_state(view, node_id),
        "Taken": optional_timestamp_json(optional_time(state.taken_at)),
    }
    if state.taken_at != EPOCH and node_id not in list_current_replicas(placement):
        replica["Outdated"] = True
    return replica


def _loss_json(view: StoreView, placement: VolumePlacement, loss: VolumeLoss) -> VolumeLossJson:
    aside = find_abandoned_data(view, placement, loss)
    return {
        "At": timestamp_json(loss.at),
        "Node": loss.node_name,
        "Taken": optional_timestamp_json(optional_time(loss.replica_taken_at)),
        "Aside": aside.name if aside else "",
        "Message": describe_volume_loss(view, placement, loss),
        "Next": suggest_loss_remedy(view, placement, loss),
    }


def _node_name_by_id(view: StoreView, id: str) -> str:
    node = view.get(Node, id) if id else None
    return node_name(node) if node else ""


def _node_state(view: StoreView, id: str) -> str:
    node = view.get(Node, id)
    return node.status.state if node else "removed"


def _with_backup_entry(view: StoreView, volume: ClusterVolumeJson) -> VolumeWithEntryJson:
    return {**volume, "BackupEntry": _find_visible_backup_entry(view, volume["Name"])}


def _find_visible_backup_entry(view: StoreView, volume: str) -> ComposeEntryJson | None:
    user = caller.current_caller()
    services = [*view.find(Service, "volume", volume), *view.find(Service, "volume", TEMPLATE_KEY)]
    for service in sorted(services, key=lambda service: service.spec.name):
        entry = find_backup_entry(view, service.spec, volume)
        if entry and (user.role != DEPLOY or user.has_stack(entry["Stack"])):
            return entry
    return None


def _service_names(view: StoreView, volume: str) -> list[str]:
    if owner := find_volume_owner(view, volume):
        return [owner.service_name]
    references = find_references(view, "volume", volume)
    return [service.spec.name for service in referencing_services(references, ReferenceReason.SPEC)]
