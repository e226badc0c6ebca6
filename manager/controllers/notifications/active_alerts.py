"""Tracks the active alerts incrementally, so that the work per change does not grow with the cluster.

A subject is checked when it changes, and on every poll while it has problems. Each poll also checks a few others in turn, because
time or another object can cause a finding. Nodes report their own checks in their descriptions.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice
from typing import Any

from common.model import Alert, Node, Service, Task, VolumePlacement
from manager.context import Context
from manager.controllers.notifications.alert_rules import alert_resolution_message, build_alerts
from manager.dispatcher.proxy_config import services_with_routes
from manager.findings.finder import Finder, Subject, create_finder, list_subjects
from manager.findings.finding import Finding
from manager.findings.load import load_notices
from manager.findings.nodes import probe_findings
from manager.findings.outdated_images import outdated_image_notices
from manager.findings.verdict import public_hostnames
from manager.state.services.health import HEALTHY
from manager.state.web.dashboard_domain import list_dashboard_hostnames
from manager.store.base import ObjectChange, StoreView

BATCH_SIZE = 500  # subjects checked per poll, at most
SWEEP_SIZE = 5  # unchanged subjects checked per poll

SubjectKey = tuple[type[Any], str]  # the class and the ID


class AlertTracker:
    """Tracks the active alerts. Pass every store change to `observe`, and call `poll_routes` periodically."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._dirty = dict.fromkeys(_list_subject_keys(context.store.view()))
        self._unchecked = set(self._dirty)
        self._sweep: list[SubjectKey] = []  # the rest of the current round
        self._findings: dict[SubjectKey, list[Finding]] = {}
        # These are checked on every poll. Notices can last for months, so they do not count.
        self._troubled: dict[SubjectKey, None] = {}

    def current_alerts(self) -> dict[str, Alert]:
        view = self._context.store.view()
        finder = create_finder(self._context, view)
        self._advance_sweep(view)
        self._check_dirty_subjects(view, finder)
        return build_alerts(chain(finder.check_cluster(), *self._findings.values()))

    def describe_resolution(self, alert: Alert) -> str:
        """Return "" unless the alert has resolved. A new leader needs several polls to check all subjects of a large cluster."""
        return "" if self._unchecked else alert_resolution_message(self._context.store.view(), alert)

    def _advance_sweep(self, view: StoreView) -> None:
        self._sweep = self._sweep or _list_subject_keys(view)
        self._dirty |= dict.fromkeys(self._sweep[-SWEEP_SIZE:])
        del self._sweep[-SWEEP_SIZE:]

    def _check_dirty_subjects(self, view: StoreView, finder: Finder) -> None:
        for key in [*islice(self._dirty, BATCH_SIZE)]:
            del self._dirty[key]
            self._unchecked.discard(key)
            self._findings.pop(key, None)
            self._troubled.pop(key, None)
            subject = view.get(*key)
            if subject is None:
                continue
            findings = finder.check_subject(subject)
            if isinstance(subject, Node) and subject.description.failed_checks is not None:
                findings += probe_findings(subject, subject.description.failed_checks)
            is_unsettled = isinstance(subject, Service) and finder.assess(subject).health.state != HEALTHY
            if findings or is_unsettled:
                self._troubled[key] = None
            findings += [*load_notices(view, subject), *outdated_image_notices(view, [subject])]
            if findings:
                self._findings[key] = findings
        self._dirty |= self._troubled

    def observe(self, change: ObjectChange) -> None:
        self._dirty |= dict.fromkeys(_affected_subjects(self._context.store.view(), change))

    async def poll_routes(self) -> None:
        """Reevaluate the routed services, because DNS records and proxies can fail without a change to the service."""
        view = self._context.store.view()
        services = [*services_with_routes(view)]
        await self._context.hostname_checker.refresh(view, public_hostnames(services) | list_dashboard_hostnames(view))
        self._dirty |= dict.fromkeys((Service, service.id) for service in services)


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
