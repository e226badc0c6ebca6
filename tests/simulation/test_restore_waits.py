"""Tests the wait for a restore after a node's removal, for services with several volumes, slots or constraints."""

from msgspec.structs import replace

from common.model import Node, VolumePlacement
from common.model.service import Placement
from common.model.volume_copy import VolumeCopy
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.state.volumes.volumes import find_volume_conflict
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.failover_site import REPLICATED, Site
from tests.simulation.volumes import service_with_volumes

SCHEDULED = {"backup": "offsite every=6h"}


def remove_primary(cluster: Simulation) -> None:
    """Let node a report the lineages of its volumes, and remove it."""
    node = cluster.view.get(Node, "a")
    names = [placement.spec.name for placement in cluster.view.all(VolumePlacement)]
    description = replace(node.description, volume_copies={name: [VolumeCopy(lineage=name, epoch=1)] for name in names})
    cluster.commit(PutObject(replace(node, description=description)))
    cluster.settle()
    cluster.set_node("a", state="down")
    cluster.advance(10)
    cluster.commit(DeleteObject(cluster.view.get(Node, "a")))
    cluster.advance(100)


def test_replicated_volume_fails_over_while_its_sibling_waits() -> None:
    site = Site(service_with_volumes({"data": REPLICATED, "logs": SCHEDULED}))
    remove_primary(site.cluster)
    assert site.primary != "a"
    assert not site.is_serving
    (task,) = (task for task in site.cluster.tasks("db") if not task.node_id)
    assert f"`shoal volume choose logs {site.primary} --empty`" in task.status.err

    request = ChooseVolumeRequest(node=site.primary, empty=True)
    site.cluster.commit(*choose_volume(site.cluster.view, "logs", request))
    site.cluster.advance(10)
    assert site.is_serving


def test_volume_of_a_slot_starts_empty() -> None:
    cluster = Simulation()
    cluster.add_node("a")
    cluster.create("db", service_with_volumes({"db-{{.Task.Slot}}": SCHEDULED}))
    cluster.work()
    cluster.add_node("b")
    remove_primary(cluster)
    assert "b" in [task.node_id for task in cluster.tasks("db")]


def test_suggested_node_satisfies_the_constraints() -> None:
    spec = service_with_volumes({"data": SCHEDULED})
    template = replace(spec.task_template, placement=Placement(constraints=["node.id!=b"]))
    site = Site(replace(spec, task_template=template))
    remove_primary(site.cluster)
    assert "`shoal volume choose data c --empty`" in find_volume_conflict(site.cluster.view, "data")
