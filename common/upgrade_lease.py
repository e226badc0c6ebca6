"""Defines the cluster labels with which one client at a time may restart nodes.

Times are by a manager's clock.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import NamedTuple

from common.clock import is_in_future

LEASE_LABEL = "shoal.upgrade.lease"  # "RENEWAL_TIME HOLDER"
HEARTBEAT_LABEL = "shoal.upgrade.heartbeat-period"  # the period to restore, in nanoseconds
LEASE_DURATION = timedelta(seconds=60)


class UpgradeLease(NamedTuple):
    holder: str
    renewed_at: datetime

    @property
    def expires_at(self) -> datetime:
        return self.renewed_at + LEASE_DURATION

    def encode(self) -> str:
        return f"{self.renewed_at.isoformat()} {self.holder}"


def find_active_lease(labels: Mapping[str, str], now: datetime) -> UpgradeLease | None:
    """Return the lease, unless it is missing, malformed, expired or dated by a clock that was ahead."""
    time, _, holder = labels.get(LEASE_LABEL, "").partition(" ")
    try:
        lease = UpgradeLease(holder, datetime.fromisoformat(time))
    except ValueError:
        return None
    if lease.renewed_at.tzinfo is None or is_in_future(lease.renewed_at, now) or lease.expires_at <= now:
        return None
    return lease


def end_lease(labels: Mapping[str, str], heartbeat_period: int) -> tuple[dict[str, str], int]:
    """Return the cluster's labels and heartbeat period as they were before the upgrade."""
    remaining = {key: value for key, value in labels.items() if key not in (LEASE_LABEL, HEARTBEAT_LABEL)}
    try:
        normal_period = int(labels.get(HEARTBEAT_LABEL, ""))
    except ValueError:
        return remaining, heartbeat_period
    return remaining, normal_period if 0 < normal_period < heartbeat_period else heartbeat_period
