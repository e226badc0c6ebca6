"""Reports the runs of a job that keep its next runs from starting. Shoal never cancels them, because they may be making progress."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from common.model import Service
from common.protocol.checkup import WARNING
from manager.findings.finding import Finding, Kind
from manager.state.lookup import stack_name_of
from manager.state.tasks.runs import SKIPPED, active_job_runs, list_job_runs, run_blocked_reason
from manager.store.base import StoreView

BLOCKING_RUN_WARNING_AGE = timedelta(days=1)  # a younger run is only a notice


def blocked_schedule_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    if _has_old_run(view, service):
        yield from _describe_blocked_schedule(service)


def blocked_schedule_notices(view: StoreView, service: Service) -> Iterator[Finding]:
    if not _has_old_run(view, service):
        yield from _describe_blocked_schedule(service)


def _has_old_run(view: StoreView, service: Service) -> bool:
    """Return whether even the newest active run has reached the warning age."""
    runs = active_job_runs(service)
    started_at = runs[-1].started_at if runs else None
    return started_at is not None and view.now - started_at >= BLOCKING_RUN_WARNING_AGE


def _describe_blocked_schedule(service: Service) -> Iterator[Finding]:
    """Yield a finding if the last due run was skipped, and the next one would be too."""
    reason = run_blocked_reason(service)
    if not (service.spec.schedule and reason and list_job_runs(service)[-1].state == SKIPPED):
        return

    name = service.spec.name
    started_at = active_job_runs(service)[-1].started_at
    since = f" since {started_at:%Y-%m-%d %H:%M} UTC" if started_at else ""
    text = f"job {name} skips its scheduled runs: it is {reason}{since}"
    remedy = f"check `shoal service logs {name}`; to end a run that hangs, run `shoal stop {name}`, then `shoal start {name}`"
    yield Finding(Kind.BLOCKED_SCHEDULE, WARNING, name, text, remedy, stack_name_of(service))
