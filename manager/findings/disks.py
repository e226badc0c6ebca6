"""Reports nodes that are short of disk space, or read-only. For a stack, a shortage is only a notice until a disk of its nodes is full."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.development import OLD_BUILDS_COMMAND
from common.model import Node, Service, Task, VolumePlacement
from common.protocol.checkup import ERROR, WARNING
from manager.findings.finding import Finding, Kind
from manager.state.lookup import node_name
from manager.state.tasks.slots import should_task_run
from manager.store.base import StoreView

_PRESSURE_TEXT = "this node is under disk pressure: its disk is nearly full, so new tasks prefer other nodes"
_FULL_TEXT = "a disk of this node is full: it has no free space or no free inodes, so writes fail"
READ_ONLY_REMEDY = "find the cause in `dmesg` on that node, and repair its file system or reboot it"


def disk_findings(node: Node) -> Iterator[Finding]:
    if directory := node.description.read_only_directory:
        text = (
            f"the disk that holds {directory} is read-only, so writes fail. After a minute, the node disconnects, "
            "and its tasks and replicated volumes fail over"
        )
        yield Finding(Kind.DISK_PRESSURE, ERROR, node_name(node), text, READ_ONLY_REMEDY)
    elif node.description.disk_full:
        yield Finding(Kind.DISK_PRESSURE, ERROR, node_name(node), _FULL_TEXT, _suggest_freeing_space(node))
    elif node.description.disk_pressure:
        yield Finding(Kind.DISK_PRESSURE, ERROR, node_name(node), _PRESSURE_TEXT, _suggest_freeing_space(node))


def full_disk_findings(view: StoreView, subjects: Iterable[object]) -> Iterator[Finding]:
    for node in _list_used_nodes(view, subjects):
        if node.description.disk_full or node.description.read_only_directory:
            yield from disk_findings(node)


def low_disk_notices(view: StoreView, subjects: Iterable[object]) -> Iterator[Finding]:
    for node in _list_used_nodes(view, subjects):
        if node.description.disk_pressure and not node.description.disk_full:
            yield Finding(Kind.DISK_PRESSURE, WARNING, node_name(node), _PRESSURE_TEXT, _suggest_freeing_space(node))


def _suggest_freeing_space(node: Node) -> str:
    command = f"{OLD_BUILDS_COMMAND} -a" if node.description.is_development else "shoal system prune -a"
    return f"on that node, check usage with `shoal system df`, and remove unused data with `{command}`"


def _list_used_nodes(view: StoreView, subjects: Iterable[object]) -> list[Node]:
    """Return the nodes with these services' tasks or these volumes, except those that are down, whose reports are outdated."""
    ids = set()
    for subject in subjects:
        if isinstance(subject, VolumePlacement):
            ids.add(subject.primary)
        elif isinstance(subject, Service):
            tasks = view.find(Task, "service", subject.id)
            ids.update(task.node_id for task in tasks if should_task_run(task) and not task.status.state.terminal)

    nodes = (view.get(Node, id) for id in ids)
    return sorted((node for node in nodes if node and node.status.state != "down"), key=node_name)
