"""What `shoal doctor` finds: all that makes a node or its cluster unwell, each with the next step.

Asked for by POST: of a daemon at CHECKUP, which asks a manager for all nodes at CLUSTER, and that each node in its session.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import TypeVar

import msgspec

from common.doctor import FORWARDING_BLOCKED, Difference
from common.identity.certificate import Certificate
from common.model.base import EngineSpec

CHECKUP_PATH = "/shoal/v1/checkup"  # on the daemon's socket
CLUSTER_CHECKUP_PATH = "/shoal/v1/cluster-checkup"  # on a manager's
STOP_IMPACT_PATH = "/shoal/v1/absence"  # the same, with a node behind it

ERROR, WARNING, UNKNOWN, REPAIRED = LEVELS = ("error", "warning", "unknown", "repaired")  # worst first
MEMBERSHIP = "membership"  # the topic of what keeps a node from its cluster
_DAY = 86400.0
_EXPIRY_WARNING_PERIOD = (
    30 * _DAY
)  # seconds before its end in which a certificate is told, unless it is a short one: as packaging/monitoring does
CLOCK_SKEW_WARNING = 2.0  # seconds between clocks: nobody sees less
CLOCK_SKEW_ERROR = 300.0  # and nodes begin to refuse one another's grants at 600 (common/grants.py)

T = TypeVar("T")


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """`level`: error (something does not work), warning (it soon may not), unknown (it could not be looked at) or repaired. `text`
    says what is wrong, `next` what to do. `node`: a hostname, empty for the cluster."""

    level: str
    topic: str
    text: str
    next: str = ""
    node: str = ""


class CheckupRequest(EngineSpec, frozen=True, kw_only=True):
    """`repair`: put right what can safely be."""

    repair: bool = False


class Checkup(msgspec.Struct, frozen=True, kw_only=True):
    """`nodes`: hostnames of those that were looked at."""

    nodes: list[str] = []
    findings: list[Finding] = []


class ClusterCheckup(Checkup, frozen=True, kw_only=True):
    """What a manager answers. `silent`: a finding about each node that could not be asked, by its id."""

    silent: dict[str, Finding] = {}


class StopImpact(msgspec.Struct, frozen=True, kw_only=True):
    """`findings`: what would not work while the node is away; `node` is its name, `state` that of its status. `returning`: running
    containers outside of services that start again with the machine."""

    node_id: str
    node: str
    state: str
    findings: list[Finding] = []
    returning: int = 0


def run_check(check: Callable[[T], Iterable[Finding]], subject: T) -> list[Finding]:
    """What one check finds; its name is its topic."""
    try:
        return [*check(subject)]
    except Exception as error:  # noqa: BLE001 (one check that fails must not hide what the others find)
        return [check_failed_finding(check.__name__, str(error) or type(error).__name__)]


async def await_check(topic: str, check: Awaitable[list[Finding]]) -> list[Finding]:
    """The same of one that has to wait for others."""
    try:
        return await check
    except Exception as error:  # noqa: BLE001 (as above)
        return [check_failed_finding(topic, str(error) or type(error).__name__)]


def check_failed_finding(topic: str, reason: str) -> Finding:
    return Finding(level=UNKNOWN, topic=topic, text=f"the check of {topic} could not be done: {reason}")


def sort_findings(findings: Iterable[Finding]) -> list[Finding]:
    """Worst first. What a node that is cut off says of the others follows from that."""
    return sorted(findings, key=lambda one: (LEVELS.index(one.level), one.topic != MEMBERSHIP, one.node, one.topic))


def network_finding(found: Difference) -> Finding:
    """A difference of the kernel's network, as the network's doctor tells it."""
    where = f"network {found.network}: " if found.network else ""
    if found.thing.startswith(FORWARDING_BLOCKED):
        return Finding(
            level=ERROR,
            topic="firewall",
            text=where + found.text,
            next="run that command, by which it lets them through",
        )
    if found.repaired:
        return Finding(level=REPAIRED, topic="network", text=where + found.text)
    return Finding(level=ERROR, topic="network", text=where + found.text, next="`shoal doctor --repair`")


def expiry_findings(what: str, certificate: Certificate, now: float, step: str) -> Iterator[Finding]:
    """About a certificate that is over, or has less than a quarter of its time left."""
    left, whole = certificate.not_after - now, certificate.not_after - certificate.not_before
    if left <= 0:
        yield Finding(level=ERROR, topic="certificates", text=f"the certificate of {what} is over", next=step)
    elif left < min(_EXPIRY_WARNING_PERIOD, whole / 4):
        rest = f"{left / _DAY:.0f} days" if left > 2 * _DAY else f"{left / 3600:.0f} hours"
        yield Finding(level=WARNING, topic="certificates", text=f"the certificate of {what} ends in {rest}", next=step)


def clock_skew_findings(ahead: float, behind: float, other: str = "the manager's") -> Iterator[Finding]:
    """Seconds by which the node's clock is at least ahead of the `other` one, or behind it."""
    apart = max(ahead, behind)
    if apart > CLOCK_SKEW_WARNING:
        text = f"the clock of this node is {apart:.0f} seconds {'ahead of' if ahead > behind else 'behind'} {other}"
        level = ERROR if apart > CLOCK_SKEW_ERROR else WARNING
        yield Finding(
            level=level, topic="clock", text=text, next="`timedatectl set-ntp true` on every machine, or install chrony"
        )
