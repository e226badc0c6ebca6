"""Builds the membership update for a node: its desired role, the manager addresses and the trusted roots."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta

from common.auth import grants
from common.model import Cluster, Node
from common.protocol import wire
from manager.auth.ca import removal
from manager.auth.ca.rotation import desired_cluster_key_digest, must_renew_certificate
from manager.state.lookup import manager_addresses
from manager.store.base import ObjectChange, Store, StoreView

UnlockKeyGetter = Callable[[Cluster], str | None]
GrantKeyGetter = Callable[[str], bytes]
REMOVED_NODE_WINDOW = timedelta(seconds=2 * grants.GRANT_LIFETIME)  # longer than the lifetime of any grant
MAX_REMOVED_NODES = 100  # per update


class MembershipUpdateBuilder:
    """Builds membership updates. The parts that all nodes share are cached until a change for which `affects_all_members` is true."""

    def __init__(self, store: Store, unlock_key: UnlockKeyGetter, grant_key: GrantKeyGetter) -> None:
        self._store = store
        self._unlock_key = unlock_key
        self._grant_key = grant_key
        self._managers: list[str] | None = None
        self._removed: list[str] = []  # cached together with `_managers`
        self._has_reported_only_node = False

    def invalidate(self) -> None:
        self._managers = None
        self._has_reported_only_node = False

    def is_second_node_added(self, change: ObjectChange) -> bool:
        return self._has_reported_only_node and change.before is None and isinstance(change.after, Node)

    def for_node(self, node_id: str, *, locked: bool = False) -> wire.MembershipUpdate | None:
        """Return a node's update, or None if the node is deleted or the cluster is an uninitialized single node.

        A `locked` manager receives neither the unlock key nor the cluster key's digest.
        """
        view = self._store.view()
        node, cluster = view.get(Node, node_id), next(iter(view.all(Cluster)), None)
        if node is None or cluster is None or cluster.root_ca is None:
            return None
        role = removal.effective_role(node)
        is_only_node = view.count(Node) == 1
        self._has_reported_only_node |= is_only_node
        return wire.MembershipUpdate(
            role=role,
            managers=self._manager_addresses(view),
            roots=cluster.tls_info.trust_root,
            renew=must_renew_certificate(cluster, node),
            cluster_key=desired_cluster_key_digest(cluster) if role == "manager" and not locked else "",
            leaving=role != node.spec.role,
            unlock_key=self._unlock_key(cluster) if role == "manager" and not locked else None,
            grant_key=self._grant_key(node_id),
            removed=self._removed,
            network_keys=cluster.network_keys,
            is_only_node=is_only_node,
        )

    def _manager_addresses(self, view: StoreView) -> list[str]:
        if self._managers is None:
            self._managers = manager_addresses(view)
            self._removed = [
                id
                for cluster in view.all(Cluster)
                for id in removal.recently_removed_node_ids(cluster, view.now - REMOVED_NODE_WINDOW)
            ]
            self._removed = self._removed[-MAX_REMOVED_NODES:]
        return self._managers


def affects_all_members(change: ObjectChange) -> bool:
    """Return whether the cluster object changed, or a manager's status or known keys did."""
    before, after = change.before, change.after
    states = [
        (node.manager_status, node.description.known_keys) if isinstance(node, Node) else (None, [])
        for node in (before, after)
    ]
    return isinstance(change.object, Cluster) or states[0] != states[1]


def affects_own_membership(change: ObjectChange) -> bool:
    """Return whether a node's role or TLS information changed, which requires an update for that node."""
    before, after = change.before, change.after
    if not isinstance(before, Node) or not isinstance(after, Node):
        return False
    return before.spec.role != after.spec.role or before.description.tls_info != after.description.tls_info
