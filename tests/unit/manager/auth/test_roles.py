"""Tests that the time of a manager's demotion is recorded once."""

from datetime import UTC, datetime

from msgspec.structs import replace

from common.model import EPOCH, Node, NodeSpec
from common.model.node import ManagerStatus
from manager.loops.cluster.roles import NodeRoleChangeLoop
from manager.store.base import ObjectChange, PutObject
from manager.store.tables import ObjectTables
from manager.store.view import LiveStoreView

NOW = datetime(2026, 1, 1, tzinfo=UTC)
MANAGER = Node(id="a", spec=NodeSpec(role="manager"))


def reconcile_node(node: Node) -> Node:
    """Return the node after one reconciliation."""
    loop, tables = NodeRoleChangeLoop(), ObjectTables()
    tables.set(None, node)
    if not [*loop.keys(ObjectChange(None, node))]:
        assert loop.reconcile(LiveStoreView(tables, NOW), "a") == []
        return node
    (change,) = loop.reconcile(LiveStoreView(tables, NOW), "a")
    assert isinstance(change, PutObject)
    assert isinstance(change.object, Node)
    assert [*loop.start(LiveStoreView(tables, NOW))] == ["a"]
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
    loop = NodeRoleChangeLoop()
    assert [*loop.keys(ObjectChange(MANAGER, None))] == []
    assert loop.reconcile(LiveStoreView(ObjectTables(), NOW), "a") == []
