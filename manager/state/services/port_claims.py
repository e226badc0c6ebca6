"""Tells nodes that a user has asked for a service's ports again.

A node leaves a port to a host process for some minutes after it has seen it (worker/network/services/foreign_ports.py). The
service's *claim* changes with each deploy or restart, and a new claim ends that wait if the port is free.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Node, Service, Task, TaskState
from manager.state.services.released_ports import has_released_ports, requested_ports
from manager.state.tasks.slots import should_task_run
from manager.store.base import StoreView
from manager.store.indices import port_key


def port_claim(service: Service) -> str:
    return f"{service.id}.{service.respecified_at}.{service.port_retries}"


def renew_port_claim(view: StoreView, service: Service) -> Service:
    """Return the service with a new claim if it may be waiting for a port, and otherwise unchanged."""
    if _may_await_port(view, service):
        return replace(service, port_retries=service.port_retries + 1)
    return service


def _may_await_port(view: StoreView, service: Service) -> bool:
    if any(view.find(Node, "taken", port_key(port)) for port in service.endpoint.ports):
        return True

    ports = requested_ports(service)
    if not ports:
        return False
    if service.stopped or has_released_ports(view, service):
        return True
    return any(port.publish_mode == "host" for port in ports) and not _are_all_tasks_running(view, service)


def _are_all_tasks_running(view: StoreView, service: Service) -> bool:
    states = {task.status.state for task in view.find(Task, "service", service.id) if should_task_run(task)}
    return states == {TaskState.RUNNING}
