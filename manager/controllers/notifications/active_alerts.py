"""Tracks the active alerts incrementally, so that the work per change does not grow with the cluster.

A subject is checked when it changes, and on every poll while it has findings. Each poll also checks a few others in turn, because
time or another object can cause a finding. Nodes report their own checks in their descriptions. Those of earlier
releases are polled, and the results are stored when they change, so that `status` shows them on every manager.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import Any

from msgspec.structs import replace

from common.aio.duties import report_progress
from common.errors import ShoalError
from common.model import Alert, Node, Service, Task, VolumePlacement
from common.protocol import wire
from manager.api.status.doctor import request_node_report
from manager.context import Context
from manager.controllers.notifications.alert_rules import (
    build_alerts,
)
from manager.dispatcher.proxy_config import services_with_routes
from manager.findings.finder import Finder, Subject, create_finder, list_subjects
from manager.findings.finding import Finding
from manager.findings.nodes import probe_findings, select_probed_failures
from manager.findings.verdict import public_hostnames
from manager.state.lookup import node_name
from manager.state.services.health import HEALTHY
from manager.state.web.dashboard_domain import list_dashboard_hostnames
from manager.store.base import ObjectChange, StoreView
from manager.store.retry import update_object

MAX_CONCURRENT_NODES = 4
BATCH_SIZE = 500  # subjects checked per poll, at most
SWEEP_SIZE = 5  # unchanged subjects checked per poll

SubjectKey = tuple[type[Any], str]  # the class and the ID


class AlertTracker:
    """Tracks the active alerts. Pass every store change to `observe`, and call `poll_nodes` periodically."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._dirty = dict.fromkeys(_list_subject_keys(context.store.view()))
        self._sweep: list[SubjectKey] = []  # the rest of the current round
        self._findings: dict[SubjectKey, list[Finding]] = {}  # for subjects that need attention
        self._probe_findings: dict[str, list[Finding]] = {}  # by ID, for nodes that responded

    def current_alerts(self) -> dict[str, Alert]:
        view = self._context.store.view()
        finder = create_finder(self._context, view)
        self._advance_sweep(view)
        self._check_dirty_subjects(view, finder)
        return build_alerts(chain(finder.check_cluster(), *self._findings.values(), *self._probe_findings.values()))

    def reporting_nodes(self) -> Collection[str]:
        """Return the names of the nodes that have responded to a poll."""
        view = self._context.store.view()
        return {node_name(node) for id in self._probe_findings if (node := view.get(Node, id))}

    def _advance_sweep(self, view: StoreView) -> None:
        self._sweep = self._sweep or _list_subject_keys(view)
        self._dirty |= dict.fromkeys(self._sweep[-SWEEP_SIZE:])
        del self._sweep[-SWEEP_SIZE:]

    def _check_dirty_subjects(self, view: StoreView, finder: Finder) -> None:
        for key in [*islice(self._dirty, BATCH_SIZE)]:
            del self._dirty[key]
            self._findings.pop(key, None)
            subject = view.get(*key)
            if subject is None:
                continue
            findings = finder.check_subject(subject)
            if isinstance(subject, Node) and subject.description.failed_checks is not None:
                findings += probe_findings(subject, subject.description.failed_checks)
                self._probe_findings.pop(subject.id, None)
            is_unsettled = isinstance(subject, Service) and finder.assess(subject).health.state != HEALTHY
            if findings or is_unsettled:
                self._findings[key] = findings
        self._dirty |= dict.fromkeys(self._findings)

    def observe(self, change: ObjectChange) -> None:
        self._dirty |= dict.fromkeys(_affected_subjects(self._context.store.view(), change))

    async def poll_nodes(self) -> None:
        view = self._context.store.view()
        semaphore = asyncio.Semaphore(MAX_CONCURRENT_NODES)
        self._probe_findings = {id: findings for id, findings in self._probe_findings.items() if view.get(Node, id)}
        older = (node for node in view.all(Node) if node.description.failed_checks is None)
        polls = (self._poll_node(node, semaphore) for node in older if node.status.state != "down")
        await asyncio.gather(self._poll_routes(), *polls)

    async def _poll_routes(self) -> None:
        """Reevaluate the routed services, because DNS records and proxies can fail without a change to the service."""
        view = self._context.store.view()
        services = [*services_with_routes(view)]
        await self._context.hostname_checker.refresh(view, public_hostnames(services) | list_dashboard_hostnames(view))
        self._dirty |= dict.fromkeys((Service, service.id) for service in services)

    async def _poll_node(self, node: Node, semaphore: asyncio.Semaphore) -> None:
        async with semaphore:
            report = await request_node_report(self._context, node, wire.NetworkRequest(id="", all_checks=True))
        report_progress()
        if not isinstance(report, wire.NetworkReport) or not report.finished_at:
            return

        failures = select_probed_failures(report.findings)
        self._probe_findings[node.id] = [*probe_findings(node, failures)]
        self._dirty[Node, node.id] = None  # its own report may have arrived in the meantime
        if failures != node.failed_checks:
            record = partial(replace, failed_checks=failures)
            with suppress(ShoalError):  # retried on the next poll
                await update_object(self._context.store, Node, node.id, record, leading=True)


def _list_subject_keys(view: StoreView) -> list[SubjectKey]:
    return [(type(subject), subject.id) for subject in list_subjects(view)]


def _affected_subjects(view: StoreView, change: ObjectChange) -> Iterator[SubjectKey]:
    changed = change.object
    if isinstance(changed, Subject):
        yield type(changed), changed.id
    if isinstance(changed, Task):
        yield Service, changed.service_id
    if isinstance(changed, Node) and _node_state(change.before) != _node_state(change.after):
        yield from ((Service, task.service_id) for task in view.find(Task, "node", changed.id))
        yield from ((VolumePlacement, each.id) for each in view.find(VolumePlacement, "node", changed.id))


def _node_state(object: object) -> tuple[str, bool] | None:
    return (object.status.state, object.status.is_silent) if isinstance(object, Node) else None
