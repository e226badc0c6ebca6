"""Tracks the active alerts incrementally, so that the work per change does not grow with the cluster.

A service is reevaluated when it changes, and on every poll while it is unhealthy. Checks that must run on a node are collected by
polling the nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from itertools import islice

from common.model import Alert, Node, Service, Stack, Task
from common.protocol import wire
from manager.api.doctor import request_node_report
from manager.api.expiry import find_expiring
from manager.context import Context
from manager.controllers.notifications.alert_rules import (
    cluster_alerts,
    expiry_alerts,
    node_alerts,
    service_alerts,
    stack_alerts,
)
from manager.dispatcher.proxy_config import services_with_routes
from manager.findings.verdict import public_hostnames
from manager.state.health import HEALTHY, assess_health
from manager.state.lookup import node_name
from manager.store.base import ObjectChange, StoreView

MAX_CONCURRENT_NODES = 4
SERVICE_BATCH_SIZE = 500  # services evaluated per poll


class AlertTracker:
    """Tracks the active alerts. Pass every store change to `observe`, and call `poll_nodes` periodically."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._dirty_service_ids = dict.fromkeys(service.id for service in context.store.view().all(Service))
        self._service_alerts: dict[str, list[Alert]] = {}  # by ID, for services that need attention
        self._node_alerts: dict[str, list[Alert]] = {}  # by ID, for nodes that responded
        self._expiry_alerts = self._find_expiry_alerts()
        self._stack_alerts: dict[str, list[Alert]] = {}  # by ID, for stacks whose repository is not deployed
        for stack in context.store.view().all(Stack):
            self._evaluate_stack(stack.id)

    def _evaluate_stack(self, id: str) -> None:
        self._stack_alerts.pop(id, None)
        stack = self._context.store.view().get(Stack, id)
        if stack and (alerts := [*stack_alerts(stack)]):
            self._stack_alerts[id] = alerts

    def _find_expiry_alerts(self) -> list[Alert]:
        return expiry_alerts(find_expiring(self._context.store.view(), self._context.vault.unseal_secret))

    def current_alerts(self) -> dict[str, Alert]:
        view = self._context.store.view()
        self._evaluate_services(view)
        active = [*cluster_alerts(view, self._context.group.votes), *self._expiry_alerts]
        for source in (self._service_alerts, self._stack_alerts, self._node_alerts):
            active += [alert for alerts in source.values() for alert in alerts]
        # for duplicate keys, the first alert is the most severe and wins
        return {alert.key: alert for alert in reversed(active)}

    def reporting_nodes(self) -> Collection[str]:
        """Return the names of the nodes that have reported their findings."""
        view = self._context.store.view()
        return {node_name(node) for id in self._node_alerts if (node := view.get(Node, id))}

    def _evaluate_services(self, view: StoreView) -> None:
        for id in [*islice(self._dirty_service_ids, SERVICE_BATCH_SIZE)]:
            del self._dirty_service_ids[id]
            self._service_alerts.pop(id, None)
            service = view.get(Service, id)
            if service is None:
                continue
            alerts = [*service_alerts(view, service, self._context.hostname_checker)]
            if alerts or assess_health(view, service).state != HEALTHY:
                self._service_alerts[id] = alerts
        self._dirty_service_ids |= dict.fromkeys(self._service_alerts)

    def observe(self, change: ObjectChange) -> None:
        self._dirty_service_ids |= dict.fromkeys(_affected_service_ids(self._context.store.view(), change))
        if isinstance(change.object, Stack):
            self._evaluate_stack(change.object.id)

    async def poll_nodes(self) -> None:
        self._expiry_alerts = self._find_expiry_alerts()
        nodes, semaphore = [*self._context.store.view().all(Node)], asyncio.Semaphore(MAX_CONCURRENT_NODES)
        self._node_alerts = {node.id: self._node_alerts[node.id] for node in nodes if node.id in self._node_alerts}
        polls = (self._poll_node(node, semaphore) for node in nodes if node.status.state != "down")
        await asyncio.gather(self._poll_routes(), *polls)

    async def _poll_routes(self) -> None:
        """Reevaluate the routed services, because DNS records and proxies can fail without a change to the service."""
        view = self._context.store.view()
        services = [*services_with_routes(view)]
        await self._context.hostname_checker.refresh(view, public_hostnames(services))
        self._dirty_service_ids |= dict.fromkeys(service.id for service in services)

    async def _poll_node(self, node: Node, semaphore: asyncio.Semaphore) -> None:
        async with semaphore:
            report = await request_node_report(self._context, node, wire.NetworkRequest(id="", all_checks=True))
        if isinstance(report, wire.NetworkReport) and report.finished_at:
            self._node_alerts[node.id] = node_alerts(node, report.findings)


def _affected_service_ids(view: StoreView, change: ObjectChange) -> Iterator[str]:
    match change.object:
        case Service(id=id) | Task(service_id=id):
            yield id
        case Stack(current_revision=revision):
            yield from (progress.service_id for progress in revision.progress.values() if progress.error)
        case Node(id=id) if _node_state(change.before) != _node_state(change.after):
            yield from (task.service_id for task in view.find(Task, "node", id))


def _node_state(object: object) -> str:
    return object.status.state if isinstance(object, Node) else ""
