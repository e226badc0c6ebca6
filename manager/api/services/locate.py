"""Locates a task's container, so that the local node can forward requests there (common/net/tunnel_api.py)."""

from __future__ import annotations

import time
from typing import Any

from aiohttp import web

from common.api import http
from common.auth import caller, grants
from common.errors import InvalidArgument, NotFound
from common.model import Node, Service, ServiceSpec, Task, TaskState
from common.net.tunnel_api import LOCATE_PATH, ContainerLocation, NodeLocation
from manager.api.base import Endpoints
from manager.context import Context
from manager.state.cluster_version import runs_release
from manager.state.lookup import node_name
from manager.state.tasks.slots import should_task_run, slot_order
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView
from manager.validation.confinement import confinement_violation

SHORT_ID_LENGTH = 12  # minimum ID prefix length, as shown in listings


class ContainerLocatorApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(LOCATE_PATH, self.list_nodes), web.get(LOCATE_PATH + "/{name}", self.locate_container)]

    async def list_nodes(self, request: web.Request) -> web.Response:
        """List the nodes. With `open`, list only those that give managers access to all their containers."""
        only_open = http.query_bool(request, "open")
        nodes = [
            node for node in self._context.view.all(Node) if node.description.exposes_all_containers or not only_open
        ]
        return http.json_response([NodeLocation(**node_location_fields(self._context, node)) for node in nodes])

    async def locate_container(self, request: web.Request) -> web.Response:
        view, name = self._context.view, request.match_info["name"]
        task = resolve_task(view, name)
        node = view.get(Node, task.node_id) if task is not None else None
        if task is None or node is None:
            raise NotFound(f"no container found for task {name} on any node", ("container", name))
        service = view.get(Service, task.service_id)
        service_spec = service.spec if service else ServiceSpec()
        location = ContainerLocation(
            task_id=task.id,
            task_name=task.name,
            container_id=container_id_of(task),
            denial_reason=confinement_violation(
                self._context.store.view(), service_spec, task_spec(view, task), caller.current_caller()
            ),
            **node_location_fields(self._context, node),
        )
        return http.json_response(location)


def node_location_fields(context: Context, node: Node) -> dict[str, Any]:
    key = context.dispatcher.blob_tracker.grant_signing_key(node.id)
    return {
        "node_id": node.id,
        "host": node_name(node),
        "address": node.description.peer_address if node.status.state == "ready" else "",
        "grant": grants.issue_container_grant(key, context.node_id, now=time.time()) if key else "",
        "serves_api_1_56": runs_release(node, "0.9.0"),
    }


def container_id_of(task: Task) -> str:
    return task.status.container_status.container_id if task.status.container_status else ""


def resolve_task(view: StoreView, name: str) -> Task | None:
    """Find a task by its ID, its name (with or without the ID suffix), or its container's name or ID. Raises InvalidArgument."""
    return _find_by_task_name_or_id(view, name) or _find_by_container_name(view, name.removeprefix("/"))


def _find_by_task_name_or_id(view: StoreView, name: str) -> Task | None:
    service, _, last = name.removeprefix("/").rpartition(".")
    exact = view.get(Task, last)
    if exact is not None and (not service or exact.name == f"{service}.{last}"):
        return exact if container_id_of(exact) else None
    return _find_by_slot(view, service, last) if service else _find_by_short_id(view, last)


def _find_by_slot(view: StoreView, name: str, slot: str) -> Task | None:
    """Return the slot's current task, or else its latest task. Tasks that never had a container are ignored."""
    services = [service for service in view.find(Service, "name", name) if service.spec.name == name]
    tasks = [task for service in services for task in view.find(Task, "slot", f"{service.id}.{slot}")]
    return max(filter(container_id_of, tasks), key=lambda task: (should_task_run(task), slot_order(task)), default=None)


def _find_by_container_name(view: StoreView, name: str) -> Task | None:
    """Return the running task, or else the latest one, that has this `container_name` or a Compose name such as `shop-db-1`."""
    named = view.find(Service, "container_name", name)
    tasks = [task for service in named for task in view.find(Task, "service", service.id)]
    prefix, _, number = name.rpartition("-")
    if not tasks and number.isdecimal():
        numbered = view.find(Service, "container_name", f"{prefix}-*")
        tasks = [task for service in numbered for task in view.find(Task, "slot", f"{service.id}.{number}")]

    tasks = [task for task in tasks if container_id_of(task)]
    running = [task for task in tasks if task.status.state in (TaskState.STARTING, TaskState.RUNNING)]
    current = [task for task in running if should_task_run(task)]  # a lost node's task keeps its last state
    if len({task.service_id for task in current}) > 1:
        names = ", ".join(sorted(task.name.rpartition(".")[0] for task in current))
        raise InvalidArgument(f"container name {name} is ambiguous: use one of {names}")
    return max(current or running or tasks, key=slot_order, default=None)


def _find_by_short_id(view: StoreView, prefix: str) -> Task | None:
    if len(prefix) < SHORT_ID_LENGTH or not prefix.isalnum():
        return None
    matches = [
        task
        for task in view.all(Task)
        if (id := container_id_of(task)) and (id.startswith(prefix) or task.id.startswith(prefix))
    ]
    if len(matches) > 1:
        raise InvalidArgument(f"prefix {prefix} is ambiguous ({len(matches)} task containers match): use a longer ID")
    return matches[0] if matches else None
