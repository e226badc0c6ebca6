"""Makes the survivor of two servers a working cluster. Each step can be repeated.

A manager has the cluster's state, and continues with it. A worker has only its volumes and replicas, so it starts a new cluster.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.provision.checks import check_ports
from cli.provision.facts import HostFacts
from cli.provision.findings import Finding
from cli.provision.plan import MANAGER_PORT
from cli.provision.progress import Report, wait_until
from cli.provision.remote import RemoteHost
from common.protocol.node_data import NO_MANAGER_WARNING, OWN_NODE_DATA_PATH

if TYPE_CHECKING:
    from common.responses.nodes import DataLossWarningsJson

_VOLUMES_PATH = "shoal/v1/cluster/volumes"
_MOUNT_PATH_LABEL = "shoal.path"
_SERVICE_LABEL = "com.docker.swarm.service.name"


class SurvivingVolume(NamedTuple):
    name: str
    taken_at: str  # of a replica, in RFC 3339 format; "" for the volume itself

    def describe_data(self) -> str:
        if not self.taken_at:
            return "current"
        return f"replica of {self.taken_at[:19].replace('T', ' ')} UTC"


def list_surviving_volumes(host: RemoteHost) -> list[SurvivingVolume]:
    """Read the cluster's volumes and complete replicas from the disk, because no manager can list them."""
    lines = (line.partition(" ") for line in host.run("list_cluster_volumes").splitlines())
    by_name = {name: SurvivingVolume(name, taken_at) for name, _, taken_at in lines}
    return sorted(by_name.values())


def describe_anonymous_volumes(host: RemoteHost) -> list[str]:
    """Describe the anonymous volumes of the host's tasks, which the services of a new cluster do not inherit."""
    lines = []
    for volume in host.daemon.get("/volumes", filters={"label": [_MOUNT_PATH_LABEL]})["Volumes"] or ():
        labels = volume["Labels"]
        lines.append(f"{labels[_MOUNT_PATH_LABEL]} of service {labels.get(_SERVICE_LABEL, '?')}: {volume['Name']}")
    return sorted(lines)


def check_survivor(host: RemoteHost, facts: HostFacts) -> Iterator[Finding]:
    """Check that the host has lost its cluster, and that no better way to recover it exists."""
    if facts.daemon is None:
        yield Finding(facts.name, "its shoald does not respond: start it with `systemctl start shoald`")
    elif facts.daemon.is_locked:
        yield Finding(facts.name, "is a locked manager: run `shoal swarm unlock` on it")
    elif facts.daemon.is_manager:
        yield from _check_manager(host)
    else:
        yield from _check_worker(host)
        yield from check_ports(facts, [MANAGER_PORT])


def _check_manager(host: RemoteHost) -> Iterator[Finding]:
    swarm = host.daemon.get("/info")["Swarm"]
    nodes = swarm.get("Nodes")
    if not nodes:
        yield Finding(host.name, "its manager is still starting: try again in a moment")
    elif nodes > 1 and not swarm.get("Error"):
        yield Finding(
            host.name, "manages a working cluster: drop a lost server with `shoal cluster remove --force HOST`"
        )
    elif nodes > 2:
        yield Finding(host.name, f"is one of {nodes} nodes: run `shoal swarm init --force-new-cluster` on it instead")


def _check_worker(host: RemoteHost) -> Iterator[Finding]:
    node_data: DataLossWarningsJson = host.daemon.get(OWN_NODE_DATA_PATH)
    if NO_MANAGER_WARNING not in node_data["Warnings"]:
        yield Finding(host.name, "still reaches its manager: to replace that server, use `shoal node promote`")
    elif len(host.daemon.get("/info")["Swarm"].get("RemoteManagers") or ()) > 1:
        yield Finding(
            host.name,
            "is a worker of several managers: run `shoal swarm init --force-new-cluster` on one of them, or use "
            "`shoal cluster restore` if all are lost",
        )


def adopt_volumes(manager: DaemonClient, node_id: str, volumes: Sequence[SurvivingVolume], report: Report) -> None:
    """Make the node the primary of each volume.

    Its own volumes need a new epoch too: the lost manager may return and fail them over to its stale replicas.
    """

    def choose(name: str) -> bool:
        manager.post(object_path(_VOLUMES_PATH, name, "choose"), {"Node": node_id})
        return True

    for volume in volumes:
        wait_until(partial(choose, volume.name), f"the node to report volume {volume.name}", report)
