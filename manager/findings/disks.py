"""Reports nodes that are short of disk space, or read-only. For a stack, a shortage is only a notice until a disk of its nodes is full."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

from common.development import OLD_BUILDS_COMMAND
from common.model import Node, Service, Task, VolumePlacement
from common.model.disk_consumer import CONTAINER, LOG, DiskConsumer
from common.protocol.checkup import ERROR, LOW_DISK_PREFIX, WARNING
from common.text.sizes import format_size
from manager.findings.finding import Finding, Kind
from manager.state.lookup import node_name
from manager.state.tasks.slots import should_task_run
from manager.store.base import StoreView

_PRESSURE_TEXT = "this node is under disk pressure: its disk is nearly full, so new tasks prefer other nodes"
_FULL_TEXT = "a disk of this node is full: it has no free space or no free inodes, so writes fail"
READ_ONLY_REMEDY = "find the cause in `dmesg` on that node, and repair its file system or reboot it"


def disk_findings(node: Node, *, names_consumer: bool = True) -> Iterator[Finding]:
    if directory := node.description.read_only_directory:
        text = (
            f"the disk that holds {directory} is read-only, so writes fail. After a minute, the node disconnects, "
            "and its tasks and replicated volumes fail over"
        )
        yield Finding(Kind.DISK_PRESSURE, ERROR, node_name(node), text, READ_ONLY_REMEDY)
    elif node.description.disk_full:
        yield _build_shortage_finding(node, ERROR, _FULL_TEXT, names_consumer=names_consumer)
    elif node.description.disk_pressure:
        yield _build_shortage_finding(node, ERROR, _PRESSURE_TEXT, names_consumer=names_consumer)


def full_disk_findings(view: StoreView, subjects: Iterable[object], *, names_consumer: bool) -> Iterator[Finding]:
    """`names_consumer` is false for a caller who is not allowed to learn about other stacks."""
    for node in _list_used_nodes(view, subjects):
        if node.description.disk_full or node.description.read_only_directory:
            yield from disk_findings(node, names_consumer=names_consumer)


def low_disk_notices(view: StoreView, subjects: Iterable[object], *, names_consumer: bool) -> Iterator[Finding]:
    for node in _list_used_nodes(view, subjects):
        if node.description.disk_pressure and not node.description.disk_full:
            yield _build_shortage_finding(node, WARNING, _PRESSURE_TEXT, names_consumer=names_consumer)


def repeats_disk_finding(node: Node, text: str) -> bool:
    """Return whether `text`, from the node's own checks, reports a shortage that `disk_findings` reports too."""
    return (node.description.disk_full or node.description.disk_pressure) and text.startswith(LOW_DISK_PREFIX)


def _build_shortage_finding(node: Node, level: str, text: str, *, names_consumer: bool) -> Finding:
    consumer = node.description.largest_disk_consumer
    if consumer is None or not names_consumer:
        command = f"{OLD_BUILDS_COMMAND} -a" if node.description.is_development else "shoal system prune -a"
        remedy = f"on that node, check usage with `shoal system df`, and remove unused data with `{command}`"
        return Finding(Kind.DISK_PRESSURE, level, node_name(node), text, remedy)

    remedy = f"{_suggest_freeing_space(consumer)}. `shoal system df` on that node shows what else takes space"
    return Finding(Kind.DISK_PRESSURE, level, node_name(node), f"{text}. {_describe_consumer(consumer)}", remedy)


def _describe_consumer(consumer: DiskConsumer) -> str:
    subject = f"the log of container {consumer.name}" if consumer.kind == LOG else f"{consumer.kind} {consumer.name}"
    if consumer.service:
        subject += f" of service {consumer.service}"
    amount = f"{consumer.files:,} files" if consumer.files else format_size(consumer.size)
    return f"The largest consumer is {subject}, with about {amount}"


def _suggest_freeing_space(consumer: DiskConsumer) -> str:
    if consumer.kind == LOG:
        return (
            f"to delete that log, run `truncate -s 0 {shlex.quote(consumer.path)}*` as root on that node, "
            "and recreate the container with a smaller `max-size` log option"
        )
    if consumer.kind == CONTAINER:
        remedy = f"to delete the container and its files, but no volume, run `shoal container rm -f {consumer.name}` on that node"
        return f"{remedy}, or deploy a version that writes less" if consumer.service else remedy

    remedy = "enlarge the disk, or have the application delete data that it no longer needs"
    if consumer.service:
        remedy += f", or move the volume to a node with more space with `shoal volume move {consumer.name} NODE`"
    return remedy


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
