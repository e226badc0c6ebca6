"""Waits for a deployment, and turns its failure into a full report."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.show.status_area import StatusLines
from cli.stack.watch.failure_report import format_failure_report
from cli.stack.watch.monitor import SHORT_MONITOR_PERIOD, DeployFailed, DeploymentMonitor

if TYPE_CHECKING:
    from common.responses.plans import Plan


def wait_for_stack(
    client: DaemonClient, plan: Plan, lines: StatusLines, *, timeout: int = 0, strict: bool = True
) -> DeploymentMonitor:
    """Wait for a deployment's services to converge.

    Raises CliError if an update fails or, with `strict`, if any service does. Without `strict`, new tasks are monitored only
    briefly, because their logs are shown next.
    """
    monitor = DeploymentMonitor(client, plan, max_monitor_period=math.inf if strict else SHORT_MONITOR_PERIOD)
    with explaining_failure(client):
        monitor.wait_until_converged(lines, timeout=timeout, strict=strict)
    return monitor


@contextmanager
def explaining_failure(client: DaemonClient) -> Iterator[None]:
    try:
        yield
    except DeployFailed as failed:
        raise CliError(format_failure_report(client, failed)) from None
