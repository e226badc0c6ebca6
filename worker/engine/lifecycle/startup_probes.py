"""Decides when a container that has not been healthy yet gets extra health probes, whose failures do not count.

An update holds traffic back until the first success, so Docker's schedule would delay each new task by a whole interval.
"""

from __future__ import annotations

import asyncio

from common.model import SECOND
from common.model.shared import HealthConfig
from common.net.tcp_sockets import process_net_dir, read_tcp_sockets
from worker.engine.container.container import Container
from worker.engine.spec.ports import exposed_ports

DEFAULT_DELAY = 1.0  # seconds
_UPTIME_PER_DELAY = 60  # after 5 minutes, probes are 5 seconds apart


def startup_probe_delay(check: HealthConfig, uptime: float) -> float:
    """Return the seconds until the next extra probe. It grows until only the regular probes remain."""
    return max(check.start_interval / SECOND or DEFAULT_DELAY, uptime / _UPTIME_PER_DELAY)


async def may_be_initializing_data(container: Container) -> bool:
    """Return whether a container with a writable mount has yet to open one of the TCP ports that it exposes.

    The images of PostgreSQL, MySQL and MongoDB first run a temporary, local server. It passes the usual health checks, so frequent
    probes would start the database's clients too early.
    """
    ports = {number for number, protocol in exposed_ports(container.config) if protocol == "tcp"}
    if not ports or not any(point.rw for point in container.record.mounts):
        return False
    listeners = await asyncio.to_thread(read_tcp_sockets, process_net_dir(container.state.pid), listening=True)
    return not any(each.local_port in ports and not each.local_address.is_loopback for each in listeners)
