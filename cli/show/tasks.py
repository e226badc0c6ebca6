"""Prints the task lists of services, nodes and stacks."""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.escape import escape_control_chars
from cli.show import table
from cli.show.listing import Columns, print_list
from cli.show.units import ellipsize, format_timestamp_age, short_id
from common.notation.times import timestamp_seconds
from common.text.addresses import join_host_port

Task = dict[str, Any]
DEFAULT_COLUMNS = ["ID", "Name", "Image", "Node", "DesiredState", "CurrentState", "Error", "Ports"]


class IdToNameResolver:
    """Resolves service and node IDs to names, caching each lookup. An unknown ID resolves to itself."""

    def __init__(self, client: DaemonClient, resolve: bool = True) -> None:
        self._client = client
        self._resolve = resolve
        self._cache: dict[tuple[str, str], str] = {}

    def add_services(self, services: Sequence[Mapping[str, Any]]) -> None:
        """Cache the names of services that the caller has already fetched."""
        self._cache |= {("services", service["ID"]): service["Spec"]["Name"] for service in services}

    def service_name(self, service_id: str) -> str:
        return self._lookup("services", service_id, lambda service: service["Spec"]["Name"])

    def node_name(self, node_id: str) -> str:
        return self._lookup("nodes", node_id, lambda n: n["Spec"].get("Name") or n["Description"]["Hostname"])

    def task_name(self, task: Task) -> str:
        """Return a name such as "web.1", or "web.NODE" for a task of a global service."""
        service = self.service_name(task.get("ServiceID") or "")
        if not service:
            return str(task.get("Name") or task["ID"])
        return f"{service}.{task.get('Slot') or task.get('NodeID') or ''}"

    def fetch_task(self, task_id: str) -> Task:
        task: Task = self._client.get(object_path("tasks", task_id))
        return task

    def _lookup(self, kind: str, object_id: str, name_of: Any) -> str:
        if not object_id or not self._resolve:
            return object_id
        key = (kind, object_id)
        if key not in self._cache:
            try:
                self._cache[key] = str(name_of(self._client.get(object_path(kind, object_id))))
            except ApiError:
                self._cache[key] = object_id
        return self._cache[key]


def print_tasks(
    client: DaemonClient,
    tasks: Sequence[Task],
    *,
    form: str,
    no_resolve: bool,
    no_trunc: bool,
    quiet: bool,
    canary: Collection[str] = (),
) -> None:
    """Print tasks sorted by name, with each slot's older tasks below its newest.

    `canary` holds the IDs of canary tasks. The other arguments come from `task_list_options`.
    """
    names, trunc = IdToNameResolver(client, not no_resolve), not no_trunc
    ordered = sorted(tasks, key=lambda t: -timestamp_seconds(t.get("CreatedAt")))
    ordered.sort(key=lambda t: (names.service_name(t.get("ServiceID") or ""), t.get("Slot") or 0, _global_task_node(t)))
    labels = _display_names(ordered, names)
    columns = _columns(labels, names, trunc)
    if trunc and not quiet and form in ("", "table"):
        _print_task_table(ordered, columns, canary)
        return
    print_list(ordered, columns, DEFAULT_COLUMNS, form=form, quiet="ID" if quiet else "", trunc=trunc, raw=_raw_task)


def _raw_task(task: Task) -> dict[str, object]:
    return {"CreatedAt": task.get("CreatedAt"), "StateChangedAt": task["Status"].get("Timestamp")}


def _global_task_node(task: Task) -> str:
    """Return the node ID for a task of a global service, where the node serves as the slot, and "" otherwise."""
    return "" if task.get("Slot") else task.get("NodeID") or ""


def _print_task_table(tasks: Sequence[Task], columns: Columns, canary: Collection[str]) -> None:
    """Print the default table with untruncated errors. On a terminal, each error goes below its task, not in a column."""
    columns = {**columns, "Error": ("ERROR", lambda t: _format_error(t, False))}
    below: list[str] = []
    visible = DEFAULT_COLUMNS
    if sys.stdout.isatty():
        below = ["", *(escape_control_chars(task["Status"].get("Err") or "") for task in tasks)]
        visible = [
            name for name in DEFAULT_COLUMNS if name != "Error" and (name != "Ports" or any(map(_format_ports, tasks)))
        ]
    if canary:
        columns["Version"] = ("VERSION", lambda t: "new" if t["ID"] in canary else "")
        visible = [*visible, "Version"]
    rows = [[escape_control_chars(columns[name][1](task)) for name in visible] for task in tasks]
    table.print_table(
        [[columns[name][0] for name in visible], *rows], drop_first=("ID", "IMAGE", "DESIRED STATE"), below=below
    )


def _display_names(tasks: Sequence[Task], names: IdToNameResolver) -> dict[str, str]:
    """Map task IDs to display names, indenting tasks that have been replaced."""
    labels, previous = {}, ""
    for task in tasks:
        name = names.task_name(task)
        labels[task["ID"]] = f" \\_ {name}" if name == previous else name
        previous = name
    return labels


def _columns(labels: Mapping[str, str], names: IdToNameResolver, trunc: bool) -> Columns:
    return {
        "ID": ("ID", lambda t: short_id(t["ID"]) if trunc else t["ID"]),
        "Name": ("NAME", lambda t: labels[t["ID"]]),
        "Image": ("IMAGE", lambda t: _format_image(t, trunc)),
        "Node": ("NODE", lambda t: names.node_name(t.get("NodeID") or "")),
        "DesiredState": ("DESIRED STATE", lambda t: t["DesiredState"].capitalize()),
        "CurrentState": ("CURRENT STATE", format_task_state),
        "Error": ("ERROR", lambda t: _format_error(t, trunc)),
        "Ports": ("PORTS", _format_ports),
    }


def format_task_state(task: Task) -> str:
    """Return text such as "Running 5 minutes ago"."""
    status = task["Status"]
    return f"{status['State'].capitalize()} {format_timestamp_age(status.get('Timestamp')).lower()}"


def _format_image(task: Task, trunc: bool) -> str:
    image = str((task["Spec"].get("ContainerSpec") or {}).get("Image", ""))
    return image.partition("@")[0] if trunc else image


def _format_error(task: Task, trunc: bool) -> str:
    text = task["Status"].get("Err") or ""
    if not text:
        return ""
    return f'"{ellipsize(text, 30) if trunc else text}"'


def _format_ports(task: Task) -> str:
    ports = (task["Status"].get("PortStatus") or {}).get("Ports") or []
    return ",".join(
        f"{join_host_port(p.get('HostIP') or '*', str(p.get('PublishedPort', 0)))}->{p['TargetPort']}/{p['Protocol']}"
        for p in ports
    )
