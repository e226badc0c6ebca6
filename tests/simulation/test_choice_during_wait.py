"""Tests the commands that end the wait of an only manager for nodes that are cut off, in virtual time."""

import pytest
from msgspec.structs import replace

from common.errors import Conflict
from common.model import Node, ServiceSpec, Task
from common.model.stop_reason import StopReason
from manager.api.volumes.failover_requests import describe_group_request
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.auth.ca.removal import node_removal_changes
from manager.findings.cut_off import pending_choice_notices
from manager.findings.finding import Finding, Kind
from manager.state.services.repin import plan_repin
from manager.state.tasks.slots import should_task_run, shut_down_task
from manager.store.base import PutObject
from tests.harness.findings import list_findings
from tests.simulation.failover_site import DB, DB_WITH_LOGS, HOST_PATH, REPLICATED, Site, with_mount
from tests.simulation.volumes import service_with_volumes

MANUAL = {"copies": "2", "after": "never"}


class WaitingSite(Site):
    """Has its only manager on node b, which has just lost the primary a, and node c."""

    def __init__(self, *specs: ServiceSpec) -> None:
        super().__init__(*specs)
        for id in ("a", "c"):
            self.cluster.cut_off_node(id)
        self.cluster.advance(5)

    def choose(self, volume: str, node: str = "b", *, empty: bool = False) -> list[PutObject]:
        request = ChooseVolumeRequest(node=node, empty=empty)
        changes = choose_volume(self.cluster.view, volume, request, self.cluster.heartbeat_age)
        if changes:
            self.cluster.commit(*changes)
        self.cluster.settle()
        return changes

    def choose_and_explain(self, volume: str) -> str:
        group = [change.object for change in self.choose(volume)]
        return " ".join(describe_group_request(self.cluster.view, group))

    @property
    def primaries(self) -> dict[str, str]:
        return {name: volume.placement.primary for name, volume in self.volumes.items()}

    def live_nodes(self, service: str = "db") -> list[str]:
        tasks = filter(should_task_run, self.cluster.tasks(service))
        return [task.node_id for task in tasks if task.status.state == "running"]

    def find_problem(self) -> Finding:
        (finding,) = list_findings(self.cluster.view, Kind.TASKS)
        return finding


def test_status_suggests_the_reachable_replica() -> None:
    site = WaitingSite(DB)
    site.cluster.advance(200)
    assert site.primary == "a"
    assert "node a does not respond" in site.find_problem().text
    assert "`shoal volume choose data b`" in site.find_problem().remedy


def test_group_fails_over_together_after_its_longest_timeout() -> None:
    site = WaitingSite(service_with_volumes({"data": REPLICATED, "logs": {"copies": "2", "after": "60s"}}))
    explanation = site.choose_and_explain("data")
    assert "Volume data will fail over to node b at 00:01:00 UTC (in 55s)" in explanation
    assert "fail over with it: logs" in explanation
    assert "will fail over to node b at 00:01:00 UTC" in site.find_problem().text

    site.cluster.advance(54)
    assert (site.primaries, site.live_nodes()) == ({"data": "a", "logs": "a"}, ["a"])

    site.cluster.change_leader()
    site.cluster.advance(2)
    assert (site.primaries, site.live_nodes()) == ({"data": "b", "logs": "b"}, ["b"])
    assert site.cluster.tasks("db")[0].stop_reason == StopReason.VOLUME_FAILOVER
    for volume in site.volumes.values():
        assert [loss.cause for loss in volume.placement.losses] == ["node a was unreachable"]
        assert volume.placement.failover_request is None


def test_choice_after_the_timeout_takes_effect_immediately_and_only_for_its_group() -> None:
    site = WaitingSite(DB, service_with_volumes({"queue": REPLICATED}, "queue"))
    site.cluster.advance(100)
    assert "(in 0s)" in site.choose_and_explain("data")
    site.cluster.advance(1)
    assert site.live_nodes() == ["b"]

    site.cluster.advance(100)
    assert (site.primaries["queue"], site.live_nodes("queue")) == ("a", ["a"])
    assert site.cluster.view.get(Node, "a").status.is_cut_off


def test_choice_waits_for_the_promise_of_the_chosen_node() -> None:
    site = WaitingSite(DB)

    def report_promise(seconds: int) -> None:
        placement = site.volumes["data"].placement
        states = {**placement.states, "b": replace(placement.states["b"], promise_seconds=seconds)}
        site.cluster.commit(PutObject(replace(placement, states=states)))

    report_promise(200)
    assert "(in 200s)" in site.choose_and_explain("data")
    site.cluster.advance(100)
    assert site.primary == "a"
    assert "when the promise of node b not to take over expires" in site.find_problem().text

    report_promise(0)
    site.cluster.advance(1)
    assert site.live_nodes() == ["b"]


