"""Tests the wait for a restore after a node's removal, for services with several volumes, slots or constraints."""

import pytest
from msgspec.structs import replace

from common.model import Node, VolumePlacement
from common.model.service import Placement
from common.model.shared import Mount, VolumeOptions
from common.model.volume_copy import VolumeCopy
from common.project_paths import DATA_PATH, FILES_IMAGE_LABEL, PATH_KIND_LABEL
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.state.removal.node_data import record_node_losses
from manager.state.volumes.volumes import find_volume_conflict, find_volume_placement
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.failover_site import REPLICATED, Site, with_mount
from tests.simulation.volumes import service_with_volumes

SCHEDULED = {"backup": "offsite every=6h"}


def lose_primary(cluster: Simulation, *, matches_image: bool = False) -> None:
    """Let node a report the lineages of its volumes, and take it down."""
    node = cluster.view.get(Node, "a")
    names = [placement.spec.name for placement in cluster.view.all(VolumePlacement)]
    copies = {name: [VolumeCopy(lineage=name, epoch=1, matches_image=matches_image)] for name in names}
    description = replace(node.description, volume_copies=copies)
    cluster.commit(PutObject(replace(node, description=description)))
    cluster.settle()
    cluster.set_node("a", state="down")
    cluster.advance(10)


def remove_primary(cluster: Simulation) -> None:
    lose_primary(cluster)
    node = cluster.view.get(Node, "a")
    cluster.commit(DeleteObject(node), *record_node_losses(cluster.view, node))
    cluster.advance(100)


def test_replicated_volume_fails_over_while_its_sibling_waits() -> None:
    site = Site(service_with_volumes({"data": REPLICATED, "logs": {}}))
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


@pytest.mark.parametrize(("labels", "waits"), [({}, False), (SCHEDULED, True)])
def test_removal_by_an_earlier_release_keeps_its_outcome(labels: dict[str, str], waits: bool) -> None:
    cluster = Site(service_with_volumes({"data": labels})).cluster
    lose_primary(cluster)
    cluster.commit(DeleteObject(cluster.view.get(Node, "a")))
    cluster.advance(100)
    assert bool(find_volume_conflict(cluster.view, "data")) == waits


def test_volume_that_no_task_has_created_does_not_wait() -> None:
    cluster = Site(service_with_volumes({"data": {}})).cluster
    node = cluster.view.get(Node, "a")
    cluster.commit(DeleteObject(node), *record_node_losses(cluster.view, node))
    cluster.advance(100)
    assert find_volume_placement(cluster.view, "data").primary != "a"


@pytest.mark.parametrize(("is_unchanged", "primary"), [(True, "b"), (False, "a")])
def test_project_files_are_recreated_where_the_other_data_continues(is_unchanged: bool, primary: str) -> None:
    options = VolumeOptions(labels={PATH_KIND_LABEL: DATA_PATH, FILES_IMAGE_LABEL: "files:1"})
    files = Mount(type="volume", source="shop_path.initdb", target="/initdb", volume_options=options)
    cluster = Site(with_mount(service_with_volumes({"data": {}}), files)).cluster
    lose_primary(cluster, matches_image=is_unchanged)
    cluster.advance(600)
    assert find_volume_placement(cluster.view, files.source).primary == "a"

    cluster.commit(*choose_volume(cluster.view, "data", ChooseVolumeRequest(node="b", empty=True)))
    cluster.advance(30)
    placement = find_volume_placement(cluster.view, files.source)
    assert (placement.primary, placement.losses) == (primary, [])
    assert ("b" in [task.node_id for task in cluster.tasks("db")]) == is_unchanged
