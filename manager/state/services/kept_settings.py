"""Fits a directly added route or replica count to another version of its service, for deploys and for automatic rollbacks."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from common.model import ServiceSpec, WebRoute
from manager.state.tasks.specs import route_ports, uses_ingress

PortMoves = Mapping[int, int | None]  # the successor of each task port that is no longer used, if it has one


def find_port_moves(old: ServiceSpec, new: ServiceSpec) -> PortMoves:
    """Return the task ports that only `old` uses. A port's successor is the one to which all its traffic goes in `new`."""
    before = _list_task_ports(old)
    after = _list_task_ports(new)
    moves: dict[int, int | None] = {}
    for port in {*before.values()} - {*after.values()}:
        successors = {after[address] for address in after if before.get(address) == port}
        if not successors and {*route_ports(old).values()} == {port}:  # the hostname has changed too
            successors = {*route_ports(new).values()}
        moves[port] = successors.pop() if len(successors) == 1 else None
    return moves


def _list_task_ports(spec: ServiceSpec) -> dict[str, int]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else []
    published = {
        f":{port.published_port}" if port.published_port else f"::{port.target_port}": port.target_port
        for port in ports
        if port.protocol == "tcp"
    }
    return published | route_ports(spec)


def follow_port(route: WebRoute, moves: PortMoves) -> WebRoute:
    successor = moves.get(route.port)
    return route if successor is None or route.redirect else replace(route, port=successor)


def has_static_address(spec: ServiceSpec) -> bool:
    return any(each.ipv4_address or each.ipv6_address or each.mac_address for each in spec.task_template.networks)


def carry_direct_update(before: ServiceSpec, after: ServiceSpec, target: ServiceSpec) -> ServiceSpec:
    """Return the rollback `target` with the count and the routes that an update from `before` to `after` has changed."""
    is_autoscaled = after.autoscale or target.autoscale
    if after.mode != before.mode and not is_autoscaled and not has_static_address(target):
        target = replace(target, mode=after.mode)
    if after.web == before.web or not uses_ingress(target):  # tasks outside the ingress network cannot serve a route
        return target

    moves = find_port_moves(before, target)
    changed = {route.host_path: follow_port(route, moves) for route in after.web if route not in before.web}
    removed = {route.host_path for route in before.web} - {route.host_path for route in after.web}
    labeled = route_ports(target).keys() - {route.host_path for route in target.web}
    routes = {route.host_path: route for route in target.web} | changed
    return replace(target, web=[route for address, route in routes.items() if address not in removed | labeled])
