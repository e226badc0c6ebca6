"""Reports the services whose processes the kernel has killed for memory, or which have reached their process limit."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from common.model import Service
from common.protocol.checkup import WARNING
from manager.findings.finding import Finding, Kind
from manager.state.status.limit_reports import (
    describe_kill_cause,
    describe_kill_count,
    find_last_failed_forks,
    list_recent_memory_kills,
)
from manager.store.base import StoreView

RECOVERY_PERIOD = timedelta(hours=1)  # long enough that a leak which recurs every few minutes has one alert
_NODE_REMEDY = "limit that consumer's memory, reserve memory for the services that must survive, or add memory"


def limit_notices(view: StoreView, service: Service) -> Iterator[Finding]:
    name = service.spec.name
    since = view.now - RECOVERY_PERIOD

    records = list_recent_memory_kills(view, service)
    if records and records[-1].last_at > since:
        last = records[-1]
        count = describe_kill_count(sum(each.count for each in records))
        text = f"service {name}: {count}: {describe_kill_cause(view, last)}"
        remedy = f"check {name} for a leak, or raise its memory limit" if last.limit else _NODE_REMEDY
        yield Finding(Kind.MEMORY_KILLS, WARNING, name, text, remedy)

    forks = find_last_failed_forks(view, service)
    if forks and forks.last_at > since:
        text = f"service {name} could not start a process or thread: a task has reached its limit of {forks.limit}"
        yield Finding(Kind.PROCESS_LIMIT, WARNING, name, text, f"check {name} for a leak, or raise its `pids_limit`")
