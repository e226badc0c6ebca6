"""Reports the wait of a manager that may be the one cut off. For a stack, that is a notice, because its services report what waits."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Node, Service
from common.model.node import MAX_CUT_OFF_WAIT
from common.protocol.checkup import ERROR, WARNING
from manager.findings.finding import Finding, Kind
from manager.state.lookup import node_name
from manager.state.services.silent_tasks import find_silent_tasks
from manager.store.base import StoreView

_DURATION = f"up to {MAX_CUT_OFF_WAIT / 60:.0f} minutes"


def cut_off_finding(node: Node) -> Finding:
    if node.status.may_have_failed:
        text = (
            "this node does not respond, and neither does any other. The manager's own network may have failed, so it waits "
            f"{_DURATION} before it replaces anything but stateless services"
        )
        remedy = "check the manager's network, and whether the other machines are running"
    else:
        text = (
            f"this node does not respond, because the manager has lost its own address. The manager waits {_DURATION} "
            "before it replaces any task, even of a stateless service"
        )
        remedy = "restore the manager's network interface and its address"
    return Finding(Kind.NODE_DOWN, ERROR, node_name(node), text, remedy)


def cut_off_notices(view: StoreView, services: Iterable[Service]) -> Iterator[Finding]:
    """Yield a notice for each node with tasks of these services for which the manager waits."""
    node_ids = {task.node_id for service in services for task in find_silent_tasks(view, service)}
    nodes = filter(None, (view.get(Node, id) for id in node_ids))
    for node in sorted(nodes, key=node_name):
        if node.status.is_cut_off:
            yield cut_off_finding(node)._replace(level=WARNING)
