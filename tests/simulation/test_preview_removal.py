"""Tests the expiry and removal of previews, in virtual time."""

from datetime import timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.errors import VersionConflict
from common.model import (
    SECOND,
    Config,
    ConfigSpec,
    ContainerSpec,
    Deployment,
    Node,
    Preview,
    PreviewGroup,
    PreviewGroupSpec,
    PreviewSpec,
    RegistryManifest,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    StackSpec,
    StackVariables,
    Task,
    TaskSpec,
    Volume,
    VolumePlacement,
)
from common.model.shared import Mount
from common.model.volume_copy import VolumeCopy
from manager.loops.previews import PreviewRemovalLoop
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.removal.teardown import plan_stack_removal
from manager.state.removal.preview_objects import describe_removal_blockers, is_image_name_kept
from manager.state.vault import Vault
from manager.state.volumes.preview_volumes import without_removed_previews
from manager.store.base import KINDS, DeleteObject, PutObject
from tests.simulation.cluster import Simulation, next_batch
from tests.simulation.manifests import push, spec

STACK = "shop-pr-4"
VOLUME = f"{STACK}_data"
HOUR = 3600


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    simulation.add_node("node0")
    group = PreviewGroupSpec(name="shop-pr", domain="preview.internal", expire_after=HOUR * SECOND)
    simulation.commit(PutObject(PreviewGroup(id="group", spec=group)))
    simulation.settle()
    return simulation


def register(cluster: Simulation, stack: str = STACK) -> str:
    preview = Preview(id=cluster.new_id(), spec=PreviewSpec(name=stack, group="shop-pr"), deployed_at=cluster.now)
    cluster.commit(PutObject(preview))
    return preview.id


def deploy(cluster: Simulation, stack: str = STACK) -> str:
    """Deploy a preview with one object of each kind, and return its ID."""
    id = register(cluster, stack)
    image = push(cluster, "app", repository=f"{stack}-web")
    volume = {"x-shoal": {"copies": 0}}
    project = {"services": {"web": {"image": image, "volumes": ["data:/data"]}}, "volumes": {"data": volume}}
    prepared = prepare_deployment(stack, Deployment(project=project))
    cluster.commit(*plan_deploy(cluster.view, prepared, Vault(bytes(32)), ids=cluster.new_id).changes)

    labels = {STACK_LABEL: stack}
    cluster.commit(
        PutObject(Secret(id=cluster.new_id(), spec=SecretSpec(name=f"{stack}_key", labels=labels))),
        PutObject(Config(id=cluster.new_id(), spec=ConfigSpec(name=f"{stack}_conf", labels=labels))),
    )
    if not cluster.view.find(StackVariables, "name", stack):
        cluster.commit(PutObject(StackVariables(id=cluster.new_id(), spec=StackSpec(name=stack))))
    cluster.advance(1)
    assert cluster.view.find(VolumePlacement, "name", f"{stack}_data")
    return id


def get(cluster: Simulation, kind: Any, id: str) -> Any:
    return cluster.view.get(kind, id)


def update(cluster: Simulation, kind: Any, id: str, **fields: Any) -> None:
    cluster.commit(PutObject(replace(get(cluster, kind, id), **fields)))


def update_group(cluster: Simulation, **fields: Any) -> None:
    update(cluster, PreviewGroup, "group", spec=replace(get(cluster, PreviewGroup, "group").spec, **fields))


def describe(cluster: Simulation, node_id: str, **fields: Any) -> None:
    update(cluster, Node, node_id, description=replace(get(cluster, Node, node_id).description, **fields))


def confirm_requests(cluster: Simulation) -> None:
    cluster.advance(1)
    for node in cluster.view.find(Node, "state", "ready"):
        describe(cluster, node.id, removed_volumes=[request.id for request in cluster.view.all(Volume)])
    cluster.advance(1)


def remove(cluster: Simulation, id: str) -> None:
    update(cluster, Preview, id, pending_delete=True)
    confirm_requests(cluster)


