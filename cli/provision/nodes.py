"""Reads and changes a cluster's nodes through a manager."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from common.protocol.node_access import SSH_ADDRESS_LABEL
from common.reasons import ErrorCode
from common.version import extract_shoal_version

_MAX_UPDATE_ATTEMPTS = 10


@dataclass(frozen=True, kw_only=True)
class ClusterNode:
    id: str
    hostname: str
    role: str = "worker"  # the desired role
    is_ready: bool = True
    availability: str = "active"
    version: str = ""  # of Shoal; empty if the node has never connected
    ssh_address: str = ""
    peer_address: str = ""  # HOST:PORT
    data_path: str = ""  # for overlay traffic; empty until the node has connected as a member
    manager_address: str = ""  # HOST:PORT; empty unless the node is a member of the quorum
    is_reachable_manager: bool = False
    is_leader: bool = False


@dataclass(frozen=True, kw_only=True)
class ClusterFacts:
    """Describes the cluster that hosts are to join. It has no nodes if it does not exist yet."""

    id: str = ""
    nodes: tuple[ClusterNode, ...] = ()
    data_path_port: int = 4789
    is_encrypted: bool = False  # whether all overlay networks use WireGuard
    clock_offset: tuple[float, float] | None = None  # of a manager; see RemoteHost.measure_clock

    def find_node(self, node_id: str) -> ClusterNode | None:
        return next((node for node in self.nodes if node.id == node_id), None)


def gather_cluster_facts(client: DaemonClient) -> ClusterFacts:
    nodes, swarm = list_nodes(client), client.get("/swarm")
    if not (swarm.get("JoinTokens") or {}).get("Worker"):
        raise CliError("only administrators can change the cluster's nodes: use a context with the role admin")
    before = time.time()
    now = datetime.fromisoformat(client.get("/info")["SystemTime"]).timestamp()
    return ClusterFacts(
        id=swarm.get("ID", ""),
        nodes=tuple(nodes),
        data_path_port=swarm.get("DataPathPort") or ClusterFacts.data_path_port,
        is_encrypted=bool(swarm.get("DataPathEncryption")),
        clock_offset=(now - time.time(), now - before),
    )


def list_nodes(client: DaemonClient) -> list[ClusterNode]:
    return [parse_node(node) for node in client.get("/nodes")]


def fetch_node(client: DaemonClient, node_id: str) -> ClusterNode:
    return parse_node(client.get(object_path("nodes", node_id)))


def parse_node(node: dict[str, Any]) -> ClusterNode:
    description, manager = node.get("Description") or {}, node.get("ManagerStatus") or {}
    return ClusterNode(
        id=node["ID"],
        hostname=description.get("Hostname", ""),
        role=node["Spec"]["Role"],
        availability=node["Spec"].get("Availability", "active"),
        is_ready=node["Status"]["State"] == "ready",
        version=extract_shoal_version((description.get("Engine") or {}).get("EngineVersion", "")),
        ssh_address=(node["Spec"].get("Labels") or {}).get(SSH_ADDRESS_LABEL, ""),
        peer_address=description.get("Peers", ""),
        data_path=description.get("DataPath", ""),
        manager_address=manager.get("Addr", ""),
        is_reachable_manager=manager.get("Reachability") == "reachable",
        is_leader=bool(manager.get("Leader")),
    )


def update_node(client: DaemonClient, node_id: str, *, labels: Mapping[str, str] | None = None, **fields: str) -> None:
    """Add labels to a node and set fields of its spec, unless it has them. Retries if the node changes concurrently."""
    for attempts_left in reversed(range(_MAX_UPDATE_ATTEMPTS)):
        node = client.get(object_path("nodes", node_id))
        current = {**node["Spec"], "Labels": node["Spec"].get("Labels") or {}}
        spec = {**current, **fields, "Labels": {**current["Labels"], **(labels or {})}}
        try:
            if spec != current:
                client.post(object_path("nodes", node_id, "update"), spec, version=node["Version"]["Index"])
        except ApiError as error:
            if not attempts_left or error.code != ErrorCode.VERSION_CONFLICT:
                raise
        else:
            return


def delete_node(client: DaemonClient, node_id: str) -> None:
    """Delete a node, even if it is ready. Succeeds if an earlier request has deleted it."""
    try:
        client.delete(object_path("nodes", node_id), force=True)
    except ApiError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
