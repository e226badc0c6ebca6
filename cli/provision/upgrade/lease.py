"""Holds the upgrade lease (common/upgrade_lease.py), which excludes other clients and limits how long failure detection is slow."""

from __future__ import annotations

import secrets
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime

from cli.api.errors import EXIT_INTERRUPTED, ApiError, CliError, ConnectError
from cli.escape import echo, escape_control_chars
from cli.provision.progress import RESUME_HINT, wait_until
from cli.provision.upgrade.cluster import UpgradingCluster
from common.upgrade_lease import (
    HEARTBEAT_LABEL,
    LEASE_DURATION,
    LEASE_LABEL,
    UpgradeLease,
    end_lease,
    find_active_lease,
)

_RENEWAL_INTERVAL = 10.0  # seconds
_POLL_INTERVAL = 1.0  # seconds


class LeaseHeldError(CliError):
    def __init__(self, lease: UpgradeLease) -> None:
        super().__init__(
            f"another upgrade or repair is running, from {escape_control_chars(lease.holder)}: wait for it to finish"
        )
        self.lease = lease


class UpgradeLeaseHolder:
    """Takes and renews the lease. Methods raise LeaseHeldError if another client has it, and the errors of UpgradingCluster."""

    def __init__(self, cluster: UpgradingCluster) -> None:
        self._cluster = cluster
        self._name = f"{socket.gethostname()} ({secrets.token_hex(4)})"
        self._min_heartbeat_period = 0  # nanoseconds

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Hold the lease during the block. After Ctrl-C it is left to expire, because a node may still be restarting."""
        self._acquire()
        try:
            with self._renew_in_background():
                yield
        except KeyboardInterrupt:
            raise CliError(f"Interrupted. {RESUME_HINT}", EXIT_INTERRUPTED) from None
        except CliError:
            self._release()
            raise
        self._release()

    def extend_heartbeat_period(self, seconds: float) -> None:
        """Keep restarting nodes from being marked down, which would reschedule their tasks, until the lease ends."""
        self._min_heartbeat_period = int(seconds * 1e9)
        self.renew()

    def renew(self) -> None:
        """Renew the lease, or take it again if it expired while no manager was up."""

        def claim(labels: dict[str, str], period: int, now: datetime) -> tuple[dict[str, str], int]:
            if other := self._find_other_lease(labels, now):
                raise LeaseHeldError(other)
            claimed = {**labels, LEASE_LABEL: UpgradeLease(self._name, now).encode()}
            if period < self._min_heartbeat_period:
                claimed.setdefault(HEARTBEAT_LABEL, str(period))
            return claimed, max(period, self._min_heartbeat_period)

        self._cluster.update_labels_and_heartbeat(claim)

    def _acquire(self) -> None:
        """Wait for the lease of a client that has died, and fail as soon as its holder renews it."""
        first_seen = None
        while True:
            try:
                return self.renew()
            except LeaseHeldError as error:
                if first_seen is None:
                    first_seen = error.lease
                    holder = escape_control_chars(first_seen.holder)
                    echo(
                        f"Waiting up to {LEASE_DURATION.seconds}s for the upgrade lease of {holder} to expire", err=True
                    )
                elif error.lease != first_seen:
                    raise
            time.sleep(_POLL_INTERVAL)

    def _release(self) -> None:
        def clear(labels: dict[str, str], period: int, now: datetime) -> tuple[dict[str, str], int]:
            if self._find_other_lease(labels, now):
                return labels, period
            return end_lease(labels, period)

        def try_release() -> bool:
            self._cluster.update_labels_and_heartbeat(clear)
            return True

        try:
            wait_until(try_release, "a manager to end the upgrade lease", lambda _: None, _RENEWAL_INTERVAL)
        except CliError as error:
            echo(f"WARNING: {error.message}. `shoal doctor` shows whether it has expired.", err=True)

    def _find_other_lease(self, labels: dict[str, str], now: datetime) -> UpgradeLease | None:
        lease = find_active_lease(labels, now)
        return lease if lease and lease.holder != self._name else None

    @contextmanager
    def _renew_in_background(self) -> Iterator[None]:
        stopped = threading.Event()

        def keep_renewing() -> None:
            while not stopped.wait(_RENEWAL_INTERVAL):
                with suppress(ApiError, ConnectError, LeaseHeldError):  # the renewal before the next restart reports it
                    self.renew()

        thread = threading.Thread(target=keep_renewing, name="upgrade lease", daemon=True)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()  # a late renewal would undo the release
