"""Tests which services `cluster upgrade` names. tests/integration/versions reads the state of a real cluster."""

import pytest

from cli.api.errors import ConnectError
from cli.provision.findings import WARNING
from cli.provision.upgrade.affected import ClusterState, describe_affected
from cli.provision.upgrade.cluster import UpgradingCluster
from cli.provision.upgrade.survey import list_upgrade_warnings
from common.compose.names import COMPOSE_MODE_LABEL
from common.model import ContainerSpec, ServiceSpec, TaskSpec
from common.model.shared import Mount

DIGEST = "@sha256:" + "a" * 64
VOLUME = Mount(type="volume", source="shop_data", target="/data")


def list_named(state: ClusterState) -> list[str]:
    return [finding.text.partition(": ")[0] for finding in describe_affected(state)]


@pytest.mark.parametrize(
    ("container", "is_named"),
    [
        (ContainerSpec(image=f"gitea/gitea:1{DIGEST}", mounts=[VOLUME]), True),
        (ContainerSpec(image=f"gitea/gitea:1{DIGEST}"), False),
        (ContainerSpec(image=f"gitea/gitea:1{DIGEST}", mounts=[VOLUME], pull_policy="always"), False),
        (ContainerSpec(image=f"gitea/gitea{DIGEST}", mounts=[VOLUME]), False),
        (ContainerSpec(image=f"postgres:17{DIGEST}", mounts=[VOLUME]), False),
        (ContainerSpec(image=f"localhost:5000/shop/app:latest{DIGEST}", mounts=[VOLUME]), False),
        (ContainerSpec(image=f"localhost:5000/shop/postgres:17{DIGEST}", mounts=[VOLUME]), True),
    ],
)
def test_only_a_service_with_data_stops_following_a_public_tag(container: ContainerSpec, is_named: bool) -> None:
    template = TaskSpec(container_spec=container)
    deployed = ServiceSpec(name="shop_app", labels={COMPOSE_MODE_LABEL: "true"}, task_template=template)
    swarm = ServiceSpec(name="swarm", task_template=template)

    assert list_named(ClusterState([deployed, swarm])) == (["shop_app"] if is_named else [])


def test_data_in_a_volume_of_the_image_counts() -> None:
    template = TaskSpec(container_spec=ContainerSpec(image=f"gitea/gitea:1{DIGEST}"))
    spec = ServiceSpec(name="shop_app", labels={COMPOSE_MODE_LABEL: "true"}, task_template=template)
    assert list_named(ClusterState([spec], with_anonymous_data={"shop_app"})) == ["shop_app"]


def test_followed_stacks_are_named_in_one_warning() -> None:
    assert list_named(ClusterState(followed_stacks=["wiki", "shop"])) == ["shop, wiki"]


class UnresponsiveCluster(UpgradingCluster):
    def fetch_state(self) -> ClusterState:
        raise ConnectError("timed out")


def test_failure_to_read_the_state_does_not_stop_the_upgrade() -> None:
    (finding,) = list_upgrade_warnings(UnresponsiveCluster([]))
    assert finding.severity == WARNING
    assert "cannot tell which services the upgrade affects: timed out" in finding.text
