"""Records the promotion and demotion of managers.

After a demotion, the node's earlier certificates no longer grant manager access (manager/auth/ca/authorizer.py). The grant keys are
also rotated, because the node knew them.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.model import Cluster, Node
from manager.auth.ca import removal
from manager.loops.base import Requeue
from manager.store.base import Change, ObjectChange, PutObject, StoreView


class NodeRoleChangeLoop:
    """This loop is the only writer of `Node.was_manager` and `Node.demoted_at` after a node is created."""

    name = "roles"
    serial = False
    kinds = (Node,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return [change.after.id] if isinstance(change.after, Node) and _role_changed(change.after) else []

    def start(self, view: StoreView) -> Iterable[str]:
        return [node.id for node in view.all(Node) if _role_changed(node)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        node = view.get(Node, key)
        if node is None or not _role_changed(node):
            return []
        if not node.was_manager:
            return [PutObject(replace(node, was_manager=True))]
        rotations = [PutObject(removal.rotate_grant_salt(cluster)) for cluster in view.all(Cluster)]
        return [PutObject(replace(node, was_manager=False, demoted_at=view.now)), *rotations]


def _role_changed(node: Node) -> bool:
    return (removal.effective_role(node) == "manager") != node.was_manager
