"""Tests which hosts are repaired or replaced, and when a repair may change their release."""

from typing import Any

import pytest

from cli.provision.facts import DaemonFacts
from cli.provision.nodes import ClusterNode
from cli.provision.repair_plan import RepairRequest, check_member_releases, needs_repair, plan_repairs
from cli.provision.replacement import find_former_nodes
from tests.unit.cli.provision.fakes import debian_host

NODE = {"has_cluster_identity": True, "current_release": "0.11.0-abc", "shoald": "shoald"}


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"is_broken": True}, False),
        (NODE, True),
        ({**NODE, "daemon": DaemonFacts("id")}, False),
        ({**NODE, "daemon": DaemonFacts("id"), "is_broken": True}, True),
        ({**NODE, "has_unfinished_upgrade": True}, False),
        ({**NODE, "has_unfinished_upgrade": True, "is_broken": True}, True),
    ],
)
def test_only_stopped_or_broken_nodes_need_a_repair(facts: dict[str, Any], expected: bool) -> None:
    assert needs_repair(debian_host(**facts)) == expected


@pytest.mark.parametrize(("release", "message"), [("0.10.0-abc", "--allow-downgrade"), ("0.9.0-abc", "adjacent")])
def test_repair_neither_downgrades_nor_skips_a_release(release: str, message: str) -> None:
    request = RepairRequest(release, is_upgrade=True)
    _, errors = plan_repairs([debian_host(**NODE, is_broken=True)], request)
    assert message in errors[0].text

    [restart], findings = plan_repairs([debian_host(**NODE)], request)
    assert (restart.can_reinstall, findings) == (False, [])


@pytest.mark.parametrize("is_upgrade", [True, False])
def test_repair_does_not_skip_a_release(is_upgrade: bool) -> None:
    request = RepairRequest("0.9.0-abc", is_upgrade=is_upgrade)
    _, [finding] = plan_repairs([debian_host(**NODE | {"current_release": "0.7.0-abc"}, is_broken=True)], request)
    assert "upgrade it to 0.8.0 first" in finding.text


@pytest.mark.parametrize(
    ("signs", "is_replaced"),
    [
        ({"hostname": "node1"}, False),
        ({"hostname": "other", "ssh_address": "admin@node1"}, False),
        ({"hostname": "node1", "peer_address": "10.0.0.1:7946"}, True),
        ({"hostname": "other", "ssh_address": "admin@node1", "peer_address": "10.0.0.1:7946"}, True),
    ],
)
def test_shared_hostname_or_alias_does_not_replace_another_server(signs: dict[str, str], is_replaced: bool) -> None:
    node = ClusterNode(id="old", version="0.3.0", is_ready=False, **signs)
    assert bool(find_former_nodes([debian_host()], [node])) == is_replaced


def test_running_member_of_an_unsupported_release_is_reported_before_a_reinstallation() -> None:
    members = [debian_host(**NODE, daemon=DaemonFacts("id"), data_version=version) for version in ("0.7.0", "0.8.0")]
    [finding] = check_member_releases(members)
    assert "upgrade it to 0.8.0 first" in finding.text
