"""Defines the findings of `shoal doctor`: problems of a node or cluster, each with a suggested fix.

The client POSTs to a daemon at CHECKUP_PATH. The daemon calls a manager at CLUSTER_CHECKUP_PATH, which queries each node over its
session.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import TypeVar

import msgspec

from common.identity.certificate import Certificate
from common.model.base import EngineSpec
from common.model.node import NodeCheckFailure
from common.protocol.doctor import FORWARDING_BLOCKED, NetworkDifference

CHECKUP_PATH = "/shoal/v1/checkup"  # on the daemon's socket
REPAIR_PATH = "/shoal/v1/repair"  # likewise; a checkup that also fixes what is safe to fix
CLUSTER_CHECKUP_PATH = "/shoal/v1/cluster-checkup"  # on the manager's socket
STOP_IMPACT_PATH = "/shoal/v1/absence"  # on the manager's socket, followed by a node

ERROR, WARNING, UNKNOWN, REPAIRED = LEVELS = ("error", "warning", "unknown", "repaired")  # most severe first
MEMBERSHIP = "membership"  # topic of problems that disconnect a node from its cluster
PROGRAMS = "programs"  # topic of missing programs, with which `cluster create` ends
LOW_DISK_PREFIX = "the file system of "  # starts the text about a data disk with little free space
_DAY = 86400.0
# seconds; same threshold as packaging/monitoring, reduced for short-lived certificates
_EXPIRY_WARNING_PERIOD = 30 * _DAY
CLOCK_SKEW_WARNING = 2.0  # seconds; smaller skew is not noticeable
CLOCK_SKEW_ERROR = 300.0  # seconds; at 600, nodes reject each other's grants (common/auth/grants.py)

T = TypeVar("T")


class DoctorFinding(msgspec.Struct, frozen=True, kw_only=True):
    """Reports the result of one check.

    `level` is error (broken), warning (may break soon), unknown (the check could not run) or repaired. `text` describes the
    problem and `next` the fix. `node` is a hostname, or empty for the whole cluster.
    """

    level: str
    topic: str
    text: str
    next: str = ""
    node: str = ""


class CheckupRequest(EngineSpec, frozen=True, kw_only=True):
    """Requests a checkup. Only a daemon sets `repair`, to pass a request at REPAIR_PATH on to a manager.

    With `data_path_nodes` (names or IDs), only the data path between those nodes and others is tested.
    """

    repair: bool = False
    data_path_nodes: list[str] = []


class CheckupReport(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the findings and the hostnames of the checked nodes."""

    nodes: list[str] = []
    findings: list[DoctorFinding] = []


class ClusterCheckup(CheckupReport, frozen=True, kw_only=True):
    """Holds a manager's response. `unreachable` maps node IDs to a finding about each."""

    unreachable: dict[str, DoctorFinding] = msgspec.field(name="silent", default_factory=dict)


class NodeStopImpact(msgspec.Struct, frozen=True, kw_only=True):
    """Predicts the impact of stopping a node.

    `findings` lists what would break while it is down. `node` is its name and `state` its status. `restart_on_boot` counts the running
    standalone containers that restart when the machine boots.
    """

    node_id: str
    node: str
    state: str
    findings: list[DoctorFinding] = []
    restart_on_boot: int = msgspec.field(name="returning", default=0)


def topic_of_check(check: Callable[..., object]) -> str:
    """Return the topic under which a check's own failure is reported: `disk` for `check_disk`."""
    return check.__name__.removeprefix("check_")


def run_doctor_check(check: Callable[[T], Iterable[DoctorFinding]], subject: T) -> list[DoctorFinding]:
    """Run a check and return its findings. If it raises, report that as a finding."""
    try:
        return [*check(subject)]
    except Exception as error:  # noqa: BLE001 (a failing check must not hide other findings)
        return [finding_for_failed_check(topic_of_check(check), str(error) or type(error).__name__)]


async def await_doctor_check(topic: str, check: Awaitable[list[DoctorFinding]]) -> list[DoctorFinding]:
    """Await a check and return its findings. If it raises, report that under `topic`."""
    try:
        return await check
    except Exception as error:  # noqa: BLE001 (as above)
        return [finding_for_failed_check(topic, str(error) or type(error).__name__)]


def finding_for_failed_check(topic: str, reason: str) -> DoctorFinding:
    return DoctorFinding(level=UNKNOWN, topic=topic, text=f"the {topic} check could not run: {reason}")


def select_failed_checks(results: Iterable[DoctorFinding]) -> Iterator[NodeCheckFailure]:
    for result in results:
        if result.level in (ERROR, WARNING):
            yield NodeCheckFailure(topic=result.topic, level=result.level, text=result.text, remedy=result.next)


def sort_findings(findings: Iterable[DoctorFinding]) -> list[DoctorFinding]:
    """Sort by severity.

    Membership findings come first within a level, because they explain what a disconnected node reports about others.
    """
    return sorted(findings, key=lambda f: (LEVELS.index(f.level), f.topic != MEMBERSHIP, f.node, f.topic))


def network_finding(difference: NetworkDifference) -> DoctorFinding:
    prefix = f"network {difference.network}: " if difference.network else ""
    if difference.subject.startswith(FORWARDING_BLOCKED):
        return DoctorFinding(
            level=ERROR,
            topic="firewall",
            text=prefix + difference.text,
            next="run that command to allow the traffic",
        )
    if difference.repaired:
        return DoctorFinding(level=REPAIRED, topic="network", text=prefix + difference.text)
    return DoctorFinding(
        level=ERROR, topic="network", text=prefix + difference.text, next="run `shoal doctor --repair`"
    )


def certificate_expiry_findings(
    subject: str, certificate: Certificate, now: float, remedy: str
) -> Iterator[DoctorFinding]:
    """Yield a finding if the certificate is not valid, or expires soon."""
    subject = f"the certificate of {subject}"
    if now < certificate.not_before:
        hint = "check its dates and the nodes' clocks"
        yield DoctorFinding(level=ERROR, topic="certificates", text=f"{subject} is not valid yet", next=hint)
    else:
        yield from expiry_findings(subject, certificate.not_before, certificate.not_after, now, remedy)


def expiry_findings(
    subject: str, issued_at: float, expires_at: float, now: float, remedy: str
) -> Iterator[DoctorFinding]:
    """Yield a finding if `subject` has expired, or has less than 30 days and less than a quarter of its lifetime left."""
    remaining = expires_at - now
    lifetime = expires_at - issued_at
    if remaining <= 0:
        yield DoctorFinding(level=ERROR, topic="certificates", text=f"{subject} has expired", next=remedy)
    elif remaining < min(_EXPIRY_WARNING_PERIOD, lifetime / 4):
        period = f"{remaining / _DAY:.0f} days" if remaining > 2 * _DAY else f"{remaining / 3600:.0f} hours"
        yield DoctorFinding(level=WARNING, topic="certificates", text=f"{subject} expires in {period}", next=remedy)


def clock_skew_findings(ahead: float, behind: float, other: str = "the manager's") -> Iterator[DoctorFinding]:
    """Yield a finding if the node's clock is skewed. `ahead` and `behind` are lower bounds in seconds, relative to the `other` clock."""
    skew = max(ahead, behind)
    if skew > CLOCK_SKEW_WARNING:
        text = f"this node's clock is {skew:.0f} seconds {'ahead of' if ahead > behind else 'behind'} {other}"
        level = ERROR if skew > CLOCK_SKEW_ERROR else WARNING
        yield DoctorFinding(
            level=level,
            topic="clock",
            text=text,
            next="run `timedatectl set-ntp true` on every node, or install chrony",
        )
