"""Endpoints that list the nodes to which services are pinned, change them, and declare host paths as shared."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from aiohttp import web
from msgspec import UNSET
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.errors import Conflict, InvalidArgument
from common.model import Cluster, Node, Service, SlotPin
from common.protocol.slot_pins import PINS_PATH, PinListing, PinSummary, RepinRequest, RepinResult, SharedPathsRequest
from common.specs.bind_mounts import normalize_host_path
from manager.api.base import Endpoints
from manager.findings.data_locations import data_location_findings
from manager.findings.empty_paths import list_empty_path_warnings
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.lookup import node_name, require_object
from manager.state.scoped_view import view_for_caller
from manager.state.services.repin import plan_repin
from manager.state.volumes.slot_pins import current_slot_pins, describe_pin_reasons, without_shared_paths
from manager.store.base import Change, PutObject, StoreView

MAX_SHARED_PATHS_LENGTH = 4096  # characters


class SlotPinsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PINS_PATH, self.list_pins),
            web.post(PINS_PATH, self.set_shared_paths),
            web.post(f"{PINS_PATH}/{{name}}", self.repin),
        ]

    async def list_pins(self, request: web.Request) -> web.Response:
        """List the pins of all services, or with `stack` those of one stack. Deploy users see only their own services.

        `GET /shoal/v1/cluster/pins`: Lists the [pinned tasks](placement.md) as `Pins`, with the cluster's `SharedPaths` and
        `Warnings` about data in unexpected places. `HostData` has the written host paths by node, if there are any. `stack`
        limits them to one stack.
        """
        view, stack = self._context.view, request.query.get("stack", "")
        visible = view_for_caller(view, caller.current_caller())
        services = [*(visible.find(Service, "stack", stack) if stack else visible.all(Service))]
        stored = visible.find(SlotPin, "stack", stack) if stack else visible.all(SlotPin)
        current = [pin for service in services for pin in current_slot_pins(view, service)]
        pins = {pin.spec.name: pin for pin in (*stored, *current)}
        summaries = [_summarize_pin(view, pin) for pin in pins.values()]
        findings = [finding for service in services for finding in data_location_findings(view, service)]
        warnings = [f"{finding.text}. To fix this, {finding.remedy}" for finding in findings]
        warnings += (warning for service in services for warning in list_empty_path_warnings(view, service))
        listing = PinListing(
            pins=sorted((pin for pin in summaries if pin.reasons), key=lambda pin: (pin.service, pin.slot)),
            shared_paths=[path for cluster in view.all(Cluster) for path in cluster.shared_paths],
            warnings=warnings,
            host_data=_locate_host_data(view, current) or UNSET,
        )
        return http.json_response(listing)

    async def set_shared_paths(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/pins`: Replaces the list of [shared paths](placement.md#shared-paths). Body:
        `{"Paths": "/mnt/nfs,/srv/media"}`.
        """
        paths = _parse_shared_paths((await http.read_json(request, SharedPathsRequest)).paths)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            cluster = next(iter(view.all(Cluster)))
            return [PutObject(replace(cluster, shared_paths=paths))] if cluster.shared_paths != paths else [], None

        return await self._commit_and_respond(build)

    async def repin(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/pins/SERVICE`: [Moves a pinned service](placement.md#move-a-pinned-service) to another node,
        **without copying its host paths or anonymous volumes**. Body: `{"Node": "node3"}`. If the service is pinned to several
        nodes, add `"Source"` to select the node that it leaves.
        """
        body = await http.read_json(request, RepinRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], RepinResult]:
            target = require_object(view, Node, body.node)
            plan = plan_repin(view, request.match_info["name"], target, body.source)
            if plan.changes:
                _check_accepts_tasks(target)
            warnings = [*plan.abandoned, *_placement_warnings(view, plan.services, target)]
            return plan.changes, RepinResult(services=plan.services, warnings=warnings, pinned=plan.is_pinned)

        return http.json_response(await self._context.transact(build))


def _summarize_pin(view: StoreView, pin: SlotPin) -> PinSummary:
    node = view.get(Node, pin.node_id)
    return PinSummary(
        service=pin.service_name,
        slot=pin.slot,
        node=pin.node_name,
        node_state=node.status.state if node else "removed",
        reasons=describe_pin_reasons(view, pin),
    )


def _locate_host_data(view: StoreView, pins: Iterable[SlotPin]) -> dict[str, list[str]]:
    by_node: dict[str, set[str]] = {}
    for pin in pins:
        for path in without_shared_paths(view, pin.host_paths):
            by_node.setdefault(pin.node_name, set()).add(path)
    return {name: sorted(paths) for name, paths in sorted(by_node.items())}


def _parse_shared_paths(text: str) -> list[str]:
    if len(text) > MAX_SHARED_PATHS_LENGTH:
        raise InvalidArgument(f"the shared paths exceed {MAX_SHARED_PATHS_LENGTH} characters: name a common parent")
    paths = [normalize_host_path(path.strip()) for path in text.split(",") if path.strip()]
    for path in paths:
        if not path.startswith("/") or path == "/" or not path.isprintable():
            raise InvalidArgument(
                f"invalid shared path {path!r}: use the absolute path of a directory, such as /mnt/nfs"
            )
    return sorted(set(paths))


def _check_accepts_tasks(node: Node) -> None:
    state = node.spec.availability if node.status.state == "ready" else node.status.state
    if state != "active":
        raise Conflict(f"node {node_name(node)} is in state {state}: choose another node", ("node", node.id))


def _placement_warnings(view: StoreView, names: Sequence[str], node: Node) -> Iterator[str]:
    """Warn instead of refusing, because a deploy that changes the placement is accepted only after the pin has moved."""
    for service in (service for name in names for service in view.find(Service, "name", name)):
        if not node_satisfies_placement(node, service.spec.task_template):
            yield f"service {service.spec.name} cannot start on node {node_name(node)} until you deploy a placement that allows it"
