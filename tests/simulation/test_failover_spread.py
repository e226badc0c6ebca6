"""Tests how the volumes of a lost node are distributed over the surviving nodes."""

from collections import Counter

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import ServiceSpec, VolumePlacement
from tests.simulation.cluster import Simulation
from tests.simulation.project_specs import bind, deploy, service
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

DATABASES = [volume_service_spec(f"db{n}", f"data{n} log{n}", copies="2") for n in range(4)]


def fail_over(specs: list[ServiceSpec], *, lagging: str = "", new_leader: bool = False) -> dict[str, str]:
    """Start the services on node0, and lose that node. Return the new primaries by volume name."""
    cluster = Simulation()
    cluster.add_node("node0")
    deploy(cluster, *specs)
    cluster.add_node("node1")
    cluster.add_node("node2")
    volumes = [SimulatedVolume(cluster, placement.spec.name) for placement in cluster.view.all(VolumePlacement)]
    for volume in volumes:
        volume.run_round()

    if lagging:
        cluster.set_node(lagging, state="down")
        cluster.advance(5)
        for volume in volumes:
            volume.run_round()
        cluster.set_node(lagging, state="ready")

    cluster.set_node("node0", state="down")
    if new_leader:
        cluster.change_leader()
    cluster.advance(120)
    return {volume.name: volume.placement.primary for volume in volumes}


@pytest.mark.parametrize("new_leader", [False, True])
def test_services_spread_evenly_and_keep_their_volumes_together(new_leader: bool) -> None:
    primaries = fail_over(DATABASES, new_leader=new_leader)
    assert Counter(primaries.values()) == {"node1": 4, "node2": 4}
    assert all(primaries[f"data{n}"] == primaries[f"log{n}"] for n in range(4))


def test_newest_data_takes_precedence_over_spreading() -> None:
    assert set(fail_over(DATABASES, lagging="node2").values()) == {"node1"}


def test_stack_that_mounts_the_docker_socket_stays_together() -> None:
    specs = [*DATABASES, service(bind("/var/run/docker.sock"), name="watcher")]
    stack = [replace(spec, labels={**spec.labels, STACK_LABEL: "shop"}) for spec in specs]
    assert set(fail_over(stack).values()) in ({"node1"}, {"node2"})