def list_objects(cluster: Simulation) -> set[tuple[str, str]]:
    kinds: Any = KINDS
    return {(kind.__name__, each.id) for kind in kinds for each in cluster.view.all(kind)}


def list_blockers(cluster: Simulation, id: str) -> list[str]:
    return describe_removal_blockers(cluster.view, get(cluster, Preview, id))


@pytest.mark.parametrize("is_down", [False, True])
def test_removal_deletes_all_objects_and_spares_a_preview_with_a_longer_number(
    cluster: Simulation, is_down: bool
) -> None:
    deploy(cluster, "shop-pr-42")  # with an identical image
    before = list_objects(cluster)
    id = deploy(cluster)
    if is_down:
        cluster.commit(*plan_stack_removal(cluster.view, STACK)[0])
        cluster.advance(1)

    remove(cluster, id)
    assert list_objects(cluster) == before


def test_removal_deletes_builds_that_were_never_deployed(cluster: Simulation) -> None:
    before = list_objects(cluster)
    id = register(cluster)
    push(cluster, "built", repository=f"{STACK}-web")
    push(cluster, "pushed", repository=f"{STACK}/tool", collectible=False)
    remove(cluster, id)
    assert list_objects(cluster) == before


def test_removal_survives_a_leader_change_after_every_commit(cluster: Simulation) -> None:
    before = list_objects(cluster)
    update(cluster, Preview, deploy(cluster), pending_delete=True)
    while batch := next_batch(cluster.queue, cluster.view):
        cluster.commit(*batch.changes)
        cluster.change_leader()
    confirm_requests(cluster)
    assert list_objects(cluster) == before


def test_step_fails_once_its_record_is_deleted(cluster: Simulation) -> None:
    id = register(cluster)
    update(cluster, Preview, id, pending_delete=True)
    late: Any = PreviewRemovalLoop().reconcile(cluster.view, id)
    cluster.commit(DeleteObject(get(cluster, Preview, id)))
    register(cluster)
    with pytest.raises(VersionConflict):
        cluster.commit(*late)


def test_expiry_counts_from_the_last_deploy(cluster: Simulation) -> None:
    id = deploy(cluster)
    cluster.advance(HOUR / 2)
    update(cluster, Preview, id, deployed_at=cluster.now)
    cluster.advance(HOUR - 1)
    assert not get(cluster, Preview, id).pending_delete
    cluster.advance(2)
    assert not cluster.view.count(Service)


@pytest.mark.parametrize("seconds", [60, 2 * HOUR])
def test_expiry_follows_a_changed_group(cluster: Simulation, seconds: int) -> None:
    id = register(cluster)
    cluster.settle()
    update_group(cluster, expire_after=seconds * SECOND)
    cluster.advance(seconds - 1)
    assert not get(cluster, Preview, id).pending_delete
    cluster.advance(2)
    assert get(cluster, Preview, id).pending_delete


def test_preview_expires_after_a_clock_that_was_ahead_is_corrected(cluster: Simulation) -> None:
    id = register(cluster)
    update(cluster, Preview, id, deployed_at=cluster.now + timedelta(days=365))
    cluster.advance(HOUR + 1)
    assert get(cluster, Preview, id).pending_delete


def test_record_waits_only_briefly_for_a_connected_node(cluster: Simulation) -> None:
    id = deploy(cluster)
    update(cluster, Preview, id, pending_delete=True)
    cluster.advance(29)
    assert get(cluster, Preview, id)
    cluster.advance(2)
    assert not get(cluster, Preview, id)
    assert cluster.view.count(Volume) == 1


