"""Switches the deployed `shoal up` services to the other runtime policy when the node's `dev` setting changes. No task restarts."""

from __future__ import annotations

from collections.abc import Iterable

from common.compose.runtime_policy import DEVELOPMENT_POLICY, runtime_policy
from common.model import Node, Service
from manager.loops.base import Requeue
from manager.state.services.released_ports import find_port_rivals, has_released_ports
from manager.store.base import Change, ObjectChange, PutObject, StoredObject, StoreView
from manager.validation.admission import refresh_node_policy

_ALL_SERVICES = "."  # cannot be an ID


class NodePolicyLoop:
    """Keys are service IDs."""

    name = "node policy"
    serial = False
    kinds = (Node, Service)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if isinstance(change.after, Service):
            return (change.after.id,) if runtime_policy(change.after.spec.labels) is DEVELOPMENT_POLICY else ()
        return (_ALL_SERVICES,) if _is_development_node(change.before) != _is_development_node(change.after) else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return (_ALL_SERVICES,)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        services = view.all(Service) if key == _ALL_SERVICES else filter(None, [view.get(Service, key)])
        changes: list[Change | Requeue] = []
        for service in services:
            refreshed = refresh_node_policy(view, service)
            if refreshed is not service and not _would_reclaim_contested_port(view, service):
                changes.append(PutObject(refreshed))
        return changes


def _is_development_node(subject: StoredObject | None) -> bool:
    return isinstance(subject, Node) and subject.description.is_development


def _would_reclaim_contested_port(view: StoreView, service: Service) -> bool:
    """Return whether a stopped service shares a port with another one. It then changes its policy when it starts."""
    return has_released_ports(view, service) and any(find_port_rivals(view, service))
