"""Tests that colocated volumes fail over together, and only if their tasks can then start elsewhere."""

import pytest
from msgspec.structs import replace

from common.model import Node, Service, ServiceSpec
from common.reasons import Reason
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.findings.volumes import promotion_findings
from manager.state.services.health import assess_health
from manager.state.services.repin import plan_repin
from manager.state.services.task_condition import find_task_reason
from manager.store.base import DeleteObject, PutObject
from tests.simulation.failover_site import DB, DB_WITH_LOGS, EXTERNAL, HOST_PATH, REPLICATED, Site, with_mount
from tests.simulation.volumes import service_with_volumes

SIDECAR = service_with_volumes({"data": REPLICATED}, "sidecar")
TIES = {
    "volume logs has no replica. Start the node, or run `shoal volume choose logs NODE --empty`": [DB_WITH_LOGS],
    "volume dumps has no replica": [DB, service_with_volumes({"data": REPLICATED, "dumps": {}}, "sidecar")],
    "host path /srv/dumps of service sidecar has no replica": [DB, with_mount(SIDECAR, HOST_PATH)],
    "no other node has external volume old": [with_mount(DB, EXTERNAL)],
}


@pytest.mark.parametrize("tie", TIES)
def test_volume_stays_while_data_without_a_replica_ties_its_tasks(tie: str) -> None:
    site = Site(*TIES[tie], local_volumes=["old"])
    (task,) = site.cluster.tasks("db")
    site.lose_primary(300)
    assert site.primary == "a"
    assert f"volume data is on node a, which is down, and cannot fail over: {tie}" in site.explain_wait()
    (waiting,) = site.cluster.tasks("db")
    assert find_task_reason(site.cluster.view, site.cluster.service("db"), waiting) == Reason.NODE_DOWN

    site.cluster.set_node("a", state="ready")
    site.cluster.advance(60)
    placement = site.volumes["data"].placement
    assert (placement.epoch, placement.losses, placement.failover_wait) == (1, [], None)
    assert [each.id for each in site.cluster.tasks("db")] == [task.id]


@pytest.mark.parametrize("specs", [[DB_WITH_LOGS], [DB, with_mount(SIDECAR, HOST_PATH)]], ids=["volume", "host path"])
def test_removing_the_node_ends_the_tie(specs: list[ServiceSpec]) -> None:
    site = Site(*specs)
    site.lose_primary(100)
    site.cluster.commit(DeleteObject(site.cluster.view.get(Node, "a")))
    site.cluster.advance(30)
    assert site.primary != "a"
    assert site.is_serving


def report_promises(site: Site, seconds: int) -> None:
    placement = site.volumes["data"].placement
    states = {id: replace(state, promise_seconds=seconds * (id != "a")) for id, state in placement.states.items()}
    site.cluster.commit(PutObject(replace(placement, states=states)))


@pytest.mark.parametrize("is_removed", [False, True], ids=["down", "removed"])
def test_volume_stays_until_the_replicas_promise_has_ended(is_removed: bool) -> None:
    site = Site(DB)
    report_promises(site, 630)
    site.lose_primary(100)
    assert "will fail over within 630s, when the promise of node" in site.explain_wait()
    if is_removed:
        site.cluster.commit(DeleteObject(site.cluster.view.get(Node, "a")))
    site.cluster.advance(100)
    assert site.primary == "a"

    report_promises(site, 0)
    site.cluster.advance(1)
    assert site.primary != "a"


def test_status_explains_why_a_chosen_replica_is_not_promoted_yet() -> None:
    site = Site(DB)
    report_promises(site, 630)
    site.lose_primary(100)
    assert not [*promotion_findings(site.cluster.view, site.volumes["data"].placement)]

    site.cluster.commit(*choose_volume(site.cluster.view, "data", ChooseVolumeRequest(node="b")))
    [finding] = promotion_findings(site.cluster.view, site.volumes["data"].placement)
    assert finding.text.startswith("volume data becomes available within 630s, when the promise of node b")


def test_service_names_the_promise_that_its_new_task_waits_for() -> None:
    site = Site(DB)
    report_promises(site, 300)
    site.lose_primary(100)
    site.cluster.commit(*choose_volume(site.cluster.view, "data", ChooseVolumeRequest(node="b")))
    site.cluster.settle()

    [service] = site.cluster.view.all(Service)
    assert "volume data becomes available within 300s" in str(assess_health(site.cluster.view, service))


def test_suggested_command_ends_the_tie() -> None:
    site = Site(DB_WITH_LOGS)
    site.lose_primary(100)
    site.cluster.commit(*choose_volume(site.cluster.view, "logs", ChooseVolumeRequest(node="b", empty=True)))
    site.cluster.advance(10)
    assert site.primary == "b"
    assert site.is_serving


