"""Tests the rollback of a service to a version from before a path inside its mount of `.` got its own volume."""

import pytest

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import ContainerSpec, ServiceMode, ServiceSpec
from common.model.service import Replicated, UpdateConfig
from common.model.shared import Mount, VolumeOptions
from common.project_paths import AUTOMATIC, CONTENT_POLICY_LABEL, DATA, DATA_PATH, PATH_KIND_LABEL
from manager.loops.rollback import roll_back_service
from tests.simulation.cluster import Simulation, template


def mount(path: str, policy: str = DATA) -> Mount:
    options = VolumeOptions(subpath="content", labels={PATH_KIND_LABEL: DATA_PATH, CONTENT_POLICY_LABEL: policy})
    return Mount(type="volume", source=f"shop_path.{path}", target=f"/app/{path}".rstrip("/"), volume_options=options)


def spec(image: str, *mounts: Mount, order: str = "stop-first") -> ServiceSpec:
    return ServiceSpec(
        name="web",
        labels={COMPOSE_MODE_LABEL: ""},
        task_template=template(container_spec=ContainerSpec(image=image, mounts=[mount(""), *mounts])),
        mode=ServiceMode(replicated=Replicated(replicas=1)),
        update_config=UpdateConfig(order=order, failure_action="rollback"),
    )


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    simulation.add_node("node0")
    simulation.create("web", spec("web:1"))
    simulation.advance(60)
    return simulation


@pytest.mark.parametrize("is_automatic", [True, False])
def test_a_rollback_keeps_later_data_mounted_but_not_later_code(cluster: Simulation, is_automatic: bool) -> None:
    cluster.fails = lambda task: is_automatic and task.spec_version.index == 2
    cluster.update("web", spec("web:2", mount("uploads"), mount("src", AUTOMATIC)))
    cluster.advance(300)
    if not is_automatic:
        cluster.commit(*roll_back_service(cluster.view, cluster.service("web")).changes)
        cluster.advance(300)

    service = cluster.service("web")
    container = service.spec.task_template.container_spec
    assert container.image == "web:1"
    assert container.mounts == [mount(""), mount("uploads")]
    assert service.update_status.state == "rollback_completed"
    assert [task.spec_version for task in cluster.running("web")] == [service.spec_version]


def test_a_rollback_keeps_a_stable_task_that_still_runs(cluster: Simulation) -> None:
    cluster.create(
        "jobs",
        ServiceSpec(name="jobs", task_template=spec("jobs", mount("uploads")).task_template, mode=spec("jobs").mode),
    )
    cluster.advance(60)
    (stable,) = cluster.running("web")
    cluster.rejects = lambda task: task.spec_version.index == 2
    cluster.update("web", spec("web:2", mount("uploads"), order="start-first"))
    cluster.advance(300)
    assert cluster.service("web").update_status.state == "rollback_completed"
    assert [task.id for task in cluster.running("web")] == [stable.id]
