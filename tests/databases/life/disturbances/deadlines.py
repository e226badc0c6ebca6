"""Checks the recordings of an outage against the deadlines by which Shoal must act. Each check raises LabError."""

from collections.abc import Collection, Sequence
from itertools import pairwise
from typing import NamedTuple

from examples.lab.host import Host
from tests.databases.life.disturbances.recording import Sample, StatusReport, Visits
from tests.databases.life.site import require
from tests.harness.stop_exceptions import RECOVERY_DEADLINE, STATUS_DEADLINE


class Outage(NamedTuple):
    started_at: float
    ended_at: float
    reachable: Collection[Host]  # the servers from whose side it is judged
    has_quorum: bool  # whether those servers have one


def require_timely_recovery(outage: Outage, visits: Visits, start_time: float) -> None:
    """Require that no visitor went without a response for longer than the deadline plus the service's start time."""
    limit = RECOVERY_DEADLINE + start_time
    for (service, host), successes in visits.items():
        during_outage = [at for at in successes if at < outage.ended_at]
        gap = max(later - earlier for earlier, later in pairwise([outage.started_at, *during_outage, outage.ended_at]))
        require(gap <= limit, f"{service} did not respond through {host.name} for {gap:.0f} s (limit: {limit:.0f} s)")


def require_truthful_status(
    outage: Outage, reports: Sequence[StatusReport], samples: Sequence[Sample], services: Collection[str]
) -> None:
    """Require that no report after the deadline calls one of the services, or its stack, working while it has no reachable task.

    Without a quorum, a report may list the services' last known state, if it says so.
    """
    for report in reports:
        silence = report.started_at - outage.started_at
        if silence < STATUS_DEADLINE:
            continue

        require(not report.is_missing or not outage.has_quorum, f"`shoal status` failed after {silence:.0f} s")
        may_be_outdated = report.is_last_known and not outage.has_quorum
        for service in sorted({*services} - _find_reachable_services(outage, report, samples)):
            problem = f"{service} has no reachable task after {silence:.0f} s of silence, but `shoal status` says that"
            require(not report.is_stack_working, f"{problem} the stack is working")
            require(may_be_outdated or service not in report.working, f"{problem} the service is working")


def _find_reachable_services(outage: Outage, report: StatusReport, samples: Sequence[Sample]) -> set[str]:
    """Return the services with a reachable task in any sample from the last one before the report to the first one after it."""
    before = [sample for sample in samples if sample.at < report.started_at]
    during = [sample for sample in samples if report.started_at <= sample.at <= report.ended_at]
    after = [sample for sample in samples if sample.at > report.ended_at]
    return {
        instance.service
        for sample in (*before[-1:], *during, *after[:1])
        for instance in sample.instances
        if instance.host in outage.reachable
    }
