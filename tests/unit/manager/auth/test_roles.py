"""Tests that the time of a manager's demotion is recorded once."""

from datetime import UTC, datetime

from msgspec.structs import replace

from common.model import EPOCH, Node, NodeSpec
from common.model.node import ManagerStatus
from manager.loops.roles import RoleChangeLoop
from manager.store.base import ObjectChange, Put
from manager.store.tables import Tables
from manager.store.view import LiveView

NOW = datetime(2026, 1, 1, tzinfo=UTC)
MANAGER = Node(id="a", spec=NodeSpec(role="manager"))


def reconcile_node(node: Node) -> Node:
    """Return the node after one reconciliation."""
    loop, tables = RoleChangeLoop(), Tables()
    tables.set(None, node)
    if not [*loop.keys(ObjectChange(None, node))]:
        assert loop.reconcile(LiveView(tables, NOW), "a") == []
        return node
    (change,) = loop.reconcile(LiveView(tables, NOW), "a")
    assert isinstance(change, Put)
    assert isinstance(change.object, Node)
    assert [*loop.start(LiveView(tables, NOW))] == ["a"]
    return change.object


def test_promotion_and_demotion_are_recorded() -> None:
    promoted = reconcile_node(MANAGER)
    assert (promoted.was_manager, promoted.demoted_at) == (True, EPOCH)
    assert reconcile_node(promoted) == promoted
    leaving = replace(promoted, spec=NodeSpec(role="worker"), manager_status=ManagerStatus())
    assert reconcile_node(leaving) == leaving  # still a manager until it leaves the Raft group
    demoted = reconcile_node(replace(leaving, manager_status=None))
    assert (demoted.was_manager, demoted.demoted_at) == (False, NOW)
    promoted_again = reconcile_node(replace(demoted, spec=NodeSpec(role="manager")))
    assert (promoted_again.was_manager, promoted_again.demoted_at) == (True, NOW)


def test_deleted_node_is_ignored() -> None:
    loop = RoleChangeLoop()
    assert [*loop.keys(ObjectChange(MANAGER, None))] == []
    assert loop.reconcile(LiveView(Tables(), NOW), "a") == []
