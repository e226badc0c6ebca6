"""Tests the rollback of a service to a version from before a path inside its mount of `.` got its own volume."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import ContainerSpec, ServiceMode, ServiceSpec
from common.model.service import Dependency, Placement, Replicated, TaskRestartPolicy, UpdateConfig
from common.model.shared import Mount, VolumeOptions
from common.project_paths import (
    AUTOMATIC,
    CONTENT_POLICY_LABEL,
    DATA_PATH,
    FILES_IMAGE_LABEL,
    FILES_SUBPATH_LABEL,
    PATH_KIND_LABEL,
)
from manager.loops.updates.rollback import roll_back_service
from manager.state.tasks.specs import task_spec
from tests.simulation.cluster import Simulation, template
from tests.simulation.volumes import SimulatedVolume


def mount(path: str, image: str = "", subpath: str = "") -> Mount:
    labels = {PATH_KIND_LABEL: DATA_PATH}
    if image:
        labels |= {FILES_IMAGE_LABEL: image, CONTENT_POLICY_LABEL: AUTOMATIC}
    if subpath:
        labels[FILES_SUBPATH_LABEL] = subpath
    options = VolumeOptions(subpath="content", labels=labels)
    return Mount(type="volume", source=f"shop_path.{path}", target=f"/app/{path}".rstrip("/"), volume_options=options)


ROOT = mount("", "files:project")
UPLOADS = mount("uploads")


def spec(image: str, *mounts: Mount, order: str = "stop-first", node: str = "") -> ServiceSpec:
    placement = Placement(constraints=[f"node.id=={node}"] if node else [])
    return ServiceSpec(
        name=image.partition(":")[0],
        labels={COMPOSE_MODE_LABEL: ""},
        task_template=template(container_spec=ContainerSpec(image=image, mounts=[*mounts]), placement=placement),
        mode=ServiceMode(replicated=Replicated(replicas=1)),
        update_config=UpdateConfig(order=order, failure_action="rollback"),
    )


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    simulation.add_node("node0")
    simulation.create("web", spec("web:1", ROOT))
    simulation.advance(60)
    SimulatedVolume(simulation, ROOT.source).run_round()
    return simulation


def restored_mounts(cluster: Simulation) -> list[Mount]:
    (task,) = cluster.running("web")
    container = task_spec(cluster.view, task).container_spec
    assert container.image == "web:1"
    assert cluster.service("web").update_status.state == "rollback_completed"
    return container.mounts


def reject_update(cluster: Simulation) -> None:
    cluster.advance(60)
    cluster.rejects = lambda task: task.spec_version.index == 2
    cluster.update("web", spec("web:2", ROOT, UPLOADS, order="start-first"))
    cluster.advance(300)


@pytest.mark.parametrize("is_automatic", [True, False])
def test_a_rollback_keeps_later_volumes_mounted_with_its_own_files(cluster: Simulation, is_automatic: bool) -> None:
    cluster.fails = lambda task: is_automatic and task.spec_version.index == 2
    cluster.update("web", spec("web:2", ROOT, UPLOADS, mount("src", "files:src")))
    cluster.advance(300)
    if not is_automatic:
        cluster.commit(*roll_back_service(cluster.view, cluster.service("web")).changes)
        cluster.advance(300)
    assert restored_mounts(cluster) == [ROOT, mount("src", "files:project", "src"), UPLOADS]


def test_a_rollback_replaces_a_stable_task_that_cannot_see_a_volume(cluster: Simulation) -> None:
    cluster.create("jobs", spec("jobs", UPLOADS))
    reject_update(cluster)
    assert restored_mounts(cluster) == [ROOT, UPLOADS]


def test_a_rollback_keeps_a_stable_task_if_the_volume_was_never_created(cluster: Simulation) -> None:
    (stable,) = cluster.running("web")
    reject_update(cluster)
    assert [task.id for task in cluster.running("web")] == [stable.id]


def test_a_failed_pull_of_two_services_keeps_their_stable_tasks(cluster: Simulation) -> None:
    cluster.create("jobs", spec("jobs:1", ROOT))
    cluster.advance(60)
    names = ("web", "jobs")
    stable = [task.id for name in names for task in cluster.running(name)]

    cluster.rejects = lambda task: task.spec_version.index == 2
    for name in names:
        cluster.update(name, spec(f"{name}:2", ROOT, UPLOADS, order="start-first"))
    cluster.advance(300)
    assert [task.id for name in names for task in cluster.running(name)] == stable


def test_a_failed_migration_keeps_the_stable_task(cluster: Simulation) -> None:
    (stable,) = cluster.running("web")
    root = mount("", "files:next")
    cluster.fails = lambda task: task.service_id != stable.service_id
    migration = spec("migrate", root, UPLOADS)
    run_once = replace(migration.task_template, restart_policy=TaskRestartPolicy(condition="none"))
    cluster.create("migrate", replace(migration, task_template=run_once))
    dependency = Dependency(service="migrate", condition="completed")
    cluster.update("web", replace(spec("web:2", root, UPLOADS), depends_on=[dependency]))
    cluster.advance(300)

    assert restored_mounts(cluster) == [ROOT]
    assert [task.id for task in cluster.running("web")] == [stable.id]


@pytest.mark.parametrize("node", ["", "node0"])
def test_a_rollback_joins_volumes_from_different_nodes_unless_constraints_prevent_it(
    cluster: Simulation, node: str
) -> None:
    cluster.add_node("node1")
    for image in ("web:1", "web:2"):
        cluster.update("web", spec(image, ROOT, node=node))
        cluster.advance(60)
    cluster.create("jobs", spec("jobs", UPLOADS, node="node1"))
    volumes = [SimulatedVolume(cluster, each.source) for each in (ROOT, UPLOADS)]
    for volume in volumes:
        volume.run_round()

    cluster.commit(*roll_back_service(cluster.view, cluster.service("web")).changes)
    for volume in volumes * 10:
        volume.run_round()
        cluster.advance(5)
    assert restored_mounts(cluster) == ([ROOT] if node else [ROOT, UPLOADS])
