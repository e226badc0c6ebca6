"""Tests how networks inherit the cluster's encryption, and when the manager refuses to switch it."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Network, Node, NodeDescription, NodeStatus, WireGuard
from common.model.node import EngineDescription
from common.upgrade_lease import LEASE_LABEL
from manager.api.data_path import encryption
from manager.findings.exposure import find_missing_ipv6, find_unencrypted_networks
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, deploy_stack, project
from tests.unit.manager.api.api import NODE, Api


@pytest.fixture(autouse=True)
def _do_not_wait_for_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encryption, "SWITCH_TIMEOUT", 0)


def stack_request(**options: str) -> dict[str, Any]:
    return deploy_request(project(web={}) | {"networks": {"default": {"driver_opts": options}}})


def encrypted_networks(manager: Api) -> set[str]:
    return {network.spec.name for network in manager.store.view().all(Network) if network.encrypted}


async def put_node(manager: Api, id: str, state: str = "ready", **fields: Any) -> None:
    base = NodeDescription(hostname=id, engine=EngineDescription(engine_version="1"))
    node = manager.store.view().get(Node, id) or Node(id=id)
    await manager.store.commit(
        [PutObject(replace(node, description=replace(base, **fields), status=NodeStatus(state=state)))]
    )


async def test_networks_inherit_settings_and_redeploy_unchanged(manager: Api) -> None:
    await deploy_stack(manager, stack_request(), "before")
    await manager.post("/swarm/init", {"DataPathEncryption": True, "DefaultIPv6": True})
    await deploy_stack(manager, stack_request(), "after")
    await manager.post("/networks/create", {"Name": "manual", "Driver": "overlay"})

    assert encrypted_networks(manager) == {"ingress", "before_default", "after_default", "manual"}
    assert (await manager.get("/networks/after_default"))["EnableIPv6"]
    for name in ("before", "after"):
        assert (await deploy_stack(manager, stack_request(), name))["networks.default"]["Action"] == "keep"


async def test_turning_off_keeps_the_encryption_that_files_request(manager: Api) -> None:
    await manager.post("/swarm/init", {"DataPathEncryption": True})
    await deploy_stack(manager, stack_request(), "added")
    await deploy_stack(manager, stack_request(encrypted=""), "added")
    await deploy_stack(manager, stack_request(encrypted=""), "removed")
    await deploy_stack(manager, stack_request(), "removed")

    await manager.post(encryption.PATH, {"Enabled": False})

    assert encrypted_networks(manager) == {"added_default"}


@pytest.mark.parametrize(
    ("before", "after", "error"),
    [({}, {"encrypted": ""}, "--data-path-encryption=on"), ({"encrypted": ""}, {}, "different settings")],
)
async def test_changed_empty_option_is_rejected(
    manager: Api, before: dict[str, str], after: dict[str, str], error: str
) -> None:
    await deploy_stack(manager, stack_request(**before))
    _, message = await manager.expect_error("POST", f"{STACKS}/shop", stack_request(**after))
    assert error in message


async def test_plan_shows_an_added_empty_label(manager: Api) -> None:
    await deploy_stack(manager, deploy_request(project(web={})))
    steps = await deploy_stack(manager, deploy_request(project(web={"labels": {"flag": ""}})))
    assert steps["services.web"]["Fields"] == [{"Name": "labels.flag", "New": '""'}]


@pytest.mark.parametrize(
    ("node", "error"),
    [
        ({"state": "down"}, "not ready (other)"),
        ({"wireguard": WireGuard(key="")}, "port '51820/udp' is published by service 'shop_vpn'"),
        ({}, "the data path was not probed"),
    ],
)
async def test_refused_switch_changes_nothing(manager: Api, node: dict[str, Any], error: str) -> None:
    await manager.post("/swarm/init", {})
    await deploy_stack(manager, deploy_request(project(vpn={"ports": ["51820:51820/udp"]})))
    await put_node(manager, NODE)
    await put_node(manager, "other", **node)

    status, message = await manager.expect_error("POST", encryption.PATH, {"Enabled": True})

    assert status == 409
    assert error in message
    assert not encrypted_networks(manager)


async def test_switch_is_refused_during_an_upgrade(manager: Api) -> None:
    lease = f"{manager.store.view().now.isoformat()} laptop"
    await manager.post("/swarm/init", {"Spec": {"Labels": {LEASE_LABEL: lease}}})
    _, message = await manager.expect_error("POST", encryption.PATH, {"Enabled": True})
    assert "an upgrade is running from laptop" in message


async def test_interrupted_switch_is_reported_and_resumes(manager: Api) -> None:
    await manager.post("/swarm/init", {"DataPathEncryption": True})
    await put_node(manager, NODE)
    [ingress] = manager.store.view().find(Network, "name", "ingress")
    await manager.store.commit([PutObject(replace(ingress, spec=ingress.spec.with_encryption(None)))])
    [finding] = find_unencrypted_networks(manager.store.view())
    assert "interrupted" in finding.text

    await manager.post(encryption.PATH, {"Enabled": True})

    assert encrypted_networks(manager) == {"ingress"}


@pytest.mark.parametrize(("address", "count"), [("10.1.2.3", 0), ("100.64.0.1", 0), ("11.1.2.3", 1)])
async def test_doctor_reports_plaintext_only_on_public_addresses(manager: Api, address: str, count: int) -> None:
    await put_node(manager, "other", data_path=address)
    assert len([*find_unencrypted_networks(manager.store.view())]) == count


@pytest.mark.parametrize(("default_ipv6", "count"), [(False, 1), (True, 0)])
async def test_doctor_reports_ipv4_ingress_on_ipv6_nodes(manager: Api, default_ipv6: bool, count: int) -> None:
    await manager.post("/swarm/init", {"DefaultIPv6": default_ipv6})
    await put_node(manager, NODE, data_path="fd00::1")
    assert len([*find_missing_ipv6(manager.store.view())]) == count
