"""Tests reconciling Raft membership with node roles: statuses, removal, replacement and demotion."""

from typing import Any

import pytest

from common.errors import Conflict, InvalidArgument
from common.model import Node, NodeSpec
from common.model.node import ManagerStatus
from manager.api.cluster.nodes import check_demotion
from manager.controllers.members import DEFAULT_REPLACE_AFTER, MemberLiveness, manager_status_updates, members_to_remove
from manager.store.raft.membership import ConsensusMember


class FakeNodeView:
    """Fakes a store view that contains only nodes."""

    def __init__(self, *nodes: Node) -> None:
        self._nodes = {node.id: node for node in nodes}

    def get(self, kind: Any, id: str) -> Node | None:
        return self._nodes.get(id)

    def count(self, kind: Any) -> int:
        return len(self._nodes)

    def all(self, kind: Any) -> list[Node]:
        return list(self._nodes.values())


def make_node(id: str, role: str = "manager", reachability: str = "reachable") -> Node:
    status = ManagerStatus(reachability=reachability, addr=f"{id}:2377") if reachability else None
    return Node(id=id, spec=NodeSpec(role=role), manager_status=status)


def make_member(id: str, *, leader: bool = False, reachable: bool = True, voter: bool = True) -> ConsensusMember:
    return ConsensusMember(id, f"{id}:2377", voter=voter, leader=leader, reachable=reachable)


def make_view(*nodes: Node) -> Any:
    return FakeNodeView(*nodes)


def test_manager_statuses_mirror_raft_membership() -> None:
    nodes = make_view(make_node("a"), make_node("b"), make_node("c", reachability=""), make_node("w", "worker", ""))
    changes = manager_status_updates(
        nodes, [make_member("a", leader=True), make_member("b", reachable=False), make_member("c")]
    )
    statuses = {c.object.id: c.object.manager_status for c in changes if isinstance(c.object, Node)}
    assert statuses == {
        "a": ManagerStatus(leader=True, reachability="reachable", addr="a:2377"),
        "b": ManagerStatus(leader=False, reachability="unreachable", addr="b:2377"),
        "c": ManagerStatus(leader=False, reachability="reachable", addr="c:2377"),
    }
    assert [*manager_status_updates(make_view(make_node("a")), [make_member("a")])] == []


def test_members_without_manager_role_are_removed_leader_last() -> None:
    nodes = make_view(make_node("a", "worker"), make_node("b", "worker"), make_node("c"))
    assert members_to_remove(
        nodes, [make_member("a", leader=True), make_member("b"), make_member("c"), make_member("gone")]
    ) == ["b", "gone", "a"]


def test_no_member_is_removed_during_bootstrap() -> None:
    assert members_to_remove(make_view(), [make_member("a", leader=True)]) == []


def test_dead_manager_is_removed_once_a_replacement_joins() -> None:
    liveness = MemberLiveness()
    old = [make_member("a", leader=True), make_member("b"), make_member("c", reachable=False)]
    liveness.observe(old, 0)
    liveness.observe(old, DEFAULT_REPLACE_AFTER + 1)
    assert [*liveness.find_replaced_dead_voters(old, DEFAULT_REPLACE_AFTER + 1)] == []
    new = [*old, make_member("d")]
    liveness.observe(new, DEFAULT_REPLACE_AFTER + 2)
    assert [*liveness.find_replaced_dead_voters(new, DEFAULT_REPLACE_AFTER + 2)] == ["c"]


def test_recovered_manager_is_not_removed() -> None:
    liveness = MemberLiveness()
    liveness.observe([make_member("a", leader=True), make_member("c", reachable=False)], 0)
    recovered = [make_member("a", leader=True), make_member("c"), make_member("d")]
    liveness.observe(recovered, DEFAULT_REPLACE_AFTER + 1)
    assert [*liveness.find_replaced_dead_voters(recovered, DEFAULT_REPLACE_AFTER + 2)] == []


def test_unreachable_new_manager_is_not_a_replacement() -> None:
    liveness = MemberLiveness()
    liveness.observe([make_member("a", leader=True), make_member("c", reachable=False)], 0)
    members = [make_member("a", leader=True), make_member("c", reachable=False), make_member("d", reachable=False)]
    liveness.observe(members, 1)
    assert [*liveness.find_replaced_dead_voters(members, DEFAULT_REPLACE_AFTER + 2)] == []


def test_last_manager_cannot_be_demoted() -> None:
    with pytest.raises(InvalidArgument, match="last manager"):
        check_demotion(make_view(make_node("a"), make_node("w", "worker", "")), make_node("a"))


def test_a_demotion_that_would_lose_the_quorum_is_refused() -> None:
    view = make_view(make_node("a"), make_node("b"), make_node("c", reachability="unreachable"))
    with pytest.raises(Conflict, match="only 1 of the remaining 2 managers are reachable"):
        check_demotion(view, make_node("b"))
    check_demotion(view, make_node("c"))
