"""Queries the lab's daemons for the containers and services on the overlay networks, with their addresses."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from examples.lab.host import Host
from tests.chaos.clients import call_api
from tests.joins.plan import NETWORKS, Plan

SERVICE_NAME_LABEL = "com.docker.swarm.service.name"


class NetworkMember(msgspec.Struct, frozen=True):
    """Describes a running container. `path` is its network namespace, and `addresses` maps each network name to its IP addresses."""

    id: str
    name: str
    service: str
    host: str
    path: Path
    addresses: Mapping[str, tuple[str, ...]]


def list_members(hosts: Iterable[Host]) -> list[NetworkMember]:
    """Return the running containers on `hosts`, whose daemons must be up."""
    return [_parse_member(host, shown) for host in hosts for shown in _get(host, "/containers/json")]


def describe_plan_mismatch(found: Iterable[NetworkMember], plan: Plan, down: Iterable[str] = ()) -> str:
    """Describe the first difference between the running containers and the plan, or return "" if they match."""
    wanted = {(name, tuple(networks)) for name, (host, networks) in plan.guests.items() if host not in down}
    guests = {(member.name, _network_names(member)) for member in found if not member.service}
    if wanted != guests:
        return f"attached containers are {sorted(guests)} instead of {sorted(wanted)}"
    for name, (replicas, networks) in plan.services.items():
        tasks = [_network_names(member) for member in found if member.service == name]
        if tasks != [networks] * replicas:
            return f"tasks of {name} are on {tasks} instead of {replicas} on {networks}"
    if more := {member.service for member in found if member.service} - plan.services.keys():
        return f"removed services still have tasks: {more}"
    return ""


def service_vips(manager: Host) -> dict[str, dict[str, str]]:
    """Return each service's virtual IPs as service name → network name → address."""
    names = {network["Id"]: network["Name"] for network in _get(manager, "/networks")}
    return {
        service["Spec"]["Name"]: {
            names.get(vip["NetworkID"], ""): vip["Addr"].partition("/")[0]
            for vip in service.get("Endpoint", {}).get("VirtualIPs") or []
        }
        for service in _get(manager, "/services")
    }


def _get(host: Host, path: str) -> Any:
    status, answer = call_api(host, "GET", path)
    assert status == 200, f"{host.name} {path}: {answer}"
    return answer


def _parse_member(host: Host, shown: dict[str, Any]) -> NetworkMember:
    networks = shown["NetworkSettings"]["Networks"]
    return NetworkMember(
        id=shown["Id"],
        name=shown["Names"][0].removeprefix("/"),
        service=shown["Labels"].get(SERVICE_NAME_LABEL, ""),
        host=host.name,
        path=host.root / "run/shoal/netns" / shown["Id"],
        addresses={
            name: tuple(filter(None, (on["IPAddress"], on["GlobalIPv6Address"])))
            for name, on in networks.items()
            if name in NETWORKS
        },
    )


def _network_names(member: NetworkMember) -> tuple[str, ...]:
    return tuple(name for name in NETWORKS if name in member.addresses)