def test_returning_primary_drops_the_choice() -> None:
    site = WaitingSite(DB)
    (task,) = site.cluster.tasks("db")
    site.choose("data")
    site.cluster.advance(20)
    site.cluster.set_node("a", state="ready")
    site.cluster.advance(1)

    site.cluster.cut_off_node("a")
    site.cluster.advance(200)
    assert (site.primary, site.volumes["data"].placement.losses) == ("a", [])
    assert [each.id for each in site.cluster.tasks("db") if should_task_run(each)] == [task.id]


def test_choosing_the_primary_withdraws_the_choice() -> None:
    site = WaitingSite(DB)
    site.choose("data")
    site.choose("data", "a")
    site.cluster.advance(200)
    assert site.primary == "a"


def test_silent_node_cannot_be_chosen() -> None:
    with pytest.raises(Conflict, match="node c does not respond"):
        WaitingSite(DB).choose("data", "c")


def test_choice_outlasts_the_wait() -> None:
    site = WaitingSite(service_with_volumes({"data": {"copies": "2", "after": "10m"}, "logs": {}}))
    assert "Volume logs does not fail over" in site.choose_and_explain("data")
    site.cluster.advance(300)
    site.cluster.set_node("a", state="down")
    site.cluster.advance(290)
    assert site.primary == "a"
    site.cluster.advance(10)
    assert site.primaries == {"data": "b", "logs": "a"}


def test_manual_failover_is_immediate_for_the_named_volume() -> None:
    site = WaitingSite(service_with_volumes({"data": MANUAL, "logs": MANUAL}))
    assert "make sure that it is off" in site.find_problem().remedy
    site.choose("data")
    site.cluster.advance(1)
    assert site.primaries == {"data": "b", "logs": "a"}

    site.choose("logs")
    site.cluster.advance(1)
    assert site.live_nodes() == ["b"]


@pytest.mark.parametrize("named", [["logs"], ["data", "logs"]], ids="-".join)
def test_manual_failover_of_one_volume_shortens_no_other_timeout(named: list[str]) -> None:
    site = WaitingSite(service_with_volumes({"data": REPLICATED, "logs": MANUAL}))
    for volume in named:
        site.choose(volume)
    site.cluster.advance(24)
    assert site.primaries == {"data": "a", "logs": "b"}
    site.cluster.advance(2)
    assert site.live_nodes() == ["b"]


def test_volume_without_a_replica_can_start_empty() -> None:
    site = WaitingSite(DB_WITH_LOGS)
    site.choose("logs", empty=True)
    site.cluster.advance(54)
    assert site.primaries == {"data": "a", "logs": "a"}
    site.cluster.advance(2)
    assert site.live_nodes() == ["b"]
    assert [loss.cause for loss in site.volumes["logs"].placement.losses] == ["a user chose node b"]


def test_volume_that_may_start_empty_follows_its_group() -> None:
    site = WaitingSite(service_with_volumes({"data": REPLICATED, "logs": {"anew": "on", "after": "30s"}}))
    site.choose("data")
    site.cluster.advance(26)
    assert site.live_nodes() == ["b"]


def test_task_that_was_already_stopping_does_not_delay_its_successor() -> None:
    site = WaitingSite(DB)
    (task,) = site.cluster.view.all(Task)
    site.cluster.commit(shut_down_task(task, StopReason.SUPERSEDED))
    site.choose("data")
    site.cluster.advance(26)
    assert site.live_nodes() == ["b"]


def test_choice_for_a_stopped_service_is_a_notice() -> None:
    site = WaitingSite(DB)
    site.choose("data")
    assert [*pending_choice_notices(site.cluster.view, [site.volumes["data"].placement])] == []

    site.cluster.commit(PutObject(replace(site.cluster.service("db"), stopped=True)))
    site.cluster.settle()
    (notice,) = pending_choice_notices(site.cluster.view, [site.volumes["data"].placement])
    assert "will fail over to node b at 00:00:30 UTC" in notice.text


@pytest.mark.parametrize(
    "spec", [with_mount(service_with_volumes({}), HOST_PATH), with_mount(DB, HOST_PATH)], ids=["alone", "with a volume"]
)
def test_repin_ends_the_wait(spec: ServiceSpec) -> None:
    site = WaitingSite(spec)
    site.cluster.commit(*plan_repin(site.cluster.view, "db", site.cluster.view.get(Node, "b")).changes)
    for volume in site.volumes:
        site.choose(volume)
    site.cluster.advance(26)
    assert site.live_nodes() == ["b"]


def test_removing_the_primary_promotes_no_silent_node() -> None:
    site = WaitingSite(DB)
    site.cluster.commit(*node_removal_changes(site.cluster.view, site.cluster.view.get(Node, "a")))
    site.cluster.advance(24)
    assert site.primary == "a"
    site.cluster.advance(2)
    assert site.live_nodes() == ["b"]