@pytest.mark.parametrize("command", ["repin", "choose"])
def test_suggested_command_works_for_a_node_without_a_replica(command: str) -> None:
    site = Site(with_mount(DB, HOST_PATH) if command == "repin" else DB_WITH_LOGS)
    cluster = site.cluster
    site.add_node("d")
    site.lose_primary(100)
    if command == "repin":
        cluster.commit(*plan_repin(cluster.view, "db", cluster.view.get(Node, "d")).changes)
    else:
        cluster.commit(*choose_volume(cluster.view, "logs", ChooseVolumeRequest(node="d", empty=True)))

    for _ in range(10):
        cluster.advance(10)
        site.replicate()
    assert site.is_serving


def test_wait_names_the_replicas_if_their_nodes_are_down_too() -> None:
    site = Site(DB)
    site.cluster.set_node("b", state="down")
    site.cluster.set_node("c", state="down")
    site.lose_primary(100)
    assert "cannot fail over: no node with a replica of volume data is reachable" in site.explain_wait()

    site.cluster.set_node("b", state="ready")
    site.cluster.advance(20)
    assert site.is_serving


def test_removing_the_tied_service_ends_the_tie() -> None:
    site = Site(DB, service_with_volumes({"data": REPLICATED, "dumps": {}}, "sidecar"))
    site.lose_primary(100)
    site.cluster.remove("sidecar")
    site.cluster.advance(30)
    assert site.is_serving


def test_tied_volume_is_recovered_if_its_node_has_lost_it() -> None:
    site = Site(with_mount(DB, HOST_PATH))
    placement = site.volumes["data"].placement
    states = {**placement.states, "a": replace(placement.states["a"], epoch=0)}
    site.cluster.commit(PutObject(replace(placement, states=states)))
    site.cluster.settle()
    assert site.primary != "a"
    assert site.volumes["data"].placement.move_target == "a", "the data returns to the host path"


@pytest.mark.parametrize("other", [{"copies": "2"}, {"anew": "on"}], ids=["replicated", "may start empty"])
@pytest.mark.parametrize("timeouts", [("30s", "90s"), ("90s", "30s")], ids="-".join)
def test_group_waits_for_its_longest_timeout(other: dict[str, str], timeouts: tuple[str, str]) -> None:
    site = Site(
        service_with_volumes({"data": {"copies": "2", "after": timeouts[0]}, "logs": {**other, "after": timeouts[1]}})
    )
    site.lose_primary(89)
    assert [(each.placement.primary, each.placement.released) for each in site.volumes.values()] == [("a", False)] * 2
    assert "will fail over to a replica after 90s" in site.explain_wait()

    site.cluster.advance(10)
    assert site.is_serving


def test_manual_volume_keeps_its_group_until_a_user_chooses() -> None:
    site = Site(service_with_volumes({"data": REPLICATED, "logs": {"copies": "2", "after": "never"}}))
    site.lose_primary(300)
    assert site.primary == "a"
    assert "volume logs has `failover_after: never`" in site.explain_wait()
    assert "`shoal volume choose logs b`" in site.explain_wait()

    site.cluster.commit(*choose_volume(site.cluster.view, "logs", ChooseVolumeRequest(node="b")))
    site.cluster.advance(10)
    assert site.volumes["data"].writers() == {"b"}


def test_newest_replica_is_awaited_until_its_node_has_stayed_connected() -> None:
    site = Site(DB)
    site.cluster.set_node("b", state="down")
    site.cluster.advance(5)
    site.replicate()  # only c gets the newest data
    site.cluster.set_node("b", state="ready")
    site.lose_primary(10)
    site.cluster.set_node("c", state="down")
    site.cluster.advance(19)
    site.cluster.set_node("c", state="ready")
    site.cluster.advance(14)
    assert site.primary == "a"
    assert "will fail over once node c has stayed connected" in site.explain_wait()

    site.cluster.advance(2)
    assert site.primary == "c"


def test_wait_names_a_timeout_that_the_primary_has_not_accepted() -> None:
    site = Site(service_with_volumes({"data": {"copies": "2", "after": "5m"}}))
    site.cluster.update("db", DB)
    site.cluster.advance(30)  # the task is replaced, but the node reports nothing about the volume
    site.lose_primary(100)
    assert site.primary == "a"
    assert "after 300s (the node has not accepted `failover_after: 30s`)" in site.explain_wait()


def test_leftover_replica_does_not_replace_a_primary_that_holds_no_lease() -> None:
    site = Site(DB)
    site.cluster.update("db", service_with_volumes({"data": {"copies": "0", "after": "30s"}}))
    site.cluster.advance(30)  # the nodes have not reported that they dropped their replicas
    site.lose_primary(100)
    assert site.primary == "a"
    assert "no longer replicates volume data" in site.explain_wait()
