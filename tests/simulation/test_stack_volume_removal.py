"""Tests which volumes `down -v` deletes on the simulated cluster."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Deployment, Node, Volume, VolumePlacement, VolumePlacementSpec
from common.volume_retention import VolumeScope
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.removal.teardown import plan_stack_removal
from manager.state.vault import Vault
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation

EXTERNAL = {"external": True, "name": "shop_data"}


def deploy_stack(
    cluster: Simulation, stack: str, volumes: dict[str, Any], service: str = "db", only: list[str] | None = None
) -> None:
    """Deploy one service that mounts all the volumes. With `only`, the other services of the stack stay unchanged."""
    spec = {"image": "busybox", "volumes": [f"{name}:/{name}" for name in volumes], "deploy": {"replicas": 0}}
    deployment = Deployment(project={"services": {service: spec}, "volumes": volumes}, only=only or [])
    cluster.commit(
        *plan_deploy(cluster.view, prepare_deployment(stack, deployment), Vault(bytes(32)), ids=cluster.new_id).changes
    )


def deleted_volumes(cluster: Simulation) -> set[str]:
    changes, steps = plan_stack_removal(cluster.view, "shop", volumes=True)
    names = {change.object.spec.name for change in changes if isinstance(change.object, Volume)}
    assert names == {step.name for step in steps if step.kind == "volume"}
    return names


def test_volume_that_became_external_is_kept() -> None:
    cluster = Simulation()
    deploy_stack(cluster, "shop", {"data": {}, "cache": {}})
    deploy_stack(cluster, "shop", {"data": EXTERNAL, "cache": {}})
    assert deleted_volumes(cluster) == {"shop_cache"}


def test_external_volume_is_kept_while_an_older_service_still_mounts_it_as_its_own() -> None:
    cluster = Simulation()
    deploy_stack(cluster, "shop", {"data": {}, "cache": {}})
    deploy_stack(cluster, "shop", {"data": EXTERNAL}, service="postgres", only=["postgres"])
    assert deleted_volumes(cluster) == {"shop_cache"}


def test_volume_that_only_an_earlier_revision_declares_is_kept() -> None:
    cluster = Simulation()
    deploy_stack(cluster, "shop", {"data": {}, "cache": {}})
    deploy_stack(cluster, "shop", {"cache": {}})
    assert deleted_volumes(cluster) == {"shop_cache"}


def test_volume_that_another_stack_mounts_is_kept() -> None:
    cluster = Simulation()
    deploy_stack(cluster, "shop", {"data": {}, "cache": {}})
    deploy_stack(cluster, "reports", {"data": EXTERNAL})
    assert deleted_volumes(cluster) == {"shop_cache"}


def test_removed_stack_loses_only_declared_volumes_that_nothing_else_could_own() -> None:
    cluster = Simulation()
    cluster.add_node("node")
    deploy_stack(cluster, "reports", {"data": EXTERNAL})
    declared = ["shop_cache", "shop_data", "shop_test_data", "shared", "shop_path.data"]
    node = cluster.view.get(Node, "node")
    description = replace(node.description, volumes=[*declared, "shop_old"], volume_stacks=["shop", "shop_test"])
    cluster.commit(PutObject(replace(node, description=description)))

    _, steps = plan_stack_removal(cluster.view, "shop", volumes=True, declared_volumes=[*declared, "shop_missing"])
    assert [step.name for step in steps] == ["shop_cache"]

    _, steps = plan_stack_removal(cluster.view, "shop_test", volumes=True, declared_volumes=["shop_test_data"])
    assert [step.name for step in steps] == ["shop_test_data"]


@pytest.mark.parametrize(
    ("other_stack", "replicas", "is_deleted"),
    [("shop", ["second"], False), ("shop", [], True), ("blog", ["second"], True)],
)
def test_unused_volume_keeps_replicas_that_another_stack_may_own(
    other_stack: str, replicas: list[str], is_deleted: bool
) -> None:
    cluster = Simulation()
    cluster.add_node("node")
    cluster.add_node("second")
    deploy_stack(cluster, "shop_test", {"cache": {}})
    name = "shop_test_data"
    node = cluster.view.get(Node, "node")
    description = replace(node.description, volumes=[name], volume_stacks=[other_stack, "shop_test"])
    spec = VolumePlacementSpec(name=name, copies=len(replicas))
    placement = VolumePlacement(id="placement", spec=spec, primary="node", replicas=replicas)
    cluster.commit(PutObject(replace(node, description=description)), PutObject(placement))

    changes, _ = plan_stack_removal(cluster.view, "shop_test", volumes=True, scope=VolumeScope(volumes=[name]))
    requests = {change.object.spec.name for change in changes if isinstance(change.object, Volume)}
    assert (name in requests) == is_deleted


def test_files_select_a_volume_that_the_last_deploy_did_not_declare() -> None:
    cluster = Simulation()
    cluster.add_node("node")
    deploy_stack(cluster, "shop", {"cache": {}})
    node = cluster.view.get(Node, "node")
    description = replace(node.description, volumes=["shop_cache", "shop_data"], volume_stacks=["shop"])
    cluster.commit(PutObject(replace(node, description=description)))

    _, steps = plan_stack_removal(cluster.view, "shop", volumes=True, scope=VolumeScope(volumes=["shop_data"]))
    assert [step.name for step in steps if step.kind == "volume"] == ["shop_data"]