def test_removal_finishes_if_a_task_never_exits(cluster: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    id = deploy(cluster)
    monkeypatch.setattr(cluster, "step", lambda task: False)
    update(cluster, Preview, id, pending_delete=True)
    cluster.advance(90)
    assert not get(cluster, Preview, id)


def test_reopened_preview_ignores_the_data_on_an_absent_node(cluster: Simulation) -> None:
    id = deploy(cluster)
    copies = {VOLUME: [VolumeCopy(lineage="old", epoch=1)]}
    describe(cluster, "node0", volumes=[VOLUME, "shop_data"], volume_copies=copies, preview_volumes={id: [VOLUME]})
    reported = get(cluster, Node, "node0").description
    cluster.add_node("node1")
    cluster.set_node("node0", state="down")
    cluster.commit(*plan_stack_removal(cluster.view, STACK, volumes=True)[0])
    remove(cluster, id)
    assert not get(cluster, Preview, id)
    assert [request.spec.name for request in cluster.view.all(Volume)] == [f"{STACK}/{id}"]

    deploy(cluster)
    assert [(task.node_id, task.status.state) for task in cluster.view.all(Task)] == [("node1", "running")]
    stored = without_removed_previews(cluster.view, reported)
    assert (stored.volumes, stored.volume_copies) == (["shop_data"], {})

    cluster.set_node("node0", state="ready")
    confirm_requests(cluster)
    assert not cluster.view.count(Volume)
    assert [placement.primary for placement in cluster.view.all(VolumePlacement)] == ["node1"]


@pytest.mark.parametrize("is_pinned", [True, False])
def test_image_stays_while_production_needs_it(cluster: Simulation, is_pinned: bool) -> None:
    id = deploy(cluster)
    image = push(cluster, "promoted", repository=f"{STACK}-web")
    cluster.create("web", spec(image if is_pinned else image.partition("@")[0]))
    remove(cluster, id)
    assert [manifest.digest for manifest in cluster.view.all(RegistryManifest)] == [image.partition("@")[2]]
    assert list_blockers(cluster, id) == [f"image {STACK}-web is needed by service web"]
    assert not cluster.view.count(VolumePlacement)

    cluster.remove("web")
    cluster.advance(10)
    assert not get(cluster, Preview, id)
    assert not cluster.view.count(RegistryManifest)


@pytest.mark.parametrize(("source", "is_kept"), [(VOLUME, True), ("{{.Node.ID}}", False)])
def test_volume_stays_while_production_mounts_it(cluster: Simulation, source: str, is_kept: bool) -> None:
    id = deploy(cluster)
    container = ContainerSpec(image="web:1", mounts=[Mount(type="volume", source=source, target="/data")])
    cluster.create("web", ServiceSpec(name="web", mode=spec("").mode, task_template=TaskSpec(container_spec=container)))
    remove(cluster, id)
    assert bool(get(cluster, Preview, id)) == is_kept
    if is_kept:
        assert list_blockers(cluster, id) == [f"volume {VOLUME} is needed by service web"]
        assert not cluster.view.count(Volume)


def test_secret_stays_while_a_group_lists_it(cluster: Simulation) -> None:
    id = deploy(cluster)
    update_group(cluster, secrets=[f"{STACK}_key"])
    remove(cluster, id)
    assert list_blockers(cluster, id) == [f"secret {STACK}_key is listed by preview group shop-pr"]

    update_group(cluster, secrets=[])
    cluster.settle()
    assert not get(cluster, Preview, id)


@pytest.mark.parametrize("name", [f"localhost:5000/{STACK}-web:latest", f"docker.io/library/{STACK}-web:latest"])
def test_late_node_keeps_the_image_names_of_a_reopened_preview(cluster: Simulation, name: str) -> None:
    assert not is_image_name_kept(cluster.view, name, "former")
    id = register(cluster)
    assert is_image_name_kept(cluster.view, name, "former")
    assert not is_image_name_kept(cluster.view, name, id)


def test_late_node_keeps_the_image_names_that_a_removed_group_has_released(cluster: Simulation) -> None:
    cluster.commit(DeleteObject(get(cluster, PreviewGroup, "group")))
    assert is_image_name_kept(cluster.view, f"docker.io/library/{STACK}-web:latest", "former")
